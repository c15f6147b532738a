package mgmt

import (
	"cmp"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/iolock"
)

// liveFeed supplies the endpoints live, watch and attention with the state of the local queues. One
// scan per second serves all clients. The feed has no goroutine: the first client that finds the
// latest scan outdated runs the next one.
type liveFeed struct {
	*diagnoser
	subscribers      atomic.Int32 // clients of live and watch
	deltaSubscribers atomic.Int32 // clients of live, which need the changes between scans

	mu            iolock.Mutex // guards the following fields, and serializes scans
	latest        *scan
	rows          []feedRow         // sorted by virtual host and name; replaced, never modified
	vhostJSON     map[string][]byte // cache of queuesJSON for the latest scan
	watchEvents   map[string][]byte // cache of cachedEvent for the latest scan
	findings      findingSet
	unreachableAt time.Time // see unreachableSince
}

// feedRow is the state of one queue in a scan.
type feedRow struct {
	resourceName
	queueCounts
	id     uint64
	oldest uint64 // sequence number of the oldest message; 0 if there is none
	kind   string
	policy string
	bytes  int64 // total size of the message bodies
	paused bool
	queueRates
	queueHealth
	deadLetterSources []string                 // the queues that dead-letter into this one
	deadLetterSample  *broker.DeadLetterSample // nil until it is needed; only scans use it
	window            *rateWindow
	replicas          broker.QueueHealth

	down bool // no reachable node hosts the queue, so its counts are unknown
}

// scan holds the changes that one pass over the queues found. Scans form a linked list, which each
// subscriber follows at its own speed.
type scan struct {
	seq    int
	at     time.Time
	vhosts []vhostDelta // sorted by name; those with queues in this scan or the previous one
	next   *scan        // nil for the latest scan; guarded by liveFeed.mu
}

// vhostDelta holds the changes in a virtual host since the previous scan. changed and removed are
// comma-separated JSON objects.
type vhostDelta struct {
	name             string
	changed, removed []byte
	queues           int
	sum              queueCounts
}

// A scan is reused for scanMaxAge. A subscriber may fall up to maxScanLag scans behind.
const (
	scanMaxAge = liveInterval * 9 / 10 // allow for ticker jitter
	maxScanLag = 10
)

// scanAfter returns the scan that follows r, or the latest scan if r is nil. It returns nil if the
// next scan is not due yet.
func (f *liveFeed) scanAfter(r *scan) *scan {
	f.mu.Lock()
	defer f.mu.Unlock()
	if r != nil && r.next != nil {
		return r.next
	}
	f.refresh()
	if r == nil {
		return f.latest
	}
	return r.next
}

// refresh runs a scan if the latest one is outdated. f.mu must be held.
func (f *liveFeed) refresh() {
	if f.latest == nil || time.Since(f.latest.at) >= scanMaxAge {
		f.scanQueues()
	}
}

// feedSnapshot is the result of the latest scan. It is shared and must not be modified.
type feedSnapshot struct {
	scan     *scan
	rows     []feedRow
	findings []*trackedFinding // node findings, and the worst finding of each queue
	all      []*trackedFinding
}

// snapshot returns the result of the latest scan, and runs a scan first if that one is outdated. If
// fresh is true and there are no subscribers, it discards the feed's history first.
func (f *liveFeed) snapshot(fresh bool) feedSnapshot {
	f.mu.Lock()
	defer f.mu.Unlock()
	if fresh {
		f.resetIfUnused()
	}
	f.refresh()
	return feedSnapshot{f.latest, f.rows, f.findings.worst, f.findings.all}
}

// isLagging reports whether a subscriber that is still sending r is too far behind. Such a
// subscriber must be disconnected, because it keeps all later scans in memory.
func (f *liveFeed) isLagging(r *scan) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.latest != nil && f.latest.seq > r.seq+maxScanLag
}

// resetIfIdle discards the feed's state if no client has used it for findingLinger. The state is
// kept that long because the UI reconnects whenever its user navigates.
func (f *liveFeed) resetIfIdle() {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.latest != nil && time.Since(f.latest.at) > findingLinger {
		f.resetIfUnused()
	}
}

