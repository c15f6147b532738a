package mgmt

import (
	"cmp"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/frontend"
	"github.com/leveretmq/leveret/internal/diskwait"
	"github.com/leveretmq/leveret/link"
	"github.com/leveretmq/leveret/mgmt/diagnose"
	"github.com/leveretmq/leveret/mgmt/metrics"
	"github.com/leveretmq/leveret/schedule"
)

// findingSet holds the current findings of the node, and those that cleared a moment ago, so that
// intermittent problems do not flicker in the UI. It is guarded by liveFeed.mu.
//
// The slices worst and all are sorted with the most severe finding first. They are replaced, never
// modified, so readers can keep them after releasing the lock.
type findingSet struct {
	checkedAt time.Time // time of the last diagnosis
	tracked   map[findingKey]*finding
	worst     []*finding                   // node findings, and the worst finding of each queue
	all       []*finding                   // all visible findings
	health    map[resourceName]queueHealth // summary of each queue's worst finding
}

// A diagnosis runs every diagnoseInterval. A finding becomes visible when its cause has lasted for
// findingDelay, and stays visible until the cause has been absent for findingLinger.
const (
	diagnoseInterval   = 5 * time.Second
	findingDelay       = 10 * time.Second
	findingLinger      = 30 * time.Second
	minGroupedFindings = 4 // this many queues with one cause are reported as one finding
)

// findingKey identifies a finding across diagnoses.
type findingKey struct {
	code          string
	queue         resourceName
	exchange, key string
}

// queueHealth summarizes a queue's worst finding. The zero value means healthy.
type queueHealth struct{ severity, code string }

// finding is a problem that the management UI and "leveret doctor" report.
type finding struct {
	findingKey
	severity            string
	messages            int // negative if unknown
	evidence            object
	remoteClients       *remoteClients // nil if the evidence already names all clients
	text, fix           string
	immediate           bool        // shown and cleared without delay
	access              accessLevel // required in addition to access to the virtual host
	since               time.Time   // earliest known start of the problem
	firstSeen, lastSeen time.Time   // first and latest diagnosis that found it
}

// The severities of findings, worst first. The values are part of the API.
const (
	severityBad  = "bad"
	severityWarn = "warn"
	severityNote = "note"
)

var severityRank = map[string]int{severityBad: 0, severityWarn: 1, severityNote: 2}

// severityByCode gives the default severity of each finding code.
var severityByCode = map[string]string{
	"alarm":                     severityBad,
	"disk_stalled":              severityBad,
	"no_quorum":                 severityBad,
	"node_down":                 severityBad,
	"partition_lost":            severityBad,
	"partition_unbound":         severityBad,
	"partition_misnumbered":     severityBad,
	"stream_messages_lost":      severityBad,
	"hanging_transaction":       severityBad,
	"state_limit":               severityWarn,
	"long_transaction":          severityWarn,
	"aborted_transactions":      severityWarn,
	"under_replicated":          severityWarn,
	"slow_consumer":             severityWarn,
	"consumer_socket_stalled":   severityBad,
	"no_consumers":              severityBad,
	"overflow_rejecting":        severityBad,
	"requeue_loop":              severityBad,
	"dead_letter_undeliverable": severityBad,
	"dead_letters":              severityWarn,
	"prefetch_full":             severityWarn,
	"no_link_credit":            severityWarn,
	"sac_active_full":           severityWarn,
	"overflow_dropping":         severityWarn,
	"parked_messages":           severityWarn,
	"idle_backlog":              severityWarn,
	"rejects_all":               severityWarn,
	"no_ack_consumer":           severityWarn,
	"history_stream_missing":    severityWarn,
	"cancellation_missed":       severityWarn,
	"unroutable":                severityWarn,
	"guest":                     severityWarn,
	"certificate":               severityWarn,
	"nodes_away":                severityWarn,
	"zone_has_majority":         severityWarn,
	"zone_tag_missing":          severityWarn,
	"zone_tag_mismatch":         severityWarn,
	"too_few_zones":             severityWarn,
	"link_failed":               severityBad,
	"link_stopped":              severityBad,
	"schedule_ambiguous":        severityWarn,
	"schedule_blocked":          severityWarn,
	"link_blocked":              severityWarn,
	"link_waiting":              severityWarn,
	"links_suspended":           severityWarn,
	"link_paused":               severityNote,
	"federation_policy":         severityWarn,
	"spring_user_queues":        severityWarn,
	"paused":                    severityNote,
}

