package iolock

import (
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// Each request holds the lock for a second. With a sync.RWMutex, this test would hang.
func TestGrantsInOrderWhileTimeAdvances(t *testing.T) {
	Simulate()
	synctest.Test(t, func(t *testing.T) {
		const requests = "rrwrrww"
		var m RWMutex
		var all sync.WaitGroup
		began, granted := time.Now(), make([]float64, len(requests))
		for i, kind := range requests {
			lock, unlock := m.Lock, m.Unlock
			if kind == 'r' {
				lock, unlock = m.RLock, m.RUnlock
			}
			all.Go(func() {
				lock()
				defer unlock()
				granted[i] = time.Since(began).Seconds()
				time.Sleep(time.Second)
			})
			synctest.Wait()
		}
		all.Wait()
		if want := []float64{0, 0, 1, 2, 2, 3, 4}; !slices.Equal(granted, want) {
			t.Errorf("granted at seconds %v, want %v", granted, want)
		}
		if first, second := m.virtual.TryLock(), m.virtual.TryLock(); !first || second {
			t.Errorf("TryLock on a free lock returned %v and then %v", first, second)
		}
	})
}
