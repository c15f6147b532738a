package stream

import (
	"encoding/binary"

	"github.com/leveretmq/leveret/internal/stream/entries"
)

// Replicas compact at different times, so they divide the same offsets into different batches: gaps merge, and a
// FormatEntries batch splits where it loses messages. A FormatKafka batch keeps its range until it has no record left.

// Split passes the runs of messages that keep selects from a FormatEntries batch to emit, each as a batch that is valid
// during the call. The slices of the last one stay valid. keep gets the position in b, and must not block.
func (b *Batch) Split(keep func(delta int) bool, z *entries.Compressor, emit func(*Batch)) error {
	run := Batch{Time: b.Time, Format: FormatEntries}
	finish := func() {
		if run.Count > 0 {
			emit(&run)
		}
		run.Count, run.Entries, run.Filters, run.Data = 0, 0, run.Filters[:0], run.Data[:0]
	}
	for i, next, data := 0, 0, b.Data; ; i++ {
		e, size, ok := entries.Cut(data)
		if !ok {
			finish()
			return nil
		}
		add := func(delta, count int, entry []byte) {
			if offset := b.Offset + uint64(delta); offset != run.End() {
				finish()
				run.Offset = offset
			}
			run.Count, run.Entries, run.Data = run.Count+uint32(count), run.Entries+1, append(run.Data, entry...)
			if len(b.Filters) > 0 {
				run.Filters = binary.LittleEndian.AppendUint64(run.Filters, b.Filter(i))
			}
		}
		kept := 0
		for j := range e.Count {
			if keep(next + j) {
				kept++
			}
		}
		if kept == e.Count {
			add(next, e.Count, data[:size])
		} else if kept > 0 {
			if err := splitEntry(e, next, keep, z, add); err != nil {
				return err
			}
		}
		next, data = next+e.Count, data[size:]
	}
}

// splitEntry calls add with a sub-batch for each run of the messages that keep selects from e, which starts at first.
func splitEntry(e entries.Entry, first int, keep func(int) bool, z *entries.Compressor,
	add func(delta, count int, entry []byte)) error {
	var kept []byte
	end := first
	if err := e.Messages(func(encoded []byte) {
		if end++; keep(end - 1) {
			kept = append(binary.BigEndian.AppendUint32(kept, uint32(len(encoded))), encoded...)
		}
	}); err != nil {
		return err
	}
	for at := first; at < end; at++ {
		from, size := at, 0
		for ; at < end && keep(at); at++ {
			size += 4 + int(binary.BigEndian.Uint32(kept[size:]))
		}
		if at > from {
			add(from, at-from, z.AppendPart(nil, e, at-from, kept[:size]))
			kept = kept[size:]
		}
	}
	return nil
}

// appendRest appends the part of r from the Store's end on, if a catch-up may have copied its start from a replica that
// has split it. s.mu must be held.
func (s *Store) appendRest(r *Record) (ok bool) {
	b, have := Batch{Offset: r.Offset}, int(s.end-r.Offset)
	if r.Time != s.newest || b.decode(appendRecord(nil, r)) == 0 || b.Format != FormatEntries {
		return false
	}
	err := b.Split(func(delta int) bool { return delta >= have }, new(entries.Compressor),
		func(rest *Batch) { s.appendLocked(rest.Record(nil)) })
	return err == nil && s.end == b.End()
}

// clipGap makes a page that starts with a gap or a jump start at offset, in place. Readers thus get consecutive pages
// even if gaps are merged between two reads.
func (p Page) clipGap(offset uint64) Page {
	switch b := (Batch{Offset: p.Offset}); {
	case p.Offset >= offset || b.decode(p.Data) == 0:
	case b.Format == FormatJump:
		p.Offset = offset
	case b.Format == FormatGap:
		var header [batchHeaderSize]byte
		p.Offset, b.Count = offset, uint32(b.End()-offset)
		gap := b.Record(header[:])
		appendRecord(p.Data[:0], &gap)
	}
	return p
}
