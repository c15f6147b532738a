package mgmt

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/mgmt/api"
)

// Spreader moves replicas between zones on request. cluster.Node implements and documents it.
type Spreader interface {
	PlanSpread() (moves []broker.ReplicaMove, moving bool)
	SpreadQueue(ctx context.Context, name meta.Name) (*broker.ReplicaMove, error)
}

func tagsObject(tags map[string]string) object {
	all := object{}
	for _, name := range slices.Sorted(maps.Keys(tags)) {
		all = append(all, field{name, tags[name]})
	}
	return all
}

// storedTags returns the tags of a member, which may be down.
func (s *Server) storedTags(node string) map[string]string {
	for _, n := range s.opt.Broker.Nodes.List() {
		if n.Name == node {
			return n.Tags
		}
	}
	return nil
}

// zoneOf returns a node's value of the default placement tag, if it has one.
func (s *Server) zoneOf(node string) any {
	if zone := s.storedTags(node)[s.opt.Broker.Nodes.PlacementTag()]; zone != "" {
		return zone
	}
	return absent{}
}

func (q *queueRow) memberZones() any {
	if zones := q.cache.c.broker().Nodes.ZonesOf(&q.Queue); zones != nil {
		return tagsObject(zones)
	}
	return absent{}
}

// nodesByZone returns the names of the nodes for each value of a tag. The nodes without it are under "".
func nodesByZone(nodes []meta.Node, tag string) map[string][]string {
	all := map[string][]string{}
	for _, n := range nodes {
		all[n.Tags[tag]] = append(all[n.Tags[tag]], n.Name)
	}
	return all
}

// checkZoneCritical fails if stopping all nodes of a zone would leave the metadata store or a replicated queue without
// a quorum.
func (c *request) checkZoneCritical(in *api.ZoneQuery) (*api.ZoneCheck, error) {
	b, zone := c.broker(), c.vars["zone"]
	tag, members := cmp.Or(in.Tag, b.Nodes.PlacementTag()), b.Nodes.List()
	if tag == "" {
		return nil, &apiError{http.StatusNotFound, "unknown_zone",
			"the cluster has no default placement tag; name a tag, or set quorum_queue.member_placement_tag"}
	}
	var ids []uint64
	for _, n := range members {
		if n.Tags[tag] == zone {
			ids = append(ids, n.ID)
		}
	}
	if ids == nil {
		return nil, &apiError{http.StatusNotFound, "unknown_zone",
			fmt.Sprintf("no cluster node has the tag %q with the value %q; `leveret ctl cluster_status` lists the tags", tag, zone)}
	}
	queues, metadata := b.Views.QuorumCritical(c.r.Context(), ids)
	result := &api.ZoneCheck{Status: "ok", Tag: tag, Nodes: nodesByZone(members, tag)[zone], Metadata: metadata,
		Queues: sortedHealthQueues(queues), Unreplicated: sortedHealthQueues(b.Views.UnreplicatedOn(ids...))}
	if metadata || len(queues) > 0 {
		details := tree(result).(object)[1:] // without the status
		return nil, responded(c.respondUnhealthy(
			"Queues or the metadata store would lose their quorum if the zone is shut down", details...))
	}
	return result, nil
}

func sortedHealthQueues(refs []broker.QueueRef) []api.HealthQueue {
	all := mapped(refs, healthQueueOf)
	slices.SortFunc(all, func(x, y api.HealthQueue) int { return cmp.Compare(x.ReadableName, y.ReadableName) })
	return all
}

func replicaMoveOf(m *broker.ReplicaMove) api.ReplicaMove {
	return api.ReplicaMove{VHost: m.Queue.VHost, Queue: m.Queue.Name, From: m.From, To: m.To}
}

// planSpread lists the moves that would spread all replicas across their zones.
func (c *request) planSpread() (plan api.SpreadPlan, _ error) {
	if s := c.srv.opt.Spreader; s != nil {
		moves, moving := s.PlanSpread()
		plan.Moves, plan.Moving = mapped(moves, replicaMoveOf), moving
	}
	return plan, nil
}

// spreadQueue starts the next move of planSpread for one queue. The caller drives the whole repair, so that no node has
// a job to store or hand over.
func (c *request) spreadQueue() (started api.ReplicaMoves, _ error) {
	name := meta.Name{VHost: c.vhost(), Name: c.vars["queue"]}
	if _, ok := c.broker().Views.QueueOrState(name.VHost, name.Name); !ok {
		return started, notFound()
	}
	if s := c.srv.opt.Spreader; s != nil {
		switch move, err := s.SpreadQueue(c.r.Context(), name); {
		case errors.Is(err, broker.ErrUnhealthy):
			return started, unavailable(err.Error())
		case err != nil:
			return started, &apiError{http.StatusConflict, "conflict", err.Error()}
		case move != nil:
			started.Moves = []api.ReplicaMove{replicaMoveOf(move)}
		}
	}
	return started, nil
}
