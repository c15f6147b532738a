package broker

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/leveretmq/leveret/history"
	"github.com/leveretmq/leveret/queue"
	"github.com/leveretmq/leveret/stream"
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
	for delay := time.Millisecond; stats.HistoryCopied+stats.HistoryDropped < until; delay += time.Millisecond {
		select {
		case <-time.After(delay):
			stats = q.Stats()
		case <-ctx.Done():
			return false
		}
	}
	return true
}

// FindFinished searches a history stream that this node hosts or leads. It may block on disk I/O.
func (b *Broker) FindFinished(ctx context.Context, q *queue.Queue, query history.Query) (history.Result, error) {
	store := q.StreamStore()
	if store == nil {
		return history.Result{}, ErrLeaderChanged
	}
	// An unreplicated stream commits its messages only when a reader asks for them.
	if status := store.Status(); status.Committed < status.End {
		limited, cancel := context.WithTimeout(ctx, historyWait)
		defer cancel()
		_, _ = store.Next(limited, status.End-1, new([]byte)) // after a timeout, search what is committed
	}
	result, err := b.opt.HistoryIndex.Find(ctx, q.ID(), store, query)
	switch {
	case errors.Is(err, stream.ErrUnavailable) || errors.Is(err, stream.ErrDeleted):
		err = ErrLeaderChanged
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
	ls := leaderSchedulerOf(q)
	switch {
	case isRemote(q): // the queue has just been converted, perhaps before the cancellation
		return result, ErrLeaderChanged
	case ls != nil && !ls.waitReplicated(q): // even without a match, because a new leader may have one
		return result, ErrLeaderChanged
	case err != nil || ls != nil || result.Pos == 0:
		return result, err
	}
	return result, b.commits.waitDurable(result.Pos)
}
