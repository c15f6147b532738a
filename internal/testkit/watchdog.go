package testkit

import (
	"bytes"
	"context"
	"regexp"
	"runtime"
	"runtime/debug"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// watchdog runs in real time, and ends the test process if virtual time can no longer advance. That
// happens if a goroutine waits for a real socket, or for a sync.Mutex whose holder waits for time to pass.
type watchdog struct {
	ticks   atomic.Int64 // of virtual time
	stopped chan struct{}
	running sync.WaitGroup
}

func startWatchdog(test string) *watchdog {
	w := &watchdog{stopped: make(chan struct{})}
	w.running.Go(func() {
		for seen, suspects := int64(-1), ""; ; {
			select {
			case <-w.stopped:
				return
			case <-time.After(3 * time.Second):
			}
			if now := w.ticks.Load(); now != seen {
				seen, suspects = now, ""
				continue
			}
			before := suspects
			if suspects = blockers(); suspects != "" && suspects == before {
				debug.SetTraceback("all")
				panic(test + ": virtual time stands still because of these goroutines; use iolock.Mutex for a lock " +
					"that is held during I/O, testkit.Dial for sockets, and test/go.sh to build franz-go for virtual time:\n\n" + suspects)
			}
		}
	})
	return w
}

// observe counts ticks in the bubble that t runs in.
func (w *watchdog) observe(t *testing.T) {
	ctx, stop := context.WithCancel(context.Background())
	t.Cleanup(stop)
	go func() { // the bubble waits for it
		for began := time.Now(); ; w.ticks.Add(1) {
			select {
			case <-time.After(max(time.Second, time.Since(began)/10_000)): // a test can sleep for weeks
			case <-ctx.Done():
				return
			}
		}
	}()
}

func (w *watchdog) stop() {
	close(w.stopped)
	w.running.Wait()
}

var waitState = regexp.MustCompile(`\[(sync\.|IO wait|chan |select)`)

// stacks is not on the heap, because a slow machine wakes the watchdog while a test measures the heap.
var stacks struct {
	sync.Mutex
	buffer [32 << 20]byte
}

// blockers returns the stacks of the goroutines that keep a bubble's time from advancing, or "" if
// one of them can still run. A slow machine therefore never looks like a hang.
func blockers() (found string) {
	stacks.Lock()
	defer stacks.Unlock()
	for stack := range bytes.SplitSeq(stacks.buffer[:runtime.Stack(stacks.buffer[:], true)], []byte("\n\n")) {
		switch state, _, _ := bytes.Cut(stack, []byte("\n")); {
		case !bytes.Contains(state, []byte("synctest bubble")) || bytes.Contains(state, []byte("(durable)")):
		case waitState.Match(state):
			found += string(stack) + "\n\n"
		default:
			return ""
		}
	}
	return found
}
