package broker

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"

	"github.com/leveretmq/leveret/broker/meta"
)

// A placement tag is the name of the node tag whose values are the zones. This file finds the zones and reports their
// problems; package cluster/balance chooses among them. Tags are part of the metadata, so all nodes agree on them, and
// know the zone of a node that is down.

// placementTag returns the placement tag of a queue under the policies a, or "". mu must be held.
func (top *topology) placementTag(def *meta.Queue, a *appliedPolicies) string {
	byPolicy, _ := a.settings()["member-placement-tag"].(string)
	argument, _ := def.Arguments.Get("x-member-placement-tag")
	byArgument, _ := argument.(string)
	return cmp.Or(byPolicy, byArgument, top.meta.PlacementTag())
}

// SetTags stores the tags and the default placement tag of a member.
func (rp *Replicas) SetTags(ctx context.Context, id uint64, tags map[string]string, placementTag string) error {
	differs := func() bool {
		n := rp.meta.Nodes[id]
		return n != nil && (n.PlacementTag != placementTag || !maps.Equal(n.Tags, tags))
	}
	rp.mu.RLock()
	needed := differs()
	rp.mu.RUnlock()
	if !needed {
		return nil
	}
	return rp.updates.administer(ctx, func() ([]meta.Change, error) {
		if !differs() {
			return nil, nil
		}
		node := *rp.meta.Nodes[id]
		node.Tags, node.PlacementTag = tags, placementTag
		return rp.meta.PutNode(&node), nil
	})
}

// PlacementTag returns the cluster's default placement tag, or "".
func (ns *Nodes) PlacementTag() string {
	ns.mu.RLock()
	defer ns.mu.RUnlock()
	return ns.meta.PlacementTag()
}

// Zones returns the zones of the default placement tag, or nil.
func (ns *Nodes) Zones() meta.Zones {
	ns.mu.RLock()
	defer ns.mu.RUnlock()
	return ns.meta.Zones(ns.meta.PlacementTag())
}

// ZonesOf returns the zone of each replica of a queue, by the name of its node. It is nil for a queue without zones.
func (ns *Nodes) ZonesOf(q *meta.Queue) map[string]string {
	if !ns.isReplicated(q) {
		return nil
	}
	ns.mu.RLock()
	defer ns.mu.RUnlock()
	var zones meta.Zones
	if r := ns.replicas[q.ID]; r != nil {
		zones = ns.meta.Zones(ns.placementTag(q, r.ref.applied))
	}
	if zones == nil {
		return nil
	}
	byName := map[string]string{}
	for _, r := range q.Replicas {
		byName[ns.name(r.Node)] = zones[r.Node]
	}
	return byName
}

// VoterReporter is implemented by a MetadataLog in which not every member votes.
type VoterReporter interface {
	// MetadataVoters returns the node of each voter. It must be called without Broker.mu.
	MetadataVoters() []uint64
}

// MetadataVoters returns the nodes that vote in the metadata Raft group, or nil on a standalone node.
func (ns *Nodes) MetadataVoters() []uint64 {
	if r, ok := ns.opt.MetadataLog.(VoterReporter); ok {
		return r.MetadataVoters()
	}
	return nil
}

// ZoneRisk lists what would lose its majority with one zone, even if all other nodes run.
type ZoneRisk struct {
	Metadata bool
	Queues   int
	First    meta.Name // the first of the queues by virtual host and name
}

// ZoneRisks returns the risks by placement tag and zone. Every tag that is in use has an entry. It ignores queues with
// fewer than three replicas, which no placement protects.
func (ns *Nodes) ZoneRisks() map[string]map[string]ZoneRisk {
	all, voters := map[string]map[string]ZoneRisk{}, ns.MetadataVoters()
	ns.mu.RLock()
	defer ns.mu.RUnlock()
	if tag := ns.meta.PlacementTag(); tag != "" {
		all[tag] = map[string]ZoneRisk{}
		if zone, found := ns.meta.Zones(tag).Critical(voters); found {
			all[tag][zone] = ZoneRisk{Metadata: true}
		}
	}
	for _, r := range ns.replicas {
		def := r.ref.def
		tag := ns.placementTag(def, r.ref.applied)
		if tag == "" {
			continue
		}
		if all[tag] == nil {
			all[tag] = map[string]ZoneRisk{}
		}
		nodes := replicaNodes(remainingReplicas(def.Replicas))
		if zone, found := ns.meta.Zones(tag).Critical(nodes); found && len(nodes) >= defaultReplicas {
			risk := all[tag][zone]
			if risk.Queues++; risk.Queues == 1 ||
				cmp.Or(cmp.Compare(def.VHost, risk.First.VHost), cmp.Compare(def.Name, risk.First.Name)) < 0 {
				risk.First = meta.Name{VHost: def.VHost, Name: def.Name}
			}
			all[tag][zone] = risk
		}
	}
	return all
}

func replicaNodes(rs []meta.Replica) []uint64 {
	nodes := make([]uint64, len(rs))
	for i, r := range rs {
		nodes[i] = r.Node
	}
	return nodes
}

// UnreplicatedOn returns the durable queues, including hidden ones, whose only copy is on one of the nodes.
func (vw *Views) UnreplicatedOn(nodes ...uint64) []QueueRef {
	all := vw.ClusterQueueRefs(func(string) bool { return true })
	vw.mu.RLock()
	defer vw.mu.RUnlock()
	return slices.DeleteFunc(all, func(r QueueRef) bool {
		return !r.q.def.SingleCopy() || !r.q.def.SurvivesRestart() || !slices.Contains(nodes, r.q.def.Host())
	})
}

// ReplicaMove replaces a follower of a queue with one in another zone.
type ReplicaMove struct {
	Queue    meta.Name
	From, To string // node names
}

// ErrUnhealthy is wrapped by the error of a ReplicaMove that must wait for a node.
var ErrUnhealthy = errors.New("replicas move only while all nodes are connected, " +
	"with no alarm, stalled disk or maintenance mode")
