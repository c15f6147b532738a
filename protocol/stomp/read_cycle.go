package stomp

import (
	"errors"
	"io"
	"net"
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
		c.cycle.published = false
		c.watchCapacity(c.publisher.WaitForCapacity())
		if err := c.awaitDisk(); err != nil {
			return err
		}
	}
	if limit := c.out.PendingLimit(); c.out.Pending() > limit {
		for !c.out.WaitDrained(limit/2, c.stallInterval()) {
			if err := c.handleStalledWakeup(); err != nil {
				return err
			}
		}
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

// awaitDisk stops reading until the disk has caught up. An alarm ends the wait, because ACKs must then be read.
func (c *conn) awaitDisk() error {
	for c.session.DiskBacklogged() && c.acceptor.Alarm() == "" {
		timer := time.AfterFunc(c.stallInterval(), c.in.Wake)
		c.session.WaitForDisk(c.in.Woken())
		timer.Stop()
		if err := c.handleStalledWakeup(); err != nil {
			return err
		}
	}
	return nil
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

// stall stops reading as long as cond returns true. It checks cond when the reader is woken, and at least once a
// second. The caller must have flushed.
func (c *conn) stall(cond func() bool) error {
	for cond() {
		c.out.Flush()
		select {
		case <-c.in.Woken():
		case <-time.After(c.stallInterval()):
		}
		if err := c.handleStalledWakeup(); err != nil {
			return err
		}
	}
	return nil
}

// stallInterval is how often a reader that has stopped reading runs HandleWakeup.
func (c *conn) stallInterval() time.Duration {
	if c.peer.sendInterval > 0 {
		return time.Second / 4 // the shortest interval is a second
	}
	return time.Second
}

// handleStalledWakeup runs HandleWakeup for a reader that has stopped reading. The client's heart-beats are queued
// behind the unread data, so the pause does not count against it.
func (c *conn) handleStalledWakeup() error {
	c.heartbeat.silent = 0
	if err := c.in.RunWakeup(); err != nil {
		return err
	}
	if c.out.Flush(); c.out.IsClosed() {
		return net.ErrClosed
	}
	if c.backlog.abandoned {
		return nil
	}
	var timeout time.Duration
	if !c.muted { // a client that has sent DISCONNECT need not send heart-beats
		timeout = 2 * c.peer.receiveInterval
	}
	err := c.in.CheckClient(timeout)
	if !errors.Is(err, io.EOF) {
		return err
	}
	// What the client has sent before it closed the socket can still be read.
	if c.blocked.Load() || c.congested.Load() {
		c.abandon()
	} else if c.deadline.IsZero() {
		c.setTimeout(abandonedTimeout)
	}
	return nil
}
