package mgmt

import (
	"cmp"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/mgmt/api"
	"github.com/leveretmq/leveret/mgmt/diagnose"
	"github.com/leveretmq/leveret/mgmt/metrics"
	"github.com/leveretmq/leveret/protocol/frontend"
)

// watch streams what the management UI displays, once per second: the visible queues, totals and
// findings. The node sorts and filters, so that 10,000 queues cost the UI no more than 60 do.
// Identical requests share one rendered event. With once=true it sends a single JSON response
// instead, for clients that cannot receive event streams.
func (c *request) watch(in *api.WatchQuery) error {
	w, err := c.newWatcher(in)
	if err != nil {
		return err
	}
	if in.Once {
		return c.respond(w.response(c.srv.feed.snapshot(false)))
	}
	// Internal users with the same name and tags see the same data. External users may not, because
	// their permissions can depend on the token and on the client's address.
	shared := !c.user.IsExternal()
	cacheKey := fmt.Sprintf("%t %q %q %s", c.user.IsOperator(), c.user.Name(), c.user.Tags(), c.query.Encode())
	return c.streamScans(true, func(es *eventStream, _ *scan) {
		snap := c.srv.feed.snapshot(false)
		es.scan = snap.scan // a slow client skips to the latest scan
		event := func() []byte {
			return append(appendObject([]byte("event: watch\ndata: "), w.response(snap)), "\n\n"...)
		}
		if shared {
			es.write(c.srv.feed.cachedEvent(snap.scan, cacheKey, event))
		} else {
			es.write(event())
		}
	})
}

// watcher holds the parameters of one watch request.
type watcher struct {
	c           *request
	in          *api.WatchQuery
	vhost       string // a filter; empty matches all
	nameFilter  func() *page
	filter      func(q *feedRow) bool
	order       func(x, y *feedRow) int
	from, limit int
	queue       *resourceName // a queue to report in addition to the rows; may be nil
}

const (
	defaultWatchLimit = 60
	maxWatchLimit     = 200
)

// watchFilter is a value of the query parameter "show".
type watchFilter struct {
	name    string
	matches func(q *feedRow) bool
}

// watchFilters are the filters that a client can select.
var watchFilters = []watchFilter{
	{"all", func(*feedRow) bool { return true }},
	{"messages", func(q *feedRow) bool { return q.messages() > 0 }},
	{"growing", func(q *feedRow) bool { return q.growth > 0 }},
	{"unconsumed", func(q *feedRow) bool {
		return q.ready > 0 && q.consumers == 0 && q.deadLetterSources == nil && !q.keepsForLater()
	}},
	{"dead", func(q *feedRow) bool { return q.messages() > 0 && q.deadLetterSources != nil }},
	{"paused", func(q *feedRow) bool { return q.paused }},
	{"degraded", func(q *feedRow) bool { return q.replicas.Availability == broker.Degraded }},
	{"down", func(q *feedRow) bool { return q.replicas.Availability == broker.Down }},
	{"backlog", func(q *feedRow) bool { return !q.keepsForLater() }},
	{"mqtt", func(q *feedRow) bool { return broker.IsMQTTSession(q.name) }},
}

func (q *feedRow) keepsForLater() bool {
	return broker.KeepsForLater(q.name, q.kind == stream, q.consumers)
}

// watchOrders are the values of the query parameter "sort". Equal rows stay sorted by virtual host
// and name.
var watchOrders = map[string]func(x, y *feedRow) int{
	"name":      func(x, y *feedRow) int { return strings.Compare(x.name, y.name) },
	"type":      func(x, y *feedRow) int { return strings.Compare(x.kind, y.kind) },
	"ready":     func(x, y *feedRow) int { return cmp.Compare(x.ready, y.ready) },
	"unacked":   func(x, y *feedRow) int { return cmp.Compare(x.unacked, y.unacked) },
	"consumers": func(x, y *feedRow) int { return cmp.Compare(x.consumers, y.consumers) },
	"in":        func(x, y *feedRow) int { return cmp.Compare(x.in, y.in) },
	"out":       func(x, y *feedRow) int { return cmp.Compare(x.out, y.out) },
	"growth":    func(x, y *feedRow) int { return cmp.Compare(x.growth, y.growth) },
	"severity":  func(x, y *feedRow) int { return cmp.Compare(x.severity.Weight(), y.severity.Weight()) },
}

func (c *queueCounts) messages() int { return c.ready + c.unacked + c.delayed }

