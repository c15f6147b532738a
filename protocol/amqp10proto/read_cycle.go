package amqp10proto

import (
	"fmt"
	"runtime"
	"sync"

	"github.com/leveretmq/leveret/queue"
)

// readCycle is the work that a connection collects from the frames of one read. flush does it once for all of them.
type readCycle struct {
	publishers []*publisherLink // have received transfers
	consumers  []*consumerLink  // have new credit, or can be resumed
	scratch    *[]byte          // converted properties and envelopes, which publishers read until they are flushed
	outcomes   *queue.Batch     // nil until the first disposition
	annotated  int              // bytes of annotations in outcomes; above maxAnnotatedBytes if some were left out
	bytes      int              // received since the last runtime.Gosched
}

// yieldBytes is how many bytes a reader handles before it yields to other goroutines. A reader whose socket always has
// data never blocks, and the runtime would preempt it only after 10 ms.
const yieldBytes = 128 << 10

// maxAnnotatedBytes limits the annotations in the outcomes of one read. A disposition for a range has them copied for
// each delivery, and sent to the queue's node as often.
const maxAnnotatedBytes = 16 << 20

var errTooManyAnnotations = fmt.Errorf("together they exceed %d MiB; settle fewer deliveries with one disposition",
	maxAnnotatedBytes>>20)

const maxPooledScratchBytes = 1 << 20

var scratchPool = sync.Pool{New: func() any { return new([]byte) }}

// flush commits the publishes, then the outcomes, and then passes new credit to the queues. A client that forwards
// messages publishes the copy before it accepts the original, so a crash in between loses nothing. A message that a
// client releases before it grants credit is the next one that it receives.
func (c *conn) flush() {
	cy := &c.cycle
	for _, l := range cy.publishers {
		l.commit()
	}
	if b := cy.scratch; b != nil {
		if cy.scratch, *b = nil, (*b)[:0]; cap(*b) <= maxPooledScratchBytes {
			scratchPool.Put(b)
		}
	}
	c.commitOutcomes()
	for _, l := range cy.consumers {
		l.updateQueue()
	}
	for _, l := range cy.publishers {
		l.renewAfterRead() // last, because it may wait for a few milliseconds
	}
	clear(cy.publishers)
	clear(cy.consumers)
	cy.publishers, cy.consumers = cy.publishers[:0], cy.consumers[:0]
}

func (c *conn) commitOutcomes() {
	if b := c.cycle.outcomes; b != nil && !b.Empty() {
		b.Commit(nil) // nil selects the queues' own log
	}
	if c.cycle.annotated > maxAnnotatedBytes {
		c.warn("ignoring annotations of AMQP 1.0 modified outcomes", errTooManyAnnotations)
	}
	c.cycle.annotated = 0
}

// endRead runs before each read from the socket. It does the collected work and applies backpressure.
func (c *conn) endRead() error {
	published := len(c.cycle.publishers) > 0
	c.flush()
	if c.cycle.bytes >= yieldBytes {
		c.cycle.bytes = 0
		runtime.Gosched()
	}
	if published { // an alarm stops publishers through their windows instead
		if err := c.base.AwaitDisk(); err != nil {
			return err
		}
	}
	if err := c.base.AwaitOutput(); err != nil {
		return err
	}
	return c.base.Stall(nil, func() bool { return c.parkedFull() || c.base.PartialBytes() > 0 && !c.base.MayGrow() })
}
