package broker

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/leveretmq/leveret/internal/clocks"
	"github.com/leveretmq/leveret/internal/stream"
	"github.com/leveretmq/leveret/queue"
	"github.com/leveretmq/leveret/queue/history"
)

// Errors of searches and cancellations that a retry may not have.
var (
	ErrLeaderChanged     = errors.New("the queue's leader changed during the request; retry it")
	ErrHistoryUnreadable = errors.New("cannot read the history stream from the disk or the archive; see the node's log")
)

// historyWait is how long a search waits for copies that are on their way into the history stream.
const historyWait = time.Second

// FindQueued searches a queue that this node hosts or leads. If a match has just finished, it waits
// briefly for the copy in the history stream, because only that copy has the outcome.
func (b *Broker) FindQueued(ctx context.Context, q *queue.Queue, query history.Query) (queue.FindResult, error) {
	result, err := q.Find(ctx, query.ID, query.Limit, query.Truncate)
	isFinished := func(m queue.BrowsedMessage) bool { return m.State == queue.StateFinished }
	if err == nil && slices.ContainsFunc(result.Items, isFinished) && b.awaitHistory(ctx, q) {
		result, err = q.Find(ctx, query.ID, query.Limit, query.Truncate)
	}
	if hasMoved(q) {
		err = ErrLeaderChanged
	}
	return result, err
}

// hasMoved reports whether q no longer holds its queue's messages, after a conversion or a failover.
func hasMoved(q *queue.Queue) bool {
	ls := leaderSchedulerOf(q)
	return isRemote(q) || ls != nil && ls.hasEnded()
}

// awaitHistory waits until the copies that are pending now have left q. It returns false if the stream
// is unavailable, or after historyWait.
func (b *Broker) awaitHistory(ctx context.Context, q *queue.Queue) bool {
	ctx, cancel := context.WithTimeout(ctx, historyWait)
	defer cancel()
	stats := q.Stats()
	if _, err := b.historyTarget(q); err != nil || stats.Work == nil {
		return false
	}
	until := stats.HistoryCopied + stats.HistoryDropped + uint64(stats.Work.PendingHistory)
	waits := func() bool { // a copy can also be parked
		return stats.HistoryCopied+stats.HistoryDropped < until && stats.Work != nil && stats.Work.PendingHistory > 0
	}
	for delay := time.Millisecond; waits(); delay += time.Millisecond {
		if !clocks.Sleep(delay, ctx.Done()) {
			return false
		}
		stats = q.Stats()
	}
	return true
}

// FindFinished searches a history stream that this node hosts or leads. It may block on disk I/O.
func (b *Broker) FindFinished(ctx context.Context, q *queue.Queue, query history.Query) (history.Result, error) {
	return readHistory(ctx, b, q, func(store *stream.Store) (history.Result, error) {
		return b.indexOf(q, store).Find(ctx, q.ID(), store, query)
	})
}

// indexOf returns the index of a stream. One without a disk gets its own, which ends with the stream.
func (b *Broker) indexOf(q *queue.Queue, store *stream.Store) *history.Index {
	ref := b.findQueueRef(q.Options().VHost, q.Options().Name)
	switch {
	case store.Stores() != nil:
		return b.opt.HistoryIndex
	case ref == nil || ref.ID() != q.ID():
		return history.NewMemoryIndex(store, b.opt.Logger)
	}
	ref.memoryIndex.CompareAndSwap(nil, history.NewMemoryIndex(store, b.opt.Logger))
	return ref.memoryIndex.Load()
}

// walkHistory runs history.Index.Walk on a stream that this node hosts or leads. Unless it fails, it has seen every
// entry that the stream had confirmed before the call.
func (b *Broker) walkHistory(
	ctx context.Context, q *queue.Queue, ids []string, after uint64, visit func(*history.Entry) bool,
) error {
	if err := awaitChange(b, q, 0, nil); err != nil || q.StreamStore() == nil {
		return ErrLeaderChanged
	}
	end := q.StreamStore().Status().End
	_, err := readHistory(ctx, b, q, func(store *stream.Store) (any, error) {
		if store.Status().Committed < end {
			return nil, history.ErrIndexing
		}
		return nil, b.indexOf(q, store).Walk(ctx, q.ID(), store, ids, after, visit)
	})
	return err
}

// Failures lists the unresolved failures of a history stream that this node hosts or leads.
func (t *Tasks) Failures(ctx context.Context, q *queue.Queue, query history.FailureQuery) (history.FailurePage, error) {
	return readHistory(ctx, t.b, q, func(store *stream.Store) (history.FailurePage, error) {
		return t.b.indexOf(q, store).Failures(ctx, q.ID(), store, query)
	})
}

