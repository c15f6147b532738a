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

var (
	errNotReading    = errors.New("low on memory, and the client has not read its output for a minute")
	errStalledOutput = errors.New("the client has not read its output for a minute")
)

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

// backlog reports whether output waits and whether it uses part of the budget. writes changes with each write.
func (w *Writer) backlog() (waiting, counted bool, writes uint64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.discarding {
		return false, false, w.writes
	}
	return w.writing || w.cur != nil && w.cur.size > 0, w.usage.counted > 0, w.writes
}

// Progress records since when a client has been at a position in what it reads or sends.
type Progress struct {
	position uint64
	since    time.Time
}

// unreadDeadline updates p, and returns when the client must have read more.
func (p *Progress) unreadDeadline(now time.Time, waiting bool, position uint64) time.Time {
	if !waiting || p.since.IsZero() || p.position != position {
		*p = Progress{position, now}
	}
	return p.since.Add(unreadTimeout)
}

func (c *Conn) checkUnreadOutput(now time.Time) (next time.Time, _ error) {
	strict := c.acceptor.opt.ClientsMustRead
	if !strict && !c.acceptor.LowOnMemory() {
		return next, nil
	}
	waiting, counted, writes := c.out.backlog()
	if strict && !waiting {
		c.read = Progress{}
		return next, nil
	}
	position := writes + c.in.bytesAcked() // one write can be a large message that is read slowly
	if strict {
		return failAt(c.read.unreadDeadline(now, true, position), now, errStalledOutput)
	}
	return c.CheckUnread(&c.read, now, counted, position)
}

// CheckUnread returns an error if the client has taken nothing from a buffer that counts as output for a minute, while
// the budget is exhausted. waiting says whether the buffer holds something, and position changes whenever the client
// takes a part of it. A protocol with such a buffer of its own calls it during a memory alarm.
func (c *Conn) CheckUnread(p *Progress, now time.Time, waiting bool, position uint64) (next time.Time, _ error) {
	switch next = p.unreadDeadline(now, waiting, position); {
	case now.Before(next):
		return next, nil
	case c.out.usage.budget.Exhausted():
		return next, errNotReading
	}
	return now.Add(unreadTimeout), nil
}
