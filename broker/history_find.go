package broker

import (
	"context"

	"github.com/leveretmq/leveret/history"
	"github.com/leveretmq/leveret/queue"
	"github.com/leveretmq/leveret/stream"
)

// FindFinished searches a history stream that this node hosts or leads. It may block on disk I/O.
func (b *Broker) FindFinished(ctx context.Context, q *queue.Queue, query history.Query) (history.Result, error) {
	store := q.StreamStore()
	if store == nil {
		return history.Result{}, stream.ErrUnavailable
	}
	return b.opt.HistoryIndex.Find(ctx, q.ID(), store, query)
}
