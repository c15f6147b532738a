// Package diagnose declares all findings, and explains why the messages of a queue are not delivered.
//
// To add a finding:
//
//  1. Declare its [Kind] in catalogue_queues.go, catalogue_nodes.go, catalogue_streams.go or catalogue_doctor.go.
//  2. Write a check that returns [New] with the code and the evidence.
//     For one queue, add a row to queueChecks or workChecks, and a state to TestChecks. The doctor reports the finding
//     only if the row has warns; then set [Kind.From] to [Both], and otherwise to [OnlyExplain]. [Warnings] skips most
//     empty queues. Call any other check from nodeFindings in mgmt/live_findings_node.go, or from
//     cmd/leveret/ctl/doctor.go if it must work without a running node.
//  3. Run "make generate", which writes docs/reference/findings.md.
//
// [Explain] and [Warnings] gather facts about a queue from the broker. Their checks are functions of those facts alone.
package diagnose

import (
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/queue"
)

// QueueRates holds observations of a queue over time, which the queue does not keep itself. A zero
// value means unknown.
type QueueRates struct {
	In, Out, Growth   float64   // messages per second; Growth is the change in ready messages
	Oldest            time.Time // when the oldest message was published
	DeadLetterSources []string  // the queues whose dead letters are routed to this queue
	DeadLetterSample  broker.DeadLetterSample
}

// facts is the state of a queue that the checks examine.
type facts struct {
	queue.Diagnostics
	QueueRates
	isStream, hasReaders bool // the queue does not count the consumers of the stream protocol
	vhost, name          string
	pauseEnd             int64 // see broker.QueueView.PauseEnd
	historyMissing       bool  // the history stream does not exist
	isDelayQueue         bool  // see broker.QueueRef.DelaysMessages
	client               clientKind
	deadLetterExchange   *string
	deadLetterFault      broker.DeadLetterFault

	// Only Explain gathers the following facts.
	delayedIn map[string]int // by exchange
	alarms    []alarm
}

type alarm struct {
	name  string
	since time.Time
}

func (d *facts) gather(b *broker.Broker, q broker.QueueRef, v *broker.QueueView, set *queue.Settings) {
	d.isStream = v.Type() == "stream"
	d.hasReaders = d.isStream && v.Consumers > 0
	d.client, d.isDelayQueue = clientKindOf(v.Name), d.lacksConsumers() && q.DelaysMessages(set)
	d.vhost, d.name, d.pauseEnd = v.VHost, v.Name, v.PauseEnd()
	d.deadLetterExchange, d.deadLetterFault = set.DeadLetterExchange, q.DeadLetterFault(set)
	if b.Links.IsPausedSource(v.VHost, v.Name) { // the finding link_paused explains the backlog
		d.hasReaders = true
	}
	if d.Work != nil && d.Work.Settings.HistoryStream != "" {
		d.historyMissing = !b.Views.HasStream(v.VHost, d.Work.Settings.HistoryStream)
	}
}

// Explain returns all findings about the queue q, whose view is v. It determines the dead-letter fields of rates
// itself. For a queue that this node neither hosts nor leads, it reports only why the queue is unavailable.
func Explain(b *broker.Broker, q broker.QueueRef, v *broker.QueueView, rates QueueRates) (list []Finding) {
	h, runsHere := q.Health(), q.RunsHere()
	if !runsHere && h.Replicas == 0 { // the caller could not reach the queue's node
		h.Availability = broker.Down
	}
	if f := Health(&h); f.Code != "" {
		list = append(list, f)
	}
	if !runsHere {
		return list
	}
	d := &facts{Diagnostics: q.Diagnostics(true), QueueRates: rates, delayedIn: q.Delayed()}
	d.gather(b, q, v, new(q.Settings()))
	for _, a := range b.Alarms.Raised() {
		d.alarms = append(d.alarms, alarm{string(a), b.Alarms.Since(a)})
	}
	if d.isStream && d.lacksConsumers() && b.StateQueues.GroupStream(v.VHost) != nil {
		d.hasReaders = q.MayHaveReaders() // group members count as consumers only while they fetch
	}
	if d.lacksConsumers() {
		if d.DeadLetterSources = b.Views.DeadLetterQueues(v.VHost)[v.Name]; d.DeadLetterSources != nil {
			q.SampleDeadLetters(v, &d.DeadLetterSample)
		}
	}
	return append(list, d.findings()...)
}

// Warnings returns the findings that need an operator's attention, most severe first. It runs for every queue every
// few seconds, so it is cheap for an empty one.
func Warnings(b *broker.Broker, q broker.QueueRef, v *broker.QueueView, rates QueueRates) []Finding {
	set := q.Settings()
	if v.Stats.Stored() == 0 && !v.Stats.Paused && set.DeadLetterExchange == nil &&
		v.DeadLettered.Rejected() < warnRejects && v.Stats.Work == nil {
		return nil
	}
	d := &facts{Diagnostics: q.Diagnostics(false), QueueRates: rates}
	d.gather(b, q, v, &set)
	return d.warnings()
}

func (d *facts) findings() []Finding { return d.run(check.explain) }

func (d *facts) warnings() []Finding { return d.run(check.warn) }

func (d *facts) run(apply func(check, *facts) Finding) (list []Finding) {
	tables := [][]check{queueChecks, nil}
	if d.Work != nil {
		tables[1] = workChecks
	}
	for _, table := range tables {
		for _, c := range table {
			if finding := apply(c, d); finding.Code != "" {
				list = append(list, d.client.advise(finding))
			}
		}
	}
	return list
}

func (c check) explain(d *facts) Finding { return c.find(d) }

func (c check) warn(d *facts) Finding {
	switch {
	case c.warns == never, c.warns == unlessPaused && d.Paused:
		return Finding{}
	case c.stricter != nil:
		return c.stricter(d)
	}
	return c.find(d)
}

// finding is New with the queue's message counts and rates as further evidence.
func (d *facts) finding(code string, evidence ...any) Finding {
	return New(code, append(evidence, "ready", d.Ready, "unacked", d.Unacked, "in", d.In, "out", d.Out,
		"growth", d.Growth)...)
}

// findingAbout is finding with consumers as further evidence.
func (d *facts) findingAbout(consumers []queue.ConsumerStatus, code string, evidence ...any) Finding {
	f := d.finding(code, append(evidence, "consumers", consumerTags(consumers))...)
	f.Consumers = consumers
	return f
}
