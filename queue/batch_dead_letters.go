package queue

import (
	"cmp"
	"slices"
)

// pendingDeadLetter is a message whose dead letter remote queues must store before it is finished.
type pendingDeadLetter struct {
	q             *Queue
	task          Task // without contents, and with the answers that are known
	remoteTargets []remoteTarget
}

// remoteTarget is a dead-letter target on another node. With Task.Parks, each
// target gets its own copy of the message with its own tag. Otherwise a refusal could not be
// attributed to a queue.
type remoteTarget struct {
	*Queue
	tag uint32
}

// targetTag returns the message tag for Batch.targets[t].
func targetTag(t int) uint32 { return uint32(t) + 1 }

// finishDeadLetter executes operation i, a doDeadLettered. The publishes of its dead letter are the operations since
// the previous one.
func (b *Batch) finishDeadLetter(i int) {
	o, how := &b.ops[i], DeadLetterUnreadable
	if task := o.task; task != nil {
		obstacle := b.deadLetterObstacle(i)
		parks := obstacle == ParkedTargetDown || obstacle != 0 && task.Parks
		if parks || b.hasRemote {
			dl := b.localAnswers(i)
			if dl.task.Obstacle = obstacle; len(dl.remoteTargets) > 0 {
				b.pendingDeadLetters = append(b.pendingDeadLetters, dl)
				return
			}
			if parks {
				o.q.Parked().park(&b.workspace, &dl.task)
				return
			}
		}
		if how = Removal(task.cause); obstacle != 0 {
			how = obstacle.removal()
		}
	}
	o.q.apply(&b.workspace, &command{Kind: doDeadLettered, From: o.seq, To: uint64(how)})
}

// deadLetterObstacle returns what has kept the dead letter of operation i from a target, as far as this node knows, or
// 0. A dead letter that only some of its targets have accepted counts as refused.
func (b *Batch) deadLetterObstacle(i int) ParkReason {
	if o := &b.ops[i]; !o.routed || o.task.Obstacle.isRetried() {
		return cmp.Or(o.task.Obstacle, ParkedUnroutable)
	}
	for i--; i >= 0 && b.ops[i].kind != doDeadLettered; i-- {
		for o, t := &b.ops[i], b.ops[i].to; o.kind == doEnqueue && t < uint64(o.end); t++ {
			if q := b.targets[t]; b.seqs[t] == 0 && q.proxy.Load() == nil && q.opt.BestEffort == nil {
				return ParkedTargetFull
			}
		}
	}
	return 0
}

// localAnswers returns the dead letter of operation i with the answers of the targets on this node.
func (b *Batch) localAnswers(i int) pendingDeadLetter {
	dl := pendingDeadLetter{q: b.ops[i].q, task: *b.ops[i].task}
	task := &dl.task
	task.Content = Content{}
	for i--; i >= 0 && b.ops[i].kind != doDeadLettered; i-- {
		for o, t := &b.ops[i], int(b.ops[i].to); o.kind == doEnqueue && t < int(o.end); t++ {
			q, tag := b.targets[t], b.msgs[o.from].Tag
			if q.opt.BestEffort != nil || q.proxy.Load() == nil {
				task.NoteAnswer(q.opt.ID, q.opt.BestEffort == nil && b.seqs[t] == 0, false)
				continue
			}
			if o.perTarget = task.Parks; o.perTarget {
				tag = targetTag(t)
			}
			dl.remoteTargets = append(dl.remoteTargets, remoteTarget{q, tag})
		}
	}
	return dl
}

// deadLetterWrite is a pending write that carries dead letters.
type deadLetterWrite struct {
	*PendingWrite
	deadLetters []pendingDeadLetter
}

// finish removes the messages whose dead letters were accepted, and parks the others.
func (w deadLetterWrite) finish() {
	refused, _, _ := w.Result()
	b := NewBatch()
	for i := range w.deadLetters {
		dl := &w.deadLetters[i]
		for _, t := range dl.remoteTargets {
			_, full := slices.BinarySearch(refused, t.tag)
			dl.task.NoteAnswer(t.opt.ID, full, w.FailedFor(t.Queue))
		}
		b.FinishDeadLetterIfAccepted(dl.q, &dl.task, true)
	}
	b.Commit(nil)
}

// NoteAnswer records how a target has answered the dead letter, for a later Batch.FinishDeadLetterIfAccepted. failed
// means that the answer is unknown.
func (t *Task) NoteAnswer(queueID uint64, full, failed bool) {
	switch {
	case failed:
		t.Obstacle = ParkedTargetDown
	case full && t.Obstacle != ParkedTargetDown:
		t.Obstacle = ParkedTargetFull
	}
	if failed || full && t.Parks { // at-most-once does not retry a refusal
		t.missed |= targetSetOf(queueID)
	} else {
		t.AcceptedBy = append(t.AcceptedBy, queueID)
	}
}
