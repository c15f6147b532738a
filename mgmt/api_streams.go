package mgmt

import (
	"maps"
	"slices"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/mgmt/api"
)

// readers returns the number of a stream's consumers by the node that reads for them. The leader
// reads for all AMQP 0-9-1 consumers.
func (q *queueRow) readers() any {
	if !q.is(stream) {
		return absent{}
	}
	all := object{{q.node(), q.Consumers}}
	onLeader := q.Consumers
	for _, node := range slices.Sorted(maps.Keys(q.Stream.PeerReaders)) {
		all, onLeader = append(all, field{node, q.Stream.PeerReaders[node]}), onLeader-q.Stream.PeerReaders[node]
	}
	all[0].value = onLeader
	return all
}

// position returns the offset and the lag of a stream's consumer. Both are absent for other
// consumers, and if the stream's node has not reported them.
func (k *consumerRow) position() (offset, lag any) {
	if k.Status.Stream {
		return k.Status.Offset, k.Status.Lag
	}
	return absent{}, absent{}
}

// streamTracking responds with the stored offsets and the publisher sequences of a stream. It needs
// the read permission, like the stream protocol's query for an offset.
func (c *request) streamTracking(in *api.TrackingQuery) (all api.Tracking, _ error) {
	if err := c.checkQueueAccess(broker.Read); err != nil {
		return all, err
	}
	if !slices.Contains([]string{"", "all", "offset", "writer"}, in.Type) {
		return all, badField("type", "must be offset, writer or all")
	}
	q, exists := c.broker().Views.Queue(c.vhost(), c.vars["queue"])
	if !exists {
		return all, notFound()
	}
	if q.Type() != stream {
		return all, badRequest("the queue is a " + q.Type() + " queue; only streams store offsets")
	}
	tracking, leads := q.Tracking()
	if !leads {
		return all, unavailable("no_leader")
	}
	first := func(byName map[string]uint64) map[string]uint64 {
		names, kept := slices.Sorted(maps.Keys(byName)), map[string]uint64{}
		for _, name := range names[:min(len(names), in.Limit)] {
			kept[name] = byName[name]
		}
		return kept
	}
	if in.Type != "writer" {
		all.Offsets, all.AMQPOffsets = first(tracking.Offsets), first(tracking.AMQPOffsets)
	}
	if in.Type != "offset" {
		all.Writers = first(tracking.Producers)
	}
	return all, nil
}
