package metrics

import "github.com/leveretmq/leveret/queue/compaction"

// All metrics of compaction are Leveret extensions.

var compactionNodeMetrics = []metric[*compaction.Stats]{
	{"compaction_passes_total", counter, "Completed compaction passes", func(s *compaction.Stats) float64 { return float64(s.Passes) }},
	{"compaction_failures_total", counter, "Failed compaction passes", func(s *compaction.Stats) float64 { return float64(s.Failures) }},
	{"compaction_reclaimed_bytes_total", counter, "Bytes that compaction has removed", func(s *compaction.Stats) float64 { return float64(s.ReclaimedBytes) }},
}

var compactionStreamMetrics = []metric[*compaction.Status]{
	{"stream_compaction_dirty_bytes", gauge, "Size of the segments that are not compacted yet, including those that are not due", func(s *compaction.Status) float64 { return float64(s.DirtyBytes) }},
	{"stream_compaction_clean_bytes", gauge, "Size of the compacted segments", func(s *compaction.Status) float64 { return float64(s.Bytes - s.DirtyBytes) }},
}

// compactedStreams returns the compacted streams that this node leads.
func (x *scrape) compactedStreams() (all []labelled[*compaction.Status]) {
	for _, s := range x.src.Broker.Compaction.Streams() {
		if x.includesVHost(s.VHost) {
			all = append(all, labelled[*compaction.Status]{label("vhost", s.VHost, "queue", s.Stream), &s})
		}
	}
	return all
}

func (x *scrape) eachCompaction() {
	writeEach(&x.textWriter, compactionStreamMetrics, x.compactedStreams())
}
