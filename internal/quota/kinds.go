package quota

// Kind is a kind of state. Each is a category of memory_breakdown, and a row in docs/reference/limits.md.
type Kind uint8

// The kinds of state.
const (
	Producers Kind = iota
	Aborts
	TransactionalIDs
	Schedules
	KafkaOffsets
	KafkaMembers
	StreamOffsets
	MQTTRetained
	MQTTSessions
	MQTTSubscriptions
	MQTTResends
	Definitions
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
	Aborts: {"kafka_aborts", 8, "aborted Kafka transactions",
		"Find out why transactions are aborted, and remove their records with a shorter retention or DeleteRecords."},
	TransactionalIDs: {"kafka_transactional_ids", 4, "Kafka transactional IDs",
		"Reuse transactional IDs. In Flink, set the sink's transaction naming strategy to POOLING."},
	Schedules: {"schedules", 16, "schedules", "Delete unused schedules, or make their messages smaller."},
	KafkaOffsets: {"kafka_group_offsets", 8, "the offsets of Kafka consumer groups",
		"Delete unused consumer groups, and do not take a new group ID at each start."},
	KafkaMembers: {"kafka_group_members", 16, "the members of Kafka consumer groups",
		"Stop unused consumers, or subscribe to fewer topics."},
	StreamOffsets: {"stream_offsets", 16, "the stored offsets of streams",
		"Reuse consumer names and tags. Offsets give way once retention has passed them."},
	MQTTRetained: {"mqtt_retained", 4, "retained MQTT messages and delayed wills",
		"Delete unused retained messages, or give them an expiry."},
	MQTTSessions: {"mqtt_sessions", 8, "the records of MQTT sessions",
		"Reuse client IDs, or set mqtt.max_session_expiry_interval_seconds."},
	MQTTSubscriptions: {"mqtt_subscriptions", 2, "MQTT subscriptions and their queues",
		"Delete the queues of unused sessions, and set mqtt.max_session_expiry_interval_seconds."},
	MQTTResends: {"mqtt_qos2_deduplication", 16, "the deduplication of MQTT QoS 2 messages",
		"Reuse client IDs and connections. The oldest entries give way."},
	Definitions: {"metadata_store", 0, "the definitions of queues, exchanges and bindings",
		"Delete unused queues, exchanges and bindings."},
}

// String returns the kind's key in memory_breakdown and in metrics.
func (k Kind) String() string { return kinds[k].name }

// Title returns the kind's name for use in a sentence.
func (k Kind) Title() string { return kinds[k].title }

// Remedy returns a sentence that tells an operator how to reduce the state.
func (k Kind) Remedy() string { return kinds[k].remedy }

// Refuses reports whether clients are refused at the limit. Otherwise old state gives way, and a full total is normal.
func (k Kind) Refuses() bool { return k != TransactionalIDs && k != MQTTResends }
