package broker

import (
	"errors"
	"slices"

	"github.com/leveretmq/leveret/queue"
)

// receipt decides whether messages that the broker itself has published are stored. Only then may
// their source be removed. A message is stored in a queue if the queue has not refused it and:
//
//  1. this node's log is durable,
//  2. the queue's node or replicas have acknowledged the write, and
//  3. the definitions that routed the message are stored, and were not rolled back.
//
// One goroutine commits the batches, and then calls OnDone or Wait once. The results are valid after that wait.
type receipt struct {
	c           *committer
	lastAborted uint64 // committer.lastAborted before the routing
	pos         uint64 // this node's log must be durable up to here
	ticket      uint64 // the last metadata change that the routes depend on
	writes      []*queue.PendingWrite
	refused     []uint32 // tags that a full queue refused; sorted once the wait is over
	rolledBack  bool
}

// newReceipt must be called before the messages are routed, so that it sees each rollback that could affect them.
func (c *committer) newReceipt() *receipt { return &receipt{c: c, lastAborted: c.lastAborted.Load()} }

// commit commits a batch and adds it to the receipt. It returns the result of Batch.Commit. An empty batch counts too,
// because a rollback may restore a deleted target.
func (r *receipt) commit(batch *queue.Batch) (pos uint64) {
	r.ticket = max(r.ticket, r.c.dependencyTicketSince(r.lastAborted, batch.Targets()))
	return r.commitRouted(batch)
}

// commitRouted is commit for a batch whose routes need no check, such as those for which Broker.awaitRoutes has waited.
func (r *receipt) commitRouted(batch *queue.Batch) (pos uint64) {
	pos = batch.Commit(r.c.log)
	r.pos = max(r.pos, pos)
	r.refused = append(r.refused, batch.Refused()...)
	if write := batch.PendingWrite(); write != nil {
		r.writes = append(r.writes, write)
	}
	return pos
}

// OnDone calls done, on any goroutine, once the results are known. done must not block. It is never called if the log
// fails, which stops the node.
func (r *receipt) OnDone(done func()) {
	r.c.whenDurable(r.pos, func() {
		r.afterWrites(r.writes, func() {
			r.c.whenStored(r.ticket, func() {
				r.rolledBack = r.ticket > 0 && r.c.isAborted(r.ticket)
				slices.Sort(r.refused)
				done()
			})
		})
	})
}

// CommitSettlements commits a batch without publishes, and calls done once its queues have stored it or are
// unavailable. done must not block.
func (s *Session) CommitSettlements(batch *queue.Batch, done func()) {
	r := s.b.commits.newReceipt()
	r.commitRouted(batch)
	r.OnDone(done)
}

// afterWrites collects the refusals of the writes, and then calls then.
func (r *receipt) afterWrites(writes []*queue.PendingWrite, then func()) {
	if len(writes) == 0 {
		then()
		return
	}
	writes[0].OnDone(func() {
		refused, _, _ := writes[0].Result()
		r.refused = append(r.refused, refused...)
		r.afterWrites(writes[1:], then)
	})
}

var errWaitCancelled = errors.New("stopped waiting for the queues to store the messages")

// Wait waits until the results are known. It returns an error, and there are no results, if the log fails or cancel is
// closed first.
func (r *receipt) Wait(cancel <-chan struct{}) error { return r.waitUnless(cancel, nil) }

// waitUnless is Wait with two reasons to stop.
func (r *receipt) waitUnless(first, second <-chan struct{}) error {
	done := make(chan struct{})
	r.OnDone(func() { close(done) })
	select {
	case <-done:
		return nil
	case <-r.c.logFailed:
		return errLogFailed
	case <-first:
	case <-second:
	}
	return errWaitCancelled
}

// Refused reports whether a full queue refused the message with the tag.
func (r *receipt) Refused(tag uint32) bool {
	_, found := slices.BinarySearch(r.refused, tag)
	return found
}

// FailedFor reports whether it is unknown if q has its messages.
func (r *receipt) FailedFor(q *queue.Queue) bool {
	return r.rolledBack ||
		isRemote(q) && slices.ContainsFunc(r.writes, func(w *queue.PendingWrite) bool { return w.FailedFor(q) })
}

// StoredIn reports whether q, the only target, has stored all messages.
func (r *receipt) StoredIn(q *queue.Queue) bool { return len(r.refused) == 0 && !r.FailedFor(q) }
