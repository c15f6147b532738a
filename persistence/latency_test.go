package persistence

import (
	"syscall"
	"testing"
	"time"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/testkit/memfs"
)

func TestLatency(t *testing.T) {
	const ms = time.Millisecond
	var timer roundTimer
	now := time.Now()
	round := func(took time.Duration, synced bool, err error) {
		timer.begin(now)
		now = now.Add(took)
		timer.end(now, synced, err)
	}
	expect := func(when string, want Latency) {
		t.Helper()
		if got := timer.at(now); got != want {
			t.Errorf("%s: %+v, want %+v", when, got, want)
		}
	}
	round(1500*ms, true, nil)
	expect("after one slow sync", Latency{1500 * ms, false})
	round(ms, false, nil)
	round(600*ms, true, nil)
	expect("after two slow syncs with a cached write between them", Latency{1500 * ms, true})
	round(ms, true, nil)
	expect("after a fast sync", Latency{1500 * ms, false})
	timer.begin(now)
	now = now.Add(time.Minute)
	expect("while a sync hangs", Latency{time.Minute, true})
	timer.end(now, true, nil)
	now = now.Add(latencyWindow + ms)
	expect("after an idle period", Latency{})
	round(ms, false, syscall.ENOSPC)
	now = now.Add(3 * time.Second)
	expect("while the disk is full", Latency{3001 * ms, true})
	round(ms, true, nil)
	expect("when there is space again", Latency{})
}

// The management API reads Stats, and must respond while the disk hangs. An idle committer has no
// slow round that would reveal the stall.
func TestStatsDoesNotWaitForPreallocation(t *testing.T) {
	l, _ := open(t, Options{FS: memfs.New()})
	before := l.Stats().Bytes
	if err := l.files.ensureReserve(8 << 20); err != nil {
		t.Fatal(err)
	}
	l.files.prepMu.Lock()
	defer l.files.unlockPrep()
	stats := make(chan Stats, 1)
	go func() { stats <- l.Stats() }()
	select {
	case s := <-stats:
		if s.Bytes < before+8<<20 {
			t.Errorf("a spare file of 8 MiB took the log from %d to %d bytes", before, s.Bytes)
		}
	case <-time.After(testkit.WaitLimit):
		t.Error("Stats waits for the preallocation")
	}
}
