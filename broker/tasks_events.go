package broker

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/leveretmq/leveret/internal/clocks"
	"github.com/leveretmq/leveret/queue"
	"github.com/leveretmq/leveret/queue/history"
)

// A Celery worker publishes an event when a task ends, but names no queue in it. The node that receives the event
// looks for the task in the histories of the queues that listen to the exchange and that the worker may read, and
// reports it to that queue's leader. The event and the acknowledgement travel on different connections, so the event
// waits in memory until the history has the run.

// The limits of events.
const (
	maxEventMessageBytes = 16 << 20
	maxTracebackBytes    = 8 << 10 // its end is kept
	// The memory for waiting events. Only failures may use the second half.
	maxUserEventBytes = 16 << 20
	maxNodeEventBytes = 64 << 20
	eventOverhead     = 256 // the memory of an event without its texts
	maxEventsPerCall  = 1000

	// An event is first tried after eventDelay. If its task is unknown, the delay grows fourfold, for a minute in all.
	eventDelay     = 100 * time.Millisecond
	maxEventMisses = 5
	// If the task is still running, or a node is unreachable, the event is tried every second until it is this old.
	maxEventAge = time.Hour
)

// eventKeyPrefix starts the routing keys of task events.
const eventKeyPrefix = "task."

// eventSource is what decides which tasks an event may amend.
type eventSource struct{ vhost, exchange, user string }

// taskEvent is an event that waits to be reported.
type taskEvent struct {
	amendment
	source        eventSource
	user          *User
	received, due time.Time
	misses        int
	isDone        bool
}

func (e *taskEvent) size() int {
	return eventOverhead + len(e.ID) + len(e.By) + len(e.Error) + len(e.Traceback)
}

// eventInbox holds the node's waiting events. It has a goroutine while there are any.
type eventInbox struct {
	wg                           sync.WaitGroup
	mu                           sync.Mutex // guards the following fields
	added                        []*taskEvent
	userBytes                    map[string]int
	bytes                        int
	stop                         context.CancelFunc // nil without a goroutine
	closed                       bool
	warnedAt, warnedOfEncodingAt time.Time
}

// celeryEvent is the part of an event that the history needs.
type celeryEvent struct {
	Type, UUID, Hostname, Exception, Traceback string
	Expired                                    bool
}

// result returns the result that the event reports, or "".
func (e *celeryEvent) result() string {
	switch e.Type {
	case "task-succeeded":
		return history.Succeeded
	case "task-failed":
		return history.Raised
	case "task-retried":
		return history.Retried
	case "task-revoked":
		if e.Expired {
			return "expired"
		}
		return history.Cancelled
	}
	return ""
}

// errorText returns the exception of the event, or "".
func (e *celeryEvent) errorText() string {
	switch e.Exception {
	case "None": // a retry without an exception
		return ""
	case "ExceptionWithTraceback()": // billiard's wrapper, as after a hard time limit or a crash of a pool process
		at := strings.LastIndex(e.Traceback, "\n  ") // the exception follows the last frame
		if _, text, ok := strings.Cut(e.Traceback[at+1:], "\n"); ok && at >= 0 {
			return cmp.Or(strings.TrimSpace(strings.TrimSuffix(strings.TrimSpace(text), `"""`)), e.Exception)
		}
	}
	return e.Exception
}

// parseEvents returns the valid events with a result in a message, which has one event or a list.
func parseEvents(body []byte) (all []amendment) {
	list := []json.RawMessage{body}
	if len(body) > maxEventMessageBytes {
		return nil
	} else if bytes.HasPrefix(body, []byte("[")) {
		if list = nil; json.Unmarshal(body, &list) != nil {
			return nil
		}
	}
	for _, raw := range list {
		var e celeryEvent
		if json.Unmarshal(raw, &e) != nil || e.result() == "" || e.UUID == "" || len(e.UUID) > history.MaxIDBytes {
			continue
		}
		traceback := e.Traceback[max(0, len(e.Traceback)-maxTracebackBytes):]
		// A part of a text would keep all of it in memory.
		all = append(all, amendment{ID: []byte(e.UUID), Result: e.result(),
			By:        strings.Clone(history.Shorten(e.Hostname, maxNameBytes)),
			Error:     strings.Clone(history.Shorten(e.errorText(), queue.MaxErrorBytes)),
			Traceback: strings.Clone(strings.ToValidUTF8(traceback, ""))})
	}
	return all
}

