package metrics

import (
	"slices"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/queue"
)

// The tables of metrics are named after the families of RabbitMQ's /metrics/detailed.

type queueMetric = metric[*broker.QueueView]

var queueCoarse = []queueMetric{
	{"queue_messages_ready", gauge, "Messages ready to be delivered to consumers",
		func(q *broker.QueueView) float64 { return float64(q.Ready) }},
	{"queue_messages_unacked", gauge, "Messages delivered to consumers and not yet acknowledged",
		func(q *broker.QueueView) float64 { return float64(q.Unacked) }},
	{"queue_messages", gauge, "Messages that are ready, unacknowledged, or wait for a retry or an at-least-once target",
		func(q *broker.QueueView) float64 { return float64(q.Stats.Length()) }},
}

var queueConsumers = []queueMetric{
	{"queue_consumers", gauge, "Consumers on a queue",
		func(q *broker.QueueView) float64 { return float64(q.Consumers) }},
}

var queueSizes = []queueMetric{
	{"queue_messages_stored", gauge, "Messages in any state, including scheduled and parked ones",
		func(q *broker.QueueView) float64 { return float64(q.Stats.Stored()) }},
	{"queue_process_memory_bytes", gauge, "Estimated memory used by a queue in bytes",
		func(q *broker.QueueView) float64 { return float64(QueueMemory(q)) }},
	{"queue_messages_ram", gauge, "Messages kept in memory",
		func(q *broker.QueueView) float64 { return float64(MemoryOnlyMessages(q)) }},
	{"queue_messages_ready_ram", gauge, "Ready messages kept in memory", func(q *broker.QueueView) float64 {
		return float64(min(q.Ready, MemoryOnlyMessages(q)))
	}},
	{"queue_messages_unacked_ram", gauge, "Unacknowledged messages kept in memory", func(q *broker.QueueView) float64 {
		return float64(min(q.Unacked, MemoryOnlyMessages(q)))
	}},
	{"queue_messages_ram_bytes", gauge, "Size in bytes of messages kept in memory",
		func(q *broker.QueueView) float64 { return float64(min(q.ArenaBytes, q.Bytes)) }},
	{"queue_messages_persistent", gauge, "Persistent messages",
		func(q *broker.QueueView) float64 { return float64(q.Persistent) }},
	{"queue_messages_persistent_bytes", gauge, "Size in bytes of persistent messages",
		func(q *broker.QueueView) float64 { return float64(q.PersistentBytes) }},
	{"queue_messages_bytes", gauge, "Size in bytes of ready and unacknowledged messages",
		func(q *broker.QueueView) float64 { return float64(q.Bytes) }},
	{"queue_messages_ready_bytes", gauge, "Size in bytes of ready messages",
		func(q *broker.QueueView) float64 { return float64(q.ReadyBytes) }},
	{"queue_messages_unacked_bytes", gauge, "Size in bytes of unacknowledged messages",
		func(q *broker.QueueView) float64 { return float64(UnackedBytes(q)) }},
	{"queue_messages_paged_out", gauge, "Messages on disk",
		func(q *broker.QueueView) float64 { return float64(q.Persistent) }},
	{"queue_messages_paged_out_bytes", gauge, "Size in bytes of messages on disk",
		func(q *broker.QueueView) float64 { return float64(q.PersistentBytes) }},
}

