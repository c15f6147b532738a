// Package iolock provides the lock for critical sections that wait for a disk or a network.
//
// The virtual time of testing/synctest stands still while a goroutine waits for a sync.Mutex, so a
// test would hang if the holder were waiting for simulated I/O. Waiting for a sync.Cond lets time
// advance.
//
// This package is not part of Leveret's Go API; see package server.
package iolock

import "sync"

// Mutex is a reader/writer lock that is granted in the order of the requests, so that a loop that
// takes it again immediately starves nobody. The zero value is unlocked.
type Mutex struct {
	mu      sync.Mutex // guards the fields below
	changed sync.Cond
	next    uint32 // the ticket of the next request
	serving uint32 // the ticket of the oldest request that is waiting, or of the writer
	readers uint32
}

// awaitTicketLocked waits until all earlier writers have unlocked.
func (m *Mutex) awaitTicketLocked() {
	if m.changed.L == nil {
		m.changed.L = &m.mu
	}
	ticket := m.next
	for m.next++; m.serving != ticket; {
		m.changed.Wait()
	}
}

// Lock takes the lock exclusively.
func (m *Mutex) Lock() {
	m.mu.Lock()
	defer m.mu.Unlock()
	for m.awaitTicketLocked(); m.readers > 0; {
		m.changed.Wait()
	}
}

// TryLock takes the lock exclusively if that needs no waiting, and reports whether it did.
func (m *Mutex) TryLock() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.next != m.serving || m.readers > 0 {
		return false
	}
	m.next++
	return true
}

// Unlock releases an exclusive lock.
func (m *Mutex) Unlock() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.serving++
	m.changed.Broadcast()
}

// RLock takes a shared lock.
func (m *Mutex) RLock() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.awaitTicketLocked()
	m.readers++
	m.serving++
	m.changed.Broadcast()
}

// RUnlock releases a shared lock.
func (m *Mutex) RUnlock() {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.readers--; m.readers == 0 {
		m.changed.Broadcast()
	}
}
