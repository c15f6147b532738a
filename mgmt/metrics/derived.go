package metrics

import (
	"fmt"
	"runtime/metrics"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/protocol/frontend"
	"github.com/leveretmq/leveret/queue"
)

// The functions in this file compute values that both the metrics and the HTTP API report.

// ChannelName returns RabbitMQ's name for a channel: the connection's name and the channel number.
func ChannelName(ch *frontend.ChannelView) string {
	return fmt.Sprintf("%s (%d)", ch.Connection.Name, ch.Number)
}

// DeliverCounts converts a queue's counters to the categories that channels use.
func DeliverCounts(c *queue.Counters) broker.DeliverCounts {
	return broker.DeliverCounts{Delivered: c.Delivered - c.NoAck - c.Gets - c.GetsNoAck, NoAck: c.NoAck, Gets: c.Gets,
		GetsNoAck: c.GetsNoAck,
		GetsEmpty: c.GetsEmpty, Redelivered: c.Redelivered, Acknowledged: c.Acknowledged}
}

// MemoryOnlyMessages returns the number of messages that are in memory and not on disk.
func MemoryOnlyMessages(q *broker.QueueView) int {
	return max(q.Ready+q.Unacked+q.Delayed-q.Persistent, 0)
}

// UnackedBytes returns the size of the messages that are neither ready nor scheduled.
func UnackedBytes(q *broker.QueueView) int64 {
	n := q.Bytes - q.ReadyBytes
	if q.Stats.Work != nil {
		n -= q.Stats.Work.ScheduledBytes
	}
	return max(n, 0)
}

// QueueMemory estimates a queue's memory use.
func QueueMemory(q *broker.QueueView) int64 { return broker.QueueMemory(q.Type(), &q.Stats) }

// ReadRuntime reads an integer metric of the Go runtime. It returns 0 for an unknown name.
func ReadRuntime(name string) float64 {
	m := []metrics.Sample{{Name: name}}
	metrics.Read(m)
	if m[0].Value.Kind() != metrics.KindUint64 {
		return 0
	}
	return float64(m[0].Value.Uint64())
}

// GCCycles returns the number of completed garbage collections.
func GCCycles() uint64 {
	return uint64(ReadRuntime("/gc/cycles/total:gc-cycles"))
}
