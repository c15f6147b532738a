package compaction

import (
	"context"
	"errors"
	"log/slog"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"github.com/leveretmq/leveret/internal/clocks"
	"github.com/leveretmq/leveret/internal/stream"
)

const (
	// retryInterval is the least time between a failed pass and the next one on that replica.
	retryInterval = 30 * time.Second
	// The worker takes one part in cpuShare of the node's processors, and pauses after each workSlice for that.
	cpuShare  = 10
	workSlice = 5 * time.Millisecond
	// maxPause keeps a stalled disk or a frozen process from counting as work.
	maxPause = time.Second
)

// Options configures a Node.
type Options struct {
	Now func() time.Time // the clock of the messages' times
	// Enabled reports whether the cluster has recorded the feature. It is called without locks.
	Enabled func() bool
	// DiskAlarm reports whether any node has a disk alarm. It is called without locks.
	DiskAlarm func() bool
	Logger    *slog.Logger
}

// Node implements stream.Compactor. It has no goroutine and no buffer while no stream is compacted.
type Node struct {
	opt      Options
	maxSlots int // of a keyMap
	ctx      context.Context
	cancel   context.CancelFunc
	running  sync.WaitGroup

	passes, failures, reclaimed atomic.Uint64
	pausedAt                    time.Time // the end of the last pause; only the worker uses it

	mu      sync.Mutex // guards the fields below and leadership.followers; no other lock is taken under it
	led     map[uint64]*leadership
	queue   []*stream.Store // in the order of their requests
	queued  map[*stream.Store]bool
	working bool // the worker is running
}

// New returns a Node, which the caller must close.
func New(o Options) *Node {
	n := &Node{opt: o, maxSlots: maxSlots, led: map[uint64]*leadership{}, queued: map[*stream.Store]bool{}}
	n.ctx, n.cancel = context.WithCancel(context.Background())
	return n
}

// Close interrupts the running pass, and waits for all goroutines.
func (n *Node) Close() {
	n.mu.Lock()
	n.cancel()
	n.mu.Unlock()
	n.running.Wait()
}

// Clean implements stream.Compactor.
func (n *Node) Clean(s *stream.Store) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.queued[s] || n.ctx.Err() != nil {
		return
	}
	if n.queued[s], n.queue = true, append(n.queue, s); !n.working {
		n.working = true
		n.running.Go(n.work)
	}
}

// take returns the next Store. After nil, the worker must end.
func (n *Node) take() (s *stream.Store) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.working = len(n.queue) > 0 && n.ctx.Err() == nil; n.working {
		s, n.queue[0], n.queue = n.queue[0], nil, n.queue[1:]
		delete(n.queued, s)
	}
	return s
}

// work gives the Stores one pass each in turn. The leader's next order repeats a pass that has not succeeded.
func (n *Node) work() {
	n.pausedAt = time.Now()
	for s := n.take(); s != nil; s = n.take() {
		before := s.Progress()
		if !hasWork(s) {
			s.SetFailure("")
			continue
		}
		if before.Failure != "" && time.Since(before.FailedAt) < retryInterval {
			continue
		}
		switch err := n.runPass(s); {
		case err == nil:
			n.passes.Add(1)
			if s.SetFailure(""); s.Progress().Cleaned > before.Cleaned {
				n.Clean(s) // the map may have been full
			}
		case !errors.Is(err, stream.ErrInterrupted):
			n.failures.Add(1)
			if s.SetFailure(err.Error()); before.Failure == "" {
				n.opt.Logger.Error("cannot compact a stream; it keeps its messages, and the node retries every 30 seconds",
					"vhost", s.Name().VHost, "stream", s.Name().Stream, "err", err)
			}
		}
	}
}

// pace makes the worker pause if it has used its share. It returns false when the node closes.
func (n *Node) pace() bool {
	if worked := time.Since(n.pausedAt); worked >= workSlice {
		clocks.Sleep(min(worked*cpuShare/time.Duration(runtime.GOMAXPROCS(0))-worked, maxPause), n.ctx.Done())
		n.pausedAt = time.Now()
	}
	return n.ctx.Err() == nil
}

// Stats counts the work of a node since its start, on leaders and followers.
type Stats struct{ Passes, Failures, ReclaimedBytes uint64 }

// Stats returns the current counts.
func (n *Node) Stats() Stats { return Stats{n.passes.Load(), n.failures.Load(), n.reclaimed.Load()} }