var queueDeliveries = []queueMetric{
	{"queue_get_ack_total", counter, "Messages fetched with basic.get in manual acknowledgement mode",
		func(q *broker.QueueView) float64 { return float64(q.Gets) }},
	{"queue_get_total", counter, "Messages fetched with basic.get in automatic acknowledgement mode",
		func(q *broker.QueueView) float64 { return float64(q.GetsNoAck) }},
	{"queue_messages_delivered_ack_total", counter, "Messages delivered to consumers in manual acknowledgement mode",
		func(q *broker.QueueView) float64 { return float64(DeliverCounts(&q.Counters).Delivered) }},
	{"queue_messages_delivered_total", counter, "Messages delivered to consumers in automatic acknowledgement mode",
		func(q *broker.QueueView) float64 { return float64(q.NoAck) }},
	{"queue_messages_redelivered_total", counter, "Messages redelivered",
		func(q *broker.QueueView) float64 { return float64(q.Redelivered) }},
	{"queue_messages_acked_total", counter, "Messages acknowledged",
		func(q *broker.QueueView) float64 { return float64(q.Acknowledged) }},
	{"queue_get_empty_total", counter, "Number of basic.get requests that found the queue empty",
		func(q *broker.QueueView) float64 { return float64(q.GetsEmpty) }},
}

var queuePublishes = []queueMetric{
	{publishedToQueue, counter, "Messages published to a queue",
		func(q *broker.QueueView) float64 { return float64(q.Published) }},
}

// exchangeToQueue is queuePublishes under its RabbitMQ 4 name. RabbitMQ also labels it by exchange.
var exchangeToQueue = []queueMetric{
	{"queue_exchange_messages_published_total", counter, "Messages published to a queue",
		func(q *broker.QueueView) float64 { return float64(q.Published) }},
}

var streamSegments = []queueMetric{
	{"stream_segments", counter, "Number of segments in a stream",
		func(q *broker.QueueView) float64 { return float64(q.Segments) }},
}

// publishedToQueue has the label queue_vhost instead of vhost, because RabbitMQ also labels this
// metric by exchange.
const publishedToQueue = "queue_messages_published_total"

// queueMetrics returns RabbitMQ's family queue_metrics.
func (x *scrape) queueMetrics() []queueMetric {
	use := x.src.Utilisation
	return slices.Concat(queueConsumers, queueSizes, streamSegments, []queueMetric{
		{"queue_consumer_capacity", gauge, "Fraction of the last minute in which the queue had no ready messages; 0 without consumers", use},
		{"queue_consumer_utilisation", gauge, "Same as consumer capacity", use},
		queueMoving,
	})
}

// queueAges returns the metrics for how long messages wait. They are Leveret extensions.
func (x *scrape) queueAges() []queueMetric {
	now := x.src.Broker.Now().UnixMilli()
	return []queueMetric{
		{"queue_oldest_message_age_seconds", gauge, "Seconds since the oldest message was published; up to two statistics intervals too low",
			func(q *broker.QueueView) float64 { return x.src.MessageAge(q.ID, q.Oldest, now) }},
		{"queue_oldest_unacked_age_seconds", gauge, "Seconds since the oldest unacknowledged message was published; up to two statistics intervals too low",
			func(q *broker.QueueView) float64 { return x.src.MessageAge(q.ID, q.OldestUnacked, now) }},
	}
}

// A node may have very many queues, and the text format groups samples by metric. The following
// functions therefore read each queue once, and keep only its values and labels until they are
// written.

// aggregatedQueues writes each metric summed over all queues, and the maximum of each age.
func (x *scrape) aggregatedQueues(metrics []queueMetric) {
	ages := x.queueAges()
	sums, highest := make([]float64, len(metrics)), make([]float64, len(ages))
	var view broker.QueueView
	for _, q := range x.queues {
		q.View(&view)
		for i := range metrics {
			sums[i] += metrics[i].value(&view)
		}
		for i := range ages {
			highest[i] = max(highest[i], ages[i].value(&view))
		}
	}
	for i, m := range slices.Concat(metrics, ages) {
		x.family(m.name, m.kind, m.help)
		x.sample(m.name, "", slices.Concat(sums, highest)[i])
	}
}

