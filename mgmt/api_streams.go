package mgmt

import (
	"maps"
	"math"
	"slices"

	"github.com/leveretmq/leveret/broker"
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
func (c *request) streamTracking() error {
	if err := c.checkQueueAccess(broker.Read); err != nil {
		return err
	}
	limit, err := queryNumber(c.query, "limit", math.MaxInt32, math.MaxInt32)
	if err != nil {
		return err
	}
	kind := c.query.Get("type")
	if !slices.Contains([]string{"", "all", "offset", "writer"}, kind) {
		return badField("type", "must be offset, writer or all")
	}
	q, exists := c.broker().Views.Queue(c.vhost(), c.vars["queue"])
	if !exists {
		return notFound()
	}
	if q.Type() != stream {
		return badRequest("the queue is a " + q.Type() + " queue; only streams store offsets")
	}
	tracking, leads := q.Tracking()
	if !leads {
		return unavailable("no_leader")
	}
	first := func(byName map[string]uint64) object {
		names, o := slices.Sorted(maps.Keys(byName)), object{}
		for _, name := range names[:min(len(names), int(limit))] {
			o = append(o, field{name, byName[name]})
		}
		return o
	}
	var o object
	if kind != "writer" {
		o = object{{"offsets", first(tracking.Offsets)}, {"amqp_offsets", first(tracking.AMQPOffsets)}}
	}
	if kind != "offset" {
		o = append(o, field{"writers", first(tracking.Producers)})
	}
	return c.respond(o)
}
