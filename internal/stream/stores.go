package stream

import (
	"cmp"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/leveretmq/leveret/internal/clocks"
)

// Options configures Stores.
type Options struct {
	Directory Directory
	// FlushBytes is how much a stream collects before it is flushed. 0 means 4 MiB.
	FlushBytes int
	// The memory limits are multiples of BudgetUnit, which is raised to FlushBytes if it is lower.
	BudgetUnit int
	// OnBlocked is called with true when flushing fails and too much is waiting for it, and with
	// false when that is over. The node must block publishers meanwhile. It may be nil.
	OnBlocked func(blocked bool)
	// OnChange is called when a stream flushes, deletes old files or has been deleted. flushed holds the
	// first messages of a flush, is otherwise empty, and is valid only during the call. OnChange must not
	// block or call the Store. It may be nil.
	OnChange func(id uint64, flushed Page)
	Logger   *slog.Logger
	Clock    clocks.Clock // see Store.SetClock; it may be nil
}

const (
	// DefaultFlushBytes is the default of Options.FlushBytes.
	DefaultFlushBytes = 4 << 20
	// The following limits are multiples of Options.BudgetUnit. Beyond nodeBudget (64 MiB), the
	// largest streams are flushed early. Beyond streamBacklog (24 MiB) in one stream or nodeBacklog
	// (96 MiB) in all, publishers wait.
	streamBacklog = 6
	nodeBudget    = 16
	nodeBacklog   = 24

	flushWorkers  = 2
	retryInterval = time.Second
)

// Stores holds the Stores of a node, and the workers that flush them.
type Stores struct {
	opt     Options
	workers sync.WaitGroup
	reserve reserve
	readState
	// backlogged is written under mu. Publishers read it without the lock.
	backlogged atomic.Bool
	alarmMu    sync.Mutex // held while Options.OnBlocked runs; taken before mu

	mu        sync.Mutex // guards the fields below and Store.queued
	wakeup    sync.Cond
	open      map[uint64]*Store // including deleted Stores whose files are not removed yet
	sizes     map[*Store]int    // the memory of each Store that has any
	queue     []*Store          // the Stores that have work
	failing   map[*Store]bool   // the Stores whose last work failed
	buffered  int               // the sum of sizes
	oversized int               // how many sizes exceed streamBacklog
	overspent bool              // a worker must choose Stores to flush early
	blocked   bool              // the last argument of Options.OnBlocked
	waiting   []func()          // see AfterBacklog
	errors    uint64
	compactor Compactor
	closed    bool
}

// NewStores starts the workers, which run until Close.
func NewStores(o Options) *Stores {
	o.FlushBytes = cmp.Or(o.FlushBytes, DefaultFlushBytes)
	o.BudgetUnit = max(o.BudgetUnit, o.FlushBytes)
	n := &Stores{opt: o, open: map[uint64]*Store{}, sizes: map[*Store]int{}, failing: map[*Store]bool{}}
	n.wakeup.L = &n.mu
	n.reserve.open(o.Directory)
	for range flushWorkers {
		n.workers.Go(n.runWorker)
	}
	return n
}

// Open returns the Store of a stream, and recovers it from its files unless it is already open. See
// Directory.Open for salvage. Calls of Open, Create and Delete for one ID must not be concurrent.
func (n *Stores) Open(id uint64, name Name, salvage bool) (*Store, error) {
	if old := n.Find(id); old != nil {
		old.mu.Lock()
		deleted := old.deleted
		old.mu.Unlock()
		if !deleted {
			return old, nil
		}
		old.Delete()
		if err := old.work(); err != nil { // its files have the names that the new Store will use
			return nil, err
		}
	}
	files, err := n.opt.Directory.Open(id, salvage)
	if err != nil {
		return nil, err
	}
	s := &Store{stores: n, files: files, id: id, name: name,
		retention: retention{limits: DefaultLimits, segments: files.Segments()}}
	for _, g := range s.segments {
		s.bytes += g.Bytes
		s.start, s.end, s.newest = s.segments[0].Start, g.End, cmp.Or(g.Newest, s.newest)
		s.highest = max(s.highest, g.Newest)
		if g.Cleaned > 0 {
			s.progress.Cleaned, s.sealedEnd = max(s.progress.Cleaned, g.Cleaned), g.End
		}
	}
	s.flushed, s.committed = s.end, s.end
	s.SetClock(n.opt.Clock)
	n.mu.Lock()
	defer n.mu.Unlock()
	n.open[id] = s
	return s, nil
}

