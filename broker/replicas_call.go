package broker

import (
	"cmp"
	"errors"
	"sync/atomic"
	"time"

	"github.com/leveretmq/leveret/message"
	"github.com/leveretmq/leveret/queue"
)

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

// currentRemote returns the current Remote for the proxy q. A queue gets a new proxy when it
// becomes replicated, and the old proxy leads only to its former home node.
func (top *topology) currentRemote(q *queue.Queue) queue.Remote {
	top.mu.RLock()
	defer top.mu.RUnlock()
	return cmp.Or(top.proxies[q.ID()], q).Remote()
}

// hasReplicas reports whether there is a replicated queue with the given id.
func (top *topology) hasReplicas(id uint64) bool {
	top.mu.RLock()
	defer top.mu.RUnlock()
	return top.replicas[id] != nil
}
