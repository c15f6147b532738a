package mgmt

import (
	"slices"
	"strconv"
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

// mergeDelayed adds the delayed messages of other nodes, and sorts by due time.
func (c *request) mergeDelayed(items list, total int) (list, int) {
	for _, t := range c.peerResponses {
		remote, _ := member(t.body, "items").(list)
		n, _ := member(t.body, "total").(int64)
		items, total = append(items, remote...), total+int(n)
	}
	slices.SortStableFunc(items, func(x, y any) int {
		return sortKeyOf(member(x, "due_at")).compare(sortKeyOf(member(y, "due_at")))
	})
	return items, total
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