// Summarize runs history.Index.Summarize on a stream that this node hosts or leads.
func (t *Tasks) Summarize(ctx context.Context, q *queue.Queue, of string, groups int) (history.Summary, error) {
	return readHistory(ctx, t.b, q, func(store *stream.Store) (history.Summary, error) {
		return t.b.indexOf(q, store).Summarize(ctx, q.ID(), store, of, groups)
	})
}

// Resolutions runs history.Index.Resolutions on a stream that this node hosts or leads.
func (t *Tasks) Resolutions(ctx context.Context, q *queue.Queue) (*history.Resolutions, error) {
	return readHistory(ctx, t.b, q, func(store *stream.Store) (*history.Resolutions, error) {
		return t.b.indexOf(q, store).Resolutions(ctx, q.ID(), store)
	})
}

// ScanFinished runs history.Scan on a stream that this node hosts or leads.
func ScanFinished(
	ctx context.Context, b *Broker, q *queue.Queue, query history.ScanQuery, visit func(*history.Task) bool,
) (history.Coverage, error) {
	return readHistory(ctx, b, q, func(store *stream.Store) (history.Coverage, error) {
		return history.Scan(ctx, store, query, visit)
	})
}

// readHistory calls read with the store of a stream, and turns its error into one for the user.
func readHistory[R any](
	ctx context.Context, b *Broker, q *queue.Queue, read func(*stream.Store) (R, error),
) (result R, err error) {
	store := q.StreamStore()
	if store == nil {
		return result, ErrLeaderChanged
	}
	// An unreplicated stream commits its messages only when a reader asks for them.
	if status := store.Status(); status.Committed < status.End {
		limited, cancel := context.WithTimeout(ctx, historyWait)
		defer cancel()
		_, _ = store.Next(limited, status.End-1, new([]byte)) // after a timeout, search what is committed
	}
	result, err = read(store)
	switch {
	case errors.Is(err, stream.ErrUnavailable) || errors.Is(err, stream.ErrDeleted):
		err = ErrLeaderChanged
	case errors.Is(err, history.ErrIndexing):
	case err != nil && ctx.Err() == nil: // the cause can name files and object stores, so only the log has it
		b.opt.Logger.Warn("cannot search a history stream", "vhost", q.Options().VHost, "stream", q.Options().Name,
			"err", err)
		err = ErrHistoryUnreadable
	}
	return result, err
}

// CancelByID cancels the messages with an ID in a queue that this node hosts or leads, and waits until
// that is durable. After an error, they may or may not be cancelled.
func (b *Broker) CancelByID(ctx context.Context, q *queue.Queue, id string, markHeld bool) (queue.CancelResult, error) {
	result, err := q.CancelByID(ctx, id, markHeld)
	return result, awaitChange(b, q, result.Pos, err)
}

// Reschedule is queue.Reschedule for a result of LocalQueue, and waits until the change is durable. It needs the write
// permission. After an error, each message has either its old or its new due time.
func (s *Session) Reschedule(ctx context.Context, q *queue.Queue, id string, at int64) (queue.RescheduleResult, error) {
	if err := s.CheckQueueAccess(q.Options().Name, Write); err != nil {
		return queue.RescheduleResult{}, err
	}
	result, err := queue.Reschedule(ctx, q, id, at, func(pos uint64) error { return awaitChange(s.b, q, pos, nil) })
	return result, awaitChange(s.b, q, result.Pos, err)
}

// commitAsLeader commits a batch for a queue that this node hosts or leads. awaitChange must follow.
func (b *Broker) commitAsLeader(q *queue.Queue, batch *queue.Batch) (pos uint64, err error) {
	if ls := leaderSchedulerOf(q); ls == nil {
		pos = batch.Commit(b.log())
	} else if !ls.runIfLeader(func() { batch.Commit(nil) }) { // to the queue's own log
		return 0, ErrLeaderChanged
	}
	if q.Deleted() { // it has dropped the messages
		return 0, ErrLeaderChanged
	}
	return pos, nil
}

// awaitChange waits until a change to q, which was logged at pos and ended with err, is durable.
func awaitChange(b *Broker, q *queue.Queue, pos uint64, err error) error {
	switch ls := leaderSchedulerOf(q); {
	case isRemote(q): // the queue has just been converted, perhaps before the change
		return ErrLeaderChanged
	case ls != nil && !ls.waitReplicated(q): // even without a match, because a new leader may have one
		return ErrLeaderChanged
	case err != nil || ls != nil || pos == 0:
		return err
	}
	return b.commits.waitDurable(pos)
}
