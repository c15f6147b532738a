package metrics

import (
	"context"
	"slices"
	"strconv"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/queue"
)

// All metrics of the work queue features are Leveret extensions. Only queues that use one of these
// features have series of their own, except for queueDeliverable.

var queueDeliverable = []queueMetric{
	{"queue_messages_deliverable", gauge, "Unacknowledged messages, plus the ready ones that limits and groups release within a second",
		func(q *broker.QueueView) float64 { return float64(q.Workload) }},
}

// workGauge returns a gauge that is 0 for a queue without work queue features.
func workGauge(name, help string, value func(w *queue.WorkStats) int) queueMetric {
	return queueMetric{name, gauge, help, func(q *broker.QueueView) float64 {
		if q.Stats.Work == nil {
			return 0
		}
		return float64(value(q.Stats.Work))
	}}
}

func oneIf(condition bool) int {
	if condition {
		return 1
	}
	return 0
}

var workGauges = []queueMetric{
	workGauge("queue_messages_scheduled", "Messages that wait for their due time",
		func(w *queue.WorkStats) int { return w.Scheduled }),
	workGauge("queue_in_flight_limited", "1 while the concurrency limit holds ready messages back",
		func(w *queue.WorkStats) int { return oneIf(w.Throttle == queue.ThrottleInFlight) }),
	workGauge("queue_rate_limited", "1 while the rate limit holds ready messages back",
		func(w *queue.WorkStats) int { return oneIf(w.Throttle == queue.ThrottleRate) }),
	workGauge("queue_no_ack_consumers", "Consumers with automatic acknowledgement on a queue with work queue settings",
		func(w *queue.WorkStats) int { return w.NoAckConsumers }),
	workGauge("queue_groups", "Message groups", func(w *queue.WorkStats) int { return w.Groups }),
	workGauge("queue_groups_blocked", "Message groups that have ready messages but may not deliver one",
		func(w *queue.WorkStats) int { return w.BlockedGroups }),
	workGauge("queue_group_backlog_messages", "Unsettled messages that were published before the group settings",
		func(w *queue.WorkStats) int { return w.Backlog }),
	workGauge("queue_cancellations_pending", "Published cancellations whose messages are not all removed yet",
		func(w *queue.WorkStats) int { return w.PendingCancellations }),
	workGauge("queue_history_pending_messages", "Finished messages that are not in the history stream yet",
		func(w *queue.WorkStats) int { return w.PendingHistory }),
}

// workLimits have no meaningful sum, so /metrics omits them.
var workLimits = []queueMetric{
	workGauge("queue_max_in_flight", "Concurrency limit; 0 means none",
		func(w *queue.WorkStats) int { return int(w.Settings.MaxInFlight) }),
	{"queue_max_deliveries_per_second", gauge, "Rate limit; 0 means none", func(q *broker.QueueView) float64 {
		if q.Stats.Work == nil || q.Stats.Work.Settings.Rate.Count == 0 {
			return 0
		}
		return float64(q.Stats.Work.Settings.Rate.Count) / q.Stats.Work.Settings.Rate.Period.Seconds()
	}},
}

var queueKeepsHistory = workGauge("queue_history_enabled", "1 if the queue copies finished and failed messages to a history stream",
	func(w *queue.WorkStats) int { return oneIf(w.Settings.HistoryStream != "") })

var queuePaused = queueMetric{"queue_paused", gauge, "1 for a queue that is paused; other queues have no series",
	func(*broker.QueueView) float64 { return 1 }}

var workCounters = []queueMetric{
	{"queue_invalid_due_times_total", counter, "Messages whose due time was unparsable or more than ten years ahead",
		func(q *broker.QueueView) float64 { return float64(q.InvalidSchedules) }},
	{"queue_group_messages_refused_total", counter, "Messages refused because their group was full, or the queue had too many groups",
		func(q *broker.QueueView) float64 { return float64(q.GroupRefused) }},
	{"queue_messages_cancelled_total", counter, "Messages removed by a cancellation",
		func(q *broker.QueueView) float64 { return float64(q.Cancelled) }},
	{"queue_history_messages_copied_total", counter, "Finished messages copied to the history stream",
		func(q *broker.QueueView) float64 { return float64(q.HistoryCopied) }},
	{"queue_history_messages_dropped_total", counter, "Finished messages that got no history copy, because too many were pending",
		func(q *broker.QueueView) float64 { return float64(q.HistoryDropped) }},
}