// severityOf returns the severity of a finding about a queue of the given type.
func severityOf(c *diagnose.Finding, kind string, ready int, rates *diagnose.QueueRates) string {
	switch {
	case c.Code == "dead_letters" && rates.In > 0:
		return severityBad
	case c.Code == "dead_letters" && kind == stream: // it also retains those that were dealt with
		return severityNote
	case c.Code == "no_consumers" && (kind == stream || rates.Growth <= 0 && ready < diagnose.LargeBacklog):
		return severityNote
	}
	return cmp.Or(severityByCode[c.Code], severityNote)
}

// immediateCodes are the queue findings that are shown and cleared without delay, because they
// describe a state and not a trend.
var immediateCodes = []string{"paused", "no_quorum", "under_replicated"}

// rootCauses are the codes that rank above a queue's other findings of equal severity, because
// those findings follow from them.
var rootCauses = []string{"no_quorum", "slow_consumer", "consumer_socket_stalled", "no_consumers"}

// compareQueueFindings orders the findings of one queue, most urgent first.
func compareQueueFindings(x, y *finding) int {
	rank := func(f *finding) int {
		if i := slices.Index(rootCauses, f.code); i >= 0 {
			return i
		}
		return len(rootCauses)
	}
	return cmp.Or(cmp.Compare(severityRank[x.severity], severityRank[y.severity]), cmp.Compare(rank(x), rank(y)),
		cmp.Compare(x.code, y.code))
}

// scopeRank puts findings about whole nodes and lost quorums before the findings that may be their
// consequences. A higher rank comes first.
var scopeRank = map[string]int{"nodes_away": 3, "alarm": 2, "no_quorum": 1}

// compareFindings orders findings for display: by severity, scope and number of messages.
func compareFindings(x, y *finding) int {
	return cmp.Or(cmp.Compare(severityRank[x.severity], severityRank[y.severity]),
		-cmp.Compare(scopeRank[x.code], scopeRank[y.code]), -cmp.Compare(x.messages, y.messages),
		cmp.Compare(x.code, y.code), x.queue.compare(y.queue), cmp.Compare(x.exchange, y.exchange),
		cmp.Compare(x.key, y.key))
}

// diagnoser holds the data sources of a diagnosis.
type diagnoser struct {
	broker    *broker.Broker
	samples   *sampler
	conns     Connections
	node      *Node
	links     *link.Manager     // may be nil
	schedules *schedule.Manager // may be nil
	reads     *diskwait.Group
	memory    func(used int64) []metrics.MemoryCategory

	txnTimeout time.Duration // the longest of a Kafka transaction

	missedCancellation atomic.Pointer[missedCancellation] // the latest, or nil
}

// diagnosis is the state of one scan of the live feed. It always updates the rates of the queues,
// and looks for findings only if that is due.
type diagnosis struct {
	*diagnoser
	*findingSet
	now               time.Time
	due               bool
	cold              bool          // there is no recent diagnosis, so findings skip findingDelay
	stateChanged      bool          // a queue's availability or pause changed since the previous scan
	samplingTime      time.Duration // spent on reading dead letters
	vhost             string        // the virtual host that deadLetterSources describes
	deadLetterSources map[string][]string
	consumers         map[resourceName][]*frontend.ConsumerView // loaded on first use
	springUserQueues  map[resourceName]int                      // by destination; see countSpringUserQueue
}

// begin starts a diagnosis that updates set. liveFeed.mu must be held until finish returns.
func (d *diagnoser) begin(set *findingSet) *diagnosis {
	run := &diagnosis{diagnoser: d, findingSet: set, now: d.broker.Now()}
	since := run.now.Sub(set.checkedAt)
	run.cold = set.checkedAt.IsZero() || since > findingLinger
	run.due = run.cold || since >= diagnoseInterval-liveInterval/2 // allow for ticker jitter
	if run.cold {
		set.tracked = map[findingKey]*finding{}
	}
	return run
}

