package frontend

import (
	"sync"
	"time"
)

// quiesce tells Registry.Settle when a reader has no work left.
type quiesce struct {
	mu      sync.Mutex      // guards the following fields
	open    bool            // the handshake is complete; a TLS handshake must not be interrupted
	waiting []chan struct{} // closed the next time that the reader has no work
	retries int             // how often the client had sent more data by then

	// Owned by the reader; see Socket.BeginOperation.
	operations int
	giveUpAt   time.Time
}

// maxOperationWait bounds the wait for an operation, which may itself be waiting for the clock that the caller of
// Registry.Settle is about to advance.
const maxOperationWait = 5 * time.Second

// BeginOperation makes Registry.Settle wait for work that the reader has passed to another goroutine. The reader
// calls EndOperation when it has the result. Conn.Await does both.
func (s *Socket) BeginOperation() {
	s.quiesce.operations++
	s.quiesce.giveUpAt = time.Now().Add(maxOperationWait)
}

// EndOperation undoes one BeginOperation.
func (s *Socket) EndOperation() {
	q := &s.quiesce
	q.operations--
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.waiting) > 0 {
		s.interrupt() // for reportQuiet
	}
}

// maxQuiesceRetries bounds the wait for a client that sends continuously.
const maxQuiesceRetries = 50

// awaitQuiet waits until the reader has handled all frames that have arrived and all wake-ups. It
// returns immediately if the connection is not open.
func (s *Socket) awaitQuiet() {
	if done := s.quiesce.subscribe(); done != nil {
		s.interrupt()
		<-done
	}
}

// subscribe returns a channel that is closed the next time that the reader has no work, or nil if
// the connection is not open.
func (q *quiesce) subscribe() <-chan struct{} {
	q.mu.Lock()
	defer q.mu.Unlock()
	if !q.open {
		return nil
	}
	done := make(chan struct{})
	q.waiting = append(q.waiting, done)
	return done
}

// start is called when the handshake is complete.
func (q *quiesce) start() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.open = true
}

// stop is called when the connection has released all its resources.
func (q *quiesce) stop() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.open = false
	q.notifyLocked()
}

func (q *quiesce) notifyLocked() {
	for _, done := range q.waiting {
		close(done)
	}
	q.waiting, q.retries = nil, 0
}

// reportQuiet is called when the reader has nothing left to do but read. If an operation is running or
// the client has sent more data, the reader must handle that first, and retry is when to call
// reportQuiet again.
func (s *Socket) reportQuiet() (retry time.Time) {
	q := &s.quiesce
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.waiting) == 0 {
		return retry
	}
	if q.operations > 0 && time.Now().Before(q.giveUpAt) {
		return q.giveUpAt
	}
	if q.retries < maxQuiesceRetries && s.hasData() {
		if q.retries++; s.stalled {
			return time.Now().Add(maxOperationWait / maxQuiesceRetries)
		}
		return time.Now().Add(time.Millisecond)
	}
	q.notifyLocked()
	return retry
}

// hasData reports whether the kernel holds bytes that the reader has not read. It also works below
// TLS, because a TLS read is interrupted only when it has no complete record left.
func (s *Socket) hasData() bool { return kernelHasData(rawConn(s.nc)) }
