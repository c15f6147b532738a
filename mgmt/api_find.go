package mgmt

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/history"
	"github.com/leveretmq/leveret/internal/units"
	"github.com/leveretmq/leveret/queue"
)

// findQuery parses the query of a search or a cancellation. It refuses the parameters of browsing, which
// would look like further conditions.
func findQuery(query url.Values) (q history.Query, err error) {
	for name := range query {
		if slices.Contains([]string{"state", "after", "from", "text"}, name) || strings.HasPrefix(name, "header.") {
			return q, badField(name, "cannot be combined with id")
		}
	}
	q = history.Query{Filter: history.Filter{ID: query.Get("id"), Queue: query.Get("queue")},
		Bytes: maxResponsePayloadBytes, Truncate: -1}
	if len(query["id"]) != 1 || q.ID == "" || len(q.ID) > history.MaxIDBytes {
		return q, badField("id", fmt.Sprintf("must be given once, with 1 to %d bytes", history.MaxIDBytes))
	}
	limit, err := queryNumber(query, "limit", defaultBrowseLimit, maxBrowseLimit)
	if q.Limit = int(limit); err != nil || limit == 0 {
		return q, badField("limit", fmt.Sprintf("must be an integer from 1 to %d", maxBrowseLimit))
	}
	if query.Has("truncate") {
		truncate, err := queryQuantity(query, "truncate", units.Bytes, 0, math.MaxInt32)
		q.Truncate = int(truncate)
		return q, err
	}
	return q, nil
}

// withQueueByID calls handle with the query, and with the queue in the path if the user may read it.
func (c *request) withQueueByID(handle func(*broker.Session, *queue.Queue, history.Query) error) error {
	query, err := findQuery(c.query)
	if err != nil {
		return err
	}
	s, err := c.openSession()
	if err != nil {
		return err
	}
	defer s.Close()
	q, err := s.LocalQueue(c.vars["queue"], broker.Read)
	if err == nil {
		err = handle(s, q, query)
	}
	return fromSearchError(err)
}

// fromSearchError is fromAMQPError with 503 for the errors that a retry may not have.
func fromSearchError(err error) error {
	if errors.Is(err, broker.ErrLeaderChanged) || errors.Is(err, broker.ErrHistoryUnreadable) {
		return unavailable(err.Error())
	}
	return fromAMQPError(err)
}

// foundMessages is the result of a search in one queue or stream.
type foundMessages struct {
	items     list
	truncated bool
	unindexed int64
}

// find lists the messages with an ID in a queue and its history stream, or in a history stream alone.
func (c *request) find(s *broker.Session, q *queue.Queue, query history.Query) error {
	search, name := c.findQueued, broker.HistoryStreamOf(q)
	if q.IsStream() {
		search, name = c.findFinished, ""
	}
	found, err := search(q, query)
	if err != nil {
		return err
	}
	var status any
	if name != "" { // after the queue, so that a message on its way to the stream is not missed
		query.Queue = q.Options().Name
		finished, err := c.findInHistory(s, name, query)
		var problem any
		if err != nil {
			problem = err.Error()
		}
		status = object{{"stream", name}, {"unindexed", finished.unindexed}, {"error", problem}}
		found.items, found.truncated = append(found.items, finished.items...), found.truncated || finished.truncated
	}
	return c.respondByID(q, object{{"items", append(list{}, found.items...)}, {"truncated", found.truncated},
		{"unindexed", found.unindexed}, {"history", status}})
}

func (c *request) findQueued(q *queue.Queue, query history.Query) (foundMessages, error) {
	r, err := c.broker().FindQueued(c.r.Context(), q, query)
	found := foundMessages{truncated: r.More, unindexed: int64(r.Unindexed)}
	now, cache := c.broker().Now(), c.newRowCache()
	for i := range r.Items {
		m := &r.Items[i]
		o := cache.foundObject(q, m, now)
		switch m.State {
		case queue.StateUnacked:
			setMember(o, "state", "unacknowledged")
		case queue.StateDelayed:
			setMember(o, "state", "retrying")
		}
		found.items = append(found.items, append(o, field{"attempts", int(m.Attempts)}, field{"outcome", nil}))
	}
	return found, err
}

