package frontend

import "time"

// This file has the socket operations of fault injection.

const (
	// faultDrainTimeout limits how long a fault waits for earlier output to be written.
	faultDrainTimeout = time.Second
	// frozenCheckInterval is how often a frozen connection checks whether its client has closed the socket.
	frozenCheckInterval = 20 * time.Millisecond
)

// Freeze writes the pending output, and then neither reads nor writes until done returns true. It checks
// done after each Socket.Wake. It returns an error if the client closes the socket, whose unread data must
// then be dropped. Handler.HandleWakeup calls it, and is called again for the wake-ups in between.
func (c *Conn) Freeze(done func() bool) error {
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
		if err := s.CheckClient(0); err != nil {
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

// EnableReset makes closing the socket a TCP reset, whatever the listener's linger option is.
func (c *Conn) EnableReset() {
	if tcp, ok := belowTLS(c.nc).(interface{ SetLinger(sec int) error }); ok {
		_ = tcp.SetLinger(0) // an error means that the socket is already closed
	}
}
