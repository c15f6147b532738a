// Package iolock provides the locks for critical sections that may wait for a disk or a network.
//
// They are the locks of package sync, except in a test process that has called [Simulate]. The virtual
// time of testing/synctest stands still while a goroutine waits for a sync.Mutex, so a test would
// hang if the holder were waiting for simulated I/O. Waiting for a sync.Cond lets time advance.
package iolock

import "sync"

var simulated bool

// Simulate makes all locks work in virtual time. Call it before any is used, as in TestMain.
func Simulate() { simulated = true }

// Mutex is a sync.Mutex that may be held during I/O.
type Mutex struct {
	mu    sync.Mutex // the lock itself; after Simulate, it only guards queue
	queue *ticketQueue
}

// ticketQueue grants a lock in the order of the requests, so that a loop that takes it again
// immediately starves no other request.
type ticketQueue struct {
	changed sync.Cond
	next    int // the ticket of the next request
	serving int // the ticket of the exclusive holder, or of the oldest waiting request
	readers int
}

// update calls change with the queue locked, and then wakes the waiting requests.
func (m *Mutex) update(change func(*ticketQueue)) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.queue == nil {
		m.queue = &ticketQueue{changed: sync.Cond{L: &m.mu}}
	}
	change(m.queue)
	m.queue.changed.Broadcast()
}

func (q *ticketQueue) await(exclusive bool) {
	ticket := q.next
	for q.next++; q.serving != ticket || exclusive && q.readers > 0; {
		q.changed.Wait()
	}
}

// Lock locks m.
func (m *Mutex) Lock() {
	if simulated {
		m.update(func(q *ticketQueue) { q.await(true) })
	} else {
		m.mu.Lock()
	}
}

// TryLock locks m if that needs no waiting, and reports whether it did.
func (m *Mutex) TryLock() (locked bool) {
	if !simulated {
		return m.mu.TryLock()
	}
	m.update(func(q *ticketQueue) {
		if locked = q.next == q.serving; locked {
			q.next++
		}
	})
	return locked
}

// Unlock unlocks m.
func (m *Mutex) Unlock() {
	if simulated {
		m.update(func(q *ticketQueue) {
			if q.serving++; q.serving > q.next {
				panic("iolock: Unlock of an unlocked lock")
			}
		})
	} else {
		m.mu.Unlock()
	}
}

// RWMutex is a sync.RWMutex that may be held during I/O.
type RWMutex struct {
	real    sync.RWMutex
	virtual Mutex
}

// Lock locks m for writing.
func (m *RWMutex) Lock() {
	if simulated {
		m.virtual.Lock()
	} else {
		m.real.Lock()
	}
}

// Unlock undoes Lock.
func (m *RWMutex) Unlock() {
	if simulated {
		m.virtual.Unlock()
	} else {
		m.real.Unlock()
	}
}

// RLock locks m for reading.
func (m *RWMutex) RLock() {
	if !simulated {
		m.real.RLock()
		return
	}
	m.virtual.update(func(q *ticketQueue) {
		q.await(false)
		q.readers++
		q.serving++
	})
}

// RUnlock undoes RLock.
func (m *RWMutex) RUnlock() {
	if simulated {
		m.virtual.update(func(q *ticketQueue) {
			if q.readers--; q.readers < 0 {
				panic("iolock: RUnlock of an unlocked lock")
			}
		})
	} else {
		m.real.RUnlock()
	}
}
