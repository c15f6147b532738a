package broker

import (
	"sync/atomic"
	"time"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/exchange"
	"github.com/leveretmq/leveret/internal/clocks"
	"github.com/leveretmq/leveret/queue"
)

// statefulExchange is a behaviour that an exchange has in addition to routing: delaying messages,
// deduplication or recent history. Most exchanges have none. A behaviour sees every message that
// reaches its exchange, whether from a client or from another exchange.
type statefulExchange interface {
	// intercept is called before a message is routed, with Broker.mu held for reading. It returns
	// false if the exchange stores or drops the message, which is then not routed from here. msg is
	// passed by value, because a pointer would cost every publish an allocation.
	intercept(rt *router, x *exchangeRef, m routingInput, msg queue.Message) (route bool)
	// onBind is called, with Broker.mu held, when the exchange gets a new binding.
	onBind(b *Broker, d exchange.Dest)
	// backingQueue returns the queue that stores the state, or nil.
	backingQueue() *backingQueue
	// finishRestore is called at startup, once the backing queue has started to deliver its
	// records.
	finishRestore()
	// noteUnreadable is called when a record of the backing queue cannot be read from disk.
	noteUnreadable()
	// adjustForSuspend is called after the machine was suspended for d.
	adjustForSuspend(d time.Duration)
	// fillView adds the behaviour's statistics to v.
	fillView(v *ExchangeView)
	close()
	// kind names the state queue that replaces the node-local state in a cluster.
	kind() stateKind
	// migrate starts to move the node-local state, if there is any, into the state queue. It does
	// not block, and is called repeatedly until no local state is left. The caller must hold no
	// lock.
	migrate(b *Broker, to *queue.Queue)
}

// statefulDefaults provides no-op implementations of the optional statefulExchange methods.
type statefulDefaults struct{}

func (statefulDefaults) onBind(*Broker, exchange.Dest)  {}
func (statefulDefaults) backingQueue() *backingQueue    { return nil }
func (statefulDefaults) finishRestore()                 {}
func (statefulDefaults) noteUnreadable()                {}
func (statefulDefaults) adjustForSuspend(time.Duration) {}
func (statefulDefaults) fillView(*ExchangeView)         {}
func (statefulDefaults) close()                         {}

func (x *exchangeRef) isStateful() bool { return x.behaviors.Load() != nil }

// stateful returns the exchange's behaviours in the order in which they intercept a message. The
// slice is immutable; a change stores a new one while holding Broker.mu.
func (x *exchangeRef) stateful() []statefulExchange {
	if all := x.behaviors.Load(); all != nil {
		return *all
	}
	return nil
}

func (x *exchangeRef) setStateful(all []statefulExchange) {
	if len(all) > 0 {
		x.behaviors.Store(&all)
	}
}

// newStateful creates the behaviours that the exchange's type needs. mu must be held.
func (b *Broker) newStateful(def *meta.Exchange) (all []statefulExchange, err error) {
	kind := def.Kind
	if kind == exchange.DelayedMessage {
		kind = exchange.DelayedType(def.Arguments)
		d, err := b.newDelayed(def)
		if err != nil {
			return nil, err
		}
		all = append(all, d)
	}
	switch kind {
	case exchange.RecentHistory:
		all = append(all, newRecentHistory(def.Arguments))
	case exchange.Deduplication:
		d, err := b.newDedup(def)
		if err != nil {
			return nil, err
		}
		all = append(all, d)
	}
	return all, nil
}

// backingQueue is a hidden queue in which an exchange stores its state. If the exchange is durable,
// the state is written to the log in the same batch as the messages it belongs to, and survives a
// crash. The queue uses the exchange's id, so it needs no metadata entry.
//
// The exchange is the only consumer. It receives each record as soon as it is enqueued, and
// acknowledges the records that it no longer needs. A record that it rejects reaches
// Broker.runTasks as a dead letter, with its content.
type backingQueue struct {
	*queue.Queue
	consumer  *queue.Consumer
	delivered atomic.Int64 // deliveries so far; counted by the consumer's sink
	firstID   uint64       // for a state queue, the delivery ids used by this node's earlier leaderships
}

