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
func (c *request) checkZoneCritical() error {
	b, zone := c.broker(), c.vars["zone"]
	tag, members := cmp.Or(c.query.Get("tag"), b.Nodes.PlacementTag()), b.Nodes.List()
	if tag == "" {
		return &apiError{http.StatusNotFound, "unknown_zone",
			"the cluster has no default placement tag; name a tag, or set quorum_queue.member_placement_tag"}
	}
	var ids []uint64
	for _, n := range members {
		if n.Tags[tag] == zone {
			ids = append(ids, n.ID)
		}
	}
	if ids == nil {
		return &apiError{http.StatusNotFound, "unknown_zone",
			fmt.Sprintf("no cluster node has the tag %q with the value %q; `leveret ctl cluster_status` lists the tags", tag, zone)}
	}
	queues, metadata := b.Views.QuorumCritical(c.r.Context(), ids)
	result := object{{"tag", tag}, {"nodes", nodesByZone(members, tag)[zone]}, {"metadata", metadata},
		{"queues", sortedHealthQueues(queues)}, {"unreplicated", sortedHealthQueues(b.Views.UnreplicatedOn(ids...))}}
	if metadata || len(queues) > 0 {
		return c.respondUnhealthy("Queues or the metadata store would lose their quorum if the zone is shut down", result...)
	}
	return c.respond(append(object{{"status", "ok"}}, result...))
}

func sortedHealthQueues(refs []broker.QueueRef) list {
	all := list{}
	for _, ref := range refs {
		all = append(all, healthQueueObject(ref))
	}
	slices.SortFunc(all, func(x, y any) int {
		return cmp.Compare(stringMember(x, "readable_name"), stringMember(y, "readable_name"))
	})
	return all
}

func replicaMoveObject(m *broker.ReplicaMove) object {
	return object{{"vhost", m.Queue.VHost}, {"queue", m.Queue.Name}, {"from", m.From}, {"to", m.To}}
}

// planSpread lists the moves that would spread all replicas across their zones.
func (c *request) planSpread() error {
	var moves []broker.ReplicaMove
	rows, moving := list{}, false
	if s := c.srv.opt.Spreader; s != nil {
		moves, moving = s.PlanSpread()
	}
	for i := range moves {
		rows = append(rows, replicaMoveObject(&moves[i]))
	}
	return c.respond(object{{"moves", rows}, {"moving", moving}})
}

// spreadQueue starts the next move of planSpread for one queue. The caller drives the whole repair, so that no node has
// a job to store or hand over.
func (c *request) spreadQueue() error {
	name := meta.Name{VHost: c.vhost(), Name: c.vars["queue"]}
	if _, ok := c.broker().Views.QueueOrState(name.VHost, name.Name); !ok {
		return notFound()
	}
	started := list{}
	if s := c.srv.opt.Spreader; s != nil {
		switch move, err := s.SpreadQueue(c.r.Context(), name); {
		case errors.Is(err, broker.ErrUnhealthy):
			return unavailable(err.Error())
		case err != nil:
			return &apiError{http.StatusConflict, "conflict", err.Error()}
		case move != nil:
			started = append(started, replicaMoveObject(move))
		}
	}
	return c.respond(object{{"moves", started}})
}

// withZoneSpecs adds the endpoints of this file to specs.
func withZoneSpecs(specs map[string]operationSpec) map[string]operationSpec {
	queues := arraySchema(objectSchema("name:string readable_name:string virtual_host:string type:string"))
	moves := field{"moves", arraySchema(objectSchema("vhost:string queue:string from:string to:string"))}
	specs["GET zones/{zone}/quorum-critical"] = operationSpec{query: "tag:string*",
		response: objectSchema("status:string tag:string metadata:boolean",
			field{"nodes", arraySchema(typeSchema("string"))}, field{"queues", queues}, field{"unreplicated", queues})}
	specs["GET replicas/spread"] = operationSpec{response: objectSchema("moving:boolean", moves)}
	specs["POST replicas/spread/{vhost}/{queue}"] = operationSpec{status: "200", response: objectSchema("", moves)}
	return specs
}
