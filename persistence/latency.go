package persistence

import (
	"sync"
	"time"
)

// SlowRound is the duration from which a write and its sync count towards a stall.
const SlowRound = 500 * time.Millisecond

const (
	stallAfter    = 2 * time.Second  // total duration of consecutive slow rounds
	latencyWindow = 10 * time.Second // how long a finished round counts
)

// Latency describes how fast the log's disk responds.
type Latency struct {
	// Longest is the duration of the longest write and sync of about the last 10 s, including one that
	// has not finished. A write that waits for free space has not finished.
	Longest time.Duration
	// Stalled means that the disk hangs or is very slow: the latest syncs took at least 500 ms
	// each, and at least 2 s together. One fast sync clears it, and so do 10 s without a sync.
	Stalled bool
}

// Latency returns the current latency of the disk. It never waits for the disk.
func (l *Log) Latency() Latency { return l.timing.at(time.Now()) }

// roundTimer measures the rounds of the committer.
type roundTimer struct {
	mu        sync.Mutex    // guards the fields below; taken last
	began     time.Time     // start of the round in progress; zero if there is none
	noSpace   bool          // the round in progress hit a full disk
	streak    time.Duration // total of the consecutive slow rounds that have finished
	streakEnd time.Time
	// peaks holds the longest round of each recent second, in a ring indexed by that second.
	peaks [latencyWindow/time.Second + 1]peak
}

type peak struct {
	took  time.Duration
	ended time.Time
}

// begin starts a round, unless the previous one is being repeated.
func (t *roundTimer) begin(now time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.began.IsZero() {
		t.began = now
	}
}

// end finishes a round. A fast round without a sync may not have touched the disk, so it proves nothing.
func (t *roundTimer) end(now time.Time, synced bool, err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if IsNoSpace(err) {
		t.noSpace = true
		return
	}
	took := now.Sub(t.began)
	if t.noSpace { // time spent waiting for free space is not disk latency
		took = 0
	}
	if t.began.Sub(t.streakEnd) > latencyWindow || synced && took < SlowRound {
		t.streak = 0
	}
	if took >= SlowRound {
		t.streak, t.streakEnd = t.streak+took, now
	}
	if p := &t.peaks[uint64(now.Unix())%uint64(len(t.peaks))]; took >= p.took || now.Sub(p.ended) > time.Second {
		*p = peak{took, now}
	}
	t.began, t.noSpace = time.Time{}, false
}

func (t *roundTimer) at(now time.Time) (l Latency) {
	t.mu.Lock()
	defer t.mu.Unlock()
	var streak, running time.Duration
	if now.Sub(t.streakEnd) <= latencyWindow {
		streak = t.streak
	}
	if !t.began.IsZero() {
		running = now.Sub(t.began)
	}
	if running >= SlowRound {
		streak += running
	}
	l.Longest = running
	for _, p := range t.peaks {
		if now.Sub(p.ended) <= latencyWindow {
			l.Longest = max(l.Longest, p.took)
		}
	}
	l.Stalled = streak >= stallAfter
	return l
}
