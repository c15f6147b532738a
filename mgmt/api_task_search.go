package mgmt

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/mgmt/api"
	"github.com/leveretmq/leveret/queue"
	"github.com/leveretmq/leveret/queue/history"
)

// A search asks every node about the queues that it hosts or leads, and then about the history streams. In that
// order, it misses no message that finishes meanwhile.

// The values of api.TaskSearchQuery.In.
const (
	searchQueues  = "queues"
	searchStreams = "history"
)

// queueScanTime is how long a node reads queues for a search that their indexes cannot answer.
const queueScanTime = time.Second

// searchPart is one node's result. Its field names are part of the inter-node protocol.
type searchPart struct {
	Runs     []taskRun
	Searched map[string]string // by queue or stream; the value says why the search is incomplete, or is ""
}

// searchTasks finds the tasks of a virtual host by their ID, key or trace ID.
func (c *request) searchTasks(in *api.TaskSearchQuery) (*api.TaskSearch, error) {
	term := strings.TrimSpace(in.Term)
	if id := history.ParseTraceParent([]byte(term)); history.IsTraceID(string(id)) {
		term = string(id)
	}
	if term == "" || len(term) > history.MaxIDBytes {
		return nil, badField("q", fmt.Sprintf("must be given once, with 1 to %d bytes", history.MaxIDBytes))
	}
	if in.In != "" && in.In != searchQueues && in.In != searchStreams {
		return nil, badField("in", "must be queues or history")
	}
	s, err := c.openSession()
	if err != nil {
		return nil, err
	}
	defer s.Close()
	search := taskSearch{c, s, c.broker().Tasks.Layout(c.vhost()), term, in.Limit}
	if c.peer != nil {
		writePeerResponse(c.w, search.local(in.In))
		return nil, errResponded
	}
	all := searchPart{Searched: map[string]string{}}
	var names, parts []string
	if in.In != searchStreams {
		names, parts = slices.Sorted(maps.Keys(search.layout.Queues)), []string{searchQueues}
	}
	if in.In != searchQueues {
		names, parts = append(names, search.layout.Streams...), append(parts, searchStreams)
	}
	for _, part := range parts {
		search.everywhere(part, &all)
	}
	result := &api.TaskSearch{Items: storiesOf(all.Runs)}
	search.followRetries(result.Items, parts)
	for _, name := range names {
		if reason := search.whyIncomplete(name, all.Searched); reason != "" {
			result.Unsearched = append(result.Unsearched, api.UnsearchedQueue{Queue: name, Reason: reason})
		}
	}
	return result, c.r.Context().Err()
}

// taskSearch is one request of searchTasks.
type taskSearch struct {
	c      *request
	s      *broker.Session
	layout *broker.TaskLayout
	term   string
	limit  int
}

// maxFollowedRetries bounds the further searches of one request.
const maxFollowedRetries = 10

// followRetries completes the stories that end with a retry, by their IDs. The next message of such a task may lack the
// key or the trace ID: Celery 5.2 copies no custom headers into it.
func (t taskSearch) followRetries(stories []api.TaskStory, parts []string) {
	term, left := t.term, maxFollowedRetries
	for i, s := range stories {
		if left == 0 || s.ID == nil || *s.ID == term || s.Timeline[len(s.Timeline)-1].Event != history.Retried {
			continue
		}
		all := searchPart{Searched: map[string]string{}}
		t.term, left = *s.ID, left-1
		for _, part := range parts {
			t.everywhere(part, &all)
		}
		runs := slices.DeleteFunc(all.Runs, func(r taskRun) bool { return valueOr(r.ID, "") != t.term })
		if len(runs) > 0 {
			stories[i] = storyOf(runs)
		}
	}
}

