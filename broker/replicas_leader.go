package broker

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/leveretmq/leveret/queue"
)

// leaderScheduler is the queue.Scheduler of a replicated queue during one leadership of this node.
// It defers the queue's requests until the messages are restored, and ignores them after
// CloseLeaderQueue.
type leaderScheduler struct {
	b          *Broker
	replicated *replicatedQueue
	config     queueConfig // the settings with which the queue was created

	// remoteConsumers is set by ActivateLeaderQueue, before other goroutines can find the queue.
	remoteConsumers func(node uint64) map[uint32]queue.ConsumerStatus

	state  stateKey                    // which state queue this is; zero for an ordinary queue
	leader atomic.Pointer[stateLeader] // the logic that runs on a state queue

	// publishMu is held for reading while messages are published on behalf of the queue, and for
	// writing when the leadership ends. No queue may be locked when it is taken.
	publishMu sync.RWMutex

	mu         sync.Mutex // guards the following fields; taken after the queue's mutex
	stage      leadershipStage
	deferred   deferredWork  // requests that arrived during stageRestoring
	done       chan struct{} // closed when the leadership ends
	busy       bool          // dead letters are in flight
	readyTasks []queue.Task  // tasks that the replicas have recorded, and that may run now
}

// leadershipStage is the lifecycle stage of a leaderScheduler.
type leadershipStage uint8

const (
	stageRestoring leadershipStage = iota
	stageActive
	stageEnded
)

// deferredWork holds the requests that a queue made while it was being restored.
type deferredWork struct {
	tasks, pageIn bool
	tickAt        time.Time
}

func newLeaderScheduler(b *Broker, r *replicatedQueue, config queueConfig) *leaderScheduler {
	return &leaderScheduler{b: b, replicated: r, config: config, done: make(chan struct{})}
}

// leaderSchedulerOf returns the scheduler of a queue from OpenLeaderQueue, or nil for any other
// queue.
func leaderSchedulerOf(q *queue.Queue) *leaderScheduler {
	t, _ := q.Options().Scheduler.(*leaderScheduler)
	return t
}

// ScheduleTasks implements queue.Scheduler.
func (ls *leaderScheduler) ScheduleTasks(q *queue.Queue) {
	ls.forward(func() { ls.deferred.tasks = true }, func(s *scheduler) { s.ScheduleTasks(q) })
}

// ScheduleTick implements queue.Scheduler.
func (ls *leaderScheduler) ScheduleTick(q *queue.Queue, at time.Time) {
	ls.forward(func() { ls.deferred.tickAt = at }, func(s *scheduler) { s.ScheduleTick(q, at) })
}

// SchedulePageIn implements queue.Scheduler.
func (ls *leaderScheduler) SchedulePageIn(q *queue.Queue) {
	ls.forward(func() { ls.deferred.pageIn = true }, func(s *scheduler) { s.SchedulePageIn(q) })
}

// forward passes a request to the node's scheduler, or records it if the queue is still being
// restored.
func (ls *leaderScheduler) forward(record func(), schedule func(*scheduler)) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	switch ls.stage {
	case stageRestoring:
		record()
	case stageActive:
		schedule(ls.b.scheduler)
	}
}

// activate passes the deferred requests to the node's scheduler.
func (ls *leaderScheduler) activate(q *queue.Queue) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	if ls.stage != stageRestoring {
		return
	}
	ls.stage = stageActive
	if ls.deferred.tasks {
		ls.b.scheduler.ScheduleTasks(q)
	}
	if ls.deferred.pageIn {
		ls.b.scheduler.SchedulePageIn(q)
	}
	if !ls.deferred.tickAt.IsZero() {
		ls.b.scheduler.ScheduleTick(q, ls.deferred.tickAt)
	}
}

// end ends the leadership. It waits for publishes that are running on behalf of the queue.
func (ls *leaderScheduler) end(q *queue.Queue) {
	ls.publishMu.Lock()
	ls.mu.Lock()
	first := ls.stage != stageEnded
	ls.stage, ls.readyTasks = stageEnded, nil
	busy := ls.busy
	ls.busy = false
	ls.mu.Unlock()
	ls.publishMu.Unlock()
	if !first {
		return
	}
	close(ls.done)
	q.EndLeadership()
	if l := ls.stateLeader(); l != nil {
		l.close()
	}
	ls.b.scheduler.ScheduleTick(q, time.Time{})
	if busy {
		ls.b.scheduler.tasks.release()
	}
}

// runIfLeader runs f and returns true, unless the leadership has ended. end waits for f to return.
func (ls *leaderScheduler) runIfLeader(f func()) bool {
	ls.publishMu.RLock()
	defer ls.publishMu.RUnlock()
	if ls.hasEnded() {
		return false
	}
	f()
	return true
}

func (ls *leaderScheduler) hasEnded() bool {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	return ls.stage == stageEnded
}

// afterReplicated calls then once a majority of the replicas has everything that the queue has
// written so far, which proves that this node was the leader until now. If that is already known,
// it returns false and does not call then. then is never called if the leadership ends first.
func (ls *leaderScheduler) afterReplicated(q *queue.Queue, then func()) (waits bool) {
	log := q.Options().Log
	return !log.Notify(q.CommitEmpty(log), durableFunc(then))
}

// waitReplicated is the blocking form of afterReplicated. It returns false if the leadership ends
// first.
func (ls *leaderScheduler) waitReplicated(q *queue.Queue) bool {
	done := make(chan struct{})
	if !ls.afterReplicated(q, func() { close(done) }) {
		return !ls.hasEnded()
	}
	select {
	case <-done:
		return true
	case <-ls.done:
		return false
	}
}
