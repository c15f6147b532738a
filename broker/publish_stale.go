package broker

import (
	"bytes"
	"context"
	"sync"
	"time"

	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/queue"
)

// A node that may have missed a binding cannot confirm a message: it might not reach the new queue. Such a message is
// held before it is routed, and refused if the node does not catch up in time. No queue has a refused message, so the
// publisher's retry is no duplicate.

const (
	// maxCatchUpWait outlasts an election in the metadata Raft group, which a node may need in order to catch up.
	maxCatchUpWait = 10 * time.Second
	// catchUpPollInterval is how often the end of that wait is checked, because nothing announces a lease.
	catchUpPollInterval = 20 * time.Millisecond
	// refusalPollInterval replaces catchUpPollInterval after the wait, when it delays no message.
	refusalPollInterval = 250 * time.Millisecond
)

// catchUpWait is the one wait that all publishers share while the node may miss definitions. After it has timed out,
// they are refused immediately.
type catchUpWait struct {
	mu  sync.Mutex      // guards ctx
	ctx context.Context // nil unless watchCatchUp runs
}

// catchUp returns a context that is done when the node has all definitions, at the timeout, or when the broker closes.
func (b *Broker) catchUp() context.Context {
	w := &b.catchUpWait
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.ctx == nil {
		ctx, cancel := context.WithTimeout(context.Background(), maxCatchUpWait)
		w.ctx = ctx
		b.scheduler.spawn(func() {
			defer cancel()
			b.watchCatchUp(ctx)
			w.mu.Lock()
			defer w.mu.Unlock()
			w.ctx = nil
		})
	}
	return w.ctx
}

// watchCatchUp returns when the node has all definitions, or the broker closes.
func (b *Broker) watchCatchUp(wait context.Context) {
	ticker := time.NewTicker(catchUpPollInterval)
	defer ticker.Stop()
	for timedOut := wait.Done(); b.Nodes.MayMissDefinitions(); {
		select {
		case <-b.closing:
			return
		case <-ticker.C:
		case <-timedOut:
			timedOut = nil
			ticker.Reset(refusalPollInterval)
			b.opt.Logger.Warn("refusing messages for exchanges, because this node cannot reach a majority of the " +
				"cluster and may lack bindings; publish through another node, or bring the other nodes back")
		}
	}
}

// awaitDefinitions reports whether the node has all definitions. It first waits for that, within the limits of
// catchUpWait and of the session's context.
func (s *Session) awaitDefinitions() bool {
	var cancelled <-chan struct{}
	if s.opt.Context != nil {
		cancelled = s.opt.Context.Done()
	}
	for s.b.Nodes.MayMissDefinitions() {
		wait := s.b.catchUp()
		select {
		case <-wait.Done():
			if wait.Err() == context.DeadlineExceeded {
				return !s.b.Nodes.MayMissDefinitions()
			}
		case <-cancelled:
			return false
		case <-s.b.closing:
			return false
		}
	}
	return true
}

// SetAtMostOnce says whether the client will never resend the next messages, although the Publisher has confirms. Such
// a message is not held. It follows the known bindings even if it gets a nack.
func (p *Publisher) SetAtMostOnce(atMostOnce bool) { p.atMostOnce = atMostOnce }

// RoutesPending returns nil unless Publish would block for a message with this exchange and routing key, because the
// node may lack its bindings. A front end waits until the result is closed, and serves its client meanwhile.
func (p *Publisher) RoutesPending(exchange, key []byte) <-chan struct{} {
	if !p.checksRoutes {
		return nil
	}
	return p.routesPending(exchange, key)
}

func (p *Publisher) routesPending(exchange, key []byte) <-chan struct{} {
	if !p.s.b.Nodes.MayMissDefinitions() || p.namesKnownQueue(exchange, key) {
		return nil
	}
	if wait := p.s.b.catchUp(); wait.Err() == nil {
		return wait.Done()
	}
	return nil
}

// namesKnownQueue reports whether a route needs no binding, and no queue that this node may lack.
func (p *Publisher) namesKnownQueue(exchange, key []byte) bool {
	if len(exchange) > 0 {
		return false
	}
	p.s.b.mu.RLock()
	defer p.s.b.mu.RUnlock()
	return p.s.vhost.queues[string(key)] != nil || bytes.HasPrefix(key, []byte(replyQueue+"."))
}

// mayMisroute reports whether a message cannot be confirmed, after holding it if that may help.
//
// Once the node has all definitions, the rest of the batch needs no check: the client has sent those messages earlier,
// so they cannot rely on a later change. A transaction has no such bound.
func (p *Publisher) mayMisroute(pub *message.Publish) bool {
	switch {
	case !p.s.b.Nodes.MayMissDefinitions():
		p.checksRoutes = p.tx != nil
		return false
	case p.namesKnownQueue(pub.Exchange, pub.RoutingKey):
		return false
	}
	return p.atMostOnce || !p.s.awaitDefinitions()
}

// refuseMisrouted makes the confirm of the next message a nack, or fails its transaction. It reports whether the
// message is published nevertheless.
func (p *Publisher) refuseMisrouted() (publishes bool) {
	switch {
	case p.tx != nil:
		p.tx.mayBeMisrouted = true
	case p.atMostOnce:
		p.unroutableTags = append(p.unroutableTags, uint32(p.unflushed+1))
		return true
	default:
		p.PublishRefused()
	}
	return false
}

// holdsDeadLetters reports whether the dead letters or due messages of q must wait until the node has caught up.
// isBacking says that q holds the messages of an exchange.
func (b *Broker) holdsDeadLetters(q *queue.Queue, isBacking bool) bool {
	if isRoutingPaused(b.opt.MetadataLog) {
		return true
	}
	if !b.Nodes.MayMissDefinitions() {
		return false
	}
	exchange := q.Settings().DeadLetterExchange
	return isBacking || exchange != nil && *exchange != ""
}