// newWatcher parses the query.
func (c *request) newWatcher(in *api.WatchQuery) (*watcher, error) {
	w := &watcher{c: c, in: in, vhost: in.VHost}
	var err error
	if w.nameFilter, err = watchNameFilter(in); err != nil {
		return nil, err
	}
	kind := cmp.Or(in.Show, "all")
	if c.peer != nil && c.broker().Version.MixedCluster() { // the previous release passes four filters by other names
		kind = cmp.Or(c.query.Get(availabilityParameter), c.query.Get("kind"), kind)
	}
	i := slices.IndexFunc(watchFilters, func(s watchFilter) bool { return s.name == kind })
	if i < 0 {
		return nil, badField("show",
			"must be all, messages, growing, unconsumed, dead, paused, degraded, down, backlog or mqtt")
	}
	w.filter = watchFilters[i].matches
	by := cmp.Or(in.Sort, "name")
	w.order = watchOrders[by]
	if by == "node" {
		w.order = func(x, y *feedRow) int { return strings.Compare(w.nodeOf(x), w.nodeOf(y)) }
	}
	if w.order == nil {
		return nil, badField("sort", "must be name, ready, unacked, in, out, growth, consumers, type, node or severity")
	}
	if in.Desc == "1" {
		ascending := w.order
		w.order = func(x, y *feedRow) int { return ascending(y, x) }
	}
	maxLimit := uint64(maxWatchLimit)
	if c.peer != nil { // the coordinator needs all rows up to the end of its range
		maxLimit = 1 << 32
	}
	limit, err := parseNumber("limit", in.Limit, defaultWatchLimit, maxLimit)
	if err != nil {
		return nil, err
	}
	w.from, w.limit = in.From, int(limit)
	if q := in.Queue; q != "" {
		vhost, name, ok := strings.Cut(q, "/")
		vhost, err := url.PathUnescape(vhost)
		name, err2 := url.PathUnescape(name)
		if !ok || err != nil || err2 != nil {
			return nil, badField("queue", "must be VHOST/NAME, with both parts percent-encoded")
		}
		w.queue = &resourceName{vhost, name}
	}
	return w, nil
}

// response builds the watch response, for the whole cluster unless a peer sent the request.
func (w *watcher) response(snap feedSnapshot) object {
	if w.c.peer != nil || w.c.srv.isStandalone() {
		return w.localResponse(snap)
	}
	return w.clusterResponse(snap)
}

// localResponse builds this node's watch response from one scan.
func (w *watcher) localResponse(snap feedSnapshot) object {
	rows, sum, counts := w.selectRows(snap.rows)
	found := len(rows)
	from := min(w.from, found)
	rows = rows[from:min(from+w.limit, found)]
	shown := make([]object, len(rows))
	for i, q := range rows {
		shown[i] = w.row(q)
	}
	findings := w.c.visibleFindings(snap.findings, w.vhost)
	problems := countProblems(findings)
	o := object{{"at", snap.scan.at.UnixMilli()}, {"sums", sum}, {"counts", counts}, {"found", found},
		{"from", from}, {"rows", shown}}
	if w.queue != nil {
		o = append(o, field{"queue", w.queueDetail(&snap)})
	}
	if w.c.srv.isStandalone() { // in a cluster, the coordinator truncates after merging
		findings = findings[:min(len(findings), maxWatchFindings)]
	}
	return append(o, field{"findings", tree(findings)}, field{"problems", problems})
}

// maxWatchFindings limits the findings in one watch event.
const maxWatchFindings = 12

// selectRows returns the queues that pass the filters, sorted. It also returns the totals over all
// visible queues, and the number of matches for each of watchFilters.
func (w *watcher) selectRows(all []feedRow) (rows []*feedRow, sums, counts object) {
	canSee, names := w.c.vhostFilter(), w.nameFilter()
	n := make([]int, len(watchFilters))
	var sum queueCounts
	var rates queueRates
	queues, visible, vhost := 0, false, "\x00"
	for i := range all {
		q := &all[i]
		if q.vhost != vhost {
			vhost = q.vhost
			visible = canSee(vhost) && (w.vhost == "" || w.vhost == vhost)
		}
		if !visible {
			continue
		}
		queues++
		sum.add(&q.queueCounts)
		rates.add(&q.queueRates)
		if names.name != "" && !names.matches(q.name) {
			continue
		}
		for k := range watchFilters {
			if watchFilters[k].matches(q) {
				n[k]++
			}
		}
		if w.filter(q) {
			rows = append(rows, q)
		}
	}
	slices.SortStableFunc(rows, w.order)
	for k := range watchFilters {
		counts = append(counts, field{watchFilters[k].name, n[k]})
	}
	connections, channels := w.countClients()
	sums = object{{"ready", sum.ready}, {"unacked", sum.unacked}, {"delayed", sum.delayed}, {"in", round1(rates.in)},
		{"out", round1(rates.out)}, {"ack", round1(rates.ack)},
		{"queues", queues}, {"connections", connections}, {"channels", channels}, {"consumers", sum.consumers}}
	if w.in.Breakdown {
		sums = append(sums, w.breakdown()...)
	}
	return rows, sums, counts
}

