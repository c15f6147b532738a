package history

import (
	"encoding/binary"
	"errors"
	"math/bits"
	"slices"
	"strings"

	"github.com/leveretmq/leveret/queue/selector"
)

// A failure is unresolved if no later entry decides the same task. The second file of a run lists the failures that
// the run itself leaves unresolved, and the offsets of the earlier ones that it supersedes. Both are final once the
// run is complete, so the file never changes, and a search needs no state besides the incomplete run.

// taskHash identifies a queue and an ID. It is 0 for a message without an ID.
type taskHash uint64

func hashTask(queue, id []byte) taskHash {
	return max(taskHash(selector.Hash(id)^bits.RotateLeft64(selector.Hash(queue), 17)), 1)
}

func hashQueue(name string) uint32 { return uint32(selector.Hash([]byte(name))) }

// failure is what the index knows about a failed message.
type failure struct {
	task     taskHash
	group    Group
	queue    uint32 // see hashQueue
	distance uint32 // from the start of its run
}

// The layout of the file. All numbers are little-endian.
//
//	8 bytes   failuresMagic
//	4+4 bytes the size and the CRC-32 of the superseded offsets
//	4+4 bytes the size and the CRC-32 of the failures
//	4 bytes   the CRC-32 of the above
//	          the superseded offsets in descending order, as uvarints of the distance to the previous one, or to the run
//	          the failures in descending order, each with the fields of the type failure
const (
	failuresMagic      = "LvrtFls1"
	failuresHeaderSize = len(failuresMagic) + 20
	failureSize        = 24
)

func failuresName(id uint64, run span) string {
	return strings.TrimSuffix(fileName(id, run), idsSuffix) + ".failures"
}

// writeFailures writes the second file of a run. A run from the archive gets none, because later runs have been written
// without knowing its failures.
func (s *streamIndex) writeFailures(r *openRun) error {
	if !isLocal(s.store, r.span) {
		return nil
	}
	v := view{contents: contents{store: s.store, tail: *r}, index: s}
	for _, earlier := range s.runs {
		if earlier.end <= r.start {
			v.runs = append(v.runs, earlier)
		}
	}
	var superseded, failures []byte
	previous := r.start
	v.failures(func(offset uint64, f *failure, isResolved bool) bool {
		if offset < r.start && isResolved {
			superseded, previous = binary.AppendUvarint(superseded, previous-offset), offset
		} else if offset >= r.start && !isResolved {
			failures = binary.LittleEndian.AppendUint64(failures, uint64(f.task))
			failures = binary.LittleEndian.AppendUint64(failures, uint64(f.group))
			failures = binary.LittleEndian.AppendUint64(failures, uint64(f.distance)<<32|uint64(f.queue))
		}
		return true
	})
	if slices.ContainsFunc(v.lost, func(r span) bool { return isLocal(s.store, r) }) {
		return errLostFile
	}
	file := []byte(failuresMagic)
	for _, part := range [][]byte{superseded, failures} {
		file = binary.LittleEndian.AppendUint32(file, uint32(len(part)))
		file = binary.LittleEndian.AppendUint32(file, checksum(part))
	}
	file = binary.LittleEndian.AppendUint32(file, checksum(file))
	return s.x.dir.Write(failuresName(s.id, r.span), slices.Concat(file, superseded, failures))
}

