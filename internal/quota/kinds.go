package quota

// Kind is a kind of state. Each is a category of memory_breakdown, and a row in docs/reference/limits.md.
type Kind uint8

// The kinds of state.
const (
	Producers Kind = iota
	TransactionalIDs
	Schedules
	kindCount
)

var kinds = [kindCount]struct {
	name    string
	divisor int64 // of the memory watermark; 0 for state that is only counted
	title   string
	remedy  string
}{
	Producers: {"stream_producers", 8, "the producers of streams and partitions",
		"Reuse producers instead of creating one for each message or task."},
	TransactionalIDs: {"kafka_transactional_ids", 4, "Kafka transactional IDs",
		"Reuse transactional IDs. In Flink, set the sink's transaction naming strategy to POOLING."},
	Schedules: {"schedules", 16, "schedules", "Delete unused schedules, or make their messages smaller."},
}

// String returns the kind's key in memory_breakdown and in metrics.
func (k Kind) String() string { return kinds[k].name }

// Title returns the kind's name for use in a sentence.
func (k Kind) Title() string { return kinds[k].title }

// Remedy returns a sentence that tells an operator how to reduce the state.
func (k Kind) Remedy() string { return kinds[k].remedy }
