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
		buffer := make([]byte, 1<<20)
		for began := time.Now(); time.Since(began) < WaitLimit; time.Sleep(time.Millisecond) {
			if strings.Contains(blockers(string(buffer[:runtime.Stack(buffer, true)])), "sync.Mutex.Lock") {
				return
			}
		}
		t.Error("the waiting goroutine was not reported")
	})
	synctest.Test(t, func(*testing.T) { mu.Lock() })
	observer.Wait()
}
