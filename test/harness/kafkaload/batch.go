package kafkaload

import (
	"encoding/binary"
	"hash/crc32"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// The positions of fields in a record batch.
const (
	lengthEnd  = 12 // the batch's length counts the bytes from here on
	crcAt      = 17
	crcFrom    = 21 // the CRC covers the bytes from here on
	sequenceAt = 53
)

// Batch returns an uncompressed record batch of an idempotent producer in its first epoch.
func Batch(producer int64, sequence int32, values ...[]byte) []byte {
	now := time.Now().UnixMilli()
	b := kmsg.RecordBatch{PartitionLeaderEpoch: -1, Magic: 2, FirstTimestamp: now, MaxTimestamp: now,
		ProducerID: producer, NumRecords: int32(len(values)), LastOffsetDelta: int32(len(values) - 1)}
	var record []byte
	for i, value := range values {
		record = append(record[:0], 0, 0)                // attributes, timestamp delta
		for _, field := range []int{i, -1, len(value)} { // offset delta, a null key, the value's length
			record = binary.AppendVarint(record, int64(field))
		}
		record = append(append(record, value...), 0) // no headers
		b.Records = append(binary.AppendVarint(b.Records, int64(len(record))), record...)
	}
	encoded := b.AppendTo(nil)
	binary.BigEndian.PutUint32(encoded[lengthEnd-4:], uint32(len(encoded)-lengthEnd))
	SetSequence(encoded, sequence)
	return encoded
}

// SetSequence changes the sequence number of a batch's first record, and updates the CRC.
func SetSequence(batch []byte, sequence int32) {
	binary.BigEndian.PutUint32(batch[sequenceAt:], uint32(sequence))
	binary.BigEndian.PutUint32(batch[crcAt:], crc32.Checksum(batch[crcFrom:], crc32.MakeTable(crc32.Castagnoli)))
}

// ProduceRequest returns a request that appends a batch to a partition and waits for all replicas.
func ProduceRequest(topic string, partition int32, batch []byte) *kmsg.ProduceRequest {
	return &kmsg.ProduceRequest{Acks: -1, TimeoutMillis: 30_000, Topics: []kmsg.ProduceRequestTopic{
		{Topic: topic, Partitions: []kmsg.ProduceRequestTopicPartition{{Partition: partition, Records: batch}}}}}
}
