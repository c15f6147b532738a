package kafka

import "github.com/leveretmq/leveret/internal/stream/records"

// A leader lets an unknown producer start with the earliest batch that it has seen, once the producer repeats
// that batch; see stream.ErrUnknownProducer. It does not see the batches that a connection refuses. After
// a refusal, a connection therefore also refuses the producer's following batches, until the producer
// goes back to an earlier sequence number.

// refusals holds the last refused batch of each idempotent producer and partition.
type refusals map[producerKey]refusedBatch

type producerKey struct {
	topic     string
	partition int32
	producer  int64
}

type refusedBatch struct {
	epoch    int16
	sequence int32
}

var errEarlierRefused = errorf(codeNotLeaderOrFollower, "an earlier batch of this producer was refused; send it again first")

// check records the refusal of a batch. If refusal is nil, it returns an error if the batch must be
// refused nevertheless.
func (r *refusals) check(topic string, partition int32, data []byte, refusal error) error {
	b := records.Batch(data)
	if refusal == nil && len(*r) == 0 || len(b) < records.HeaderSize || b.ProducerID() < 0 ||
		len(topic) > maxTopicName {
		return refusal
	}
	key := producerKey{topic, partition, b.ProducerID()}
	if refusal == nil {
		const sequenceBits = 31 // sequence numbers wrap around
		last, ok := (*r)[key]
		ahead := uint32(b.Sequence()-last.sequence) % (1 << sequenceBits)
		if !ok || b.Epoch() != last.epoch || ahead == 0 || ahead >= 1<<(sequenceBits-1) {
			delete(*r, key)
			return nil
		}
		refusal = errEarlierRefused
	}
	// Entries remain when a producer continues on another node, so old ones must make room eventually.
	if *r == nil || len(*r) > maxDataPartitions {
		*r = refusals{}
	}
	(*r)[key] = refusedBatch{b.Epoch(), b.Sequence()}
	return refusal
}
