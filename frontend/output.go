package frontend

import (
	"errors"
	"time"

	"github.com/leveretmq/leveret/broker"
)

// The unwritten output of all connections shares one memory budget (broker.MemoryBudgets). When the
// budget is exhausted, each connection may buffer only the minimum that it needs to make progress. A
// client that still has buffered output, reads nothing and thereby keeps a memory alarm raised is
// disconnected.

const (
	// deliveryLimit is how many bytes may be pending before consumers get no more deliveries.
	deliveryLimit = 512 << 10
	// pendingLimit is how many bytes may be pending before the reader must stop reading. Only
	// replies, including those to basic.get, exceed deliveryLimit.
	pendingLimit = 2 << 20
	// tightLimit replaces both limits while the budget is exhausted. It is also the granularity of
	// outputUsage.count, so that small amounts of output do not touch the shared counter.
	tightLimit = broker.TightLimit
	// unreadTimeout is how long a client may read nothing while its output keeps an alarm raised.
	unreadTimeout = time.Minute
)

var errNotReading = errors.New("low on memory, and the client has not read its output for a minute")

// outputUsage accounts a connection's output to the shared budget. Writer.mu guards writing and
// counted.
type outputUsage struct {
	budget  *broker.Budget
	writing int // bytes in the segment that is being written
	counted int // bytes added to budget
}

// count updates the budget, given the size of the segment that is being filled.
func (o *outputUsage) count(filled int) {
	if n := (o.writing + filled) &^ (tightLimit - 1); n != o.counted {
		o.budget.Add(n - o.counted)
		o.counted = n
	}
}

// DeliveryLimit returns the segment size at which a queue.Sink must stop accepting deliveries.
func (w *Writer) DeliveryLimit() int { return w.usage.budget.PerClient(deliveryLimit) }

// PendingLimit returns the value of Pending above which the reader must stop reading, so that a
// client that does not read its replies cannot exhaust memory.
func (w *Writer) PendingLimit() int { return w.usage.budget.PerClient(pendingLimit) }

// backlog reports whether the connection uses part of the budget, and returns a number that changes
// with each write.
func (w *Writer) backlog() (counted bool, writes uint64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.usage.counted > 0 && !w.discarding, w.writes
}

// ReadProgress records since when a client's read position has been unchanged.
type ReadProgress struct {
	position uint64
	since    time.Time
}

// CheckUnreadOutput returns an error if the client has read nothing for a minute while its output
// keeps a memory alarm raised. Handler.HandleWakeup calls it. next is when to check again; zero
// means not before the next alarm.
func (c *Conn) CheckUnreadOutput(now time.Time) (next time.Time, err error) {
	if !c.acceptor.LowOnMemory() {
		return next, nil
	}
	counted, writes := c.out.backlog()
	position := writes + c.in.bytesAcked() // one write can be a large message that is read slowly
	return c.CheckProgress(&c.read, now, counted, position)
}

// CheckProgress is CheckUnreadOutput for any buffer that counts as output. waiting says whether the buffer holds
// something, and position changes whenever the client takes a part of it. Call it only during a memory alarm, which
// is when CheckUnreadOutput returns a time.
func (c *Conn) CheckProgress(p *ReadProgress, now time.Time, waiting bool, position uint64) (next time.Time, _ error) {
	if !waiting || p.since.IsZero() || p.position != position {
		*p = ReadProgress{position, now}
	}
	switch next = p.since.Add(unreadTimeout); {
	case now.Before(next):
		return next, nil
	case c.out.usage.budget.Exhausted():
		return next, errNotReading
	}
	return now.Add(unreadTimeout), nil
}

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
