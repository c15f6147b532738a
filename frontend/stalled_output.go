package frontend

import (
	"errors"
	"time"
)

// ErrStalledOutput means that a client has stopped reading.
var ErrStalledOutput = errors.New("the client has not read its output for a minute")

// CheckStalledOutput is a stricter CheckUnreadOutput, which applies without a memory alarm. It suits protocols whose
// clients do not use a full socket for flow control. next is zero if no output waits, so the protocol must wake its
// reader when a consumer finds the buffer full. A protocol calls only one of the two methods.
func (c *Conn) CheckStalledOutput(now time.Time) (next time.Time, err error) {
	w := c.out
	w.mu.Lock()
	waiting, writes := !w.discarding && (w.writing || w.cur != nil && w.cur.size > 0), w.writes
	w.mu.Unlock()
	if !waiting {
		c.read = ReadProgress{}
		return next, nil
	}
	if position := writes + c.in.bytesAcked(); c.read.since.IsZero() || c.read.position != position {
		c.read = ReadProgress{position, now}
	}
	if next = c.read.since.Add(unreadTimeout); now.Before(next) {
		return next, nil
	}
	return next, ErrStalledOutput
}
