package metrics

import (
	"cmp"
	"maps"
	"slices"

	"github.com/leveretmq/leveret/frontend"
)

const (
	streamProtocol   = `{protocol="stream"}`
	streamDeliveries = `{protocol="stream",queue_type="rabbit_stream_queue"}`
)

// streamSample writes a sample of the stream protocol. As in RabbitMQ, a node has these samples only
// if the protocol is enabled.
func (x *scrape) streamSample(name, labels string, n uint64) {
	if x.src.Clients.Counters().Stream.Enabled.Load() {
		x.sample(name, labels, float64(n))
	}
}

// streamErrors writes how often the stream protocol has responded with each error code.
func (x *scrape) streamErrors() {
	for code, what := range frontend.StreamErrorNames {
		if what != "" {
			name := "global_stream_error_" + what + "_total"
			x.family(name, counter, "Stream protocol responses with the code "+what)
			x.streamSample(name, streamProtocol, x.src.Clients.Counters().Stream.Errors[code].Load())
		}
	}
}

// segmentWriter writes the metrics of the writer of segment files. They are Leveret extensions.
func (x *scrape) segmentWriter() {
	stats := x.src.Broker.StreamStats()
	x.family("stream_unflushed_bytes", gauge, "Memory used by stream messages that are not in segment files yet")
	x.sample("stream_unflushed_bytes", "", float64(stats.Buffered))
	x.family("stream_flush_errors_total", counter, "Failed attempts to write or delete segment files")
	x.sample("stream_flush_errors_total", "", float64(stats.Errors))
}

// streamKey identifies a stream.
type streamKey struct{ vhost, name string }

// consumerLags returns the highest lag of each stream that this node leads or on which it has stream
// protocol consumers. The leader accounts for the AMQP 0-9-1 consumers of all nodes.
func (x *scrape) consumerLags() map[streamKey]uint64 {
	lags := map[streamKey]uint64{}
	for _, q := range x.queues {
		if vhost, name, kind := q.Identity(); kind == "stream" {
			lags[streamKey{vhost, name}] = q.MaxConsumerLag()
		}
	}
	for i := range x.connections {
		if c := &x.connections[i]; c.Stream != nil && x.includesVHost(c.VHost) {
			for _, k := range c.Stream.Consumers {
				at := streamKey{c.VHost, k.Stream}
				lags[at] = max(lags[at], k.Lag)
			}
		}
	}
	return lags
}

const (
	maxLag     = "stream_consumer_max_offset_lag"
	maxLagHelp = "Highest number of messages that a stream consumer has yet to read"
)

// aggregatedLag writes the highest lag of all streams.
func (x *scrape) aggregatedLag() {
	highest := uint64(0)
	for _, lag := range x.consumerLags() {
		highest = max(highest, lag)
	}
	x.family(maxLag, gauge, maxLagHelp)
	x.sample(maxLag, "", float64(highest))
}

// eachLag writes the highest lag of each stream.
func (x *scrape) eachLag() {
	lags := x.consumerLags()
	x.family(maxLag, gauge, maxLagHelp)
	for _, at := range slices.SortedFunc(maps.Keys(lags), func(a, b streamKey) int {
		return cmp.Or(cmp.Compare(a.vhost, b.vhost), cmp.Compare(a.name, b.name))
	}) {
		x.sample(maxLag, label("vhost", at.vhost, "queue", at.name), float64(lags[at]))
	}
}