// everywhere adds the results of all nodes that respond.
func (t *taskSearch) everywhere(part string, all *searchPart) {
	own := make(chan searchPart, 1)
	go func() { own <- t.local(part) }()
	add := func(p searchPart) {
		all.Runs = append(all.Runs, p.Runs...)
		for name, reason := range p.Searched {
			if old, ok := all.Searched[name]; !ok || old != "" { // a deposed leader responds too
				all.Searched[name] = reason
			}
		}
	}
	query := api.Query(api.TaskSearchQuery{Term: t.term, Limit: t.limit, In: part})
	t.c.queryPeers("/api/leveret/tasks/"+url.PathEscape(t.c.vhost()), query.Encode(), false, func(_ string, body []byte) {
		if p := (searchPart{}); json.Unmarshal(body, &p) == nil {
			add(p)
		}
	})
	add(<-own)
}

// whyIncomplete returns why a queue or stream may have further matches, or "".
func (t *taskSearch) whyIncomplete(name string, searched map[string]string) string {
	if reason, ok := searched[name]; ok {
		return reason
	}
	view, exists := t.c.broker().Views.Queue(t.c.vhost(), name)
	switch _, isQueue := t.layout.Queues[name]; {
	case !exists && isQueue: // just deleted
		return ""
	case !exists:
		return "this history stream does not exist; declare it"
	case t.s.CheckQueueAccess(name, broker.Read) != nil:
		return "you need the read permission on it"
	}
	if node := t.c.broker().Nodes.LeaderOf(&view.Queue); node != "" {
		return "its node " + node + " has not searched it; check that the node is running and upgraded, and retry"
	}
	return "it has no leader; start its nodes"
}

// local searches the queues or the streams that this node hosts or leads, and that the user may read.
func (t *taskSearch) local(part string) searchPart {
	names, search := t.layout.Streams, t.inStream
	if part == searchQueues {
		names, search = slices.Collect(maps.Keys(t.layout.Queues)), t.inQueue
	}
	var queues []*queue.Queue
	lengths := map[*queue.Queue]int{}
	for _, name := range names {
		if _, exists := t.c.broker().Views.QueueRef(t.c.vhost(), name); !exists {
			continue // LocalQueue would ask the cluster
		} else if q, err := t.s.LocalQueue(name, broker.Read); err == nil && q.IsStream() == (part != searchQueues) {
			stats := q.Stats()
			queues, lengths[q] = append(queues, q), stats.Ready+stats.Unacked+stats.Delayed
		}
	}
	// One long queue must not use up the time of all others.
	slices.SortFunc(queues, func(a, b *queue.Queue) int { return cmp.Compare(lengths[a], lengths[b]) })
	p, deadline := searchPart{Searched: map[string]string{}}, time.Now().Add(queueScanTime)
	release, busy := t.c.startTaskScan()
	for _, q := range queues {
		err := busy
		if err == nil {
			var runs []taskRun
			runs, err = search(q, deadline)
			p.Runs = append(p.Runs, runs...)
		}
		p.Searched[q.Options().Name] = valueOr(errorText(err), "")
	}
	release()
	return p
}

func (t *taskSearch) inQueue(q *queue.Queue, deadline time.Time) ([]taskRun, error) {
	found, err := t.c.broker().Tasks.SearchQueue(t.c.r.Context(), q, t.layout, t.term, t.limit, deadline)
	return mapped(found, func(m *queue.BrowsedMessage) taskRun { return queuedRun(t.layout, q.Options().Name, m) }), err
}

func (t *taskSearch) inStream(st *queue.Queue, _ time.Time) ([]taskRun, error) {
	query := history.Query{Filter: history.Filter{Term: t.term}, Limit: t.limit, Bytes: maxResponsePayloadBytes}
	r, err := t.c.broker().FindFinished(t.c.r.Context(), st, query)
	switch {
	case err != nil:
	case r.Truncated:
		err = fmt.Errorf("only its newest %d matches are shown", len(r.Matches))
	case r.Unindexed > 0:
		err = fmt.Errorf("%d of its entries are not indexed", r.Unindexed)
	}
	return mapped(r.Matches, func(m *history.Match) taskRun { return finishedRun(t.layout, st.Options().Name, m) }), err
}