func (c *request) findFinished(q *queue.Queue, query history.Query) (foundMessages, error) {
	r, err := c.broker().FindFinished(c.r.Context(), q, query)
	found := foundMessages{truncated: r.Truncated, unindexed: int64(r.Unindexed)}
	now, cache := c.broker().Now(), c.newRowCache()
	for i := range r.Matches {
		m, outcome := &r.Matches[i].BrowsedMessage, &r.Matches[i].Outcome
		o := cache.foundObject(q, m, now)
		setMember(o, "consumer", orNull(outcome.Consumer))
		found.items = append(found.items, append(o, field{"attempts", outcome.Attempts}, field{"outcome", object{
			{"queue", outcome.Queue}, {"id", outcome.ID}, {"result", outcome.Result}, {"attempts", outcome.Attempts},
			{"consumer", orNull(outcome.Consumer)}, {"published_at", orNull(outcome.PublishedAt)},
			{"delivered_at", orNull(outcome.DeliveredAt)}, {"finished_at", orNull(outcome.FinishedAt)},
		}}))
	}
	return found, err
}

// setMember replaces the value of an existing member.
func setMember(o object, name string, value any) {
	o[slices.IndexFunc(o, func(f field) bool { return f.name == name })].value = value
}

// findInHistory searches a queue's history stream on the stream's leader. Its errors are meant for the user.
func (c *request) findInHistory(s *broker.Session, name string, query history.Query) (foundMessages, error) {
	if err := s.CheckQueueAccess(name, broker.Read); err != nil {
		return foundMessages{}, fmt.Errorf("you need the read permission on stream '%s'", name)
	}
	view, ok := c.broker().Views.Queue(c.vhost(), name)
	if !ok {
		return foundMessages{}, fmt.Errorf("stream '%s' does not exist; declare it", name)
	}
	st, err := s.Queue(name, broker.Read)
	if err == nil && !st.IsStream() {
		return foundMessages{}, fmt.Errorf("queue '%s' is not a stream; set history-stream to a stream", name)
	}
	switch leader := c.broker().Nodes.LeaderOf(&view.Queue); leader {
	case "":
		return foundMessages{}, fmt.Errorf("the leader of stream '%s' is unreachable; start its nodes", name)
	case c.srv.nodeName():
		if st, err = s.LocalQueue(name, broker.Read); err != nil {
			return foundMessages{}, err
		}
		return c.findFinished(st, query)
	default:
		return c.findOnPeer(leader, name, query)
	}
}

// findOnPeer searches a stream that another node leads.
func (c *request) findOnPeer(node, name string, query history.Query) (found foundMessages, err error) {
	values := url.Values{"id": {query.ID}, "queue": {query.Queue}, "limit": {fmt.Sprint(query.Limit)}}
	if query.Truncate >= 0 {
		values.Set("truncate", fmt.Sprint(query.Truncate))
	}
	ctx, cancel := context.WithCancel(c.r.Context())
	defer cancel()
	path := "/api/leveret/queues/" + url.PathEscape(c.vhost()) + "/" + url.PathEscape(name) + "/messages"
	resp, err := c.sendToPeer(node, c.newPeerRequest(ctx, http.MethodGet, path, values.Encode(), nil))
	if err != nil {
		return found, nodeUnreachable(node)
	}
	defer resp.Body.Close()
	var body any
	raw, err := io.ReadAll(io.LimitReader(resp.Body, maxPeerResponseBytes))
	if err == nil {
		body, err = parseJSON(raw)
	}
	if err != nil {
		return found, nodeUnreachable(node)
	}
	if resp.StatusCode != http.StatusOK {
		return found, fmt.Errorf("node %s cannot search stream '%s': %v", node, name, member(body, "reason"))
	}
	found.items, _ = member(body, "items").(list)
	found.truncated, _ = member(body, "truncated").(bool)
	found.unindexed, _ = member(body, "unindexed").(int64)
	return found, nil
}

