// Package records reads and writes Kafka's record batches of version 2. It parses them in place, and
// allocates nothing for an uncompressed batch. The integers of the header are big-endian.
//
//	batch:   i64 base offset, i32 size of the rest, i32 leader epoch, i8 magic, u32 CRC-32C of the rest,
//	         i16 attributes, i32 last offset delta, i64 base timestamp, i64 maximum timestamp,
//	         i64 producer ID, i16 producer epoch, i32 base sequence, i32 count, records
//	record:  size of the rest, i8 attributes, timestamp delta, offset delta, key, value, count, headers
//	header:  name, value
//
// The integers of a record are zigzag varints. Keys, names and values follow their size, which is -1
// for null. A codec compresses all records together.
package records

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"math"

	"github.com/leveretmq/leveret/internal/stream/entries"
)

// The positions of the header's fields.
const (
	lengthAt        = 8
	leaderEpochAt   = 12
	magicAt         = 16
	crcAt           = 17
	attributesAt    = 21
	lastDeltaAt     = 23
	baseTimestampAt = 27
	maxTimestampAt  = 35
	producerIDAt    = 43
	epochAt         = 51
	sequenceAt      = 53
	countAt         = 57

	// HeaderSize is the size of a batch without records.
	HeaderSize = 61
)

const (
	magic = 2

	// The bits of the attributes.
	codecMask        = 0x07
	appendTimeBit    = 0x08
	transactionalBit = 0x10
	controlBit       = 0x20
)

// NoTimestamp is the timestamp of a record that has none.
const NoTimestamp = -1

// Every error of this package wraps one of these. The comments name Kafka's error codes for them.
var (
	ErrCorrupt       = errors.New("the record batch is corrupt")                                                   // CORRUPT_MESSAGE
	ErrTooLarge      = errors.New("the record batch exceeds 64 MiB when uncompressed; send smaller batches")       // MESSAGE_TOO_LARGE
	ErrTransactional = errors.New("a producer cannot send a control batch, or a transactional one without its ID") // INVALID_RECORD
	ErrOldMagic      = errors.New("message formats before version 2 are not supported; configure the client for Kafka 0.11 or later")
	ErrUnknownCodec  = errors.New("the compression codec is unknown; use none, gzip, snappy, lz4 or zstd")
)

// ErrInvalid is an ErrCorrupt of a batch with a matching CRC, which a retry cannot repair: INVALID_RECORD.
var ErrInvalid = fmt.Errorf("%w, although its CRC matches", ErrCorrupt)

