package mgmt

import (
	"cmp"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/diskwait"
	"github.com/leveretmq/leveret/mgmt/diagnose"
	"github.com/leveretmq/leveret/mgmt/metrics"
	"github.com/leveretmq/leveret/protocol/frontend"
	"github.com/leveretmq/leveret/service/backup"
	"github.com/leveretmq/leveret/service/link"
	"github.com/leveretmq/leveret/service/schedule"
)

// findingSet holds the current findings of the node, and those that cleared a moment ago, so that
// intermittent problems do not flicker in the UI. It is guarded by liveFeed.mu.
//
// The slices worst and all are sorted with the most severe finding first. They are replaced, never
// modified, so readers can keep them after releasing the lock.
type findingSet struct {
	checkedAt time.Time // time of the last diagnosis
	tracked   map[diagnose.Identity]*trackedFinding
	worst     []*trackedFinding            // node findings, and the worst finding of each queue
	all       []*trackedFinding            // all visible findings
	health    map[resourceName]queueHealth // summary of each queue's worst finding
}

// A diagnosis runs every diagnoseInterval. A finding becomes visible when its cause has lasted for
// findingDelay, and stays visible until the cause has been absent for findingLinger.
const (
	diagnoseInterval = 5 * time.Second
	findingDelay     = 10 * time.Second
	findingLinger    = 30 * time.Second
)

// queueHealth summarizes a queue's worst finding. The zero value means healthy.
type queueHealth struct {
	severity diagnose.Severity
	code     string
}

// trackedFinding is a finding with its history.
type trackedFinding struct {
	diagnose.Finding
	remoteClients       *remoteClients // nil if the evidence already names all clients
	firstSeen, lastSeen time.Time      // first and latest diagnosis that found it
}

// isImmediate reports whether f is shown and cleared without delay.
func (f *trackedFinding) isImmediate() bool {
	return f.Queue == "" && !f.Delayed || diagnose.KindOf(f.Code).Immediate
}

func compareTracked(x, y *trackedFinding) int { return diagnose.Compare(&x.Finding, &y.Finding) }

// diagnoser holds the data sources of a diagnosis.
type diagnoser struct {
	broker    *broker.Broker
	samples   *sampler
	conns     Connections
	node      *Node
	links     *link.Manager     // may be nil
	schedules *schedule.Manager // may be nil
	backups   *backup.Service   // nil on an in-memory node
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
		set.tracked = map[diagnose.Identity]*trackedFinding{}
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
		d.record(d.queueFinding(c, row))
	}
	for _, c := range transactionFindings(ref.OpenTransactions(), v.Stream.Aborts, d.now, d.txnTimeout) {
		d.record(d.queueFinding(c, row))
	}
	for _, c := range diagnose.Warnings(d.broker, ref, v, f) {
		d.record(d.queueFinding(c, row))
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

// queueFinding adds the queue, its counts and its clients to the result of a check.
func (d *diagnosis) queueFinding(c diagnose.Finding, q *feedRow) *trackedFinding {
	f := &trackedFinding{Finding: c}
	f.VHost, f.Queue, f.Messages = q.vhost, q.name, cmp.Or(c.Messages, q.messages())
	maps.Copy(f.Evidence, diagnose.Evidence{"ready": q.ready, "unacked": q.unacked, "in": q.in, "out": q.out,
		"growth": q.growth})
	if c.Consumers != nil {
		names, connection, remote := d.clientNames(&c, q)
		f.remoteClients, f.Evidence["consumers"] = remote, names
		if connection != "" {
			f.Evidence["connection"] = connection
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
func (d *diagnosis) record(f *trackedFinding) {
	f.lastSeen, f.firstSeen = d.now, d.now
	if d.cold {
		f.firstSeen = d.now.Add(-findingDelay)
	}
	f.Finding = f.StartedAt(d.now)
	if prev := d.tracked[f.Identity()]; prev != nil {
		f.firstSeen, f.Finding = prev.firstSeen, f.StartedAt(time.UnixMilli(*prev.Since))
	}
	d.tracked[f.Identity()] = f
}

// finish completes the diagnosis and copies each queue's health into rows.
func (d *diagnosis) finish(rows []feedRow) {
	if d.due {
		d.checkedAt = d.now
		for _, f := range d.nodeFindings() {
			d.record(&trackedFinding{Finding: f})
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
	worst := map[resourceName]*trackedFinding{}
	for id, f := range d.tracked {
		at := resourceName{f.VHost, f.Queue}
		_, exists := slices.BinarySearchFunc(rows, at, func(q feedRow, at resourceName) int { return q.compare(at) })
		absentFor := d.now.Sub(f.lastSeen)
		switch {
		case absentFor >= findingLinger, absentFor > 0 && f.isImmediate(), f.Queue != "" && !exists:
			delete(d.tracked, id)
			continue
		case !f.isImmediate() && d.now.Sub(f.firstSeen) < findingDelay:
			continue
		case f.Queue == "":
			d.worst = append(d.worst, f)
		case worst[at] == nil || diagnose.CompareInQueue(&f.Finding, &worst[at].Finding) < 0:
			worst[at] = f
		}
		d.all = append(d.all, f)
	}
	for at, f := range worst {
		d.worst = append(d.worst, f)
		d.health[at] = queueHealth{f.Severity, f.Code}
	}
	slices.SortFunc(d.worst, compareTracked)
	slices.SortFunc(d.all, compareTracked)
}
