package stomp

import (
	"errors"

	"github.com/leveretmq/leveret/protocol/stomp/wire"
)

// An alarm blocks a connection from its first SEND or COMMIT. That frame and the following ones wait in the backlog,
// except for ACK and NACK, which may be all that can clear the alarm. When the backlog is full, the reader stops
// reading.

const maxBacklogBytes = 128 << 10

// errUnblocked interrupts a read because the backlog or a deferred frame can run.
var errUnblocked = errors.New("stomp: unblocked")

// backlog holds the frames that an alarm blocks.
type backlog struct {
	frames  []byte // as they were received; they count in MemoryBudgets.BlockedPublishes
	hasAcks bool   // they may commit a transaction's ACK or NACK, which later ones must not overtake
}

// isBlocked reports whether an alarm blocks f.
func (c *conn) isBlocked(f *wire.Frame) bool {
	return c.acceptor.Alarm() != "" && c.session != nil &&
		(string(f.Command) == "SEND" || string(f.Command) == "COMMIT")
}

// receive handles a frame from the socket, or adds it to the backlog.
func (c *conn) receive(f *wire.Frame) error {
	b := &c.backlog
	if len(b.frames) == 0 && !c.isBlocked(f) {
		return c.handle(f)
	}
	switch string(f.Command) {
	case "COMMIT":
		b.hasAcks = b.hasAcks || c.tx.acks.Load() > 0
	case "ACK", "NACK":
		if b.hasAcks = b.hasAcks || f.Header(wire.Transaction) != nil; !b.hasAcks {
			return c.handle(f)
		}
	}
	budget := &c.srv.opt.Broker.Budgets.BlockedPublishes
	b.frames = append(b.frames, f.Raw...)
	budget.Add(len(f.Raw))
	c.blocked.Store(true)
	if len(b.frames) >= maxBacklogBytes || budget.Exhausted() {
		return c.drainBacklog()
	}
	return nil
}

// canRunBacklog reports whether frames wait although no alarm is raised.
func (c *conn) canRunBacklog() bool { return len(c.backlog.frames) > 0 && c.acceptor.Alarm() == "" }

// runBacklog handles the frames of the backlog, up to the first one that an alarm still blocks.
func (c *conn) runBacklog() (err error) {
	if !c.canRunBacklog() {
		return nil
	}
	rest := c.backlog.frames
	c.blocked.Store(false)
	var parser wire.Parser
	for len(rest) > 0 && err == nil {
		f, n, _ := parser.Next(rest, len(rest)) // it was parsed before
		if c.isBlocked(f) {
			break
		}
		err, rest = c.handle(f), rest[n:]
	}
	c.flush()
	c.keepBacklog(rest)
	return err
}

// resumeBacklog is runBacklog, except that the frames may be deferred for an authorization backend.
func (c *conn) resumeBacklog() (err error) {
	if c.deferred == nil || !c.deferred.Empty() || !c.canRunBacklog() {
		return c.runBacklog()
	}
	rest := c.backlog.frames
	c.keepBacklog(nil)
	var parser wire.Parser
	for len(rest) > 0 && err == nil {
		f, n, _ := parser.Next(rest, len(rest)) // it was parsed before
		err, rest = c.receiveOrDefer(f), rest[n:]
	}
	return err
}

// keepBacklog removes the frames before rest from the backlog.
func (c *conn) keepBacklog(rest []byte) {
	b := &c.backlog
	c.srv.opt.Broker.Budgets.BlockedPublishes.Add(len(rest) - len(b.frames))
	if b.frames = rest; len(rest) == 0 {
		b.frames, b.hasAcks = nil, false
	}
	c.blocked.Store(len(rest) > 0)
}

// drainBacklog stops reading until the backlog is empty and no alarm is raised.
func (c *conn) drainBacklog() error {
	for len(c.backlog.frames) > 0 || c.acceptor.Alarm() != "" {
		if err := c.awaitAlarm(); err != nil {
			return err
		}
		if err := c.runBacklog(); err != nil {
			return err
		}
	}
	return nil
}

// awaitAlarm stops reading until no alarm is raised.
func (c *conn) awaitAlarm() error {
	c.flush()
	return c.base.AwaitAlarm(&c.blocked)
}

// reserve calls try, which is Publisher.Reserve or Publisher.ReserveCommit, until the disk has space.
func (c *conn) reserve(try func() (bool, error)) error {
	for {
		if ok, err := try(); ok || err != nil {
			return err
		}
		c.flush()
		first := true // the refusal may not have raised the disk alarm yet
		if err := c.base.Stall(nil, func() (wait bool) { wait, first = first, false; return wait }); err != nil {
			return err
		}
		if err := c.awaitAlarm(); err != nil {
			return err
		}
	}
}

// abandon is called when a client whose SENDs are waiting has closed its socket. It will acknowledge nothing, so its
// messages are requeued now. The SENDs are kept for Timeouts.Abandoned.
func (c *conn) abandon() {
	if !c.base.Abandon() {
		return
	}
	c.mute()
	c.session.DeleteExclusiveQueues()
	c.releaseSubscriptions()
}
