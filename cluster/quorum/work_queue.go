package quorum

import (
	"slices"
	"sync"
)

// workQueue is an unbounded FIFO queue of functions. Several goroutines may call run, so functions
// start in order but may run concurrently.
type workQueue struct {
	mu      sync.Mutex // guards the fields below
	changed sync.Cond
	pending []func()
	waited  bool // the first of pending was already there at the last call of isStalled
	closed  bool
}

func (j *workQueue) init() { j.changed.L = &j.mu }

// add queues f. It never blocks, and may be called with any lock held.
func (j *workQueue) add(f func()) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if !j.closed {
		j.pending = append(j.pending, f)
		j.changed.Signal()
	}
}

// run calls queued functions until close, which discards those that have not started.
func (j *workQueue) run() { j.work(true) }

// help is like run, but also returns when the queue is empty.
func (j *workQueue) help() { j.work(false) }

// isStalled reports whether a function has been first in the queue since the last call.
func (j *workQueue) isStalled() (stalled bool) {
	j.mu.Lock()
	defer j.mu.Unlock()
	stalled, j.waited = j.waited, len(j.pending) > 0
	return stalled
}

func (j *workQueue) work(wait bool) {
	j.mu.Lock()
	defer j.mu.Unlock()
	for {
		for wait && len(j.pending) == 0 && !j.closed {
			j.changed.Wait()
		}
		if j.closed || len(j.pending) == 0 {
			return
		}
		f := j.pending[0]
		j.pending, j.waited = dropFront(j.pending, 1), false
		j.mu.Unlock()
		f()
		j.mu.Lock()
	}
}

func (j *workQueue) close() {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.closed = true
	j.changed.Broadcast()
}

// dropFront removes the first n elements of a FIFO queue. A short queue reuses its array, and a long one releases it.
func dropFront[T any](s []T, n int) []T {
	const short = 4
	switch {
	case cap(s) <= short:
		return slices.Delete(s, 0, n)
	case n == len(s):
		return nil
	}
	clear(s[:n])
	return s[n:]
}
