package broker

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/leveretmq/leveret/queue"
	"github.com/leveretmq/leveret/queue/history"
	"github.com/leveretmq/leveret/queue/selector"
)

// TaskLayout says where the tasks of a virtual host can be.
type TaskLayout struct {
	Queues  map[string]queue.WorkSettings // all but streams and exclusive queues
	Streams []string                      // the history streams that those name, sorted
	// IDBy and KeyBy hold the selectors of all queues. They serve the queues without their own, such as dead-letter
	// queues. IDBy ends with the usual places of an ID.
	IDBy, KeyBy []selector.Selector
}

// Layout returns the TaskLayout of a virtual host, on any node.
func (t *Tasks) Layout(vhost string) *TaskLayout {
	l := &TaskLayout{Queues: map[string]queue.WorkSettings{}}
	t.b.mu.RLock()
	if v := t.b.vhosts[vhost]; v != nil {
		for name, q := range v.queues {
			if !q.IsStream() && !q.def.Exclusive {
				l.Queues[name] = q.work()
			}
		}
	}
	t.b.mu.RUnlock()
	for _, work := range l.Queues {
		l.Streams, l.IDBy, l.KeyBy = addNew(l.Streams, work.HistoryStream), addNew(l.IDBy, work.IDBy),
			addNew(l.KeyBy, work.KeyBy)
	}
	for _, usual := range []selector.Selector{"message-id", "header:id"} {
		if !slices.Contains(l.IDBy, usual) {
			l.IDBy = append(l.IDBy, usual)
		}
	}
	return l
}

// addNew inserts a value into a sorted list, unless it is empty or already there.
func addNew[T ~string](sorted []T, v T) []T {
	if at, found := slices.BinarySearch(sorted, v); !found && v != "" {
		return slices.Insert(sorted, at, v)
	}
	return sorted
}

const deathQueueHeader selector.Selector = "header:x-first-death-queue"

// Identify returns the ID and the key of a message in a queue. A dead letter has those that its first queue gave it.
func (l *TaskLayout) Identify(name string, c *queue.Content) (id, key []byte) {
	work := l.Queues[name]
	if work.IDBy == "" {
		work = l.Queues[string(deathQueueHeader.Key(c.Route, c.Props, c.Native))]
	}
	if work.IDBy != "" {
		return work.IDBy.Key(c.Route, c.Props, c.Native), work.KeyBy.Key(c.Route, c.Props, c.Native)
	}
	first := func(all []selector.Selector) (value []byte) {
		for i := 0; i < len(all) && len(value) == 0; i++ {
			if all[i] != "correlation-id" || history.IsCeleryTask(c) { // otherwise it marks a reply to the task
				value = all[i].Key(c.Route, c.Props, c.Native)
			}
		}
		return value
	}
	return first(l.IDBy), first(l.KeyBy)
}

// Errors of SearchQueue that come with a result.
var (
	errQueueTooLong = errors.New("it is too long to be read to its end in one search; only IDs are indexed, " +
		"and only with id-by")
	errTooManyMatches = errors.New("more messages match than the limit")
)

// SearchQueue returns the messages, without their bodies, whose ID, key or trace ID is term, in a queue that this node
// hosts or leads. Unless the queue's index of IDs is enough, it reads the messages, but after the deadline only one
// page. After an error, the result is incomplete.
func (t *Tasks) SearchQueue(
	ctx context.Context, q *queue.Queue, l *TaskLayout, term string, limit int, deadline time.Time,
) (found []queue.BrowsedMessage, err error) {
	name := q.Options().Name
	work, needsScan := l.Queues[name], true
	if work.IDBy != "" {
		r, err := t.b.FindQueued(ctx, q, history.Query{Filter: history.Filter{ID: term}, Limit: limit})
		if found = r.Items; err != nil {
			return found, err
		} else if r.More {
			return found, errTooManyMatches
		}
		needsScan = r.Unindexed > 0 || work.KeyBy != "" || history.IsTraceID(term)
	}
	browse := queue.BrowseOptions{Limit: limit + 1, Until: q.LastSeq(), Match: func(c *queue.Content) bool {
		id, key := l.Identify(name, c)
		return string(id) == term || string(key) == term || string(history.TraceID(c.Props)) == term
	}}
	for more := needsScan; more && err == nil; {
		var p queue.BrowsePage
		p, err = q.Browse(ctx, browse)
		for _, m := range p.Items {
			if !slices.ContainsFunc(found, func(f queue.BrowsedMessage) bool { return f.Seq == m.Seq }) {
				found = append(found, m)
			}
		}
		if browse.After, more = p.Next, p.Next != 0; len(found) > limit {
			found, err = found[:limit], errTooManyMatches
		} else if more && time.Now().After(deadline) {
			err = errQueueTooLong
		}
	}
	if needsScan && work.HistoryStream != "" { // a scan does not see the messages that wait for their copies
		t.b.awaitHistory(ctx, q)
	}
	if hasMoved(q) {
		err = ErrLeaderChanged
	}
	return found, err
}

// UnresolvedFailures counts the unresolved failures of one queue.
type UnresolvedFailures struct {
	VHost, Queue string
	Count        int
}

// Unresolved returns the counts of the queues whose history streams this node hosts or leads. It omits the queues of a
// stream that it cannot read.
func (t *Tasks) Unresolved(ctx context.Context, in func(vhost string) bool) (all []UnresolvedFailures) {
	for _, v := range t.b.VHosts.List() {
		if in(v.Name) {
			all = append(all, t.unresolvedIn(ctx, v.Name)...)
		}
	}
	return all
}

func (t *Tasks) unresolvedIn(ctx context.Context, vhost string) (all []UnresolvedFailures) {
	byStream := map[string][]string{}
	t.b.mu.RLock()
	if v := t.b.vhosts[vhost]; v != nil {
		for name, q := range v.queues {
			if q.Arguments().Work == nil && q.applied.settings()["history-stream"] == nil { // work would allocate
				continue
			} else if stream := q.work().HistoryStream; stream != "" {
				byStream[stream] = append(byStream[stream], name)
			}
		}
	}
	t.b.mu.RUnlock()
	for stream, queues := range byStream {
		ref := t.b.findQueueRef(vhost, stream)
		if ref == nil || !ref.IsStream() {
			continue
		}
		if st := t.b.localQueue(ref.ID()); st != nil {
			s, err := t.Summarize(ctx, st, "", 0)
			for i := 0; err == nil && i < len(queues); i++ {
				all = append(all, UnresolvedFailures{vhost, queues[i], s.OfQueue(queues[i])})
			}
		}
	}
	slices.SortFunc(all, func(a, b UnresolvedFailures) int { return strings.Compare(a.Queue, b.Queue) })
	return all
}
