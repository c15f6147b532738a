package broker

import (
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/queue"
)

// deleteUnusedRemote asks the hosting node of each proxy in qs to delete the queue if it is unused,
// and waits for the responses. It returns the queues that are not proxies.
func deleteUnusedRemote(qs []*queue.Queue) (local []*queue.Queue) {
	if !slices.ContainsFunc(qs, func(q *queue.Queue) bool { return q.Remote() != nil }) {
		return qs
	}
	var wg sync.WaitGroup
	for _, q := range qs {
		if remote := q.Remote(); remote != nil {
			wg.Add(1)
			remote.Call(queue.RequestDelete, true, false, func(int, int, error) { wg.Done() })
		} else {
			local = append(local, q)
		}
	}
	wg.Wait()
	return local
}

// newClientQueue returns the queue that this node's clients use: a new proxy if the cluster
// provides a Remote, and otherwise local. local is nil if this node does not host the queue. mu
// must be held.
func (b *Broker) newClientQueue(local *queue.Queue, o queue.Options, def *meta.Queue) *queue.Queue {
	if b.opt.Cluster == nil {
		return local
	}
	remote := b.opt.Cluster.Remote(def)
	if remote == nil {
		return local
	}
	if b.proxies == nil {
		b.proxies = map[uint64]*queue.Queue{}
	}
	proxy := queue.NewProxy(o, remote)
	b.proxies[def.ID] = proxy
	return proxy
}

const (
	// leaderTimeout is how long a client waits for a replicated queue to have a leader. A Remote
	// may give up earlier, after ten seconds, and then makes no further attempt.
	leaderTimeout       = 12 * time.Second
	leaderRetryInterval = 100 * time.Millisecond // pause between two attempts

	// homeNodeTimeout is how long declares and new consumers wait for the home node of a queue, as
	// in RabbitMQ 4. A restarting node is back within that time, and an error would stop some
	// clients permanently, such as Celery workers.
	homeNodeTimeout = time.Minute
	// abandonedWait is what remains of that time once the session's context has ended. At shutdown, the
	// client thus sees its connection close, and not the error.
	abandonedWait = time.Second
)

// retryWhileHomeDown calls try, which passes its error to retry. If the error means that the
// queue's home node is down and homeNodeTimeout has not passed, retry schedules another call of try
// and returns true. Otherwise it returns false, and try must report its result.
func (s *Session) retryWhileHomeDown(try func(retry func(error) bool)) {
	b, ctx := s.b, s.context()
	until := b.opt.Clock.Now().Add(homeNodeTimeout)
	var retry func(error) bool
	retry = func(err error) bool {
		e := new(message.Error)
		// Replicated queues fail with a different code.
		homeDown := errors.As(err, &e) && e.Code == message.NotFound && errors.Is(err, queue.ErrNodeDown)
		if !homeDown || b.opt.Clock.Now().After(until) || b.isClosing() {
			return false
		}
		if soon := b.opt.Clock.Now().Add(abandonedWait); ctx.Err() != nil && soon.Before(until) {
			until = soon // a shutdown waits for the sessions before it closes the broker
		}
		b.opt.Clock.AfterFunc(leaderRetryInterval, func() {
			if b.isClosing() {
				try(retry) // retry now returns false, so try reports the error
				return
			}
			b.scheduler.spawn(func() { try(retry) }) // try may block
		})
		return true
	}
	try(retry)
}

// isClosing reports whether Close has been called.
func (b *Broker) isClosing() bool {
	select {
	case <-b.closing:
		return true
	default:
		return false
	}
}

