package testkit

import (
	"context"
	"fmt"
	"os"
	"regexp"
	"runtime"
	"strings"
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
			buffer := make([]byte, 32<<20)
			all := string(buffer[:runtime.Stack(buffer, true)])
			before := suspects
			if suspects = blockers(all); suspects != "" && suspects == before {
				fmt.Fprintln(os.Stderr, all)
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

// blockers returns the stacks of the goroutines that keep a bubble's time from advancing, or "" if
// one of them can still run. A slow machine therefore never looks like a hang.
func blockers(stacks string) (found string) {
	for stack := range strings.SplitSeq(stacks, "\n\n") {
		switch state, _, _ := strings.Cut(stack, "\n"); {
		case !strings.Contains(state, "synctest bubble") || strings.Contains(state, "(durable)"):
		case waitState.MatchString(state):
			found += stack + "\n\n"
		default:
			return ""
		}
	}
	return found
}
