// Package diskwait keeps a disk that hangs, such as an unreachable NFS share, from blocking the alarms and the
// endpoints that report it.
package diskwait

import (
	"sync"
	"time"
)

// Limit is how long a caller waits for a read.
const Limit = time.Second

// Group owns the goroutines of reads whose callers can do without the result. The zero value is ready to use.
type Group struct {
	reads sync.WaitGroup

	mu      sync.Mutex // guards the fields below
	overdue int        // the reads that still run although their callers have given up
	closed  bool
}

// Read returns the result of read, or false if that takes longer than Limit. read then continues, so it must not share
// variables with the caller. Until it ends, further calls return false immediately, which bounds the blocked threads.
func Read[T any](g *Group, read func() T) (result T, ok bool) {
	g.mu.Lock()
	if g.closed || g.overdue > 0 {
		g.mu.Unlock()
		return result, false
	}
	done, abandoned := make(chan T), make(chan struct{})
	g.reads.Go(func() {
		select {
		case done <- read():
		case <-abandoned:
			g.addOverdue(-1)
		}
	})
	g.mu.Unlock()
	select {
	case result = <-done:
		return result, true
	case <-time.After(Limit):
		g.addOverdue(1)
		close(abandoned)
		return result, false
	}
}

func (g *Group) addOverdue(n int) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.overdue += n
}

// Close waits for the running reads, and refuses later ones.
func (g *Group) Close() {
	g.mu.Lock()
	g.closed = true
	g.mu.Unlock()
	g.reads.Wait()
}
