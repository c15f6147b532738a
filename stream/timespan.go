package stream

// A Kafka batch is timely if its latest timestamp is at most MaxTimelyLead milliseconds after its arrival,
// and at most MaxTimelyLag before it. The index of arrival times then leads close enough to it. No
// message of another protocol is later than its arrival.
const (
	MaxTimelyLead = 1000
	MaxTimelyLag  = 10_000
)

// TimeSpan is a range of offsets whose records, as Kafka clients see them, are not later than MaxTimestamp.
type TimeSpan struct {
	Offset, End  uint64
	MaxTimestamp int64 // in Unix milliseconds
}