// noteEvents passes the events in a published message on, if a policy asks for those of its exchange.
func (p *Publisher) noteEvents(body []byte) {
	s, exchange := p.s, p.x.def.Name
	if wanted := s.vhost.eventExchanges.Load(); wanted != nil && slices.Contains(*wanted, exchange) {
		source := eventSource{s.vhost.name, exchange, s.opt.User.Name()}
		if len(body) > 0 && body[0] != '[' && body[0] != '{' {
			s.b.Tasks.warnOfEncoding(source)
		}
		s.b.Tasks.addEvents(source, s.opt.User, parseEvents(body))
	}
}

// warnOfEncoding logs at most one line an hour.
func (t *Tasks) warnOfEncoding(source eventSource) {
	in := &t.events
	in.mu.Lock()
	defer in.mu.Unlock()
	if time.Since(in.warnedOfEncodingAt) >= time.Hour {
		in.warnedOfEncodingAt = time.Now()
		t.b.opt.Logger.Warn("ignoring Celery events that are not JSON, so the history lacks their results; set the "+
			"workers' event_serializer to json", "vhost", source.vhost, "user", EscapeForLog(source.user))
	}
}

// noteEventPolicies updates eventExchanges after a policy has changed. mu must be held.
func (v *vhost) noteEventPolicies(old, now *policy) {
	listens := func(p *policy) bool { return p != nil && p.values[queue.TaskEventsKey] != nil }
	if !listens(old) && !listens(now) {
		return
	}
	var names []string
	for _, p := range v.policies.ordinary {
		if name, ok := p.values[queue.TaskEventsKey].(string); ok && !slices.Contains(names, name) {
			names = append(names, name)
		}
	}
	v.eventExchanges.Store(&names)
}

func (t *Tasks) addEvents(source eventSource, user *User, all []amendment) {
	in, now := &t.events, time.Now()
	in.mu.Lock()
	defer in.mu.Unlock()
	for _, a := range all {
		a.At, a.User = t.b.Now().UnixMilli(), history.Shorten(source.user, maxNameBytes)
		e, share := &taskEvent{amendment: a, source: source, user: user, received: now}, 2
		if history.IsFailure(a.Result) {
			share = 1
		}
		if in.closed || in.bytes >= maxNodeEventBytes/share || in.userBytes[source.user] >= maxUserEventBytes/share {
			t.warnOfDroppedEvent(e, "too many events are waiting")
			continue
		}
		in.added, in.bytes = append(in.added, e), in.bytes+e.size()
		in.userBytes[source.user] += e.size()
	}
	if in.stop == nil && len(in.added) > 0 {
		var ctx context.Context
		ctx, in.stop = context.WithCancel(context.Background())
		in.wg.Go(func() { t.runEvents(ctx) })
	}
}

// warnOfDroppedEvent logs at most one line a minute. events.mu must be held.
func (t *Tasks) warnOfDroppedEvent(e *taskEvent, cause string) {
	if in := &t.events; time.Since(in.warnedAt) >= time.Minute {
		in.warnedAt = time.Now()
		t.b.opt.Logger.Warn("dropped a Celery event, so the history shows its task as finished, without the result; "+
			"check that the queue and its history stream are available", "vhost", e.source.vhost,
			"user", EscapeForLog(e.source.user), "task", EscapeForLog(string(e.ID)), "result", e.Result, "cause", cause)
	}
}

// runEvents reports events until none is waiting. It waits in real time, as a historyCopier does.
func (t *Tasks) runEvents(ctx context.Context) {
	in := &t.events
	var waiting []*taskEvent
	for {
		clocks.Sleep(eventDelay, ctx.Done())
		in.mu.Lock()
		waiting, in.added = append(waiting, in.added...), nil
		isClosing, now := in.closed, time.Now()
		in.mu.Unlock()
		bySource := map[eventSource][]*taskEvent{}
		for _, e := range waiting {
			if !e.due.After(now) || isClosing {
				e.due, bySource[e.source] = now.Add(time.Second), append(bySource[e.source], e)
			}
		}
		for _, due := range bySource {
			t.reportEvents(ctx, due)
		}
		in.mu.Lock()
		waiting = slices.DeleteFunc(waiting, func(e *taskEvent) bool {
			isLost := !e.isDone && (ctx.Err() != nil || now.Sub(e.received) > maxEventAge)
			if isLost && history.IsFailure(e.Result) {
				t.warnOfDroppedEvent(e, "the history did not get the end of its task in time")
			}
			if e.isDone || isLost {
				in.bytes -= e.size()
				if in.userBytes[e.source.user] -= e.size(); in.userBytes[e.source.user] == 0 {
					delete(in.userBytes, e.source.user)
				}
			}
			return e.isDone || isLost
		})
		if len(waiting)+len(in.added) == 0 {
			in.stop()
			in.stop = nil
			in.mu.Unlock()
			return
		}
		in.mu.Unlock()
	}
}

// closeGrace is how long a node that shuts down tries to report its waiting events.
const closeGrace = 2 * time.Second