// callQueue sends a request to the node that hosts or leads a queue. A replicated queue may be
// without a leader for a while, so the request is retried until leaderTimeout, and then fails.
func (b *Broker) callQueue(
	q *queue.Queue, request queue.Request, ifUnused, ifEmpty bool, reply func(messages, consumers int, err error),
) {
	if !b.hasReplicas(q.ID()) {
		q.Remote().Call(request, ifUnused, ifEmpty, reply)
		return
	}
	if err := b.Nodes.hostDownError(q.ID()); err != nil {
		reply(0, 0, err)
		return
	}
	var replied atomic.Bool
	stop := b.opt.Clock.AfterFunc(leaderTimeout, func() {
		if !replied.Swap(true) {
			o := q.Options()
			reply(0, 0, message.Errorf(message.InternalError,
				"queue '%s' in vhost '%s' is unavailable: it has no leader; a majority of its replicas must be online",
				o.Name, o.VHost))
		}
	})
	var try func()
	try = func() {
		if replied.Load() {
			return
		}
		b.currentRemote(q).Call(request, ifUnused, ifEmpty, func(messages, consumers int, err error) {
			if e := new(message.Error); errors.As(err, &e) && e.Code == message.NotFound && b.hasReplicas(q.ID()) {
				b.opt.Clock.AfterFunc(leaderRetryInterval, try)
			} else if !replied.Swap(true) {
				stop()
				reply(messages, consumers, err)
			}
		})
	}
	try()
}

// An unconditional delete needs only the metadata Raft group, so a queue can be deleted while its
// home node is down or its replicas have no leader. Those nodes delete the messages when they learn
// of the deletion. A conditional delete needs the node that hosts the queue, because only that node
// can check if-unused and if-empty.

// messageCountTimeout is how long an unconditional delete waits for a leader to report the number
// of messages. It covers an ordinary failover.
const messageCountTimeout = 3 * time.Second

// deleteRemote deletes a queue that clients reach through a proxy. reply runs on a goroutine that
// may block. It receives the number of ready messages, or 0 if no node could report it. The count
// is also set with a not-found error, because a replicated queue cannot respond once it is deleted.
func (b *Broker) deleteRemote(q *queueRef, by string, m *QueueDelete, reply func(int, error)) {
	respond := func(n int, err error) {
		if isStream(q.def) { // as in queue.Queue.Delete
			n = 0
		}
		b.scheduler.spawn(func() { reply(n, err) })
	}
	conditional := m.IfUnused || m.IfEmpty
	switch {
	case q.replicated == nil:
		b.callQueue(q.clientQueue, queue.RequestDelete, m.IfUnused, m.IfEmpty, func(n, _ int, err error) {
			if !conditional && b.opt.MetadataLog != nil && errors.Is(err, queue.ErrNodeDown) {
				b.deleteByMetadata(q, by, 0, err, respond)
				return
			}
			respond(n, err)
		})
	case conditional:
		b.callQueue(q.clientQueue, queue.RequestTouch, false, false, func(ready, _ int, err error) {
			if err != nil {
				respond(0, err)
				return
			}
			if m.IfEmpty {
				ready = 0
			}
			b.callQueue(q.clientQueue, queue.RequestDelete, m.IfUnused, m.IfEmpty, func(_, _ int, err error) {
				respond(ready, err)
			})
		})
	default:
		var first sync.Once
		proceed := func(ready int, err error) { first.Do(func() { b.deleteByMetadata(q, by, ready, err, respond) }) }
		stop := b.opt.Clock.AfterFunc(messageCountTimeout, func() {
			if !b.isClosing() {
				proceed(0, ErrNoLeader)
			}
		})
		b.callQueue(q.clientQueue, queue.RequestTouch, false, false, func(ready, _ int, err error) {
			stop()
			proceed(ready, err)
		})
	}
}

// deleteByMetadata deletes a queue without involving the node that hosts it. countErr is the reason
// why the number of ready messages is unknown, or nil.
func (b *Broker) deleteByMetadata(q *queueRef, by string, ready int, countErr error, reply func(int, error)) {
	b.scheduler.spawn(func() {
		b.deleteQueues([]*queueRef{q}, by, queue.DeleteConditions{}, func(_ int, err error) {
			if err == nil && countErr != nil {
				b.opt.Logger.Warn("deleted an unavailable queue; its nodes discard its messages when they return",
					"vhost", q.def.VHost, "queue", q.def.Name, "user", by)
			}
			reply(ready, err)
		})
	})
}