// eachQueue writes one sample per queue for each metric.
func (x *scrape) eachQueue(metrics []queueMetric) {
	values := make([]float64, 0, len(x.queues)*len(metrics))
	var labels []byte
	ends := make([]int, len(x.queues)) // where each queue's labels end in labels
	var view broker.QueueView
	for n, q := range x.queues {
		q.View(&view)
		labels = appendLabels(labels, "vhost", view.VHost, "queue", view.Name)
		if n == 0 { // preallocate, to avoid repeated copying
			labels = slices.Grow(labels, len(labels)*5/4*len(x.queues))
		}
		ends[n] = len(labels)
		for i := range metrics {
			values = append(values, metrics[i].value(&view))
		}
	}
	for i := range metrics {
		m := &metrics[i]
		x.family(m.name, m.kind, m.help)
		begin := "{"
		if m.name == publishedToQueue {
			begin = "{queue_"
		}
		from := 0
		for n, end := range ends {
			x.beginSample(m.name)
			x.line = append(append(x.line, begin...), labels[from+len("{"):end]...)
			x.endSample(values[n*len(metrics)+i])
			from = end
		}
	}
}

const (
	removedName = "queue_messages_removed_total"
	removedHelp = "Messages that left a queue without a consumer's acknowledgement"
)

// removals writes the counts that reach least, each with the given labels in addition to its own.
func (x *scrape) removals(c *queue.Counters, least uint64, labels ...string) {
	write := func(reason, outcome string, n uint64) {
		if n >= least {
			x.sample(removedName, label(append(labels, "reason", reason, "outcome", outcome)...), float64(n))
		}
	}
	for _, r := range c.Removals() {
		if r.CanDrop {
			write(r.Reason, "dropped", r.Dropped)
		}
		if r.CanForward {
			write(r.Reason, "forwarded", r.Forwarded)
		}
	}
}

// aggregatedRemovals includes the counts that are 0, so that an alert notices the first removal.
func (x *scrape) aggregatedRemovals(c *queue.Counters) {
	x.family(removedName, counter, removedHelp)
	x.removals(c, 0)
}

// eachRemoval omits the counts that are 0, which would be most of the series of each queue.
func (x *scrape) eachRemoval() {
	x.family(removedName, counter, removedHelp)
	var view broker.QueueView
	for _, q := range x.queues {
		q.View(&view)
		x.removals(&view.Counters, 1, "vhost", view.VHost, "queue", view.Name)
	}
}

const (
	parkedName = "queue_messages_parked"
	parkedHelp = "Messages that a queue or a delaying exchange has parked, by reason"
)

// aggregatedParked writes the parked messages of all queues and exchanges by reason.
func (x *scrape) aggregatedParked() {
	var sum queue.ParkedStats
	for _, p := range x.src.Broker.Views.ParkedBacklogs() {
		sum.Add(&p.ParkedStats)
	}
	x.family(parkedName, gauge, parkedHelp)
	for reason := queue.ParkedUnroutable; int(reason) < len(sum.ByReason); reason++ {
		x.sample(parkedName, label("reason", reason.String()), float64(sum.ByReason[reason]))
	}
}

// eachParked omits the counts that are 0.
func (x *scrape) eachParked() {
	x.family(parkedName, gauge, parkedHelp)
	for _, p := range x.src.Broker.Views.ParkedBacklogs() {
		kind := "queue"
		if p.IsExchange {
			kind = "exchange"
		}
		for reason, n := range p.Reasons() {
			if x.includesVHost(p.VHost) {
				x.sample(parkedName, label("vhost", p.VHost, kind, p.Name, "reason", reason.String()), float64(n))
			}
		}
	}
}

// queueInfo writes RabbitMQ 4's queue_info, which queries join with other metrics to get the queue
// type. A scrape covers only the queues that this node leads.
func (x *scrape) queueInfo() {
	x.family("queue_info", gauge, "Queue type, and the role of the queue's replica on this node")
	for _, q := range x.queues {
		vhost, name, kind := q.Identity()
		x.beginSample("queue_info")
		x.line = appendLabels(x.line, "vhost", vhost, "queue", name, "queue_type", "rabbit_"+kind+"_queue",
			"membership", "leader")
		x.endSample(1)
	}
}
