package mgmt

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"sync/atomic"
	"time"

	"github.com/leveretmq/leveret/broker"
)

// live streams changes once per second as Server-Sent Events. The event "queues" has the queues
// that are new or changed, and the names of those that were removed. The event "overview" has
// totals. The first "queues" event has all queues.
func (c *request) live() error {
	switch {
	case c.peer != nil:
		return c.respond(c.liveRows())
	case !c.srv.isStandalone():
		return c.clusterLive()
	}
	c.srv.feed.deltaSubscribers.Add(1)
	defer c.srv.feed.deltaSubscribers.Add(-1)
	knownVHosts := map[string]bool{}
	return c.streamScans(false, func(es *eventStream, r *scan) { es.sendDelta(r, knownVHosts) })
}

// streamScans calls send for each scan of the live feed. compress is as in streamEvents.
func (c *request) streamScans(compress bool, send func(es *eventStream, r *scan)) error {
	return c.streamEvents(&c.srv.feed.subscribers, compress, func(es *eventStream) { es.followScans(send) })
}

// streamEvents starts a Server-Sent Events response and calls run, which writes the events.
// subscribers counts the open streams, up to maxEventStreams. A client that stops reading is
// disconnected after eventWriteTimeout. If compress is true, the stream uses gzip when the client
// accepts it.
func (c *request) streamEvents(subscribers *atomic.Int32, compress bool, run func(es *eventStream)) error {
	s := c.srv
	defer subscribers.Add(-1)
	if subscribers.Add(1) > maxEventStreams {
		return &apiError{http.StatusServiceUnavailable, "unavailable",
			fmt.Sprintf("the limit of %d concurrent event streams is reached; retry later", maxEventStreams)}
	}
	es := &eventStream{c: c, out: http.NewResponseController(c.w)}
	// At shutdown, unblock a write to a client that is not reading.
	defer context.AfterFunc(s.shutdownCtx, func() { _ = es.out.SetWriteDeadline(time.Unix(1, 0)) })()
	c.w.Header().Set("Content-Type", eventStreamType)
	c.w.Header().Set("Cache-Control", "no-cache")
	c.w.Header().Set("X-Accel-Buffering", "no") // stops nginx from buffering events
	if compress && acceptsGzip(c.r) {
		c.w.Header().Set("Content-Encoding", "gzip")
		es.gzip = &gzipStream{}
	}
	c.w.WriteHeader(http.StatusOK)
	if run(es); es.gzip != nil && es.err == nil {
		_, _ = c.w.Write(es.gzip.compress(nil, true)) // ends the gzip stream; the client may have disconnected
	}
	return nil
}

// eventStream is the response to a client of live, watch or logs.
type eventStream struct {
	c    *request
	out  *http.ResponseController
	scan *scan // the scan that is being sent, or was sent last; nil for logs
	err  error // the error that ended the stream

	gzip *gzipStream // nil if the stream is not compressed
}

// followScans calls send for each scan until the client disconnects, a write fails, the login
// becomes invalid, or the server shuts down.
func (es *eventStream) followScans(send func(*eventStream, *scan)) {
	valid, feed := es.c.loginValidator(), &es.c.srv.feed
	tick := time.NewTicker(liveInterval)
	defer tick.Stop()
	for valid() {
		if r := feed.scanAfter(es.scan); r != nil {
			es.scan = r
			if send(es, r); es.err != nil || es.out.Flush() != nil {
				return
			}
			continue
		}
		select {
		case <-tick.C:
		case <-es.c.r.Context().Done():
			return
		case <-es.c.srv.shutdownCtx.Done():
			return
		}
	}
}

// sendDelta sends the events of one scan, for the virtual hosts that the user may see now.
// knownVHosts tracks the virtual hosts whose queues the client has already received.
func (es *eventStream) sendDelta(r *scan, knownVHosts map[string]bool) {
	canSee, feed := es.c.vhostFilter(), &es.c.srv.feed
	var changed, removed [][]byte
	var sum queueCounts
	queues := 0
	for i := range r.vhosts {
		v := &r.vhosts[i]
		switch canSee, known := canSee(v.name), knownVHosts[v.name]; {
		case canSee:
			if known {
				changed, removed = append(changed, v.changed), append(removed, v.removed)
			} else {
				changed = append(changed, feed.queuesJSON(v.name))
			}
			queues += v.queues
			sum.add(&v.sum)
		case known: // the user has lost access
			removed = append(removed, v.removed, feed.namesJSON(v.name))
		}
		knownVHosts[v.name] = canSee(v.name)
	}
	es.sendLiveEvents(changed, removed, object{{"at", r.at.UnixMilli()}, {"queues", queues},
		{"messages_ready", sum.ready},
		{"messages_unacknowledged", sum.unacked}, {"messages_delayed", sum.delayed}, {"consumers", sum.consumers}})
}

