package mgmt

import (
	"cmp"
	"slices"
	"strconv"

	"github.com/leveretmq/leveret/mgmt/api"
)

// A delayed message waits on the leader of its exchange's state queue, or on the publisher's node
// if the exchange has no state queue yet. In the API, the bits of its ID above delayedIDBits are
// the ID of that node, which is 0 for a standalone node. IDs are below 2^53, so scripts can read
// them without loss.
const delayedIDBits = 40

// nodeID returns the ID of this node in the cluster.
func (s *Server) nodeID() uint64 {
	for _, n := range s.opt.Broker.Nodes.List() {
		if n.Name == s.nodeName() {
			return n.ID
		}
	}
	return 0
}

// mergeDelayed adds the delayed messages of other nodes, and keeps the first limit by due time.
func mergeDelayed[T any](c *request, all *api.Counted[T], limit int, due func(T) int64) *api.Counted[T] {
	if c.peerResponses == nil {
		return all
	}
	for _, remote := range peerResults[api.Counted[T]](c) {
		all.Items, all.Total = append(all.Items, remote.Items...), all.Total+remote.Total
	}
	slices.SortStableFunc(all.Items, func(x, y T) int { return cmp.Compare(due(x), due(y)) })
	all.Items = all.Items[:min(len(all.Items), limit)]
	return all
}

// forwardToDelayedOwner runs the request on the node that stores the delayed message.
func (r *route) forwardToDelayedOwner(c *request) error {
	id, err := strconv.ParseUint(c.vars["id"], 10, 64)
	if err != nil {
		return notFound()
	}
	for _, n := range c.broker().Nodes.List() {
		if n.ID == id>>delayedIDBits && n.Name != c.srv.nodeName() {
			return c.forward(n.Name)
		}
	}
	return r.handle(c)
}
