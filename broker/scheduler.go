package broker

import (
	"container/heap"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/leveretmq/leveret/queue"
)

// pageWorkers is the number of goroutines that read message bodies back from disk.
const pageWorkers = 2

// scheduler implements queue.Scheduler. It runs the work that queues cannot do under their own
// mutexes. Each kind of work has a list of waiting queues, and worker goroutines that process the
// list. The scheduler also multiplexes the timers of all queues onto one clock timer.
type scheduler struct {
	b  *Broker
	wg sync.WaitGroup

	tasks, pages   worklist
	failingCopiers atomic.Int64 // see historyAlarmBytes

	mu        sync.Mutex // guards the following fields
	timers    timers
	byQueue   map[*queue.Queue]*timer
	stopTimer func() bool // stops the clock timer; nil if none is set
	started   bool        // the queues are restored, so timers may fire
	closed    bool
	spawned   int       // running goroutines of spawn
	ended     sync.Cond // broadcast when one of them ends
}

func newScheduler(b *Broker) *scheduler {
	s := &scheduler{b: b, byQueue: map[*queue.Queue]*timer{}}
	s.ended.L = &s.mu
	s.tasks.init()
	s.pages.init()
	s.wg.Go(func() { s.tasks.run(b.runTasks) })
	for range pageWorkers {
		s.wg.Go(func() { s.pages.run((*queue.Queue).PageIn) })
	}
	return s
}

// ScheduleTasks records that q has dead letters or other tasks for Broker.runTasks.
func (s *scheduler) ScheduleTasks(q *queue.Queue) { s.tasks.push(q) }

// SchedulePageIn records that q needs message bodies from disk.
func (s *scheduler) SchedulePageIn(q *queue.Queue) { s.pages.push(q) }

// ScheduleTick sets the time of q's next Tick, replacing any earlier setting. A zero time cancels
// it.
func (s *scheduler) ScheduleTick(q *queue.Queue, at time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if t := s.byQueue[q]; t != nil {
		heap.Remove(&s.timers, t.index)
		delete(s.byQueue, q)
	}
	if !at.IsZero() && !s.closed {
		t := &timer{q: q, at: at}
		heap.Push(&s.timers, t)
		s.byQueue[q] = t
	}
	s.rearmLocked()
}

// start enables the timers. Until then the queues are being restored from the log, and nothing may
// expire.
func (s *scheduler) start() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.started = true
	s.rearmLocked()
}

func (s *scheduler) hasStarted() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.started
}

// rearmLocked sets the clock timer to the earliest time of any queue, so that an idle broker does
// not wake up.
func (s *scheduler) rearmLocked() {
	if s.stopTimer != nil {
		s.stopTimer()
		s.stopTimer = nil
	}
	if len(s.timers) > 0 && s.started && !s.closed {
		s.stopTimer = s.b.opt.Clock.AfterFunc(s.timers[0].at.Sub(s.b.opt.Clock.Now()), s.tick)
	}
}

// tick calls Tick on the queues whose timers are due.
func (s *scheduler) tick() {
	now := s.b.opt.Clock.Now()
	var due []*queue.Queue
	s.mu.Lock()
	for len(s.timers) > 0 && !s.timers[0].at.After(now) {
		t := heap.Pop(&s.timers).(*timer)
		delete(s.byQueue, t.q)
		due = append(due, t.q)
	}
	s.rearmLocked()
	s.mu.Unlock()
	for _, q := range due {
		q.Tick(now)
	}
}

// spawn runs f, which may block, on a new goroutine. close waits for it. Timers and other nodes may call spawn during
// close, which a WaitGroup does not allow. f runs even after close, because it owes a reply.
func (s *scheduler) spawn(f func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.spawned++
	go func() {
		f()
		s.mu.Lock()
		defer s.mu.Unlock()
		s.spawned--
		s.ended.Broadcast()
	}()
}

// close stops the goroutines and waits for them. It reports whether start had been called.
func (h *scheduler) close() (started bool) {
	h.mu.Lock()
	h.closed = true
	h.rearmLocked()
	started = h.started
	h.mu.Unlock()
	h.tasks.close()
	h.pages.close()
	h.wg.Wait()
	h.mu.Lock()
	defer h.mu.Unlock()
	for h.spawned > 0 {
		h.ended.Wait()
	}
	return started
}

