package history

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"slices"

	"github.com/leveretmq/leveret/internal/stream"
	"github.com/leveretmq/leveret/queue"
)

// A run is complete at either of these sizes. They bound the memory of the incomplete run (1 MiB), and
// how much of the stream a node reads again after a restart.
const (
	runOffsetBits = 17
	maxRunOffsets = 1 << runOffsetBits
	maxRunBytes   = 256 << 20
)

// An entry holds the upper bits of an ID's hash, and in the lower runOffsetBits the distance of the
// message from the start of its run.
type entry uint64

// hashID returns the entry for an ID at distance 0. The multiplication spreads the last bytes of the
// ID, which FNV leaves in the lower bits.
func hashID[T string | []byte](id T) entry {
	return entry(stream.FilterHash(id)*0x9e3779b97f4a7c15) &^ (maxRunOffsets - 1)
}

func (e entry) hash() entry      { return e &^ (maxRunOffsets - 1) }
func (e entry) distance() uint64 { return uint64(e & (maxRunOffsets - 1)) }
func (e entry) bucket() int      { return int(e >> 56) }

// span is the range of offsets from start to end, exclusive.
type span struct{ start, end uint64 }

// openRun is a run under construction.
type openRun struct {
	span
	entries []entry // by ascending offset; only appended to, so searches can share the array
	bytes   int
}

func (r *openRun) isComplete() bool { return r.end-r.start >= maxRunOffsets || r.bytes >= maxRunBytes }

// add extends the run by the batch that follows it.
func (r *openRun) add(b *stream.Batch) {
	if id := idOf(propertiesOf(b)); len(id) > 0 {
		r.entries = append(r.entries, hashID(id)|entry(b.Offset-r.start))
	}
	r.end, r.bytes = b.End(), r.bytes+len(b.Data)
}

// propertiesOf returns the properties of an AMQP 0-9-1 message, and nil for any other batch.
func propertiesOf(b *stream.Batch) []byte {
	if b.Format != stream.FormatMessage {
		return nil
	}
	return queue.MessageContent(b).Props
}

// fingerprint distinguishes a batch from one that had the same offset before a forced recovery.
func fingerprint(b *stream.Batch) uint64 { return uint64(b.Time)<<32 | uint64(checksum(b.Data)) }

func checksum(b []byte) uint32 { return crc32.ChecksumIEEE(b) }

// The file of a run has a header, followed by the sorted entries. All numbers are little-endian.
//
//	8 bytes       fileMagic
//	8 bytes       the fingerprint of the run's last batch
//	256 × 8 bytes for each bucket, the number of entries up to its end, and the CRC-32 of its entries
//	4 bytes       the CRC-32 of the above
const (
	fileMagic  = "LvrtIds1"
	buckets    = 256
	tableAt    = len(fileMagic) + 8
	headerSize = tableAt + 8*buckets + 4
	nameFormat = "%016x-%016x-%016x.ids" // the stream's ID, and the run's start and end
)

var errCorrupt = errors.New("the file is corrupt")

func fileName(id uint64, run span) string { return fmt.Sprintf(nameFormat, id, run.start, run.end) }

func parseFileName(name string) (id uint64, run span, ok bool) {
	_, err := fmt.Sscanf(name, nameFormat, &id, &run.start, &run.end)
	return id, run, err == nil && name == fileName(id, run) && run.start < run.end
}

// encode returns the contents of the run's file. last is the fingerprint of its last batch.
func (r *openRun) encode(last uint64) []byte {
	sorted := slices.Clone(r.entries)
	slices.Sort(sorted)
	file := make([]byte, headerSize, headerSize+8*len(sorted))
	header, n := binary.LittleEndian.AppendUint64(append(file[:0], fileMagic...), last), 0
	for bucket := range buckets {
		from := len(file)
		for ; n < len(sorted) && sorted[n].bucket() == bucket; n++ {
			file = binary.LittleEndian.AppendUint64(file, uint64(sorted[n]))
		}
		header = binary.LittleEndian.AppendUint32(header, uint32(n))
		header = binary.LittleEndian.AppendUint32(header, checksum(file[from:]))
	}
	binary.LittleEndian.PutUint32(file[headerSize-4:], checksum(header))
	return file
}

// readHeader reads and verifies the header of a file.
func readHeader(dir Directory, name string) ([]byte, error) {
	header := make([]byte, headerSize)
	if err := dir.ReadAt(name, header, 0); err != nil {
		return nil, err
	}
	if string(header[:len(fileMagic)]) != fileMagic ||
		checksum(header[:headerSize-4]) != binary.LittleEndian.Uint32(header[headerSize-4:]) {
		return nil, errCorrupt
	}
	return header, nil
}

// readEntries returns the entries of a file that have a hash, by ascending offset.
func readEntries(dir Directory, name string, hash entry) (found []entry, err error) {
	header, err := readHeader(dir, name)
	if err != nil {
		return nil, err
	}
	at, from := tableAt+8*hash.bucket(), uint32(0)
	if hash.bucket() > 0 {
		from = binary.LittleEndian.Uint32(header[at-8:])
	}
	to := binary.LittleEndian.Uint32(header[at:])
	if from > to || to > maxRunOffsets {
		return nil, errCorrupt
	}
	bucket := make([]byte, 8*(to-from))
	if err := dir.ReadAt(name, bucket, int64(headerSize)+8*int64(from)); err != nil {
		return nil, err
	}
	if checksum(bucket) != binary.LittleEndian.Uint32(header[at+4:]) {
		return nil, errCorrupt
	}
	for ; len(bucket) > 0; bucket = bucket[8:] {
		if e := entry(binary.LittleEndian.Uint64(bucket)); e.hash() == hash {
			found = append(found, e)
		}
	}
	return found, nil
}
