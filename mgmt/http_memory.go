package mgmt

import (
	"cmp"
	"net/http"
	"sync"
	"time"
)

const (
	// minBodyMemory applies if the watermark is set so low as to block publishers, and defaultBodyMemory without one.
	minBodyMemory, defaultBodyMemory = 16 << 20, 256 << 20
	bodyMemoryTimeout                = 10 * time.Second
)

// bodyMemory limits the memory of the request bodies that a node receives, or handles, at a time. A user counts with
// at most half of the total, so that one user cannot block the others. A request is admitted while its user and the
// total are below their limits, so each of two users can exceed them by one request of any size.
type bodyMemory struct {
	mu     sync.Mutex
	byUser map[string]int64
	freed  chan struct{} // closed by the next release; nil unless a request waits
}

// reservation is the part of a bodyMemory that one request holds. The zero value holds nothing.
type reservation struct {
	from  *bodyMemory
	user  string
	bytes int64
}

// tryReserve returns nil if it has reserved the memory, or else a channel that is closed when some is released.
func (m *bodyMemory) tryReserve(r reservation, total int64) <-chan struct{} {
	m.mu.Lock()
	defer m.mu.Unlock()
	share, used := total/2, int64(0)
	for _, n := range m.byUser {
		used += min(n, share)
	}
	if m.byUser[r.user] >= share || used >= 2*share {
		if m.freed == nil {
			m.freed = make(chan struct{})
		}
		return m.freed
	}
	if m.byUser == nil {
		m.byUser = map[string]int64{}
	}
	m.byUser[r.user] += r.bytes
	return nil
}

func (r *reservation) release() {
	if r.bytes == 0 {
		return
	}
	m := r.from
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.byUser[r.user] -= r.bytes; m.byUser[r.user] == 0 {
		delete(m.byUser, r.user)
	}
	if r.bytes = 0; m.freed != nil {
		close(m.freed)
		m.freed = nil
	}
}

// reserveMemory waits for the memory of the request's body, which replaces its earlier reservation.
func (c *request) reserveMemory(from *bodyMemory, bytes int64) error {
	r := reservation{from, c.user.Name(), bytes}
	total := max(cmp.Or(c.broker().Budgets.HTTPBodies.Limit(), defaultBodyMemory), minBodyMemory)
	timeout := time.After(bodyMemoryTimeout)
	for {
		freed := r.from.tryReserve(r, total)
		if freed == nil {
			c.memory.release()
			c.memory = r
			return nil
		}
		select {
		case <-freed:
		case <-timeout:
			c.w.Header().Set("Retry-After", "1")
			return &apiError{http.StatusServiceUnavailable, "too_many_requests",
				"other large requests use all memory for request bodies; send fewer at a time, and retry"}
		case <-c.r.Context().Done():
			return c.r.Context().Err()
		}
	}
}
