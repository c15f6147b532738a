package stream

import (
	"encoding/binary"
	"math"
	"slices"
	"time"
)

// A stream that has lost its newest messages must not use their offsets again, or a consumer that has read those would
// skip the new messages. It cannot know how many they were, so it jumps to an offset that the clock chooses. The jump
// is one batch of FormatJump, which readers pass like a gap. Its offsets never had a message, and count nowhere.

// MinJump is the least number of offsets in a jump.
const MinJump = 1 << 32

// JumpFrom returns the jump of a stream that ends at end. Its End is the Unix time in microseconds, so it exceeds the
// offsets of every other copy of the stream that has had under a million messages per second since its own jump. It is
// also below 2^53, which JavaScript needs.
func JumpFrom(end uint64, now time.Time) Range {
	return Range{end, max(end+MinJump, uint64(max(now.UnixMicro(), 0)))}
}

// jumpSize is the size of the data of a FormatJump: its first offset and its end.
const jumpSize = 8 + 8

// JumpBatch returns the batch of a jump. To the message store it is a single message, at the jump's last offset.
func JumpBatch(j Range, ms int64) Batch {
	data := binary.LittleEndian.AppendUint64(binary.LittleEndian.AppendUint64(nil, j.First), j.End)
	return Batch{Offset: j.End - 1, Time: ms, Count: 1, Format: FormatJump, Data: data}
}

func decodeJump(data []byte) Range {
	return Range{binary.LittleEndian.Uint64(data), binary.LittleEndian.Uint64(data[8:])}
}

func (r *Record) isJump() bool {
	return r.IsBatch && len(r.Body) == jumpSize && len(r.Props) > 0 && Format(r.Props[0]) == FormatJump
}

// end returns the offset after the record's last message.
func (r *Record) end() uint64 {
	if r.isJump() {
		return decodeJump(r.Body).End
	}
	return r.Offset + uint64(r.Count)
}

// placeJump returns a jump's record at the first offset of the jump that the Store retains. s.mu must be held.
func (s *Store) placeJump(r Record) Record {
	if r.Offset = decodeJump(r.Body).First; s.end == s.start {
		r.Offset = max(r.Offset, s.start)
	}
	return r
}

// Jumps lists the jumps of a stream in ascending order. It is immutable.
type Jumps []Range

// With returns the jumps and j.
func (all Jumps) With(j Range) Jumps { return insert(slices.Clone(all), j) }

// After returns the jumps that end after offset.
func (all Jumps) After(offset uint64) Jumps { return endingAfter(all, offset) }

// FirstOf returns the first offset of the record that the message store has at offset; see JumpBatch.
func (all Jumps) FirstOf(offset uint64) uint64 {
	if next := all.After(offset); len(next) > 0 {
		return min(offset, next[0].First)
	}
	return offset
}

// Messages returns how many offsets from first to end belong to no jump.
func (all Jumps) Messages(first, end uint64) uint64 {
	n := end - min(first, end)
	for _, j := range all {
		from := max(first, j.First)
		n -= max(from, min(end, j.End)) - from
	}
	return n
}

// RunBefore returns the last run of offsets below end that belong to no jump.
func (all Jumps) RunBefore(end uint64) Range {
	for _, j := range slices.Backward(all) {
		if j.End < end {
			return Range{j.End, end}
		}
		end = min(end, j.First)
	}
	return Range{End: end}
}

// Back returns the offset from which count messages precede end, or 0.
func (all Jumps) Back(end, count uint64) uint64 {
	for {
		run := all.RunBefore(end)
		if size := run.End - run.First; size >= count || run.First == 0 {
			return run.End - min(size, count)
		}
		end, count = run.First, count-(run.End-run.First)
	}
}

// standIn returns a batch without messages for the first offsets of r. It has the given format unless r starts in a
// jump, for which that format would need a million batches.
func (all Jumps) standIn(r Range, format Format, ms int64) Batch {
	if next := all.After(r.First); len(next) > 0 && next[0].First <= r.First {
		b := JumpBatch(Range{r.First, min(r.End, next[0].End)}, ms)
		b.Offset = r.First
		return b
	} else if len(next) > 0 {
		r.End = min(r.End, next[0].First)
	}
	return Batch{Offset: r.First, Time: ms, Count: uint32(min(r.End-r.First, math.MaxInt32)), Format: format}
}

// Jumps returns the jumps that the owner has reported, as outcomes.
func (s *Store) Jumps() Jumps {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.jumps
}

// FindJumps returns the readable jumps in the local files. It needs one read for every MinJump offsets outside them,
// and does not call the owner.
func (s *Store) FindJumps() (all Jumps) {
	segments, _ := s.Layout()
	var buf []byte
	for _, g := range segments {
		for offset := g.Start; g.End-g.Start >= MinJump && offset < g.End; offset += MinJump {
			p, _ := s.readFiles(offset, g.End, &buf) // a page has no batches after an error
			for b := range p.Batches() {
				if b.Format == FormatJump {
					all, offset = all.With(decodeJump(b.Data)), b.End()-1
				}
			}
		}
	}
	return all
}
