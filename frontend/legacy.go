package frontend

import (
	"errors"
	"io"
	"net"
	"sync"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/message"
)

// This file serves the protocols that still run their own lifecycle.

type LegacyHandler interface {
	Serve()
	HandleWakeup() (time.Time, error)
	// ForceClose asks the reader to close the connection with err. It must not block.
	ForceClose(err *message.Error)
	// Describe fills in the fields of v that only the protocol knows: the mechanism, the client
	// properties, the negotiated limits, the number of channels, and a State other than "running".
	// Like the two methods below, it is called only after Conn.MarkOpen.
	Describe(v *ConnectionView)
	// Channels describes all publishers and consumers, in views that refer to v as their connection. A protocol
	// without channels returns one view with the Number 0.
	Channels(v *ConnectionView) []*ChannelView
	// CancelConsumer asks the reader to cancel a consumer, and reports whether it exists.
	CancelConsumer(channel uint16, tag, reason string) bool
}

type LegacyConn struct{ *Conn }

type legacyAdapter struct {
	LegacyHandler
	c *Conn
}

// Legacy adapts a handler that runs its own lifecycle.
func Legacy(c *Conn, h LegacyHandler) Handler {
	c.handshakeEnd.Store(new(c.since.Add(c.Timeouts().Handshake)))
	return legacyAdapter{h, c}
}

func (a legacyAdapter) Serve() error {
	a.c.in.onWakeup = func() (time.Time, error) {
		if cause := a.c.failure.Swap(nil); cause != nil {
			a.ForceClose((*cause).(Forced).Reply)
		}
		return a.LegacyHandler.HandleWakeup()
	}
	a.LegacyHandler.Serve()
	return errHandedOver
}

func (legacyAdapter) Close(error)                                      {}
func (legacyAdapter) HandleWakeup(time.Time) (next time.Time, _ error) { return next, nil }

type ReadProgress = Progress

var ErrStalledOutput = errStalledOutput

func (c *Conn) Legacy() *LegacyConn                                { return &LegacyConn{c} }
func (c *Conn) LookUpPeer()                                        { c.lookUpPeer() }
func (c *Conn) HandshakeTLS(d time.Duration) error                 { return c.handshakeTLS(d) }
func (c *Conn) CloseWebSocket()                                    { c.closeWebSocket() }
func (c *Conn) CloseWrite() bool                                   { return c.closeWrite() }
func (c *Conn) Accepted() time.Time                                { return c.since }
func (c *Conn) CheckUnreadOutput(now time.Time) (time.Time, error) { return c.checkUnreadOutput(now) }
func (c *LegacyConn) HandleInterruption(func() bool) error         { return c.Conn.HandleInterruption() }
func (w *Writer) SendHeartbeat(f func([]byte) []byte)              { w.sendHeartbeat(f) }
func (w *Writer) IsClosed() bool                                   { return w.isClosed() }
func (w *Writer) Discard()                                         { w.discard() }
func (s *Socket) TakeHeard() bool                                  { return s.takeHeard() }
func (s *Socket) RunWakeup() error                                 { return s.runWakeup() }
func (s *Socket) Woken() <-chan struct{}                           { return s.woken }
func (s *Socket) CheckClient(d time.Duration) error                { return s.checkClient(d) }
func (a *Acceptor) WakeAll()                                       { a.wakeAll() }

// StalledBodyTimeout is how long a partly received message may make no progress while memory is low.
const StalledBodyTimeout = time.Minute

// BodyAdmission selects the one connection of a protocol that may exceed the budget for partly received messages
// (broker.MemoryBudgets), which guarantees progress. The zero value is ready to use.
type BodyAdmission struct {
	mu      sync.Mutex       // guards the following fields
	exempt  *Socket          // may exceed the budget; if nil, the next connection to ask becomes exempt
	waiting map[*Socket]bool // wait for the budget
}

// MayGrow reports whether the reader of s may allocate memory for more of a body. If not, it is woken when it should
// ask again. firstWaiter is true if no connection was waiting before.
func (a *BodyAdmission) MayGrow(s *Socket, budget *broker.Budget) (ok, firstWaiter bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.exempt == nil && budget.Exhausted() {
		a.exempt = s
	}
	if a.exempt == s || !budget.Exhausted() {
		delete(a.waiting, s)
		return true, false
	}
	if a.waiting == nil {
		a.waiting = map[*Socket]bool{}
	}
	firstWaiter = len(a.waiting) == 0
	a.waiting[s] = true
	return false, firstWaiter
}

// Finished is called when a partial body on s is complete or dropped, or when s closes. last is true if the connection
// has no other partial body.
func (a *BodyAdmission) Finished(s *Socket, last bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if last {
		delete(a.waiting, s)
		if a.exempt == s {
			a.exempt = nil
		}
	}
	for other := range a.waiting {
		other.Wake()
	}
}

// HasWaiters reports whether a connection waits for the budget.
func (a *BodyAdmission) HasWaiters() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return len(a.waiting) > 0
}

// Staller is the reader of a protocol while it has stopped reading.
type Staller interface {
	// StallInterval is the longest time between two calls of HandleStalledWakeup.
	StallInterval() time.Duration
	// HandleStalledWakeup calls Conn.RunStalledWakeup. Before that, it resets the timers that expect data from the
	// client, whose heartbeats are queued behind the unread data. An error ends the stall.
	HandleStalledWakeup() error
}

// Stall stops reading as long as cond returns true. It checks cond when the reader is woken, and after each interval.
func (c *LegacyConn) Stall(s Staller, cond func() bool) error {
	for cond() {
		c.out.Flush()
		select {
		case <-c.in.Woken():
		case <-time.After(s.StallInterval()):
		}
		if err := s.HandleStalledWakeup(); err != nil {
			return err
		}
	}
	return nil
}

// AwaitDisk stops reading until the disk has caught up. An alarm ends the wait, because acks must then be read.
func (c *LegacyConn) AwaitDisk(s Staller, session *broker.Session) error {
	for session.DiskBacklogged() && c.acceptor.Alarm() == "" {
		c.out.Flush()
		timer := time.AfterFunc(s.StallInterval(), c.in.Wake)
		session.WaitForDisk(c.in.Woken())
		timer.Stop()
		if err := s.HandleStalledWakeup(); err != nil {
			return err
		}
	}
	return nil
}

// AwaitOutput stops reading if the output exceeds Writer.PendingLimit, until the client has read half of that.
func (c *LegacyConn) AwaitOutput(s Staller) error {
	limit := c.out.PendingLimit()
	for wait := c.out.Pending() > limit; wait && !c.out.WaitDrained(limit/2, s.StallInterval()); {
		if err := s.HandleStalledWakeup(); err != nil {
			return err
		}
	}
	return nil
}

// RunStalledWakeup runs Handler.HandleWakeup for a reader that has stopped reading, and checks the client as
// Socket.CheckClient does. The first result reports that the client has closed the socket. Its remaining data can
// still be read.
func (c *LegacyConn) RunStalledWakeup(timeout time.Duration) (gone bool, err error) {
	if err := c.in.RunWakeup(); err != nil {
		return false, err
	}
	if c.out.Flush(); c.out.IsClosed() {
		return false, net.ErrClosed
	}
	if err = c.in.CheckClient(timeout); errors.Is(err, io.EOF) {
		return true, nil
	}
	return false, err
}