// checkQueue updates the rates of a queue and, if a diagnosis is due, records its findings. prev is
// the queue's row in the previous scan, or nil.
func (d *diagnosis) checkQueue(ref broker.QueueRef, v *broker.QueueView, row, prev *feedRow) {
	if prev != nil && prev.id == row.id {
		row.window, row.deadLetterSources = prev.window, prev.deadLetterSources
		row.deadLetterSample = prev.deadLetterSample
		d.stateChanged = d.stateChanged || row.paused != prev.paused ||
			row.replicas.Availability != prev.replicas.Availability
	} else {
		row.window = &rateWindow{}
		d.stateChanged = d.stateChanged || row.replicas.Availability != broker.Available
		if t, ok := d.samples.counterSampleBefore(row.id, d.now); ok {
			row.window.add(t)
		}
	}
	row.window.add(counterSampleOf(v, d.now))
	row.queueRates = row.window.rates()
	if !d.due {
		return
	}
	d.countSpringUserQueue(v, row)
	if d.deadLetterSources == nil || d.vhost != row.vhost {
		d.vhost, d.deadLetterSources = row.vhost, d.broker.Views.DeadLetterQueues(row.vhost)
	}
	row.deadLetterSources = d.deadLetterSources[row.name]
	f := diagnose.QueueRates{In: row.in, Out: row.out, Growth: row.growth, DeadLetterSources: row.deadLetterSources}
	f.Oldest, _ = d.samples.ages.oldestTimes(row.id, v.Oldest, 0, d.now)
	if row.deadLetterSources != nil && row.ready > 0 && row.consumers == 0 {
		f.DeadLetterSample = d.sampleDeadLetters(ref, v, row)
	}
	if c := diagnose.Health(&row.replicas); c.Code != "" {
		d.record(d.queueFinding(&c, row, &f))
	}
	for _, c := range transactionFindings(ref.OpenTransactions(), v.Stream.Aborts, d.now, d.txnTimeout) {
		d.record(d.queueFinding(&c, row, &f))
	}
	for _, c := range diagnose.Warnings(d.broker, ref, v, f) {
		d.record(d.queueFinding(&c, row, &f))
	}
}

// sampleDeadLetters returns the sources of the messages in a dead-letter queue. One diagnosis reads
// messages for headReadBudget at most, and leaves the remaining queues to the next ones.
func (d *diagnosis) sampleDeadLetters(ref broker.QueueRef, v *broker.QueueView, row *feedRow) broker.DeadLetterSample {
	if row.deadLetterSample == nil {
		row.deadLetterSample = &broker.DeadLetterSample{}
	}
	if d.samplingTime < headReadBudget {
		started, view, sample := time.Now(), *v, *row.deadLetterSample
		if updated, ok := diskwait.Read(d.reads, func() *broker.DeadLetterSample {
			ref.SampleDeadLetters(&view, &sample)
			return &sample
		}); ok {
			*row.deadLetterSample = *updated
		}
		d.samplingTime += time.Since(started)
	}
	return *row.deadLetterSample
}

// queueFinding converts a finding of package diagnose into one of the API.
func (d *diagnosis) queueFinding(c *diagnose.Finding, q *feedRow, rates *diagnose.QueueRates) finding {
	f := finding{findingKey: findingKey{code: c.Code, queue: q.resourceName}, messages: q.messages(),
		severity: severityOf(c, q.kind, q.ready, rates), immediate: slices.Contains(immediateCodes, c.Code),
		since: c.Since, text: c.Text, fix: c.Fix}
	if n, ok := c.Evidence.Get("parked"); ok { // so that the largest backlog stands for a group
		f.messages = int(n.(int64))
	}
	if x, ok := c.Evidence.Get("exchange"); ok {
		f.text += fmt.Sprintf(" (%q)", x)
	}
	f.evidence = object{{"ready", q.ready}, {"unacked", q.unacked}, {"in", q.in}, {"out", q.out}, {"growth", q.growth}}
	for _, x := range c.Evidence {
		switch _, known := f.evidence.get(x.Name); {
		case known:
		case x.Name == "consumers" && c.Consumers != nil:
			names, connection, remote := d.clientNames(c, q)
			f.remoteClients = remote
			f.evidence = append(f.evidence, field{x.Name, names})
			if connection != "" {
				f.evidence = append(f.evidence, field{"connection", connection})
			}
		default:
			f.evidence = append(f.evidence, field{x.Name, x.Value})
		}
	}
	return f
}

