package stomp

import (
	"runtime"
	"sync"
	"sync/atomic"
	"time"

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
		if err := c.base.Legacy().AwaitDisk(c, c.session); err != nil {
			return err
		}
	}
	if err := c.base.Legacy().AwaitOutput(c); err != nil {
		return err
	}
	return c.stall(c.hasTooManyReceipts)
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
	var result atomic.Pointer[error]
	var waiting atomic.Bool
	start(func(err error) {
		if result.Store(&err); waiting.Load() {
			c.in.Wake()
		}
	})
	waiting.Store(true)
	c.in.BeginOperation()
	defer c.in.EndOperation()
	if err := c.stall(func() bool { return result.Load() == nil }); err != nil {
		return err
	}
	return brokerError(*result.Load())
}

// stall stops reading as long as cond returns true. The caller must have flushed.
func (c *conn) stall(cond func() bool) error { return c.base.Legacy().Stall(c, cond) }

// StallInterval implements frontend.Staller.
func (c *conn) StallInterval() time.Duration {
	if c.peer.sendInterval > 0 {
		return time.Second / 4 // the shortest interval of heart-beats is a second
	}
	return time.Second
}

// HandleStalledWakeup implements frontend.Staller.
func (c *conn) HandleStalledWakeup() error {
	c.heartbeat.silent = 0
	var timeout time.Duration
	if !c.muted { // a client that is leaving need not send heart-beats
		timeout = 2 * c.peer.receiveInterval
	}
	gone, err := c.base.Legacy().RunStalledWakeup(timeout)
	switch {
	case !gone || c.closing:
	case c.blocked.Load():
		c.abandon()
	case c.deadline.IsZero():
		c.setTimeout(abandonedTimeout)
	}
	return err
}
