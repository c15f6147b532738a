package history

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"slices"
	"sort"

	"github.com/leveretmq/leveret/internal/stream"
	"github.com/leveretmq/leveret/queue"
)

// A run is complete at either of these sizes. They bound the memory of the incomplete run (2 to 7 MiB), and
// how much of the stream a node reads again after a restart.
const (
	runOffsetBits = 17
	maxRunOffsets = 1 << runOffsetBits
	maxRunBytes   = 256 << 20
	maxRunEntries = 3 * maxRunOffsets // for the ID, the key and the trace ID
)

// An entry holds the upper bits of the hash of an ID, key or trace ID, and in the lower runOffsetBits the distance of
// the message from the start of its run.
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

// openRun is a run under construction. Its slices are by ascending offset. They are only appended to, so searches can
// share their arrays.
type openRun struct {
	span
	entries  []entry
	tasks    []taskHash // by distance; 0 or missing for a message that decides no task
	failures []failure
	bytes    int
}

func (r *openRun) isComplete() bool { return r.end-r.start >= maxRunOffsets || r.bytes >= maxRunBytes }

// add extends the run by the batch that follows it.
func (r *openRun) add(b *stream.Batch) {
	r.end, r.bytes = b.End(), r.bytes+len(b.Data)
	props := propertiesOf(b)
	h := headOf(props)
	if h.result == nil && h.id == nil {
		return
	}
	distance, first := b.Offset-r.start, len(r.entries)
	for _, term := range [...][]byte{h.id, h.key, TraceID(props)} {
		if e := hashID(term) | entry(distance); len(term) > 0 && !slices.Contains(r.entries[first:], e) {
			r.entries = append(r.entries, e)
		}
	}
	var task taskHash
	if len(h.id) > 0 && decides(string(h.result)) {
		task = hashTask(h.queue, h.id)
		r.tasks = append(append(r.tasks, make([]taskHash, int(distance)-len(r.tasks))...), task)
	}
	if h.result != nil && IsFailure(string(h.result)) {
		c := queue.MessageContent(b)
		o, _ := ParseOutcome(props)
		r.failures = append(r.failures, failure{task, GroupOf(&c, &o), hashQueue(o.Queue), uint32(distance)})
	}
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
	nameFormat = "%016x-%016x-%016x" // the stream's ID, and the run's start and end
	idsSuffix  = ".ids"
)

var errCorrupt = errors.New("the file is corrupt")

func fileName(id uint64, run span) string {
	return fmt.Sprintf(nameFormat, id, run.start, run.end) + idsSuffix
}

// parseFileName parses the name of either file of a run.
func parseFileName(name string) (id uint64, run span, ok bool) {
	_, err := fmt.Sscanf(name, nameFormat, &id, &run.start, &run.end)
	return id, run, err == nil && (name == fileName(id, run) || name == failuresName(id, run)) && run.start < run.end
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

// maxBucketsPerRead lets a search for many IDs share reads, because each read opens the file.
const maxBucketsPerRead = 32

// readEntries returns the entries of a file that have one of the hashes, which must be sorted. It reuses *buf.
func readEntries(dir Directory, name string, hashes []entry, buf *[]byte) (found []entry, err error) {
	header, err := readHeader(dir, name)
	for len(hashes) > 0 && err == nil {
		first := hashes[0].bucket()
		count := sort.Search(len(hashes), func(i int) bool { return hashes[i].bucket() >= first+maxBucketsPerRead })
		*buf, err = readBuckets(dir, name, header, first, hashes[count-1].bucket(), *buf)
		all := *buf
		at := func(n int) entry { return entry(binary.LittleEndian.Uint64(all[8*n:])) }
		for _, hash := range hashes[:count] {
			n := sort.Search(len(all)/8, func(n int) bool { return at(n) >= hash })
			for ; n < len(all)/8 && at(n).hash() == hash; n++ {
				found = append(found, at(n))
			}
		}
		hashes = hashes[count:]
	}
	return found, err
}

// readBuckets reads and verifies the entries of the buckets from first to last. It reuses buf.
func readBuckets(dir Directory, name string, header []byte, first, last int, buf []byte) ([]byte, error) {
	start := func(bucket int) int64 { // in bytes, from the first entry
		if bucket == 0 {
			return 0
		}
		return 8 * int64(binary.LittleEndian.Uint32(header[tableAt+8*(bucket-1):]))
	}
	from, to := start(first), start(last+1)
	if from > to || to > 8*maxRunEntries {
		return nil, errCorrupt
	}
	buf = slices.Grow(buf[:0], int(to-from))[:to-from]
	if err := dir.ReadAt(name, buf, int64(headerSize)+from); err != nil {
		return nil, err
	}
	for bucket := first; bucket <= last; bucket++ {
		begin, end, sum := start(bucket), start(bucket+1), binary.LittleEndian.Uint32(header[tableAt+8*bucket+4:])
		if begin > end || end > to || checksum(buf[begin-from:end-from]) != sum {
			return nil, errCorrupt
		}
	}
	return buf, nil
}