// cancelByID deletes the waiting messages with an ID, and responds once that is durable.
func (c *request) cancelByID() error {
	return c.withQueueByID(func(_ *broker.Session, q *queue.Queue, query history.Query) error {
		markHeld := c.query.Has("held")
		if markHeld && !slices.Equal(c.query["held"], []string{"cancel"}) {
			return badField("held", "must be cancel")
		}
		if q.IsStream() {
			return badRequest("messages cannot be deleted from a stream; cancel the ID in the queue instead")
		}
		r, err := c.broker().CancelByID(c.r.Context(), q, query.ID, markHeld)
		if err != nil {
			return err
		}
		response := object{{"cancelled", r.Cancelled}, {"held", r.HeldCount}, {"unindexed", r.Unindexed}}
		if markHeld {
			response = append(response, field{"marked", r.Marked})
		}
		if r.HeldCount > r.Marked || r.Cancelled+r.HeldCount == 0 && c.hasCeleryDelays(q) {
			c.srv.feed.missedCancellation.Store(&missedCancellation{c.vhost(), q.Options().Name, c.broker().Now()})
		}
		return c.respondByID(q, response)
	})
}

// celeryDelayExchange is the exchange through which tasks leave Celery's own delay queues.
const celeryDelayExchange = "celery_delayed_delivery"

// hasCeleryDelays reports whether tasks for q may wait in Celery's own delay queues.
func (c *request) hasCeleryDelays(q *queue.Queue) bool {
	feeds := map[string]bool{celeryDelayExchange: true}
	for _, b := range c.broker().Views.BindingsFrom(meta.Name{VHost: c.vhost(), Name: celeryDelayExchange}) {
		if b.ToExchange {
			feeds[b.Dest] = true
		}
	}
	bindings := c.broker().Views.BindingsTo(meta.Name{VHost: c.vhost(), Name: q.Options().Name}, false)
	return slices.ContainsFunc(bindings, func(b meta.Binding) bool { return feeds[b.Source] })
}

// respondByID sends the response of a request that names an ID, with a warning if tasks for q may wait elsewhere.
func (c *request) respondByID(q *queue.Queue, response object) error {
	if c.hasCeleryDelays(q) {
		response = append(response, field{"warning", "Celery tasks with a countdown, an ETA or a retry delay wait in the " +
			"queues celery_delayed_*, where they are not found, rescheduled or cancelled; revoke such a task in Celery"})
	}
	return c.respond(response)
}

// foundObject formats a message that browsing or a search has returned.
func (rc *rowCache) foundObject(q *queue.Queue, m *queue.BrowsedMessage, now time.Time) object {
	var minAge any
	if seconds := rc.c.srv.samples.ages.age(q.ID(), m.Seq, now.UnixMilli()); seconds > 0 && !q.IsStream() {
		minAge = int64(1000 * seconds)
	}
	return slices.Concat(browsedMessageObject(m, now), rc.unackedFields(q, m, now),
		object{{"min_age_ms", minAge}, {"checksum", messageChecksum(m)},
			{"task_name", orNull(history.DeclaredName(&m.Content))}, {"task_id", orNull(history.TaskID(q, &m.Content))}})
}

// withFindFields extends the schema of a browse response to that of a search, which shares its endpoint.
func withFindFields(browse object) object {
	extend := func(schema any, more object) {
		setMember(schema.(object), "properties",
			slices.Concat(member(schema, "properties").(object), member(more, "properties").(object)))
	}
	extend(member(member(member(browse, "properties"), "items"), "items"), objectSchema("attempts:integer outcome:object?"))
	extend(browse, objectSchema("truncated:boolean unindexed:integer history:object? warning:string"))
	setMember(browse, "required", list{"items"})
	return browse
}

// cancelSchema returns the schema of the response to a cancellation.
func cancelSchema() object {
	schema := objectSchema("cancelled:integer held:integer unindexed:integer marked:integer warning:string")
	setMember(schema, "required", list{"cancelled", "held", "unindexed"})
	return schema
}