// Close reports the waiting events, and ignores later ones. The cluster must still be running.
func (t *Tasks) Close() {
	in := &t.events
	in.mu.Lock()
	stop := in.stop
	in.closed = true
	if in.mu.Unlock(); stop != nil {
		defer time.AfterFunc(closeGrace, stop).Stop()
	}
	in.wg.Wait()
}

// reportEvents makes one attempt for events of one source. Those that fail stay as they are.
func (t *Tasks) reportEvents(ctx context.Context, events []*taskEvent) {
	source, isComplete := events[0].source, true
	streams, err := t.listeners(ctx, source, events[len(events)-1].user)
	if err != nil {
		return
	}
	for stream, queues := range streams {
		var byQueue map[string][]*taskEvent
		byQueue, events, err = t.locateEvents(ctx, stream, queues, events)
		isComplete = isComplete && err == nil
		for name, found := range byQueue {
			for part := range slices.Chunk(found, maxEventsPerCall) {
				t.reportToQueue(ctx, name, part)
			}
		}
	}
	for _, e := range events {
		if isComplete {
			e.miss(len(streams) == 0)
		}
	}
}

// miss postpones an event whose run is unknown. Workers also send the events of queues without a history.
func (e *taskEvent) miss(isFinal bool) {
	e.misses++
	e.isDone, e.due = isFinal || e.misses > maxEventMisses, time.Now().Add(eventDelay<<(2*min(e.misses, 4)))
}

// listeners returns, by history stream, the queues whose tasks the events of a source may amend.
func (t *Tasks) listeners(ctx context.Context, source eventSource, user *User) (map[string][]string, error) {
	streams := map[string][]string{}
	t.b.mu.RLock()
	if v := t.b.vhosts[source.vhost]; v != nil {
		for name, q := range v.queues {
			if q.applied.settings()[queue.TaskEventsKey] == source.exchange {
				stream := q.work().HistoryStream
				streams[stream] = append(streams[stream], name)
			}
		}
	}
	t.b.mu.RUnlock()
	delete(streams, "")
	s, err := t.b.OpenSession(SessionOptions{User: user, VHost: source.vhost, Context: ctx})
	if err != nil {
		return nil, nil // the user has lost access
	}
	defer s.Close()
	for stream, queues := range streams {
		isForbidden := func(name string) bool { return s.CheckQueueAccess(name, Read) != nil }
		if streams[stream] = slices.DeleteFunc(queues, isForbidden); len(streams[stream]) == 0 {
			delete(streams, stream)
		}
	}
	if s.undecided.Load() {
		return nil, ErrUndecided
	}
	return streams, nil
}

// locateEvents finds the queues of the events' tasks in one history stream, and returns the other events as rest. Only
// the first attempt for a failure searches the whole stream, because any other entry must be recent to matter.
func (t *Tasks) locateEvents(
	ctx context.Context, stream string, queues []string, events []*taskEvent,
) (byQueue map[string][]*taskEvent, rest []*taskEvent, err error) {
	source, found := events[0].source, map[*taskEvent]string{}
	for _, recent := range []bool{false, true} {
		some := slices.DeleteFunc(slices.Clone(events), func(e *taskEvent) bool {
			return recent == (e.misses == 0 && history.IsFailure(e.Result))
		})
		for part := range slices.Chunk(some, maxEventsPerCall) {
			query := latestQuery{Queues: queues, User: part[0].User, Recent: recent}
			for _, e := range part {
				query.IDs = append(query.IDs, e.ID)
			}
			reply, _, callErr := t.callHistory(ctx, taskCall{VHost: source.vhost, Name: stream, Latest: &query})
			for i, latest := range reply.Latest {
				if callErr == nil && latest.Seq != 0 {
					part[i].Seq, found[part[i]] = latest.Seq, latest.Queue
				}
			}
			if err = cmp.Or(err, callErr); err != nil {
				break
			}
		}
	}
	byQueue = map[string][]*taskEvent{}
	for _, e := range events { // in the order of their arrival
		if name, ok := found[e]; ok {
			byQueue[name] = append(byQueue[name], e)
		} else {
			rest = append(rest, e)
		}
	}
	return byQueue, rest, err
}

func (t *Tasks) reportToQueue(ctx context.Context, name string, events []*taskEvent) {
	call := taskCall{VHost: events[0].source.vhost, Name: name}
	for _, e := range events {
		call.Report = append(call.Report, e.amendment)
	}
	reply, err := t.call(ctx, call)
	for i := 0; err == nil && i < len(events); i++ {
		switch e := events[i]; {
		case reply.Verdicts[i] != SkipRunning:
			e.isDone = true
		case e.Result == history.Retried:
			e.miss(false)
		}
	}
}
