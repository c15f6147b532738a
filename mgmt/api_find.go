package mgmt

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/mgmt/api"
	"github.com/leveretmq/leveret/queue"
	"github.com/leveretmq/leveret/queue/history"
)

// withQueueByID checks the ID in a request, and calls use with the queue in the path if the user may read it.
func withQueueByID[T any](c *request, id string, use func(*broker.Session, *queue.Queue) (*T, error)) (*T, error) {
	if id == "" || len(id) > history.MaxIDBytes {
		return nil, badField("id", fmt.Sprintf("must be given once, with 1 to %d bytes", history.MaxIDBytes))
	}
	s, err := c.openSession()
	if err != nil {
		return nil, err
	}
	defer s.Close()
	q, err := s.LocalQueue(c.vars["queue"], broker.Read)
	if err != nil {
		return nil, fromSearchError(err)
	}
	result, err := use(s, q)
	return result, fromSearchError(err)
}

// fromSearchError is fromAMQPError with 503 for the errors that a retry may not have.
func fromSearchError(err error) error {
	if errors.Is(err, broker.ErrLeaderChanged) || errors.Is(err, broker.ErrHistoryUnreadable) ||
		errors.Is(err, broker.ErrQueueUnreachable) || errors.Is(err, history.ErrIndexing) {
		return unavailable(err.Error())
	}
	return fromAMQPError(err)
}

// find lists the messages with an ID in a queue and its history stream, or in a history stream alone. It refuses the
// parameters of browsing, which would look like further conditions.
func (c *request) find(in *api.BrowseQuery) (*api.Messages, error) {
	for name := range c.query {
		if !slices.Contains([]string{"id", "queue", "limit", "truncate", "columns"}, name) {
			return nil, badField(name, "cannot be combined with id")
		}
	}
	if in.Limit == 0 {
		return nil, badField("limit", "must be an integer from 1 to 500")
	}
	query := history.Query{Filter: history.Filter{ID: in.ID, Queue: in.Queue}, Limit: in.Limit,
		Bytes: maxResponsePayloadBytes, Truncate: valueOr(in.Truncate, -1)}
	return withQueueByID(c, in.ID, func(s *broker.Session, q *queue.Queue) (*api.Messages, error) {
		search, name := c.findQueued, broker.HistoryStreamOf(q)
		if q.IsStream() {
			search, name = c.findFinished, ""
		}
		found, err := search(q, query)
		if err != nil {
			return nil, err
		}
		if name != "" { // after the queue, so that a message on its way to the stream is not missed
			query.Queue = q.Options().Name
			finished, err := c.findInHistory(s, name, query)
			if found.History = (&api.HistorySearch{Stream: name, Error: errorText(err)}); finished != nil {
				found.Items = append(found.Items, finished.Items...)
				found.Truncated = found.Truncated || finished.Truncated
				found.History.Unindexed = finished.Unindexed
			}
		}
		found.Warning = c.celeryWarning(q)
		return found, nil
	})
}

func (c *request) findQueued(q *queue.Queue, query history.Query) (*api.Messages, error) {
	r, err := c.broker().FindQueued(c.r.Context(), q, query)
	items := mapped(r.Items, c.messageViewer(q))
	for i, m := range pointers(items) {
		switch m.Match = (&api.Match{Attempts: int64(r.Items[i].Attempts)}); m.State {
		case queue.StateUnacked:
			m.State = "unacknowledged"
		case queue.StateDelayed:
			m.State = "retrying"
		}
	}
	return &api.Messages{Items: items, Search: &api.Search{Truncated: r.More, Unindexed: int64(r.Unindexed)}}, err
}

func (c *request) findFinished(q *queue.Queue, query history.Query) (*api.Messages, error) {
	r, err := c.broker().FindFinished(c.r.Context(), q, query)
	found := &api.Messages{Search: &api.Search{Truncated: r.Truncated, Unindexed: int64(r.Unindexed)}}
	view := c.messageViewer(q)
	for i := range r.Matches {
		m, o := view(&r.Matches[i].BrowsedMessage), &r.Matches[i].Outcome
		m.Consumer = nonZero(o.Consumer)
		m.Match = &api.Match{Attempts: o.Attempts, Outcome: &api.Outcome{Queue: o.Queue, ID: o.ID, Result: o.Result,
			Attempts: o.Attempts, Consumer: m.Consumer, PublishedAt: nonZero(o.PublishedAt),
			DeliveredAt: nonZero(o.DeliveredAt), FinishedAt: nonZero(o.FinishedAt), Key: nonZero(o.Key),
			Error: nonZero(o.Error), Traceback: nonZero(o.Traceback), BodyOmitted: o.BodyOmitted,
			AmendsSeq: nonZero(o.AmendsSeq), Worker: api.Worker(o.Worker)}}
		found.Items = append(found.Items, m)
	}
	return found, err
}

