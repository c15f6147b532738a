package broker

import (
	"context"
	"slices"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/internal/message"
)

// A virtual host keeps the offsets of its Kafka consumer groups as values of its group stream, whose
// leader coordinates the groups. The group stream is a state queue (see stateful_state_queue.go) that
// belongs to no exchange, so clients, policies, limits and definitions files do not see it. Unlike the
// other state queues, it also exists on a standalone node. It never holds a message.

// groupsKey identifies the group stream. No exchange has the id 0.
var groupsKey = stateKey{kind: "groups"}

// GroupStreamName is the name of the group stream in every virtual host.
const GroupStreamName = statePrefix + "groups.kafka"

// IsGroupStream reports whether a queue is the group stream of its virtual host.
func IsGroupStream(def *meta.Queue) bool {
	key, ok := stateKeyOf(def)
	return ok && key == groupsKey
}

// asStream returns a stream that checks no permission.
func (b *Broker) asStream(q *queueRef) *Stream {
	return &Stream{streamIdentity: q.stream, b: b, id: q.ID(), name: q.Options().Name}
}

// StreamByID returns a stream that checks no permission, or nil if this node knows of none with the ID.
func (b *Broker) StreamByID(id uint64) *Stream {
	b.mu.RLock()
	defer b.mu.RUnlock()
	if identity := b.streams[id]; identity != nil {
		return &Stream{streamIdentity: identity, b: b, id: id}
	}
	return nil
}

// GroupStream returns the group stream of a virtual host, or nil if this node knows of none.
func (sq *StateQueues) GroupStream(vhost string) *Stream {
	sq.mu.RLock()
	defer sq.mu.RUnlock()
	if v := sq.vhosts[vhost]; v != nil && v.states[groupsKey] != nil {
		return sq.queues.asStream(v.states[groupsKey])
	}
	return nil
}

// LocalGroupStreams returns the sorted names of the virtual hosts whose group stream this node hosts
// or leads.
func (sq *StateQueues) LocalGroupStreams() (vhosts []string) {
	sq.mu.RLock()
	defer sq.mu.RUnlock()
	for _, v := range sq.vhosts {
		if q := v.states[groupsKey]; q != nil && q.localQueue() != nil {
			vhosts = append(vhosts, v.name)
		}
	}
	slices.Sort(vhosts)
	return vhosts
}

// EnsureGroupStream returns the group stream of a virtual host, and creates it if it does not exist.
func (sq *StateQueues) EnsureGroupStream(ctx context.Context, vhost string) (*Stream, error) {
	if st := sq.GroupStream(vhost); st != nil {
		return st, nil
	}
	return administerResult(ctx, sq.updates, func() ([]meta.Change, *Stream, error) {
		v := sq.vhosts[vhost]
		switch {
		case v == nil || v.deleted:
			return nil, nil, vhostNotFound(vhost)
		case v.states[groupsKey] != nil: // another client was faster
			return nil, sq.queues.asStream(v.states[groupsKey]), nil
		}
		replicas, _ := sq.placer.groupSize(nil, nil)
		def, cs := sq.define(meta.Name{VHost: vhost, Name: GroupStreamName}, "stream", 0,
			message.Field{Name: "x-initial-cluster-size", Value: int64(replicas)})
		q, err := sq.queues.addQueue(def, nil)
		if err != nil {
			return cs, nil, err
		}
		return append(cs, sq.meta.PutQueue(def)...), sq.queues.asStream(q), nil
	})
}

// Topic is Session.Topic for callers that act for no user. They must not check access to its partitions.
func (b *Broker) Topic(vhost, name string) (Topic, bool) {
	b.mu.RLock()
	v := b.vhosts[vhost]
	b.mu.RUnlock()
	if v == nil {
		return Topic{}, false
	}
	return (&Session{b: b, vhost: v}).Topic(name)
}

// DeletedStreams returns those of the given stream IDs that no longer exist. Before it reports one, it
// catches up with the cluster's metadata, because this node may not know a new stream yet.
func (b *Broker) DeletedStreams(ctx context.Context, ids []uint64) ([]uint64, error) {
	missing := func() []uint64 {
		return slices.DeleteFunc(slices.Clone(ids), func(id uint64) bool { return b.streams[id] != nil })
	}
	b.mu.RLock()
	ids = missing()
	b.mu.RUnlock()
	if len(ids) == 0 {
		return nil, nil
	}
	return administerResult(ctx, b.updates, func() ([]meta.Change, []uint64, error) { return nil, missing(), nil })
}