func invalid(format string, args ...any) error {
	return fmt.Errorf("%w: %s", ErrInvalid, fmt.Sprintf(format, args...))
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

func corrupt(format string, args ...any) error {
	return fmt.Errorf("%w: %s", ErrCorrupt, fmt.Sprintf(format, args...))
}

// Batch is one encoded record batch. Its accessors need at least HeaderSize bytes, which Cut and
// Validate ensure.
type Batch []byte

// Cut splits the records field of a Produce request or a Fetch response after its first batch. It
// checks only the magic and the length.
func Cut(data []byte) (b Batch, rest []byte, err error) {
	switch {
	case len(data) > magicAt && data[magicAt] < magic:
		return nil, nil, ErrOldMagic
	case len(data) < HeaderSize:
		return nil, nil, corrupt("its %d bytes are less than a header", len(data))
	case data[magicAt] != magic:
		return nil, nil, corrupt("its magic byte is %d", data[magicAt])
	}
	size := leaderEpochAt + int64(Batch(data).int32(lengthAt))
	if size < HeaderSize || size > int64(len(data)) {
		return nil, nil, corrupt("it declares %d bytes but has %d", size, len(data))
	}
	return data[:size:size], data[size:], nil
}

func (b Batch) int32(at int) int32 { return int32(binary.BigEndian.Uint32(b[at:])) }
func (b Batch) int64(at int) int64 { return int64(binary.BigEndian.Uint64(b[at:])) }
func (b Batch) attributes() byte   { return b[attributesAt+1] }

// BaseOffset returns the offset of the first record. It is meaningless in a stored batch.
func (b Batch) BaseOffset() int64 { return b.int64(0) }

// NextOffset returns the offset after the batch. It is meaningless in a stored batch.
func (b Batch) NextOffset() int64 { return b.BaseOffset() + int64(b.int32(lastDeltaAt)) + 1 }

// Span returns the number of offsets up to the last record. After compaction, that can exceed Count.
func (b Batch) Span() uint64 { return uint64(b.int32(lastDeltaAt)) + 1 }

// Codec returns the compression of the records.
func (b Batch) Codec() entries.Codec { return entries.Codec(b.attributes() & codecMask) }

// Count returns the number of records.
func (b Batch) Count() int { return int(b.int32(countAt)) }

// MaxTimestamp returns the latest timestamp of a record, in Unix milliseconds.
func (b Batch) MaxTimestamp() int64 { return b.int64(maxTimestampAt) }

// ProducerID returns a negative number unless the producer is idempotent.
func (b Batch) ProducerID() int64 { return b.int64(producerIDAt) }

// Epoch returns the producer's epoch.
func (b Batch) Epoch() int16 { return int16(binary.BigEndian.Uint16(b[epochAt:])) }

// Sequence returns the producer's sequence number for the first record.
func (b Batch) Sequence() int32 { return b.int32(sequenceAt) }

// idempotentMark is the leader epoch of a stored batch that has a producer ID, but belongs to no transaction.
const idempotentMark = 0x4964656d // "Idem"

// MayBeTransactional reports whether a stored batch may belong to a transaction. Up to data format 8, that is true of
// every batch with a producer ID.
func (b Batch) MayBeTransactional() bool {
	return b.ProducerID() >= 0 && b.int32(leaderEpochAt) != idempotentMark
}

func (b Batch) checksum() uint32 { return crc32.Checksum(b[attributesAt:], castagnoli) }

// seal sets the maximum timestamp, and then the CRC.
func (b Batch) seal(maxTimestamp int64) {
	binary.BigEndian.PutUint64(b[maxTimestampAt:], uint64(maxTimestamp))
	binary.BigEndian.PutUint32(b[crcAt:], b.checksum())
}

// SetAppendTime gives all records the timestamp ms, of the type LogAppendTime.
func (b Batch) SetAppendTime(ms int64) {
	b[attributesAt+1] |= appendTimeBit
	b.seal(ms)
}

// Info describes a valid batch.
type Info struct {
	Count         uint32 // at least 1
	MaxTimestamp  int64
	MaxValueSize  int   // of the largest value, uncompressed
	ProducerID    int64 // negative unless the producer is idempotent
	Epoch         int16
	Sequence      int32
	Transactional bool
	HasNullKey    bool
}

// Validate verifies that b is exactly one batch that a stream can store and that every reader can
// decode. It decompresses the records once, and may wait for other decompressions to finish first.
//
// Some clients do not set the maximum timestamp in the header. Like Kafka, Validate then corrects it
// and the CRC in place, so that a search by time can rely on the header of a stored batch. It also clears the
// transactional bit, because the broker hides aborted batches, and consumers must not wait for control batches.
// MayBeTransactional uses the leader epoch instead, which readers replace.
func Validate(b Batch) (Info, error) {
	_, rest, err := Cut(b)
	switch {
	case err != nil:
		return Info{}, err
	case len(rest) > 0:
		return Info{}, corrupt("%d bytes follow it", len(rest))
	case b.checksum() != uint32(b.int32(crcAt)):
		return Info{}, corrupt("its CRC does not match")
	case b.attributes()&controlBit != 0 || b.attributes()&transactionalBit != 0 && b.ProducerID() < 0:
		return Info{}, ErrTransactional
	case b.Count() <= 0 || int(b.int32(lastDeltaAt)) != b.Count()-1:
		return Info{}, invalid("it declares %d records and the last offset delta %d", b.Count(), b.int32(lastDeltaAt))
	case b.ProducerID() >= 0 && (b.Epoch() < 0 || b.Sequence() < 0):
		return Info{}, invalid("it has a producer ID, but the epoch %d and the sequence number %d", b.Epoch(), b.Sequence())
	}
	info := Info{Count: uint32(b.Count()), MaxTimestamp: math.MinInt64, ProducerID: b.ProducerID(), Epoch: b.Epoch(),
		Sequence: b.Sequence(), Transactional: b.attributes()&transactionalBit != 0}
	if err := b.uncompressed(func(data []byte) error { return b.checkRecords(data, &info) }); err != nil {
		return Info{}, err
	}
	if info.MaxTimestamp != b.MaxTimestamp() || info.Transactional {
		b[attributesAt+1] &^= transactionalBit
		b.seal(info.MaxTimestamp)
	}
	if info.Transactional {
		binary.BigEndian.PutUint32(b[leaderEpochAt:], math.MaxUint32)
	} else if info.ProducerID >= 0 {
		binary.BigEndian.PutUint32(b[leaderEpochAt:], idempotentMark)
	}
	return info, nil
}

// checkRecords verifies the uncompressed records of b, and sets the maxima in info.
func (b Batch) checkRecords(data []byte, info *Info) error {
	var r Record
	for i, c, count := 0, b.cursor(data), b.Count(); ; i++ {
		switch i = c.skipSmall(i, count, info); {
		case i == count && c.at == len(data):
			return nil
		case i == count:
			return invalid("it declares %d records, but %d more bytes follow them", count, len(data)-c.at)
		case c.at == len(data):
			return invalid("it declares %d records but has %d", count, i)
		case !c.next(&r) || !r.hasValidHeaders():
			return invalid("the fields of record %d do not match its size", i)
		case r.OffsetDelta != i:
			return invalid("record %d has the offset delta %d", i, r.OffsetDelta)
		}
		info.HasNullKey = info.HasNullKey || r.Key == nil
		info.MaxTimestamp, info.MaxValueSize = max(info.MaxTimestamp, r.Timestamp), max(info.MaxValueSize, len(r.Value))
	}
}

// uncompressed passes the uncompressed records to use, and returns its result.
func (b Batch) uncompressed(use func(data []byte) error) error {
	switch c := b.Codec(); {
	case c == entries.None:
		return use(b[HeaderSize:])
	case c > entries.Zstd:
		return ErrUnknownCodec
	}
	switch err := entries.DecompressKafka(b.Codec(), b[HeaderSize:], use); {
	case err == nil, errors.Is(err, ErrCorrupt):
		return err
	case errors.Is(err, entries.ErrTooLarge):
		return ErrTooLarge
	default:
		return corrupt("%v", err)
	}
}

// Records calls visit for each record in order, until visit returns false. It fails only for a batch
// that would not pass Validate. The slices of a record are valid only until visit returns, unless the
// batch is not compressed.
//
// visit runs while Records holds one of the process's few decompression slots. It must therefore
// neither block nor decompress.
func (b Batch) Records(visit func(r Record) bool) error {
	if len(b) < HeaderSize {
		return corrupt("its %d bytes are less than a header", len(b))
	}
	return b.uncompressed(func(data []byte) error {
		var r Record
		for i, c := 0, b.cursor(data); i < b.Count(); i++ {
			if !c.next(&r) {
				return corrupt("the fields of record %d do not match its size", i)
			}
			if !visit(r) {
				break
			}
		}
		return nil
	})
}

// AppendStored appends a stored batch to a Fetch response, with the offset that the stream has given
// to its first record, and without a leader epoch. The CRC covers neither field.
func AppendStored(dst []byte, b Batch, offset uint64) []byte {
	start := len(dst)
	dst = append(dst, b...)
	binary.BigEndian.PutUint64(dst[start:], offset)
	binary.BigEndian.PutUint32(dst[start+leaderEpochAt:], math.MaxUint32)
	return dst
}