// worklist is a FIFO list of queues that wait for one kind of work. It contains each queue at most
// once.
type worklist struct {
	mu     sync.Mutex // guards the following fields
	cond   *sync.Cond // signalled when a queue is added or the list is resumed or closed
	list   []*queue.Queue
	listed map[*queue.Queue]bool
	busy   int       // work items in progress
	done   uint64    // work items completed
	idle   sync.Cond // broadcast when done changes
	paused bool      // run starts no work
	closed bool
}

func (w *worklist) init() {
	w.cond, w.idle.L = sync.NewCond(&w.mu), &w.mu
	w.listed = map[*queue.Queue]bool{}
}

func (w *worklist) push(q *queue.Queue) {
	w.mu.Lock()
	if !w.listed[q] && !w.closed {
		w.listed[q] = true
		w.list = append(w.list, q)
		w.cond.Signal()
	}
	w.mu.Unlock()
}

// run calls work for each queue in the list. After close, it processes the remaining queues and
// returns.
func (w *worklist) run(work func(*queue.Queue)) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for {
		for len(w.list) == 0 || w.paused {
			if w.closed {
				return
			}
			w.cond.Wait()
		}
		q := w.list[0]
		w.list[0] = nil // the array would keep a deleted queue in memory
		w.list = w.list[1:]
		delete(w.listed, q)
		w.busy++
		w.mu.Unlock()
		work(q)
		w.mu.Lock()
		w.busy--
		w.done++
		w.idle.Broadcast()
	}
}

func (w *worklist) setPaused(paused bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.paused = paused
	w.cond.Broadcast()
}

// hold registers work that continues outside the list. waitIdle waits for it until release is
// called.
func (w *worklist) hold() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.busy++
}

func (w *worklist) release() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.busy--
	w.done++
	w.idle.Broadcast()
}

// waitIdle waits for the work that is listed or in progress now. It returns the number of work
// items completed since startup.
func (w *worklist) waitIdle() (done uint64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for until := w.done + uint64(w.busy+len(w.list)); w.done < until; {
		w.idle.Wait()
	}
	return w.done
}

func (w *worklist) close() {
	w.mu.Lock()
	w.closed = true
	w.cond.Broadcast()
	w.mu.Unlock()
}

// timer is the time at which to call a queue's Tick.
type timer struct {
	q     *queue.Queue
	at    time.Time
	index int
}

// timers is a min-heap for container/heap, ordered by time.
type timers []*timer

func (t timers) Len() int           { return len(t) }
func (t timers) Less(i, j int) bool { return t[i].at.Before(t[j].at) }
func (t timers) Swap(i, j int) {
	t[i], t[j] = t[j], t[i]
	t[i].index, t[j].index = i, j
}

// Push is called by container/heap.
func (t *timers) Push(x any) {
	x.(*timer).index = len(*t)
	*t = append(*t, x.(*timer))
}

// Pop is called by container/heap.
func (t *timers) Pop() any {
	last := (*t)[len(*t)-1]
	(*t)[len(*t)-1] = nil // the array would keep a deleted queue in memory
	*t = (*t)[:len(*t)-1]
	return last
}

// maxSettleRounds limits the rounds of Settle, in case clients keep giving the broker new work.
const maxSettleRounds = 30

// Settle waits until the broker has finished all scheduled background work, and any work that
// results from it: dead letters, deletions, body reads, events, and redrives up to their next
// pause. It is for tests that use a fake clock. done counts this work since startup, so an
// unchanged value means that there was none.
//
// A client can receive a delivery before the queue's dispatch pass has ended, and the queue sets
// its timer only at the end of the pass. Settle therefore first waits for the passes in progress.
// Passes that start later are part of the background work.
func (b *Broker) Settle() (done uint64) {
	for _, q := range b.runningQueues() {
		q.WaitForPass()
	}
	s := b.scheduler
	for range maxSettleRounds {
		now := b.Redrives.waitIdle() + s.tasks.waitIdle() + s.pages.waitIdle() + b.events.waitIdle()
		if now == done {
			break
		}
		done = now
	}
	return done
}

// VisitBacklogs calls queue.VisitBacklogs for every queue that this node hosts or leads.
func (b *Broker) VisitBacklogs(visit func(queue.Backlog)) {
	for _, q := range b.runningQueues() {
		queue.VisitBacklogs(q, visit)
	}
}

// runningQueues returns the unreplicated queues and the queues that this node leads.
func (top *topology) runningQueues() []*queue.Queue {
	top.mu.RLock()
	defer top.mu.RUnlock()
	return slices.AppendSeq(top.leaderQueues(), maps.Values(top.queuesByID))
}
