package queue

import (
	"cmp"
	"slices"
)

// pendingDeadLetter tracks a message whose dead letter has been published, and which targets have
// accepted it.
type pendingDeadLetter struct {
	q             *Queue
	seq           uint64
	reason        deadLetterReason
	fate          Removal        // as far as it is known
	atLeastOnce   bool           // see Task.AtLeastOnce
	acceptedBy    []uint64       // IDs of the queues that need no retry
	allAccepted   bool           // no local queue needs a retry
	remoteTargets []remoteTarget // remote queues that must store the dead letter before it is finished
}

// remoteTarget is a dead-letter target on another node. With at-least-once dead-lettering, each
// target gets its own copy of the message with its own tag. Otherwise a refusal could not be
// attributed to a queue.
type remoteTarget struct {
	*Queue
	tag uint32
}

// targetTag returns the message tag for Batch.targets[t].
func targetTag(t int) uint32 { return uint32(t) + 1 }

// deadLetterFate returns how to count the message of operation i if it leaves its queue now. A dead letter that only
// some of its targets have accepted counts as refused.
func (b *Batch) deadLetterFate(i int) Removal {
	task := b.ops[i].task
	switch {
	case task == nil:
		return DeadLetterUnreadable
	case !b.ops[i].routed:
		return cmp.Or(task.Loss, deadLetterUnroutable)
	case task.Loss == DeadLetterRefused:
		return DeadLetterRefused
	}
	for i--; i >= 0 && b.ops[i].kind != doDeadLettered; i-- {
		for o, t := &b.ops[i], b.ops[i].to; o.kind == doEnqueue && t < uint64(o.end); t++ {
			if q := b.targets[t]; b.seqs[t] == 0 && q.proxy.Load() == nil && q.opt.BestEffort == nil {
				return DeadLetterRefused
			}
		}
	}
	return Removal(task.cause)
}

// deadLetterWrite is a pending write that carries dead letters.
type deadLetterWrite struct {
	*PendingWrite
	deadLetters []pendingDeadLetter
}

// finish removes the messages whose dead letters were accepted. The other messages stay in their
// queues, and TakeTasks returns them again.
func (w deadLetterWrite) finish() {
	refused, _, _ := w.Result()
	b := NewBatch()
	for _, dl := range w.deadLetters {
		for _, t := range dl.remoteTargets {
			_, full := slices.BinarySearch(refused, t.tag)
			if full {
				dl.fate = DeadLetterRefused
			}
			if full && dl.atLeastOnce || w.FailedFor(t.Queue) {
				dl.allAccepted = false
			} else {
				dl.acceptedBy = append(dl.acceptedBy, t.opt.ID)
			}
		}
		b.FinishDeadLetterIfAccepted(dl.q,
			&Task{Seq: dl.seq, AtLeastOnce: true, AcceptedBy: dl.acceptedBy, Loss: dl.fate, cause: dl.reason},
			dl.allAccepted)
	}
	b.Commit(nil)
}
