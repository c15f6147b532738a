package metrics

import (
	"cmp"
	"maps"
	"slices"

	"github.com/leveretmq/leveret/protocol/frontend"
)

// streamErrors writes how often the stream protocol has responded with each error code.
func (x *scrape) streamErrors() {
	for code, what := range frontend.StreamErrorNames {
		if what != "" {
			name := "global_stream_error_" + what + "_total"
			x.family(name, counter, "Stream protocol responses with the code "+what)
			if c := &x.src.Clients.Counters().Stream; c.Enabled.Load() {
				x.sample(name, `{protocol="stream"}`, float64(c.Errors[code].Load()))
			}
		}
	}
}

// segmentWriter writes the metrics of segment files. They are Leveret extensions.
func (x *scrape) segmentWriter() {
	stats := x.src.Broker.StreamStats()
	x.family("stream_unflushed_bytes", gauge, "Memory used by stream messages that are not in segment files yet")
	x.sample("stream_unflushed_bytes", "", float64(stats.Buffered))
	x.family("stream_flush_errors_total", counter, "Failed attempts to write or delete segment files")
	x.sample("stream_flush_errors_total", "", float64(stats.Errors))
	x.family("stream_scan_bytes_total", counter, "Bytes of segment files that the background scan has verified")
	x.sample("stream_scan_bytes_total", "", float64(stats.Scan.Bytes))
	x.family("stream_scan_errors_total", counter, "Corrupt or unreadable chunks that the background scan has found")
	x.sample("stream_scan_errors_total", "", float64(stats.Scan.Errors))
	x.family("stream_scan_passes_total", counter, "Completed background scans of all segment files")
	x.sample("stream_scan_passes_total", "", float64(stats.Scan.Passes))
	x.family("stream_sendfile_bytes_total", counter, "Bytes delivered straight from segment files, which only the consumer verifies")
	x.sample("stream_sendfile_bytes_total", "", float64(x.src.Clients.Counters().Stream.SendfileBytes.Load()))
}

// streamKey identifies a stream.
type streamKey struct{ vhost, name string }

// consumerLags returns the highest lag of each stream that this node knows of. The leader accounts for the queue
// consumers of all nodes, each node for its readers by offset, and the coordinator for the members of Kafka groups.
func (x *scrape) consumerLags() map[streamKey]uint64 {
	lags := map[streamKey]uint64{}
	for _, q := range x.queues {
		if vhost, name, kind := q.Identity(); kind == "stream" {
			lags[streamKey{vhost, name}] = q.MaxConsumerLag()
		}
	}
	note := func(at streamKey, lag uint64) { lags[at] = max(lags[at], lag) }
	for _, ch := range x.clients {
		if vhost := ch.Connection.VHost; ch.Protocol.UsesOffsets() && x.includesVHost(vhost) {
			for i := range ch.Consumers {
				note(streamKey{vhost, ch.Consumers[i].Queue}, ch.Consumers[i].Status.Lag)
			}
		}
	}
	for _, g := range x.kafkaGroupViews() {
		for _, p := range g.Partitions {
			if lag, known := p.Lag(); known && p.MemberID != "" {
				note(streamKey{g.VHost, p.Stream}, uint64(lag))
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
