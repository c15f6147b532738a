package broker

import (
	"cmp"
	"errors"
	"slices"

	"github.com/leveretmq/leveret/queue"
)

// twoPhaseMove is a move that cannot be one atomic append, because a target is on another node or decides about its
// tasks, or the source is replicated. The first phase publishes the message to the targets that do not share the
// source's log. The second phase removes it from the source and publishes it to the remaining targets.
type twoPhaseMove struct {
	seq     uint64
	out     queue.Message
	targets []*queue.Queue
	// The queues in deciding are not in targets, and come first. The others get the message only if verdict allows it.
	deciding []taskTarget
	verdict  Verdict
}

// isRemote reports whether q is a proxy.
func isRemote(q *queue.Queue) bool { return q.Remote() != nil }

// movesFromReplicated reports whether the job removes messages from a replicated queue. That queue
// has its own Raft log, so all targets must receive a message before it is removed.
func (r *redrive) movesFromReplicated() bool { return !r.opt.Copy && leaderSchedulerOf(r.q) != nil }

// isFirstPhase reports whether a target receives its messages before they are removed from the
// source.
func (r *redrive) isFirstPhase(q *queue.Queue) bool { return isRemote(q) || r.movesFromReplicated() }

// usesBindings reports whether the job sends messages through an exchange.
func (r *redrive) usesBindings() bool {
	o := &r.opt
	return !o.DryRun && !o.Discard && o.Queue == nil && (o.ToExchange || o.Exchange != nil && *o.Exchange != "")
}

// addMoves routes the messages of a batch, and waits until the definitions that routed them are
// stored.
func (r *redrive) addMoves(items []queue.BrowsedMessage, tally *RedriveJob) error {
	if isRoutingPaused(r.s.b.opt.MetadataLog) || r.usesBindings() && !r.s.awaitDefinitions() {
		return errors.New("this node cannot reach a majority of the cluster; " +
			"the remaining messages stay in the queue, so start the redrive again after the network partition")
	}
	lastAborted := r.s.b.commits.lastAborted.Load()
	r.settings = map[string]queue.WorkSettings{}
	for i := range items {
		r.addMove(&items[i], tally)
	}
	targets := slices.Clone(r.batch.Targets())
	for _, x := range r.twoPhase {
		targets = append(targets, x.targets...)
	}
	if len(targets) > 0 && !r.s.b.awaitRoutes(lastAborted, targets) {
		return errRedriveRollback
	}
	return nil
}

var errRedriveRollback = errors.New("a definition change was rolled back because the cluster did not commit it; " +
	"the remaining messages stay in the queue, so start the redrive again")

// moveTwoPhase performs the moves in r.twoPhase. The messages are reserved, so no consumer receives
// them while the first-phase targets acknowledge them. The local targets then receive each message
// in the append that removes it from the source. A crash between the phases may duplicate a
// message. If the first phase fails, the messages stay in the source.
func (r *redrive) moveTwoPhase(tally *RedriveJob) error {
	reserves := !r.opt.Copy && !r.opt.DryRun
	sent := slices.DeleteFunc(r.twoPhase, func(x twoPhaseMove) bool {
		isMissed := reserves && !r.q.Reserve(x.seq) && !r.q.ReserveDelayed(x.seq)
		if isMissed {
			tally.Missed++
		}
		return isMissed
	})
	r.twoPhase = nil
	err := r.admit(sent)
	sent = slices.DeleteFunc(sent, func(x twoPhaseMove) bool {
		if err != nil || x.verdict == verdictDone && !r.opt.DryRun {
			return false
		} else if reserves {
			r.q.Unreserve(x.seq)
		}
		r.countMove(&x, tally)
		return true
	})
	if len(sent) == 0 {
		return nil
	}
	var result *receipt
	if err == nil {
		result, err = r.publish(sent)
	}
	if err != nil {
		for i := 0; reserves && i < len(sent); i++ {
			r.q.Unreserve(sent[i].seq)
		}
		return cmp.Or(r.checkQueue(), err) // checkQueue describes a deleted queue better
	}
	r.finishTwoPhase(result, sent, tally)
	return nil
}

// publish performs the first phase, and waits until all its queues have responded. An error means that this
// node no longer leads the source queue, or that its log has failed.
func (r *redrive) publish(moves []twoPhaseMove) (*receipt, error) {
	b := queue.NewBatch()
	for i, x := range moves {
		x.out.Tag, x.out.Kept = uint32(i+1), true
		b.Publish(x.out, slices.DeleteFunc(slices.Clone(x.targets), func(q *queue.Queue) bool {
			return !r.isFirstPhase(q)
		}))
	}
	result := r.s.b.commits.newReceipt()
	commit := func() { result.commitRouted(b) }
	if ls := leaderSchedulerOf(r.q); ls == nil {
		commit()
	} else if !ls.waitReplicated(r.q) || !ls.runIfLeader(commit) {
		return nil, queueNotOnNode()
	}
	return result, result.Wait(nil) // done at the latest when the connection to the node is closed
}

// finishTwoPhase removes the messages that all first-phase targets have accepted, and releases the
// reservation of the others.
func (r *redrive) finishTwoPhase(result *receipt, sent []twoPhaseMove, tally *RedriveJob) {
	batch, seqs := queue.NewBatch(), []uint64{}
	for i := range sent {
		x := &sent[i]
		if result.Refused(uint32(i+1)) || slices.ContainsFunc(x.targets, result.FailedFor) {
			r.q.Unreserve(x.seq)
			tally.Refused++
			continue
		}
		seqs = append(seqs, x.seq)
		stored := len(x.deciding) > 0 || slices.ContainsFunc(x.targets, func(q *queue.Queue) bool {
			return r.isFirstPhase(q) && !isBestEffort(q)
		})
		if local := slices.DeleteFunc(x.targets, r.isFirstPhase); r.opt.Copy {
			batch.Copy(x.out, local)
		} else {
			batch.Move(r.q, x.seq, x.out, local)
		}
		if stored {
			batch.AcceptedElsewhere()
		}
	}
	if r.movesFromReplicated() {
		batch.Commit(nil) // to the queue's own log
	} else {
		batch.Commit(r.s.b.log())
	}
	for i, o := range batch.MoveOutcomes() {
		if o == queue.MoveRefused { // a local queue refused it
			r.q.Unreserve(seqs[i])
		}
		tally.count(o)
	}
}
