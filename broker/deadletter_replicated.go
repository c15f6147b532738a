package broker

import (
	"slices"
	"time"

	"github.com/leveretmq/leveret/queue"
)

// A replicated queue has its own Raft log, so removing a message and publishing its dead letter
// cannot be one append. Dead-lettering takes three asynchronous steps instead:
//
//  1. The replicas record that the messages are dead. No consumer receives them from then on.
//  2. The leader publishes the dead letters.
//  3. Once all targets have stored them, the leader removes the messages.
//
// If the leader changes between these steps, a dead letter may be published twice.

// maxDeadLettersInFlight limits how many dead letters of one replicated queue are in flight.
const maxDeadLettersInFlight = 1024

// runTasks implements Broker.runTasks for a replicated queue.
func (ls *leaderScheduler) runTasks(q *queue.Queue) {
	ls.mu.Lock()
	tasks, idle := ls.readyTasks, !ls.busy && ls.stage == stageActive
	ls.readyTasks = nil
	ls.mu.Unlock()
	if len(tasks) > 0 {
		ls.publishDeadLetters(q, tasks)
	} else if idle {
		ls.takeTasks(q)
	}
}

// takeTasks takes the queue's next dead letters and other tasks. It schedules runTasks again once
// the replicas have recorded them.
func (ls *leaderScheduler) takeTasks(q *queue.Queue) {
	limit := maxDeadLettersInFlight
	full := ls.b.throttleMove(q.NextDeadLetterSize())
	if full { // take no dead letters, but still run deletions, which free disk space
		limit = 0
	}
	work := q.TakeTasks(limit)
	if len(work) == 0 {
		if full {
			time.Sleep(diskFullPause)
			ls.b.scheduler.ScheduleTasks(q)
		}
		return
	}
	ls.mu.Lock()
	ls.busy = ls.stage == stageActive
	busy := ls.busy
	ls.mu.Unlock()
	if !busy {
		return
	}
	ls.b.scheduler.tasks.hold()
	onReplicated := func() {
		ls.mu.Lock()
		defer ls.mu.Unlock()
		if ls.busy {
			ls.readyTasks = work
			ls.b.scheduler.ScheduleTasks(q)
		}
	}
	if !ls.afterReplicated(q, onReplicated) {
		onReplicated()
	}
}

// publishDeadLetters publishes the dead letters in work, and runs the other tasks.
func (ls *leaderScheduler) publishDeadLetters(q *queue.Queue, work []queue.Task) {
	db := &deadLetterBatch{leader: ls, q: q, batch: queue.NewBatch(), receipt: ls.b.commits.newReceipt()}
	isLeader := ls.runIfLeader(func() {
		for i := range work {
			if work[i].Kind == queue.TaskDeadLetter {
				db.add(&work[i])
			}
		}
		db.commit()
	})
	if !isLeader {
		return
	}
	tr := taskRunner{b: ls.b, q: q}
	for i := range work {
		if work[i].Kind != queue.TaskDeadLetter {
			tr.runTask(&work[i])
		}
	}
	db.receipt.OnDone(db.finish)
}

// finishDeadLetters records that no dead letters are in flight, and schedules the queue in case it
// has more.
func (ls *leaderScheduler) finishDeadLetters(q *queue.Queue) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	if ls.busy { // otherwise the leadership has ended
		ls.busy = false
		ls.b.scheduler.ScheduleTasks(q)
		ls.b.scheduler.tasks.release()
	}
}

// deadLetterBatch is a set of dead letters that are in flight from a replicated queue.
type deadLetterBatch struct {
	leader  *leaderScheduler
	q       *queue.Queue
	batch   *queue.Batch
	router  router
	letters []pendingDeadLetter
	lastTag uint32 // last tag assigned
	receipt *receipt
}

// pendingDeadLetter is a dead letter that is in flight, with its targets.
type pendingDeadLetter struct {
	queue.Task
	targets []taggedTarget
	routed  bool
}

// taggedTarget is a target queue and the tag of the dead letter that was sent to it. With
// Task.Parks, each target gets its own tag, so that a refusal identifies the queue.
type taggedTarget struct {
	*queue.Queue
	tag uint32
}

// add routes a dead letter and adds it to the batch.
func (db *deadLetterBatch) add(task *queue.Task) {
	if db.leader.b.holdsDeadLetters(db.q, db.leader.state.kind != "") {
		task.Content.Shared.Release()
		task.Content, task.Obstacle = queue.Content{}, queue.ParkedTargetDown
		db.letters = append(db.letters, pendingDeadLetter{Task: *task})
		return
	}
	stale := db.leader.b.Nodes.MayMissDefinitions()
	m, targets := db.leader.b.buildDeadLetter(&db.router, db.q, task) // may set task.Parks
	l := pendingDeadLetter{Task: *task}
	l.Content = queue.Content{}
	if m == nil {
		db.letters = append(db.letters, l)
		return
	}
	together := len(targets)
	if task.Parks {
		together = min(together, 1)
	}
	for i, q := range targets {
		if i == 0 || task.Parks {
			db.lastTag++
		}
		l.targets = append(l.targets, taggedTarget{q, db.lastTag})
	}
	copied, from := *m, len(db.batch.Targets())
	if m.Tag = db.lastTag; !task.Parks {
		m.Tag |= atMostOnceTag
	} else if len(l.targets) > 0 {
		m.Tag = l.targets[0].tag
	}
	separate := slices.Clone(l.targets[together:])
	l.routed = db.router.send(db.batch, m, targets[:together]) || len(task.AcceptedBy) > 0
	for _, backing := range db.batch.Targets()[from+together:] {
		l.targets = append(l.targets, taggedTarget{backing, 0})
	}
	for _, a := range separate {
		if copied.Tag = a.tag; copied.Shared != nil {
			copied.Shared.Retain()
		}
		db.batch.Publish(copied, []*queue.Queue{a.Queue})
	}
	if !l.routed {
		db.leader.b.noteNoTarget(&l.Task, stale)
	}
	db.letters = append(db.letters, l)
	if db.router.hasMarks() { // other publishers may be waiting for this commit
		db.commit()
	}
}

func (db *deadLetterBatch) commit() { db.router.committed(db.batch, db.receipt.commit(db.batch)) }

// finish removes the messages whose dead letters all targets have stored, and parks the others.
func (db *deadLetterBatch) finish() {
	r := db.receipt
	db.leader.b.countDrops(r.refused)
	batch := queue.NewBatch()
	for i := range db.letters {
		l := &db.letters[i]
		for _, a := range l.targets {
			if !l.Parks {
				a.tag |= atMostOnceTag
			}
			l.NoteAnswer(a.ID(), r.Refused(a.tag), r.FailedFor(a.Queue))
		}
		if r.rolledBack {
			l.Obstacle = queue.ParkedTargetDown
		}
		batch.FinishDeadLetterIfAccepted(db.q, &l.Task, l.routed)
	}
	if !db.leader.hasEnded() {
		batch.Commit(nil) // to the queue's own log
	}
	db.leader.finishDeadLetters(db.q)
}
