package queue

// MoveOutcome is the result of one Batch.Move.
type MoveOutcome uint8

// Outcomes of Batch.Move.
const (
	MoveDone    MoveOutcome = iota
	MoveMissed              // the message is no longer ready
	MoveRefused             // a target is full or deleted; the message was not moved
)

// Move atomically removes the ready or waiting message seq from a queue and publishes its
// replacement m to each of targets. With no targets, it just removes the message. Move does nothing
// if the message is in neither state or a target would refuse it. MoveOutcomes reports the result.
func (b *Batch) Move(from *Queue, seq uint64, m Message, targets []*Queue) {
	at := len(b.targets)
	b.targets = append(b.targets, targets...)
	b.ops = append(b.ops, op{kind: doMove, q: from, from: uint64(len(b.msgs)), to: uint64(at),
		end: uint32(len(b.targets)), seq: seq})
	b.msgs = append(b.msgs, m)
}

// Drop is like Move for a message that goes nowhere. It counts as purged.
func (b *Batch) Drop(from *Queue, seq uint64) {
	b.Move(from, seq, Message{}, nil)
	b.ops[len(b.ops)-1].removal = removedByPurge
}

// Copy is like Move but removes no message.
func (b *Batch) Copy(m Message, targets []*Queue) { b.Move(nil, 0, m, targets) }

// AcceptedElsewhere notes that a queue outside of the batch has accepted the message of the last Move or Copy.
func (b *Batch) AcceptedElsewhere() { b.ops[len(b.ops)-1].routed = true }

// MoveOutcomes returns the outcomes of the moves and copies in the last Commit, in order. The slice
// is valid until the next Commit.
func (b *Batch) MoveOutcomes() []MoveOutcome { return b.moveOutcomes }

// move executes a doMove operation. On success it turns the operation into a doEnqueue, so that
// store treats the message like any other publish.
func (b *Batch) move(o *op) {
	outcome, hasTaker := MoveDone, o.routed || uint64(o.end) == o.to
	for _, q := range b.targets[o.to:o.end] {
		// A full best-effort queue must not hold up other targets. Without any, the move would only delete the message.
		if q.wouldAccept(&b.workspace, &b.msgs[o.from]) {
			hasTaker = true
		} else if q.opt.BestEffort == nil || q.closed {
			outcome = MoveRefused
		}
	}
	if !hasTaker {
		outcome = MoveRefused
	}
	if outcome == MoveDone && o.q != nil {
		o.q.apply(&b.workspace, &command{Kind: doMove, From: o.seq, To: uint64(o.removal)})
		if b.fx.Seq == 0 || o.q.closed {
			outcome = MoveMissed
		}
	}
	b.moveOutcomes = append(b.moveOutcomes, outcome)
	for _, q := range b.targets[o.to:o.end] {
		seq := uint64(0)
		if outcome == MoveDone {
			seq = q.publish(&b.workspace, o.from)
		}
		b.seqs = append(b.seqs, seq)
	}
	if outcome == MoveDone {
		o.kind = doEnqueue
	}
}

// wouldAccept reports whether the queue would accept m. It returns false if the queue is closed, or
// if it or the group of m is full and rejects publishes.
func (q *Queue) wouldAccept(w *workspace, m *Message) bool {
	if q.state.config.Work != nil && !q.wouldAcceptWork(w, m) {
		return false
	}
	l := q.state.config.Limit
	if q.closed || l == nil || l.Overflow == DropHead {
		return !q.closed && (q.stream == nil || !q.stream.failed && !q.stream.isFull())
	}
	return !q.state.wouldOverflow(int64(len(m.Body)))
}

// Reserve hides a ready message from consumers while it is being moved to another node. The caller
// must then either remove it with Batch.Move or call Unreserve. Reserve returns false if the
// message is neither ready nor parked.
func (q *Queue) Reserve(seq uint64) bool { return q.reserve(doReserve, seq) }

// ReserveDelayed is Reserve for a message that is scheduled or waits for a retry. It also returns false
// if the message expires before it is due, or is a retry in a queue with ordered groups.
func (q *Queue) ReserveDelayed(seq uint64) bool { return q.reserve(doReserveDelayed, seq) }

func (q *Queue) reserve(kind Kind, seq uint64) (reserved bool) {
	q.runPass(func(w *workspace) {
		if !q.closed {
			q.apply(w, &command{Kind: kind, From: seq})
			reserved = w.fx.Seq != 0
		}
	})
	return reserved
}

// Unreserve makes a reserved message ready again at its original position, or lets it wait for
// the rest of its delay.
func (q *Queue) Unreserve(seq uint64) {
	q.runPass(func(w *workspace) {
		if !q.closed {
			q.apply(w, &command{Kind: doUnreserve, Now: q.now(w), From: seq})
		}
	})
}