// resetIfUnused discards the feed's state unless there are subscribers. f.mu must be held.
func (f *liveFeed) resetIfUnused() {
	if f.subscribers.Load() == 0 {
		f.latest, f.rows, f.vhostJSON, f.watchEvents, f.findings = nil, nil, nil, nil, findingSet{}
	}
}

// scanQueues reads all local queues, compares them with the previous rows, and appends a scan. f.mu
// must be held.
func (f *liveFeed) scanQueues() {
	refs := f.broker.Views.LocalQueueRefs(allVHosts)
	r, before := &scan{at: time.Now()}, f.rows
	f.rows, f.vhostJSON, f.watchEvents = make([]feedRow, 0, len(refs)), map[string][]byte{}, map[string][]byte{}
	diag := f.begin(&f.findings)
	var q broker.QueueView // reused, because there may be very many queues
	for _, ref := range refs {
		ref.View(&q)
		row := feedRow{resourceName: resourceName{q.VHost, q.Name}, queueCounts: countsOf(&q), id: q.ID,
			oldest: q.Oldest, kind: q.Type(), policy: q.Policy, bytes: q.Bytes, paused: q.Stats.Paused,
			replicas: f.broker.Replicas.HealthOf(&q.Queue)}
		for len(before) > 0 && before[0].compare(row.resourceName) < 0 {
			r.vhost(before[0].vhost).addRemoved(before[0].resourceName)
			before = before[1:]
		}
		v := r.vhost(row.vhost)
		existed := len(before) > 0 && before[0].resourceName == row.resourceName
		if f.deltaSubscribers.Load() > 0 && (!existed || before[0].queueCounts != row.queueCounts) {
			v.changed = appendElement(v.changed, row.queueCounts.object(row.resourceName))
		}
		var prev *feedRow
		if existed {
			prev, before = &before[0], before[1:]
		}
		diag.checkQueue(ref, &q, &row, prev)
		v.queues++
		v.sum.add(&row.queueCounts)
		f.rows = append(f.rows, row)
	}
	for _, prev := range before {
		r.vhost(prev.vhost).addRemoved(prev.resourceName)
	}
	diag.finish(f.rows)
	if f.latest != nil {
		r.seq, f.latest.next = f.latest.seq+1, r
	}
	f.latest = r
}

func (p resourceName) compare(other resourceName) int {
	return cmp.Or(strings.Compare(p.vhost, other.vhost), strings.Compare(p.name, other.name))
}

func (p resourceName) object() object { return object{{"vhost", p.vhost}, {"name", p.name}} }

// vhost returns the delta of a virtual host, and adds one if necessary. Calls must be in ascending
// order of name.
func (s *scan) vhost(name string) *vhostDelta {
	if n := len(s.vhosts); n == 0 || s.vhosts[n-1].name != name {
		s.vhosts = append(s.vhosts, vhostDelta{name: name})
	}
	return &s.vhosts[len(s.vhosts)-1]
}

func (v *vhostDelta) addRemoved(q resourceName) { v.removed = appendElement(v.removed, q.object()) }

// appendElement appends an object to a comma-separated sequence.
func appendElement(b []byte, o object) []byte {
	if len(b) > 0 {
		b = append(b, ',')
	}
	return appendObject(b, o)
}

// queuesJSON returns all queues of a virtual host in the latest scan, as comma-separated JSON
// objects.
func (f *liveFeed) queuesJSON(vhost string) []byte {
	f.mu.Lock()
	defer f.mu.Unlock()
	all, known := f.vhostJSON[vhost]
	if !known {
		for _, q := range f.rowsIn(vhost) {
			all = appendElement(all, q.queueCounts.object(q.resourceName))
		}
		f.vhostJSON[vhost] = all
	}
	return all
}

// namesJSON is like queuesJSON, but the objects have only the virtual host and the name.
func (f *liveFeed) namesJSON(vhost string) (names []byte) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, q := range f.rowsIn(vhost) {
		names = appendElement(names, q.resourceName.object())
	}
	return names
}

// rowsIn returns the rows of a virtual host. f.mu must be held.
func (f *liveFeed) rowsIn(vhost string) []feedRow {
	from, _ := slices.BinarySearchFunc(f.rows, vhost, func(q feedRow, vhost string) int {
		return strings.Compare(q.vhost, vhost)
	})
	to := from
	for to < len(f.rows) && f.rows[to].vhost == vhost {
		to++
	}
	return f.rows[from:to]
}
