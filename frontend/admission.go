package frontend

import (
	"sync"
	"time"

	"github.com/leveretmq/leveret/broker"
)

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