// workState returns the gauges that /metrics sums over all queues.
func (x *scrape) workState() []queueMetric {
	return append(slices.Clip(workGauges), queueMetric{"queue_history_stream_missing", gauge,
		"1 while the queue's history stream does not exist", func(q *broker.QueueView) float64 {
			return float64(oneIf(q.Stats.Work != nil && q.Stats.Work.Settings.HistoryStream != "" &&
				!x.src.Broker.Views.HasStream(q.VHost, q.Stats.Work.Settings.HistoryStream)))
		}})
}

// eachWorkQueue writes the metrics of the queues that use work queue features.
func (x *scrape) eachWorkQueue() {
	all := x.queues
	defer func() { x.queues = all }()
	x.queues = slices.DeleteFunc(slices.Clone(all), func(q broker.QueueRef) bool {
		_, _, kind := q.Identity()
		return kind == "stream"
	})
	x.eachQueue(queueDeliverable)
	x.queues = nil
	var view broker.QueueView
	var times []queueTimes
	var paused []broker.QueueRef
	for _, q := range all {
		if q.View(&view); view.Stats.Work != nil {
			x.queues = append(x.queues, q)
		}
		if view.Stats.Paused {
			paused = append(paused, q)
		}
		if view.MeasuresTimes() {
			times = append(times, queueTimes{[]string{"vhost", view.VHost, "queue", view.Name}, view.Times()})
		}
	}
	x.eachQueue(slices.Concat(x.workState(), workLimits, workCounters, []queueMetric{queueKeepsHistory}))
	x.timeHistograms(times)
	x.queues = paused
	x.eachQueue([]queueMetric{queuePaused})
	x.unresolvedFailures()
}

// failureCountTime is how long a scrape waits for the indexes of history streams.
const failureCountTime = 3 * time.Second

// unresolvedFailures writes the series of the queues whose history streams this node hosts or leads.
func (x *scrape) unresolvedFailures() {
	const name = "queue_unresolved_failures"
	ctx, cancel := context.WithTimeout(context.Background(), failureCountTime)
	defer cancel()
	x.family(name, gauge, "Tasks whose latest outcome is a failure; reported by the leader of the queue's history stream")
	for _, f := range x.src.Broker.Tasks.Unresolved(ctx, x.includesVHost) {
		x.sample(name, label("vhost", f.VHost, "queue", f.Queue), float64(f.Count))
	}
}

// queueTimes holds the histograms of one queue or, without labels, of the node.
type queueTimes struct {
	labels []string // pairs of names and values
	queue.TimeHistograms
}

func (x *scrape) timeHistograms(all []queueTimes) {
	const wait, processing = "queue_wait_seconds", "queue_processing_seconds"
	x.family(wait, histogram, "Time from the publication or due time of a message to its first delivery")
	for i := range all {
		x.timeHistogram(wait, all[i].labels, &all[i].Wait)
	}
	x.family(processing, histogram, "Time from a delivery to its ack, nack or reject, including the time in the prefetch buffer")
	for i := range all {
		x.timeHistogram(processing, all[i].labels, &all[i].Processing)
	}
}

func (x *scrape) timeHistogram(name string, pairs []string, h *queue.TimeHistogram) {
	count, labels := uint64(0), ""
	for i, n := range h.Counts {
		count += n
		bound := "+Inf"
		if i < len(queue.TimeBounds) {
			bound = strconv.FormatFloat(queue.TimeBounds[i], 'f', -1, 64)
		}
		x.sample(name+"_bucket", label(append(pairs, "le", bound)...), float64(count))
	}
	if pairs != nil {
		labels = label(pairs...)
	}
	x.sample(name+"_count", labels, float64(count))
	x.sample(name+"_sum", labels, h.Sum)
}
