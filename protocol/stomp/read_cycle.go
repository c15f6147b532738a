package stomp

import (
	"runtime"
	"sync"

	"github.com/leveretmq/leveret/queue"
)

// readCycle is the work that a connection collects from the frames of one read. flush does it once for all of them.
type readCycle struct {
	scratch   *[]byte      // routes and properties, which the publisher reads until it is flushed
	acks      *queue.Batch // nil until the first ACK or NACK
	run       settlement   // the latest acknowledgements, which are not in acks yet
	published bool         // since the last endRead
	receipted bool         // one of those SENDs will get a receipt
	bytes     int          // handled since the last runtime.Gosched
}

// yieldBytes is how many bytes a reader handles before it yields. A reader whose socket always has data never blocks.
const yieldBytes = 128 << 10

const maxPooledScratchBytes = 1 << 20

var scratchPool = sync.Pool{New: func() any { return new([]byte) }}

// flush commits the publishes, and then the acknowledgements. A client that forwards messages sends the copy before it
// acknowledges the original, so a crash in between loses nothing.
func (c *conn) flush() {
	cy := &c.cycle
	if b := cy.scratch; b != nil {
		if c.publisher.Flush() {
			c.confirmer.Schedule()
		}
		if cy.scratch, *b = nil, (*b)[:0]; cap(*b) <= maxPooledScratchBytes {
			scratchPool.Put(b)
		}
	}
	if c.endRun(); cy.acks != nil && !cy.acks.Empty() {
		cy.acks.Commit(nil) // nil selects the queues' own log
	}
}

// endRead runs before each read from the socket. It does the collected work and applies backpressure.
func (c *conn) endRead() error {
	c.flush()
	if c.cycle.bytes >= yieldBytes {
		c.cycle.bytes = 0
		runtime.Gosched()
	}
	if c.cycle.published {
		if c.cycle.published = false; !c.cycle.receipted {
			c.base.SkipDelayedAck() // stomp.py, for one, does not set TCP_NODELAY
		}
		c.cycle.receipted = false
		c.watchCapacity(c.publisher.WaitForCapacity())
		if err := c.base.AwaitDisk(); err != nil {
			return err
		}
	}
	if err := c.base.AwaitOutput(); err != nil {
		return err
	}
	return c.base.Stall(nil, c.hasTooManyReceipts)
}

// watchCapacity makes the next SEND wait until a congested node, if there is one, has caught up.
func (c *conn) watchCapacity(congested queue.Remote) {
	if congested != nil {
		c.congested.Store(true)
		congested.OnCapacity(func() {
			c.congested.Store(false)
			c.in.Wake()
		})
	}
}

// await starts an operation of the broker and stops reading until it calls done. If the connection fails meanwhile,
// the operation continues without it.
func (c *conn) await(start func(done func(error))) error {
	c.flush()
	var result error
	done := make(chan struct{})
	start(func(err error) {
		result = err
		close(done)
	})
	if err := c.base.AwaitOperation(done); err != nil {
		return err
	}
	return brokerError(result)
}