// failures calls visit, newest first and until it returns false, with the failures that no complete run supersedes.
// isResolved is set if the incomplete run does.
func (v *view) failures(visit func(offset uint64, f *failure, isResolved bool) bool) {
	var latest map[taskHash]uint64 // the offsets of the incomplete run; most streams never need them
	visitOne := func(start uint64, f *failure) bool {
		if latest == nil {
			latest = make(map[taskHash]uint64, len(v.tail.tasks))
			for distance, task := range v.tail.tasks {
				latest[task] = v.tail.start + uint64(distance)
			}
			delete(latest, 0)
		}
		offset := start + uint64(f.distance)
		return offset < v.retained.start || visit(offset, f, latest[f.task] > offset)
	}
	for i := range slices.Backward(v.tail.failures) {
		if !visitOne(v.tail.start, &v.tail.failures[i]) {
			return
		}
	}
	superseded := offsetSet{}
	var buf []byte
	var f failure
	for _, r := range slices.Backward(v.runs) {
		list, err := readFailures(v.index.x.dir, failuresName(v.index.id, r), r, superseded, &buf)
		if err != nil {
			v.lose(r, isLocal(v.store, r))
		}
		for ; len(list) > 0; list = list[failureSize:] {
			f = failure{taskHash(binary.LittleEndian.Uint64(list)), Group(binary.LittleEndian.Uint64(list[8:])),
				binary.LittleEndian.Uint32(list[16:]), binary.LittleEndian.Uint32(list[20:])}
			if !superseded.has(r.start+uint64(f.distance)) && !visitOne(r.start, &f) {
				return
			}
		}
	}
}

// readFailures adds the offsets that a run supersedes to superseded, and returns the run's encoded failures, or
// nothing if all are superseded. It reuses *buf.
func readFailures(dir Directory, name string, r span, superseded offsetSet, buf *[]byte) ([]byte, error) {
	header := make([]byte, failuresHeaderSize)
	err := dir.ReadAt(name, header, 0)
	field := func(n int) uint32 { return binary.LittleEndian.Uint32(header[len(failuresMagic)+4*n:]) }
	if err != nil || string(header[:len(failuresMagic)]) != failuresMagic ||
		checksum(header[:len(header)-4]) != field(4) {
		return nil, errors.Join(err, errCorrupt)
	}
	read := func(at int, size, sum uint32) ([]byte, error) {
		if *buf = slices.Grow((*buf)[:0], int(size))[:size]; size == 0 {
			return nil, nil
		} else if err := dir.ReadAt(name, *buf, int64(at)); err != nil || checksum(*buf) != sum {
			return nil, errors.Join(err, errCorrupt)
		}
		return *buf, nil
	}
	list, err := read(len(header), field(0), field(1))
	superseded.addDescending(r.start, list)
	if err != nil || superseded.count(r) == int(field(2)/failureSize) {
		return nil, err
	}
	return read(len(header)+int(field(0)), field(2), field(3))
}

// offsetSet is a bitmap of offsets, in pages of maxRunOffsets.
type offsetSet map[uint64]*offsetPage

type offsetPage [maxRunOffsets / 64]uint64

func (s offsetSet) page(offset uint64) *offsetPage {
	if s[offset/maxRunOffsets] == nil {
		s[offset/maxRunOffsets] = new(offsetPage)
	}
	return s[offset/maxRunOffsets]
}

func (p *offsetPage) add(offset uint64) { p[offset%maxRunOffsets/64] |= 1 << (offset % 64) }

// addDescending adds the offsets below start that a file lists.
func (s offsetSet) addDescending(start uint64, list []byte) {
	var page *offsetPage
	for offset := start; len(list) > 0; {
		distance, n := binary.Uvarint(list)
		if n <= 0 {
			return
		}
		if next := offset - distance; page == nil || next/maxRunOffsets != offset/maxRunOffsets {
			page = s.page(next)
		}
		offset, list = offset-distance, list[n:]
		page.add(offset)
	}
}

func (s offsetSet) has(offset uint64) bool {
	page := s[offset/maxRunOffsets]
	return page != nil && page[offset%maxRunOffsets/64]&(1<<(offset%64)) != 0
}

// count returns the number of offsets within a run.
func (s offsetSet) count(r span) (n int) {
	for offset, end := r.start, min(r.end, r.start+maxRunOffsets); offset < end; offset = (offset | 63) + 1 {
		if page := s[offset/maxRunOffsets]; page != nil {
			word := page[offset%maxRunOffsets/64] >> (offset % 64)
			n += bits.OnesCount64(word & (1<<min(end-offset, 64) - 1))
		}
	}
	return n
}