// isLoaded reports whether all records that were stored at startup have been delivered. It takes
// the queue's mutex.
func (s *backingQueue) isLoaded() bool {
	ready, unacked, _ := s.Counts()
	return s.delivered.Load() >= int64(ready+unacked)
}

// newBackingQueue creates the backing queue of an exchange. At startup, the queue is empty until
// the log is replayed, and delivers once its consumer is resumed. mu must be held.
func (b *Broker) newBackingQueue(def *meta.Exchange, sink queue.Sink) (*backingQueue, error) {
	rejected := "" // any value works; it makes rejected records reach Broker.runTasks
	o := queue.Options{ID: def.ID, VHost: def.VHost, Name: def.Name, Durable: def.Durable,
		Log: b.log(), Clock: b.opt.Clock, Scheduler: b.scheduler, Memory: &b.memory}
	o.Arguments.DeadLetterExchange = &rejected
	q := queue.New(o)
	c, err := q.Attach(queue.ConsumerOptions{Sink: sink})
	if err != nil {
		return nil, err
	}
	c.Start()
	b.queuesByID[def.ID] = q
	return &backingQueue{Queue: q, consumer: c}, nil
}

// dropStateful closes the behaviours of a deleted exchange and deletes its backing queue. The
// caller stores the exchange's deletion afterwards, so the log records the deletion of the state
// first. In a cluster this waits for the commit, and due messages are still routed until then. mu
// must be held.
func (b *Broker) dropStateful(x *exchangeRef) {
	b.updates.onCommit(func() {
		delete(b.exchangesByID, x.def.ID)
		for _, s := range x.stateful() {
			s.close()
			backing := s.backingQueue()
			if backing == nil {
				continue
			}
			delete(b.queuesByID, x.def.ID)
			// An unconditional delete fails only if the queue is already deleted.
			_, pos, _ := backing.Delete(false, false)
			if pos > 0 {
				b.commits.await(pos, func(error) {})
			}
		}
	})
}

// exchangeOfBackingQueue returns the exchange that owns q, or nil if q is an ordinary queue.
func (b *Broker) exchangeOfBackingQueue(q *queue.Queue) *exchangeRef {
	b.mu.RLock()
	defer b.mu.RUnlock()
	return b.exchangesByID[q.ID()]
}

// monotonicClock measures the time since it was started. Setting the system clock does not affect
// it, so nothing happens early or late. It includes the time during which the machine was
// suspended.
type monotonicClock struct {
	source    clocks.Clock
	epoch     time.Time    // when start was called
	suspended atomic.Int64 // nanoseconds during which the machine was suspended
}

func (c *monotonicClock) start(clock clocks.Clock) { c.source, c.epoch = clock, clock.Now() }

// read returns the time since the start, and the wall time in Unix milliseconds. Stored times are
// wall times, because only the wall clock advances while the node is down. They must be derived
// from the current wall time, because the clock may have been wrong at startup.
func (c *monotonicClock) read() (since time.Duration, wall int64) {
	now := c.source.Now()
	return now.Sub(c.epoch) + time.Duration(c.suspended.Load()), now.UnixMilli()
}

// AdjustForSuspend tells the broker that the machine was suspended for d. The monotonic clock has
// not counted that time, so everything that was due in the meantime becomes due now.
func (b *Broker) AdjustForSuspend(d time.Duration) {
	b.mu.RLock()
	defer b.mu.RUnlock()
	for _, x := range b.exchangesByID {
		for _, s := range x.stateful() {
			s.adjustForSuspend(d)
		}
	}
	for _, q := range b.queuesByID {
		q.AdjustForSuspend(d)
	}
	for _, q := range b.leaderQueues() {
		q.AdjustForSuspend(d)
		if l := leaderSchedulerOf(q).stateLeader(); l != nil {
			l.adjustForSuspend(d)
		}
	}
}