// countClients counts the connections that the user may see, and their channels.
func (w *watcher) countClients() (connections, channels int) {
	for _, v := range w.c.srv.opt.Clients.Connections() {
		if w.c.canSeeUser(v.User) && (w.vhost == "" || w.vhost == v.VHost) {
			connections++
			if v.Protocol != frontend.AMQP10Protocol { // its sessions are not channels
				channels += v.Channels
			}
		}
	}
	return connections, channels
}

// row formats a queue for the watch response.
func (w *watcher) row(q *feedRow) object {
	state := queueState(&q.replicas, q.kind, q.paused)
	var age any
	if q.oldest > 0 {
		age = int64(1000 * w.c.srv.samples.ages.age(q.id, q.oldest, w.c.broker().Now().UnixMilli()))
	}
	o := object{{"vhost", q.vhost}, {"name", q.name}, {"type", q.kind}, {"state", state},
		{"severity", string(q.severity)}, {"code", q.code}, {"title", diagnose.KindOf(q.code).Title},
		{"ready", q.ready}, {"unacked", q.unacked}, {"delayed", q.delayed}, {"consumers", q.consumers}, {"in", q.in},
		{"out", q.out}, {"ack", q.ack}, {"growth", q.growth}, {"oldest_age_ms", age},
		{"policy", q.policy}, {"message_bytes", q.bytes}, {"node", w.nodeOf(q)},
		{"availability", string(q.replicas.Availability)}}
	if h := &q.replicas; h.Replicas > 0 {
		o = append(o, field{"replicas", h.Replicas}, field{"replicas_online", h.Online})
	}
	if q.down { // the values are unknown
		for _, name := range []string{"ready", "unacked", "delayed", "consumers", "in", "out", "ack",
			"growth", "message_bytes"} {
			o.set(name, nil)
		}
	}
	return o
}

// nodeOf returns the node that hosts a queue, or that hosted it before it became unreachable.
func (w *watcher) nodeOf(q *feedRow) string {
	if q.down {
		return q.replicas.Leader
	}
	return w.c.srv.nodeName()
}

// queueDetail formats the queue that the parameter "queue" names. It returns nil if the queue was
// deleted, is newer than the scan, or is not visible to the user.
func (w *watcher) queueDetail(snap *feedSnapshot) any {
	i, ok := slices.BinarySearchFunc(snap.rows, *w.queue, func(q feedRow, at resourceName) int { return q.compare(at) })
	if !ok || !w.c.vhostFilter()(w.queue.vhost) {
		return nil
	}
	v, ok := w.c.broker().Views.Queue(w.queue.vhost, w.queue.name)
	if !ok {
		return nil
	}
	return append(w.row(&snap.rows[i]), field{"memory", metrics.QueueMemory(&v)})
}

// cachedEvent returns the event that was rendered for the same key and scan, or calls render and
// caches the result. render runs without the lock, so concurrent callers may each run it.
func (f *liveFeed) cachedEvent(r *scan, key string, render func() []byte) []byte {
	f.mu.Lock()
	cached, ok := f.watchEvents[key]
	f.mu.Unlock()
	if ok {
		return cached
	}
	event := render()
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.latest == r && f.watchEvents != nil {
		f.watchEvents[key] = event
	}
	return event
}

// watchNameFilter parses the query parameters "name" and "use_regex" of a watch request. It returns
// a constructor, because each scan of a stream gets its own time limit for the regular expression.
func watchNameFilter(in *api.WatchQuery) (newFilter func() *page, err error) {
	name := in.Name
	var match func(string) bool
	if name != "" && in.UseRegex {
		if len(name) > maxRegexBytes {
			return nil, badField("name", "is longer than 1024 bytes")
		}
		if match, err = compileFilter("(?i)", name); err != nil {
			return nil, badField("name", "is not a valid regular expression, or repeats too much")
		}
	}
	name = strings.ToLower(name)
	return func() *page { return &page{name: name, match: match, deadline: time.Now().Add(regexTimeout)} }, nil
}
