package broker

import (
	"sync/atomic"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/queue"
)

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
