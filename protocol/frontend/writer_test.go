package frontend

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/queue"
)

func newTestWriter(nc net.Conn) *Writer {
	pool := &sync.Pool{New: func() any { return new(Segment) }}
	return newWriter(nc, pool, new(broker.Budget), func([]byte) int { return 0 })
}

// send appends data and starts the writer goroutine.
func send(w *Writer, data string) {
	appendString(w.Lock(), data)
	w.Unlock()
}

func TestWriterKeepsTheOrderOfEachSender(t *testing.T) {
	near, far := net.Pipe()
	w := newTestWriter(near)
	const senders, each = 8, 500
	var group sync.WaitGroup
	for id := range senders {
		group.Go(func() {
			for n := range each {
				send(w, fmt.Sprintln(id, n))
			}
		})
	}
	r := bufio.NewReader(far)
	next := map[int]int{}
	for range senders * each {
		var id, n int
		if _, err := fmt.Fscanln(r, &id, &n); err != nil || n != next[id] {
			t.Fatalf("sender %d: got %d, %v, want %d", id, n, err, next[id])
		}
		next[id]++
	}
	group.Wait()
	if !w.WaitDrained(0, time.Minute) {
		t.Error("output is still pending")
	}
	w.Close()
}

func TestWriterEndsWhenIdleAndKeepsNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		near, far := net.Pipe()
		w := newTestWriter(near)
		go io.Copy(io.Discard, far)
		for range 3 {
			send(w, "frame")
			synctest.Wait()
			w.mu.Lock()
			if w.writing || w.cur != nil {
				t.Errorf("running %t, segment %v", w.writing, w.cur)
			}
			w.mu.Unlock()
		}
		w.Close()
		far.Close()
	})
}

func TestWaitDrained(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		near, far := net.Pipe()
		w := newTestWriter(near)
		if !w.WaitDrained(0, 0) {
			t.Error("WaitDrained waits although nothing is pending")
		}
		for range 3 {
			send(w, strings.Repeat("x", 1000))
		}
		synctest.Wait() // the writer goroutine has taken the first part, or all
		begin := time.Now()
		if w.WaitDrained(0, time.Second) || time.Since(begin) != time.Second {
			t.Errorf("WaitDrained returned after %v although the client does not read", time.Since(begin))
		}
		if !w.WaitDrained(5000, time.Second) {
			t.Error("WaitDrained waits although less than the limit is pending")
		}
		go io.Copy(io.Discard, far)
		if !w.WaitDrained(0, time.Second) {
			t.Error("output is still pending although the client reads")
		}
		w.Close()
		far.Close()
	})
}

func TestAbortedWriterDropsAllOutput(t *testing.T) {
	near, far := net.Pipe()
	w := newTestWriter(near)
	send(w, "frame") // the client does not read it
	w.abort()
	for range 1000 {
		send(w, "frame")
	}
	if n := w.Pending(); n > 100 {
		t.Errorf("%d bytes are kept for a closed socket", n)
	}
	if !w.WaitDrained(0, time.Minute) {
		t.Error("WaitDrained waits for a closed socket")
	}
	w.Close()
	if _, err := far.Read(make([]byte, 1)); err == nil {
		t.Log("the first frame was already being written")
	}
}

func TestHeartbeatOnlyWhenIdle(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		near, far := net.Pipe()
		w := newTestWriter(near)
		var got []byte
		go func() {
			b := make([]byte, 100)
			for {
				n, err := far.Read(b)
				if err != nil {
					return
				}
				got = append(got, b[:n]...)
			}
		}()
		check := func(size int) {
			t.Helper()
			w.sendHeartbeat(func(b []byte) []byte { return append(b, "beat"...) })
			synctest.Wait()
			if len(got) != size {
				t.Fatalf("%d bytes were sent, want %d", len(got), size)
			}
		}
		check(4)
		check(8) // a heartbeat does not count as traffic
		send(w, "frame")
		synctest.Wait()
		check(13) // other output was written since the last check
		check(17)
		w.Close()
		far.Close()
	})
}

// TestFlushLeavesRefusedConsumersToTheWriter checks that Flush does not empty the buffer itself while
// consumers wait. Only the writer goroutine resumes them, so they would never get another delivery.
func TestFlushLeavesRefusedConsumersToTheWriter(t *testing.T) {
	near, _ := net.Pipe() // never read, so the writer goroutine blocks
	w := newTestWriter(near)
	w.tryWrite = func([]byte) int {
		t.Error("Flush wrote on its own goroutine")
		return 0
	}
	appendString(w.Lock(), "frame")
	w.ResumeLaterLocked(new(queue.Consumer))
	w.UnlockBuffered()
	w.Flush()
	w.mu.Lock()
	if !w.writing {
		t.Error("the writer goroutine is not running")
	}
	w.mu.Unlock()
	w.Close()
}
