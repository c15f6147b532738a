package stream

import "errors"

// ErrUnknownProducer is an error of LocalLeader.Produce. It stores no message and does not end the session.
// The producer must send its batches again, from the oldest one that is not acknowledged.
var ErrUnknownProducer = errors.New("the stream does not know this producer; send its unacknowledged batches again")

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

// TimeIndex is implemented by every LocalLeader. Producers choose their timestamps freely, so the index of
// arrival times cannot limit a search for one.
type TimeIndex interface {
	// TimeSpans returns ascending, disjoint spans that contain all retained Kafka batches that are not
	// timely, even before their commit. It does not block, and fails once the session has ended.
	TimeSpans() ([]TimeSpan, error)
}