// Create returns an empty Store, after it has durably deleted any files with that ID.
func (n *Stores) Create(id uint64, name Name) (*Store, error) {
	n.Delete(id, name)
	return n.Open(id, name, false)
}

// Delete is Store.Delete for a stream that may not be open.
func (n *Stores) Delete(id uint64, name Name) {
	n.mu.Lock()
	s := n.open[id]
	if s == nil {
		s = &Store{stores: n, id: id, name: name}
		n.open[id] = s
	}
	n.mu.Unlock()
	s.Delete()
}

// Bytes returns the size of all local segments.
func (n *Stores) Bytes() (sum int64) {
	n.mu.Lock()
	all := slices.Collect(maps.Values(n.open))
	n.mu.Unlock()
	for _, s := range all {
		sum += s.Status().Bytes
	}
	return sum
}

// Find returns the Store of a stream if it is open, and otherwise nil. The Store may be deleted.
func (n *Stores) Find(id uint64) *Store {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.open[id]
}

// forget unregisters a Store whose files are removed.
func (n *Stores) forget(s *Store) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.open[s.id] == s {
		delete(n.open, s.id)
	}
}

// reportChange calls Options.OnChange. chunks are those that s is about to write.
func (n *Stores) reportChange(s *Store, chunks []*bufferedChunk) {
	var flushed Page
	if len(chunks) > 0 {
		flushed = chunks[0].Page
	}
	if n.opt.OnChange != nil {
		n.opt.OnChange(s.id, flushed)
	}
}

// schedule queues a call of s.work.
func (n *Stores) schedule(s *Store) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if !s.queued && !n.closed {
		s.queued = true
		n.queue = append(n.queue, s)
		n.wakeup.Signal()
	}
}

// account records that the memory of s has changed by delta to size. s.mu must be held.
func (n *Stores) account(s *Store, size, delta int) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.sizes[s] = size; size == 0 {
		delete(n.sizes, s)
	}
	limit := streamBacklog * n.opt.BudgetUnit
	switch before := size - delta; {
	case before <= limit && size > limit:
		n.oversized++
	case before > limit && size <= limit:
		n.oversized--
	}
	if n.buffered += delta; n.buffered > nodeBudget*n.opt.BudgetUnit && !n.overspent {
		n.overspent = true
		n.wakeup.Signal()
	}
	if n.isBehind() && !n.blocked && !n.closed {
		n.backlogged.Store(true) // a worker clears it
	}
}

// isBehind reports whether too much is waiting to be flushed. n.mu must be held.
func (n *Stores) isBehind() bool { return n.oversized > 0 || n.buffered > nodeBacklog*n.opt.BudgetUnit }

// runWorker processes the queue until it is empty after Close.
func (n *Stores) runWorker() {
	n.mu.Lock()
	defer n.mu.Unlock()
	for {
		switch {
		case len(n.queue) > 0:
			s := n.queue[0]
			n.queue[0], n.queue, s.queued = nil, n.queue[1:], false
			n.mu.Unlock()
			n.finish(s, s.work())
			n.mu.Lock()
		case n.closed:
			return
		case n.overspent:
			n.overspent = false
			largest := n.largestLocked()
			n.mu.Unlock()
			for _, s := range largest {
				s.force()
			}
			n.mu.Lock()
		default:
			n.wakeup.Wait()
		}
	}
}

// largestLocked returns the Stores to flush so that a quarter of the node's budget is free.
func (n *Stores) largestLocked() (largest []*Store) {
	excess := n.buffered - nodeBudget*n.opt.BudgetUnit*3/4
	for _, s := range slices.SortedFunc(maps.Keys(n.sizes), func(a, b *Store) int {
		return cmp.Or(cmp.Compare(n.sizes[b], n.sizes[a]), cmp.Compare(a.id, b.id))
	}) {
		if excess > 0 && !n.failing[s] {
			largest, excess = append(largest, s), excess-n.sizes[s]
		}
	}
	return largest
}

