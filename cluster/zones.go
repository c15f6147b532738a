package cluster

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"net/url"
	"slices"
	"strings"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/cluster/balance"
)

// maxTagBytes limits the name and the value of a node tag in the metadata.
const maxTagBytes = 255

// sharedTags returns the tags that the node stores in the metadata. A tag may serve other purposes, so one that
// cannot name a zone must not keep the node from starting.
func sharedTags(o *Options) map[string]string {
	tags := maps.Clone(o.Tags)
	for name, value := range tags {
		if name == "" || max(len(name), len(value)) > maxTagBytes {
			o.Logger.Warn("node tag cannot name a zone; use a name of 1 to 255 bytes and a value of at most 255", "tag", name)
			delete(tags, name)
		}
	}
	return tags
}

// The query of a join request carries the node's tags, so that the node never gets a replica while its zone is unknown.
const (
	tagPrefix         = "tag."
	placementTagParam = "placement_tag"
)

func joinQuery(o *Options) string {
	query := url.Values{placementTagParam: {o.PlacementTag}}
	for name, value := range o.Tags {
		query.Set(tagPrefix+name, value)
	}
	return "?" + query.Encode()
}

func parseJoinQuery(query url.Values) (tags map[string]string, placementTag string) {
	tags = map[string]string{}
	for key := range query {
		if name, ok := strings.CutPrefix(key, tagPrefix); ok {
			tags[name] = query.Get(key)
		}
	}
	return tags, query.Get(placementTagParam)
}

// storeTags makes the metadata agree with this node's configuration.
func (n *Node) storeTags(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, metadataTimeout)
	defer cancel()
	return n.broker.Replicas.SetTags(ctx, n.NodeID(), n.opt.Tags, n.opt.PlacementTag)
}

// raftZones returns the zones of the default placement tag by Raft ID, or nil.
func raftZones(nodes *broker.Nodes) meta.Zones {
	zones := nodes.Zones()
	if zones == nil {
		return nil
	}
	byRaftID := meta.Zones{}
	for _, def := range nodes.List() {
		byRaftID[raftID(def.ID, def.StorageEpoch)] = zones[def.ID]
	}
	return byRaftID
}

// MetadataVoters implements broker.VoterReporter.
func (n *Node) MetadataVoters() []uint64 {
	group := n.startedGroup.Load()
	if group == nil {
		return nil
	}
	return nodesOf(group.Status().Voters, n.broker.Nodes.List())
}

// nodesOf translates Raft IDs to node IDs. A Raft ID that no member has any longer gets an ID that no node has.
func nodesOf(raftIDs []uint64, members []meta.Node) []uint64 {
	nodes := slices.Repeat([]uint64{math.MaxUint64}, len(raftIDs))
	for _, def := range members {
		if at := slices.Index(raftIDs, raftID(def.ID, def.StorageEpoch)); at >= 0 {
			nodes[at] = def.ID
		}
	}
	return nodes
}

// PlanSpread returns the moves that would spread all replicas across their zones, and whether a replica is being
// replaced or removed now. The plan omits the queue of such a replica.
func (n *Node) PlanSpread() (moves []broker.ReplicaMove, moving bool) {
	all := readLayout(n)
	for step := range balance.Repairs(all.nodes, append(all.queues, all.leaderless...)) {
		moves = append(moves, all.describe(step))
	}
	return moves, all.reconfiguring
}

// SpreadQueue starts the next move for one queue, and returns nil if it needs none. It works on any node, and although
// automatic rebalancing is off. The nodes must be healthy, but need not have been so for the rebalancing delay.
func (n *Node) SpreadQueue(ctx context.Context, name meta.Name) (*broker.ReplicaMove, error) {
	r, all := n.rebalancer.Load(), readLayout(n)
	if r == nil {
		return nil, fmt.Errorf("node %s is starting: %w", n.opt.Name, broker.ErrUnhealthy)
	}
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	headroom, ok := r.askNodes(ctx, all.nodes, func(s rebalanceStatus) bool { return s.Healthy })
	if !ok {
		return nil, fmt.Errorf("%w; run `leveret doctor`", broker.ErrUnhealthy)
	}
	if slices.ContainsFunc(all.leaderless, func(q balance.Queue) bool { return all.queueNames[q.ID] == name }) {
		return nil, errors.New("the queue has no leader; run `leveret doctor`")
	}
	var wanted *balance.Queue
	for i := range all.queues {
		switch q := &all.queues[i]; {
		case all.queueNames[q.ID] != name:
			q.Frozen = true
		case q.Frozen:
			return nil, errors.New("a replica of the queue is being replaced or removed; retry when that is complete")
		default:
			wanted = q
		}
	}
	for step := range balance.Repairs(all.nodes, all.queues) {
		step, err := r.carryOut(ctx, step, wanted, all.nodes, headroom)
		return new(all.describe(step)), err
	}
	return nil, nil
}

func (l *layout) describe(s balance.Step) broker.ReplicaMove {
	return broker.ReplicaMove{Queue: l.queueNames[s.Queue], From: l.nodeNames[s.From], To: l.nodeNames[s.To]}
}