// findInHistory searches a queue's history stream on the stream's leader. Its errors are meant for the user.
func (c *request) findInHistory(s *broker.Session, name string, query history.Query) (*api.Messages, error) {
	if err := s.CheckQueueAccess(name, broker.Read); err != nil {
		return nil, fmt.Errorf("you need the read permission on stream '%s'", name)
	}
	view, ok := c.broker().Views.Queue(c.vhost(), name)
	if !ok {
		return nil, fmt.Errorf("stream '%s' does not exist; declare it", name)
	}
	st, err := s.Queue(name, broker.Read)
	if err == nil && !st.IsStream() {
		return nil, fmt.Errorf("queue '%s' is not a stream; set history-stream to a stream", name)
	}
	switch leader := c.broker().Nodes.LeaderOf(&view.Queue); leader {
	case "":
		return nil, fmt.Errorf("the leader of stream '%s' is unreachable; start its nodes", name)
	case c.srv.nodeName():
		if st, err = s.LocalQueue(name, broker.Read); err != nil {
			return nil, err
		}
		return c.findFinished(st, query)
	default:
		return c.findOnPeer(leader, name, query)
	}
}

// findOnPeer searches a stream that another node leads.
func (c *request) findOnPeer(node, name string, query history.Query) (*api.Messages, error) {
	values := api.Query(api.BrowseQuery{ID: query.ID, Queue: query.Queue,
		Limit: query.Limit, Truncate: known(query.Truncate, query.Truncate >= 0)})
	ctx, cancel := context.WithCancel(c.r.Context())
	defer cancel()
	path := "/api/leveret/queues/" + url.PathEscape(c.vhost()) + "/" + url.PathEscape(name) + "/messages"
	resp, err := c.sendToPeer(node, c.newPeerRequest(ctx, http.MethodGet, path, values.Encode(), nil))
	if err != nil {
		return nil, nodeUnreachable(node)
	}
	defer resp.Body.Close()
	var body struct {
		api.Messages
		Reason any `json:"reason"`
	}
	if json.NewDecoder(io.LimitReader(resp.Body, maxPeerResponseBytes)).Decode(&body) != nil {
		return nil, nodeUnreachable(node)
	}
	if resp.StatusCode != http.StatusOK || body.Search == nil {
		return nil, fmt.Errorf("node %s cannot search stream '%s': %v", node, name, body.Reason)
	}
	return &body.Messages, nil
}

// cancelByID deletes the waiting messages with an ID, and responds once that is durable.
func (c *request) cancelByID(in *api.CancelQuery) (*api.Cancellation, error) {
	return withQueueByID(c, in.ID, func(s *broker.Session, q *queue.Queue) (*api.Cancellation, error) {
		markHeld := in.Held != ""
		if markHeld && in.Held != "cancel" {
			return nil, badField("held", "must be cancel")
		}
		if q.IsStream() {
			return nil, badRequest("messages cannot be deleted from a stream; cancel the ID in the queue instead")
		}
		r, err := c.broker().CancelByID(c.r.Context(), q, in.ID, markHeld)
		s.AuditCancellation(q, in.ID, r, err)
		if err != nil {
			return nil, err
		}
		warning := c.celeryWarning(q)
		if r.HeldCount > r.Marked || r.Cancelled+r.HeldCount == 0 && warning != "" {
			c.srv.feed.missedCancellation.Store(&missedCancellation{c.vhost(), q.Options().Name, c.broker().Now()})
		}
		return &api.Cancellation{Cancelled: r.Cancelled, Held: r.HeldCount, Unindexed: r.Unindexed,
			Marked: known(r.Marked, markHeld), Warning: warning}, nil
	})
}

// celeryDelayExchange is the exchange through which tasks leave Celery's own delay queues.
const celeryDelayExchange = "celery_delayed_delivery"

// celeryWarning returns a warning if tasks for q may wait in Celery's own delay queues, and otherwise "".
func (c *request) celeryWarning(q *queue.Queue) string {
	feeds := map[string]bool{celeryDelayExchange: true}
	for _, b := range c.broker().Views.BindingsFrom(meta.Name{VHost: c.vhost(), Name: celeryDelayExchange}) {
		if b.ToExchange {
			feeds[b.Dest] = true
		}
	}
	bindings := c.broker().Views.BindingsTo(meta.Name{VHost: c.vhost(), Name: q.Options().Name}, false)
	if !slices.ContainsFunc(bindings, func(b meta.Binding) bool { return feeds[b.Source] }) {
		return ""
	}
	return "Celery tasks with a countdown, an ETA or a retry delay wait in the queues celery_delayed_*, " +
		"where they are not found, rescheduled or cancelled; revoke such a task in Celery"
}