// sendLiveEvents sends the "queues" and "overview" events of one scan.
func (es *eventStream) sendLiveEvents(changed, removed [][]byte, totals object) {
	es.write([]byte("event: queues\ndata: {\"changed\":["))
	es.writeElements(changed)
	es.write([]byte("],\"gone\":["))
	es.writeElements(removed)
	es.write([]byte("]}\n\nevent: overview\ndata: "))
	es.write(append(appendObject(nil, totals), "\n\n"...))
}

// writeElements writes the non-empty members, separated by commas.
func (es *eventStream) writeElements(members [][]byte) {
	members = slices.DeleteFunc(members, func(m []byte) bool { return len(m) == 0 })
	for i, m := range members {
		if i > 0 {
			es.write([]byte(","))
		}
		es.write(m)
	}
}

// errSlowClient ends a stream whose client is too many scans behind.
var errSlowClient = errors.New("the client reads too slowly")

// write sends b, unless the stream has already failed. The client has eventWriteTimeout to read
// each chunk. An error is stored in es.err.
func (es *eventStream) write(b []byte) {
	if es.gzip != nil {
		b = es.gzip.compress(b, false)
	}
	for len(b) > 0 && es.err == nil {
		n := min(len(b), chunkSize)
		// a test's ResponseWriter may not support deadlines
		_ = es.out.SetWriteDeadline(time.Now().Add(eventWriteTimeout))
		switch {
		case es.c.srv.shutdownCtx.Err() != nil:
			es.err = es.c.srv.shutdownCtx.Err()
		case es.scan != nil && es.c.srv.feed.isLagging(es.scan):
			es.err = errSlowClient
		default:
			_, es.err = es.c.w.Write(b[:n])
		}
		b = b[n:]
	}
}

const (
	liveInterval      = time.Second
	eventWriteTimeout = 5 * time.Second
	maxEventStreams   = 100 // concurrent streams per subscriber counter
)

// loginValidator returns a function that reports whether the login that opened an event stream is
// still valid and has the same tags. A stream calls it before each event, and at least once a
// second.
func (c *request) loginValidator() (valid func() bool) {
	name, tags := c.user.Name(), c.user.Tags()
	stored := storedLogin(c.broker(), name)
	checked := c.broker().Now()
	return func() bool {
		now := c.broker().Now()
		switch {
		case c.user.IsOperator():
			return true
		case c.web != nil && !now.Before(c.web.expiresAt):
			return false
		case c.user.IsStored() && c.web == nil:
			return stored != "" && storedLogin(c.broker(), name) == stored
		case c.web != nil: // it may have ended; an external one repeats its login, and refreshes its token
			if !c.loginWithCookie() {
				return false
			}
		case needsRelogin(c.user, checked, now) || storedLogin(c.broker(), name) != stored:
			user, err := c.broker().Auth.Login(c.r.Context(), c.attempt)
			if err != nil {
				return false
			}
			c.user, checked, stored = user, now, storedLogin(c.broker(), name)
		}
		return c.user.Name() == name && slices.Equal(c.user.Tags(), tags)
	}
}

// queueCounts holds the counters of a queue that the live endpoint sends.
type queueCounts struct {
	ready, unacked, delayed, consumers               int
	published, delivered, acknowledged, deadLettered uint64
}

func countsOf(q *broker.QueueView) queueCounts {
	return queueCounts{q.Ready, q.Unacked, q.Delayed, q.Consumers, q.Published, q.Delivered,
		q.Acknowledged, q.DeadLetters}
}

func (c *queueCounts) object(q resourceName) object {
	return object{{"vhost", q.vhost}, {"name", q.name}, {"messages_ready", c.ready},
		{"messages_unacknowledged", c.unacked}, {"messages_delayed", c.delayed},
		{"consumers", c.consumers}, {"publish", c.published}, {"deliver_get", c.delivered}, {"ack", c.acknowledged},
		{"dead_letter", c.deadLettered}}
}

// add adds the gauges of q to c. It does not add the cumulative counters.
func (c *queueCounts) add(q *queueCounts) {
	c.ready += q.ready
	c.unacked += q.unacked
	c.delayed += q.delayed
	c.consumers += q.consumers
}