// clientNames returns the client names of the first 20 consumers that a finding lists, and the
// connection of the first consumer that it can resolve. A consumer whose client is unknown here is
// named by its tag. remote is nil if this node knows all the clients.
func (d *diagnosis) clientNames(c *diagnose.Finding, q *feedRow) (
	names []string, connection string, remote *remoteClients,
) {
	if d.consumers == nil {
		channels, _ := localChannels(d.conns, d.broker)
		d.consumers = consumersByQueue(channels)
	}
	names = []string{}
	all := &remoteClients{queue: q.id}
	for _, h := range c.Consumers[:min(len(c.Consumers), 20)] {
		name := ""
		for _, k := range d.consumers[q.resourceName] {
			if k.Status.Slot == h.Slot && !k.Channel.Protocol.UsesOffsets() { // readers by offset have no slot
				client := clientOf(k.Channel.Connection)
				name, connection = client.Name, cmp.Or(connection, client.Connection)
			}
		}
		if name == "" {
			name, remote = h.Tag, all
		}
		names = append(names, name)
		all.consumers = append(all.consumers, consumerKey{h.Slot, h.Tag})
	}
	return names, connection, remote
}

// record notes that a problem exists now. After a cold start the duration of the problem is
// unknown, so the finding becomes visible immediately.
func (d *diagnosis) record(f finding) {
	f.lastSeen, f.firstSeen = d.now, d.now
	if d.cold {
		f.firstSeen = d.now.Add(-findingDelay)
	}
	if f.since.IsZero() {
		f.since = d.now
	}
	if prev := d.tracked[f.findingKey]; prev != nil {
		f.firstSeen, f.since = prev.firstSeen, earlier(prev.since, f.since)
	}
	d.tracked[f.findingKey] = &f
}

// finish completes the diagnosis and copies each queue's health into rows.
func (d *diagnosis) finish(rows []feedRow) {
	if d.due {
		d.checkedAt = d.now
		for _, f := range d.nodeFindings() {
			d.record(f)
		}
		d.publish(rows)
	} else if d.stateChanged {
		d.checkedAt = d.now.Add(-diagnoseInterval) // make a diagnosis due at the next scan
	}
	for i := range rows {
		if len(d.health) == 0 {
			break
		}
		rows[i].queueHealth = d.health[rows[i].resourceName]
	}
}

// publish drops the findings that have cleared or whose queue was deleted, and rebuilds the lists
// of visible findings. rows must be sorted.
func (d *diagnosis) publish(rows []feedRow) {
	d.worst, d.all, d.health = nil, nil, map[resourceName]queueHealth{}
	worst := map[resourceName]*finding{}
	for s, f := range d.tracked {
		_, exists := slices.BinarySearchFunc(rows, s.queue, func(q feedRow, at resourceName) int {
			return q.compare(at)
		})
		absentFor := d.now.Sub(f.lastSeen)
		switch {
		case absentFor >= findingLinger, absentFor > 0 && f.immediate, s.queue.name != "" && !exists:
			delete(d.tracked, s)
			continue
		case !f.immediate && d.now.Sub(f.firstSeen) < findingDelay:
			continue
		case s.queue.name == "":
			d.worst = append(d.worst, f)
		case worst[s.queue] == nil || compareQueueFindings(f, worst[s.queue]) < 0:
			worst[s.queue] = f
		}
		d.all = append(d.all, f)
	}
	for at, f := range worst {
		d.worst = append(d.worst, f)
		d.health[at] = queueHealth{f.severity, f.code}
	}
	slices.SortFunc(d.worst, compareFindings)
	slices.SortFunc(d.all, compareFindings)
}
