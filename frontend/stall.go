package frontend

import (
	"errors"
	"io"
	"net"
	"time"

	"github.com/leveretmq/leveret/broker"
)

// Staller is the reader of a protocol while it has stopped reading.
type Staller interface {
	// StallInterval is the longest time between two calls of HandleStalledWakeup.
	StallInterval() time.Duration
	// HandleStalledWakeup calls Conn.RunStalledWakeup. Before that, it resets the timers that expect data from the
	// client, whose heartbeats are queued behind the unread data. An error ends the stall.
	HandleStalledWakeup() error
}

// Stall stops reading as long as cond returns true. It checks cond when the reader is woken, and after each interval.
func (c *Conn) Stall(s Staller, cond func() bool) error {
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
func (c *Conn) AwaitDisk(s Staller, session *broker.Session) error {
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
func (c *Conn) AwaitOutput(s Staller) error {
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
func (c *Conn) RunStalledWakeup(timeout time.Duration) (gone bool, err error) {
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
