package broker

import (
	"slices"
	"time"

	"github.com/leveretmq/leveret/queue"
)

// taskBatchSize is how many messages of a queue are dead-lettered in one batch.
const taskBatchSize = 128

// maxBatchesPerRun is how many batches one queue may run before the other queues get a turn.
const maxBatchesPerRun = 64

// runTasks runs the tasks that q could not run under its mutex: dead-lettering, its own deletion,
// history, and routing the due messages of a delayed exchange. The scheduler calls it.
func (b *Broker) runTasks(q *queue.Queue) {
	if ls := leaderSchedulerOf(q); ls != nil {
		ls.stepLeader()
		ls.runTasks(q)
		return
	}
	tr := taskRunner{b: b, q: q, batch: queue.NewBatch()}
	if tr.x = b.exchangeOfBackingQueue(q); tr.x != nil {
		tr.delayed = tr.x.delayed()
		b.mu.RLock()
		tr.state = tr.x.migrationTarget(delayedState)
		b.mu.RUnlock()
	}
	for range maxBatchesPerRun {
		if b.throttleMove(q.NextDeadLetterSize()) {
			for tr.step(0) { // take no dead letters, but still run deletions, which free disk space
			}
			time.Sleep(diskFullPause)
			break
		}
		if !tr.step(taskBatchSize) {
			return
		}
		if tr.congested != nil { // do not block other queues on the congested node
			tr.congested.OnDone(func() { b.scheduler.ScheduleTasks(q) })
			return
		}
	}
	b.scheduler.ScheduleTasks(q)
}

// diskFullPause is how long a background task pauses when the disk is full.
const diskFullPause = 10 * time.Millisecond

// throttleMove waits until the log has caught up. It returns true if the disk has no space for size
// more bytes, in which case the caller should not move messages now.
func (b *Broker) throttleMove(size int) bool {
	return b.opt.Log != nil && b.opt.Log.ThrottleMove(size+deathHeaderBytes)
}

// taskRunner holds the state of one call of Broker.runTasks.
type taskRunner struct {
	b           *Broker
	q           *queue.Queue
	x           *exchangeRef // the exchange whose backing queue q is, or nil
	delayed     *delayed     // set if q holds the delayed messages of x
	state       *queue.Queue // the state queue to which the delayed messages migrate, or nil
	batch       *queue.Batch
	router      router
	routed      []*queue.Task       // the messages in batch that wait for their routes; see keepForReroute
	inDoubt     []*queue.Task       // those of them with a target that may be deleted; see pendingDeletions
	lastAborted uint64              // committer.lastAborted before the first of them was routed
	congested   *queue.PendingWrite // a write to a congested node; q continues when it is done
}

// step runs one batch of tasks, with at most maxDeadLetters dead letters. It returns false if there
// was nothing to do.
func (tr *taskRunner) step(maxDeadLetters int) bool {
	if tr.delayed != nil {
		tr.delayed.rejectDue(tr.batch, tr.state != nil)
		tr.commit()
	}
	work := tr.q.TakeTasks(maxDeadLetters)
	for i := range work {
		tr.runTask(&work[i])
		if tr.router.hasMarks() { // other publishers may be waiting for this commit
			tr.commit()
		}
	}
	tr.commit()
	return len(work) > 0
}

