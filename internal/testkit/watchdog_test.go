package testkit

import (
	"runtime"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// This test uses real stacks, because their format depends on the version of Go.
func TestWatchdogFindsMutexWaiter(t *testing.T) {
	var mu sync.Mutex
	var observer sync.WaitGroup
	mu.Lock()
	observer.Go(func() {
		defer mu.Unlock()
		for began := time.Now(); time.Since(began) < WaitLimit; time.Sleep(time.Millisecond) {
			if strings.Contains(blockers(), "sync.Mutex.Lock") {
				return
			}
		}
		t.Error("the waiting goroutine was not reported")
	})
	synctest.Test(t, func(*testing.T) { mu.Lock() })
	observer.Wait()
}

// Tests that measure the heap would report the watchdog's memory as a leak.
func TestWatchdogLeavesHeapAlone(t *testing.T) {
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	blockers()
	runtime.ReadMemStats(&after)
	if n := after.TotalAlloc - before.TotalAlloc; n > 16<<10 {
		t.Errorf("the watchdog allocated %d bytes", n)
	}
}
