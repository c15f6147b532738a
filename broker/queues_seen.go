package broker

import (
	"errors"

	"github.com/leveretmq/leveret/queue"
)

// Only the node that hosts or leads a queue can compare its messages with what a user has seen. The protocol for
// remote queues carries no count, so the caller must send the request to that node.

// ErrNotCounted refuses a removal with a queue.Seen on any other node, which includes a leader that was just deposed.
var ErrNotCounted = errors.New("the queue is unavailable, or its leader has just changed")

// DeleteSeenQueue is DeleteQueue, unless seen does not cover the stored messages.
func (s *Session) DeleteSeenQueue(m *QueueDelete, seen queue.Seen, reply func(int, error)) {
	s.deleteQueue(m, anyID, seen, reply)
}

// PurgeSeenQueue is PurgeQueue, unless seen does not cover the messages that it would remove.
func (s *Session) PurgeSeenQueue(m *QueuePurge, seen queue.Seen, reply func(int, error)) {
	q, err := s.Queue(m.Queue, Read)
	if err == nil {
		err = q.CheckPurge()
	}
	done := func(n, parked int, err error) {
		if err == nil && !s.isOwnExclusive(q.Options().Exclusive) {
			s.Audit(QueuePurged, q.Options().Name, n+parked)
		}
		reply(n, err)
	}
	switch {
	case err != nil:
		reply(0, err)
	case seen.IsSet:
		s.b.purgeSeen(s.b.localQueue(q.ID()), seen, done)
	case q.Remote() != nil:
		s.b.callQueue(q, queue.RequestPurge, false, false, done)
	default:
		s.b.purge(q, seen, done)
	}
}

// purgeSeen is purge for a queue that is nil unless this node hosts or leads it.
func (b *Broker) purgeSeen(q *queue.Queue, seen queue.Seen, reply func(n, parked int, err error)) {
	if q == nil {
		reply(0, 0, ErrNotCounted)
		return
	}
	b.purge(q, seen, func(n, parked int, err error) {
		if isNotFound(err) {
			err = ErrNotCounted
		}
		reply(n, parked, err)
	})
}

// HostedStats returns the statistics of a queue, or false unless this node hosts or leads it.
func (r QueueRef) HostedStats() (queue.Stats, bool) {
	if q := r.q.localQueue(); q != nil {
		return q.Stats(), true
	}
	return queue.Stats{}, false
}