func (tr *taskRunner) runTask(task *queue.Task) {
	switch task.Kind {
	case queue.TaskDeadLetter:
		if tr.b.holdsDeadLetters(tr.q, tr.delayed != nil) {
			tr.postpone(task)
			return
		}
		tr.keepForReroute(task)
		from := len(tr.batch.Targets())
		switch {
		case tr.delayed != nil && tr.state != nil && len(task.AcceptedBy) == 0 && task.Awaits == 0:
			moveDelayed(tr.batch, tr.q, tr.state, task)
		case tr.delayed != nil:
			tr.b.publishDue(&tr.router, tr.batch, tr.x, task)
		default:
			tr.b.deadLetter(&tr.router, tr.batch, tr.q, task)
		}
		if c := tr.b.commits; c.deletions.inDoubt(tr.batch.Targets()[from:], c.lastAborted.Load()) {
			tr.inDoubt = append(tr.inDoubt, task)
		}
	case queue.TaskAutoDelete, queue.TaskExpireQueue:
		if tr.b.opt.MetadataLog != nil { // do not block other queues on the metadata commit
			tr.b.scheduler.spawn(func() { tr.b.discardUnused(tr.q) })
			return
		}
		tr.b.discardUnused(tr.q)
	case queue.TaskHistory:
		tr.b.copyHistory(tr.q)
	case queue.TaskReportAnnotations:
		o := tr.q.Options()
		tr.b.opt.Logger.Warn("dropped annotations that an AMQP 1.0 consumer added to a message; the message is kept",
			"vhost", o.VHost, "queue", o.Name, "seq", task.Seq, "err", task.Err)
	case queue.TaskReportCorrupt:
		o := tr.q.Options()
		tr.b.opt.Logger.Error("cannot read a message from disk; it will not be delivered",
			"vhost", o.VHost, "queue", o.Name, "seq", task.Seq, "err", task.Err)
		if tr.x != nil {
			for _, s := range tr.x.stateful() {
				s.noteUnreadable()
			}
		}
	}
}

func (tr *taskRunner) commit() {
	if tr.batch.Empty() {
		return
	}
	for len(tr.routed) > 0 && !tr.b.awaitRoutes(tr.lastAborted, tr.batch.Targets()) {
		tr.reroute()
	}
	for _, task := range tr.routed {
		task.Content.Shared.Release()
	}
	tr.routed, tr.inDoubt = nil, nil
	tr.router.committed(tr.batch, tr.batch.Commit(tr.b.log()))
	tr.b.countDrops(tr.batch.Refused())
	if write := tr.batch.PendingWrite(); write != nil {
		write.OnDone(func() {
			refused, _, _ := write.Result()
			tr.b.countDrops(refused)
		})
		if q := tr.batch.CongestedQueue(); q != nil && q.Remote() != nil {
			tr.congested = write
		}
	}
}

// keepForReroute remembers a message before it is routed, so that commit waits for its routes. It
// takes a second reference to the body, because routing releases the first one if an exchange drops
// the message.
func (tr *taskRunner) keepForReroute(task *queue.Task) {
	if tr.b.opt.MetadataLog == nil && !task.Parks { // without its new target, it would have been dropped
		return
	}
	if len(tr.routed) == 0 {
		tr.lastAborted = tr.b.commits.lastAborted.Load()
	}
	if task.Content.Shared != nil {
		task.Content.Shared.Retain()
	}
	tr.routed = append(tr.routed, task)
}

// reroute discards the batch after a rollback, and routes its messages again. If the node is
// stopping, the messages stay in their queue instead. The garbage collector frees the bodies that
// the discarded batch refers to.
func (tr *taskRunner) reroute() {
	if tr.router.hasMarks() {
		dropMarks(tr.router.effects.marks)
		tr.router.effects.clearMarks()
	}
	tasks, inDoubt := tr.routed, tr.inDoubt
	tr.batch, tr.routed, tr.inDoubt = queue.NewBatch(), nil, nil
	select {
	case <-tr.b.closing:
	default:
		for _, task := range tasks {
			if slices.Contains(inDoubt, task) {
				tr.postpone(task)
			} else {
				tr.runTask(task)
			}
		}
	}
}

// postpone makes the queue retry a dead letter later, as if its target's node were down. A doubt can last as long as a
// network partition, and all queues share this goroutine. The batch is its own, because tr.batch may be discarded.
func (tr *taskRunner) postpone(task *queue.Task) {
	task.Content.Shared.Release()
	task.Obstacle = queue.ParkedTargetDown
	batch := queue.NewBatch()
	batch.FinishDeadLetterIfAccepted(tr.q, task, false)
	batch.Commit(tr.b.log())
}

// countDrops counts the at-most-once dead letters among the tags that a full queue refused.
func (b *Broker) countDrops(refused []uint32) {
	for _, tag := range refused {
		b.droppedDeadLetters.Add(uint64(tag & atMostOnceTag >> 31))
	}
}