// ReleaseMemory asks the workers to flush all messages, which an idle stream would keep in memory. n may be nil.
func (n *Stores) ReleaseMemory() {
	if n == nil {
		return
	}
	n.mu.Lock()
	holders := slices.DeleteFunc(slices.Collect(maps.Keys(n.sizes)), func(s *Store) bool { return n.failing[s] })
	n.mu.Unlock()
	slices.SortFunc(holders, func(a, b *Store) int { return cmp.Compare(a.id, b.id) })
	for _, s := range holders {
		s.force()
	}
}

// finish handles the result of s.work, and releases the publishers if the backlog is over.
func (n *Stores) finish(s *Store, err error) {
	n.mu.Lock()
	wasFailing := n.failing[s]
	if err != nil {
		n.failing[s] = true
		n.errors++
	} else {
		delete(n.failing, s)
	}
	n.mu.Unlock()
	switch {
	case err != nil && !wasFailing:
		n.opt.Logger.Error("cannot write a stream's segment files; its messages stay in the message store, and the node retries every second",
			"vhost", s.name.VHost, "stream", s.name.Stream, "err", err)
		n.retryLater(s)
	case err == nil && wasFailing:
		n.opt.Logger.Info("a stream's segment files are writable again", "vhost", s.name.VHost, "stream", s.name.Stream)
	}
	n.updateBacklog()
}

// retryLater schedules s every retryInterval until its work succeeds or the node closes.
func (n *Stores) retryLater(s *Store) {
	time.AfterFunc(retryInterval, func() {
		n.mu.Lock()
		again := n.failing[s] && !n.closed
		n.mu.Unlock()
		if again {
			n.schedule(s)
			n.retryLater(s)
		}
	})
}

// updateBacklog ends the wait of publishers if flushing has caught up. If flushing fails, the wait
// ends too and an alarm takes over, because connections must continue to read the acknowledgements that
// can free the disk.
func (n *Stores) updateBacklog() {
	n.alarmMu.Lock()
	n.mu.Lock()
	blocked := n.isBehind() && len(n.failing) > 0 && !n.closed
	changed := blocked != n.blocked
	n.mu.Unlock()
	if changed && n.opt.OnBlocked != nil {
		n.opt.OnBlocked(blocked)
	}
	n.mu.Lock()
	n.blocked = blocked
	var ready []func()
	if n.backlogged.Store(n.isBehind() && !blocked && !n.closed); !n.backlogged.Load() {
		ready, n.waiting = n.waiting, nil
	}
	n.mu.Unlock()
	n.alarmMu.Unlock()
	for _, f := range ready {
		f()
	}
}

// Backlogged reports whether publishers should wait for the workers. n may be nil.
func (n *Stores) Backlogged() bool { return n != nil && n.backlogged.Load() }

// AfterBacklog returns false if the node is not backlogged. Otherwise it returns true, and calls f
// when the backlog is over, on a goroutine that holds no lock. f must not block. n may be nil.
func (n *Stores) AfterBacklog(f func()) (waits bool) {
	if !n.Backlogged() {
		return false
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	if waits = n.backlogged.Load(); waits {
		n.waiting = append(n.waiting, f)
	}
	return waits
}

// Wait blocks until the node is not backlogged, or until it receives from stop. n may be nil.
func (n *Stores) Wait(stop <-chan struct{}) {
	if !n.Backlogged() {
		return
	}
	if done := make(chan struct{}); n.AfterBacklog(func() { close(done) }) {
		select {
		case <-done:
		case <-stop:
		}
	}
}

// Stores returns the Stores that s belongs to, or nil if s has no disk.
func (s *Store) Stores() *Stores { return s.stores }

// Stats is a snapshot of a node's Stores.
type Stats struct {
	Buffered int    // memory for messages that are not flushed, in bytes
	Errors   uint64 // failed attempts to write or delete files
	Scan     ScanStats
}

// Stats returns the current statistics. n may be nil.
func (n *Stores) Stats() Stats {
	if n == nil {
		return Stats{}
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	return Stats{Buffered: n.buffered, Errors: n.errors, Scan: n.scanStats()}
}

// Close finishes the queued work and stops the workers. Messages that are not flushed remain in the
// message store.
func (n *Stores) Close() {
	n.mu.Lock()
	n.closed = true
	n.wakeup.Broadcast()
	n.mu.Unlock()
	n.workers.Wait()
	n.reserve.close()
	n.updateBacklog()
}
