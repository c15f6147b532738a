package remote

import (
	"sync/atomic"
	"time"
)

// maxClockStep is the most that one call of Clock.Advance counts, so that operations do not time
// out only because their own node was frozen.
const maxClockStep = 5 * time.Second

// NodeState is the state that all LeaderClients of a node share. The zero value is ready to use.
type NodeState struct {
	Clock   Clock
	windows windowBudget
}

// Clock measures how long the operations of LeaderClients have waited. It is shared so that an idle
// LeaderClient needs no periodic call.
type Clock struct {
	elapsed atomic.Int64 // a time.Duration
	last    time.Time    // the argument of the last Advance
}

// Advance moves the clock forward to now. One goroutine must call it about once a second.
func (c *Clock) Advance(now time.Time) {
	if !c.last.IsZero() {
		c.elapsed.Add(int64(min(max(now.Sub(c.last), 0), maxClockStep)))
	}
	c.last = now
}

func (c *Clock) now() time.Duration { return time.Duration(c.elapsed.Load()) }
