package frontend

import (
	"fmt"
	"sync/atomic"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/broker/fault"
)

// This file has the socket operations of fault injection.

const (
	// faultDrainTimeout limits how long a fault waits for earlier output to be written.
	faultDrainTimeout = time.Second
	// frozenCheckInterval is how often a frozen connection checks whether its client has closed the socket.
	frozenCheckInterval = 20 * time.Millisecond
)

// Interrupt makes the reader freeze or reset the connection before it reads again. Any goroutine may call it, with
// any lock held. A freeze never replaces a pending reset, because the protocol may already be dropping messages.
func (c *Conn) Interrupt(hit *fault.Hit) {
	if hit.Action == fault.Freeze {
		c.interruption.CompareAndSwap(nil, hit)
	} else {
		c.interruption.Store(hit)
	}
	c.in.Wake()
}

// IsInterrupted reports whether an interruption is pending or running. Consumers must then accept no deliveries. Any
// goroutine may call it.
func (c *Conn) IsInterrupted() bool { return c.interruption.Load() != nil }

// HandleInterruption freezes the connection for the duration of the pending interruption, which must exist, or until
// Fail is called. Handler.HandleWakeup calls it, and then resumes the consumers. It returns an error if the
// client has closed the socket or the action is a reset. The Handler owns the timer; see fault.Set.Cancel.
func (c *Conn) HandleInterruption() error {
	hit := c.interruption.Load()
	var over atomic.Bool
	hit.After(c.handler, func() {
		over.Store(true)
		c.in.Wake()
	})
	if err := c.freeze(func() bool { return over.Load() || c.Failure() != nil }); err != nil {
		return err
	}
	if hit.Action != fault.Freeze {
		c.out.discard()
		c.enableReset()
		return fmt.Errorf("connection reset by %s", broker.EscapeForLog(hit.String()))
	}
	if c.excuseClient(); c.Failure() == nil {
		c.interruption.CompareAndSwap(hit, nil)
	}
	return nil
}

// freeze writes the pending output, and then neither reads nor writes until done returns true. It checks
// done after each Socket.Wake. It returns an error if the client closes the socket, whose unread data must
// then be dropped. Handler.HandleWakeup is called again for the wake-ups in between.
func (c *Conn) freeze(done func() bool) error {
	if c.out.suspend() {
		defer c.out.resume()
	}
	defer c.in.Wake()
	check := time.NewTicker(frozenCheckInterval)
	defer check.Stop()
	for s := c.in; ; {
		s.mu.Lock()
		s.pending = false
		s.mu.Unlock()
		if done() {
			return nil
		}
		if err := s.checkClient(0); err != nil {
			return err
		}
		s.quiesce.mu.Lock()
		s.quiesce.notifyLocked() // Registry.Settle must not wait, because advancing the clock ends the freeze
		s.quiesce.mu.Unlock()
		select {
		case <-s.woken:
		case <-check.C:
		}
	}
}

// suspend waits until the output is written, and keeps later output in the buffer until resume. It does so
// by taking the role of the writing goroutine. It returns false if the client does not read.
func (w *Writer) suspend() bool {
	for w.WaitDrained(0, faultDrainTimeout) {
		w.mu.Lock()
		idle, discarding := !w.writing, w.discarding
		w.writing = true
		w.mu.Unlock()
		if idle || discarding {
			return idle
		}
	}
	return false
}

func (w *Writer) resume() {
	w.mu.Lock()
	w.writing = false
	w.Unlock()
}

// enableReset makes closing the socket a TCP reset, whatever the listener's linger option is.
func (c *Conn) enableReset() {
	if tcp, ok := belowTLS(c.nc).(interface{ SetLinger(sec int) error }); ok {
		_ = tcp.SetLinger(0) // an error means that the socket is already closed
	}
}
