package frontend

import (
	"cmp"
	"sync"
	"sync/atomic"
	"time"

	"github.com/leveretmq/leveret/broker"
)

// Partly received messages share a memory budget (broker.MemoryBudgets). An alarm does not block a message that has
// begun, because nothing else would free its memory. Instead, readers wait before they allocate while the budget is
// exhausted. One connection of each Acceptor is exempt, which guarantees progress.
//
// Memory is scarce while a reader waits, and during a memory alarm. A message must then advance by minBodyProgress in
// each Timeouts.Body.
const minBodyProgress = 256 << 10

// admission selects the exempt connection.
type admission struct {
	contended atomic.Bool // waiting is not empty

	mu      sync.Mutex // guards the following fields
	exempt  *Conn      // if nil, the next connection to ask becomes exempt
	waiting map[*Conn]bool
}

// partialBodies accounts for the partly received messages of a connection. The reader owns it.
type partialBodies struct {
	bytes           int       // counted in the budget
	exempt, waiting bool      // as recorded in the admission
	blocked         bool      // see SetBodiesBlocked
	watchedSince    time.Time // zero unless checkPartial watches the progress
	progress        Progress  // of all received bytes
}

func (a *Acceptor) partialBudget() *broker.Budget { return &a.opt.Broker.Budgets.PartialBodies }

func (a *Acceptor) isMemoryScarce() bool { return a.admission.contended.Load() || a.LowOnMemory() }

// MayGrow reports whether the reader may allocate memory for more of a message. If not, it is woken when it should
// ask again. A reader that does not allocate after all calls CountPartial(0).
func (c *Conn) MayGrow() bool {
	a, p, exhausted := &c.acceptor.admission, &c.partial, c.acceptor.partialBudget().Exhausted()
	if p.exempt || !exhausted && !p.waiting {
		return true
	}
	a.mu.Lock()
	if exhausted && a.exempt == nil {
		a.exempt, p.exempt = c, true
	}
	if p.waiting = exhausted && !p.exempt; p.waiting {
		a.waiting[c] = true
	} else {
		delete(a.waiting, c)
	}
	wasContended := a.contended.Swap(len(a.waiting) > 0)
	a.mu.Unlock()
	if p.waiting && !wasContended {
		c.acceptor.wakeAll() // for checkPartial
	}
	return !p.waiting
}

// AwaitMemory stalls until MayGrow returns true.
func (c *Conn) AwaitMemory() error { return c.Stall(nil, func() bool { return !c.MayGrow() }) }

// IsExempt reports whether the connection may exceed the budget, which lasts until PartialBytes is 0.
func (c *Conn) IsExempt() bool { return c.partial.exempt }

// PartialBytes returns the sum of the calls of CountPartial.
func (c *Conn) PartialBytes() int { return c.partial.bytes }

// CountPartial records that the memory for partly received messages has changed by n bytes. It takes no shared lock
// unless memory is short.
func (c *Conn) CountPartial(n int) {
	a, p, budget := &c.acceptor.admission, &c.partial, c.acceptor.partialBudget()
	budget.Add(n)
	if p.bytes += n; p.bytes == 0 {
		p.watchedSince = time.Time{}
	} else if p.bytes == n && (c.acceptor.isMemoryScarce() || c.acceptor.opt.ClientsMustSend && c.in.cold) {
		c.in.interrupt() // for checkPartial, which a warm socket runs regularly
	}
	leaves := p.bytes == 0 && (p.exempt || p.waiting)
	if !leaves && (n >= 0 || !a.contended.Load() || budget.Exhausted()) {
		return
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if leaves {
		if delete(a.waiting, c); p.exempt {
			a.exempt = nil
		}
		p.exempt, p.waiting = false, false
		a.contended.Store(len(a.waiting) > 0)
	}
	for other := range a.waiting {
		other.in.Wake()
	}
}

// SetBodiesBlocked makes a stall count against the partly received messages. That is needed while their rest is queued
// behind publishes that an alarm blocks, because their memory may be what keeps the alarm raised.
func (c *Conn) SetBodiesBlocked(blocked bool) { c.partial.blocked = blocked }

func (c *Conn) checkPartial(now time.Time) (next time.Time, _ error) {
	p, received := &c.partial, c.in.received.bytes.Load()
	scarce := p.bytes > 0 && c.acceptor.isMemoryScarce()
	if !scarce && (p.bytes == 0 || !c.acceptor.opt.ClientsMustSend) {
		p.watchedSince = time.Time{}
		return next, nil
	}
	if !scarce && (received != p.progress.position || !c.acceptor.partialBudget().Exhausted()) {
		p.progress = Progress{received, now}
	}
	if p.watchedSince = cmp.Or(p.watchedSince, now); c.acceptor.opt.InterleavesBodies {
		return next, nil
	}
	return c.CheckBody(&p.progress, now, received)
}

// WatchesBodies reports whether checkPartial watches the connection's partly received messages. With
// Options.InterleavesBodies, Handler.HandleWakeup must then call CheckBody for each of them.
func (c *Conn) WatchesBodies() bool { return !c.partial.watchedSince.IsZero() }

// CheckBody returns ErrSlowBody if a message arrives too slowly, and otherwise when to check again. position grows
// with each byte that arrives.
func (c *Conn) CheckBody(p *Progress, now time.Time, position uint64) (next time.Time, _ error) {
	if p.since.Before(c.partial.watchedSince) || position-p.position >= minBodyProgress {
		*p = Progress{position, now}
	}
	return failAt(p.since.Add(c.Timeouts().Body), now, ErrSlowBody)
}
