package persistence

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/leveretmq/leveret/internal/stream"
)

// Checker verifies the records' own checksums in the files of one backup, in the order of the backup. The checksums of
// the manifest cannot do that, because they are computed from the same bytes. The zero value is ready for use.
type Checker struct {
	// OnAttribute, unless nil, gets the attribute of each intact store record that has no message.
	OnAttribute func(group uint64, flags uint8, attr []byte)
	// Meta has the intact entries of the metadata file.
	Meta []Change
	// Streams has what the files of each stream hold, by its ID.
	Streams map[uint64]*CheckedStream

	found   []Corruption // of whole files, and of batches that recovery would refuse or drop
	records orphans      // the corrupt store records that no later record has removed
	buf     []byte
}

// Corruption is a place in a backup that a restored node could not read.
type Corruption struct {
	CorruptionError
	Group uint64 // 0 if unknown
}

// CheckedStream has the offsets that a stream's files claim to hold, and those that are intact.
type CheckedStream struct{ Claimed, Intact stream.Ranges }

// Corruptions returns all findings except the corrupt chunks of streams, which only the caller can judge. It omits the
// records of messages that have left their queues, and of those that a stream's file has.
func (c *Checker) Corruptions() []Corruption {
	all := slices.Clone(c.found)
	for _, group := range slices.Sorted(maps.Keys(c.records.groups)) {
		records := c.records.groups[group]
		for _, index := range slices.Sorted(maps.Keys(records)) {
			own := stream.Ranges{{First: index - 1, End: index}}
			if s := c.Streams[group]; s == nil || index == 0 || len(own.Without(s.Intact...)) > 0 {
				at := records[index].pos
				all = append(all, Corruption{CorruptionError{segmentName(segmentOf(at)), int64(offsetOf(at)),
					"a record is corrupt"}, group})
				break
			}
		}
	}
	return all
}

func (c *Checker) add(file string, at int64, group uint64, reason string) {
	c.found = append(c.found, Corruption{CorruptionError{file, at, reason}, group})
}

// file checks an entry of a backup, and reads all of it. It returns only I/O errors.
func (c *Checker) file(name string, size int64, r io.Reader) error {
	_, base, _ := strings.Cut(name, "/")
	if id, first, ok := parseStreamName(base); ok {
		return c.streamFile(id, first, size, r)
	}
	whole := bytes.NewBuffer(c.buf[:0])
	whole.Grow(int(min(size, defaultSegmentSize)) + bytes.MinRead) // the size of a truncated entry can be anything
	if _, err := whole.ReadFrom(r); err != nil {
		return err
	}
	if number, _, ok := parseName(base); ok {
		c.buf = whole.Bytes()
		return c.segment(number, bufferFile{b: bytes.NewReader(c.buf)}, size)
	}
	c.buf = nil
	c.meta(whole.Bytes())
	return nil
}

// bufferFile is a File that can only be read.
type bufferFile struct {
	File
	b *bytes.Reader
}

func (f bufferFile) ReadAt(p []byte, off int64) (int, error) { return f.b.ReadAt(p, off) }

// meta checks a metadata file, and keeps b.
func (c *Checker) meta(b []byte) {
	var corruption string
	if c.Meta, corruption = readMeta(b); corruption != "" {
		c.add(metaName, 0, 0, corruption)
	}
}

// segment checks the first size bytes of a file as a segment without holes.
func (c *Checker) segment(number uint64, file File, size int64) error {
	header, err := readPadded(file, 0, segHeaderSize)
	if err != nil {
		return err
	}
	salt, reason := parseSegmentHeader(header[:min(size, segHeaderSize)], number)
	if reason != "" {
		c.add(segmentName(number), 0, 0, reason)
		return nil
	}
	s := recoveredSegment{segment: &segment{number: number, salt: salt, size: size}, file: file}
	sc := segmentScanner{readWindow: readWindow{file: file, size: size}, number: number, salt: salt}
	sealed, err := s.readFooter()
	if err == nil && !sealed {
		err = sc.run()
		s.footerBuf = sc.footer.buf
	}
	if err == nil {
		err = c.listedRecords(&sc, s.footerBuf)
	}
	if err != nil || sealed || int64(sc.end) == size {
		return err
	}
	return c.invalidBatch(&sc)
}

// listedRecords checks the store records of a footer. Recovery takes everything else from the footer itself.
func (c *Checker) listedRecords(sc *segmentScanner, footer []byte) error {
	var h recordHeader
	for f := newFooterReader(footer); ; {
		off, more, err := f.read(&h)
		if err != nil {
			c.add(segmentName(sc.number), 0, 0, err.Error())
		}
		switch {
		case !more:
			return nil
		case h.kind != kindStore && c.records.groups != nil:
			c.records.apply(&h)
		case h.kind == kindStore && h.flags&FlagVolatile == 0:
			if err := c.record(sc, off, &h); err != nil {
				return err
			}
		}
	}
}

func (c *Checker) record(sc *segmentScanner, off uint32, h *recordHeader) error {
	b, err := sc.at(int64(off), int(h.length)+int(h.size))
	if err != nil {
		return err
	}
	_, corruption := payloadOf(b, h.size)
	if corruption != nil || c.records.groups != nil {
		h.eachRef(func(group, index uint64) {
			if delete(c.records.groups[group], index); corruption != nil { // a later copy replaces a record
				c.records.put(group, index, location{pos: position(sc.number, off)})
			}
		})
	}
	if corruption == nil && h.size <= 4 && len(h.attr) > 0 && c.OnAttribute != nil {
		c.OnAttribute(h.group, h.flags, h.attr)
	}
	return nil
}

// invalidBatch reports the batch at which a scan has ended, with the queue of its first corrupt message.
func (c *Checker) invalidBatch(sc *segmentScanner) error {
	var h recordHeader
	for off := sc.end; ; off += h.length + h.size {
		b, err := sc.readHeader(off)
		if err != nil {
			return err
		}
		if parseRecordHeader(b, &h) != nil || h.kind == kindCommit {
			c.add(segmentName(sc.number), int64(off), 0, "a record or the footer is corrupt")
			return nil
		}
		if sum, err := sc.checksumRange(int64(off)+int64(h.length), int64(h.size)); err != nil || sum != h.payloadSum {
			c.add(segmentName(sc.number), int64(off), h.group, "a record is corrupt")
			return err
		}
	}
}

// streamFile checks the chunks of a stream's file. After a corrupt chunk header it continues at the next valid one.
func (c *Checker) streamFile(id, first uint64, size int64, from io.Reader) error {
	if c.Streams == nil {
		c.Streams = map[uint64]*CheckedStream{}
	}
	if c.Streams[id] == nil {
		c.Streams[id] = &CheckedStream{}
	}
	s, r := c.Streams[id], bufio.NewReader(from)
	header, _ := r.Peek(streamHeaderSize) // an error recurs below
	if !validStreamHeader(header, id, first) {
		c.add(streamName(id, first), 0, id, "invalid stream file header")
	}
	var chunk streamChunk
	next, chunks, skipped := first, int64(0), int64(0)
	for at, step := int64(0), int64(streamHeaderSize); ; {
		n, err := r.Discard(int(max(min(step, size-at-sealTrailerSize), 0)))
		at, skipped = at+int64(n), skipped+int64(n)
		b, _ := r.Peek(r.Size())
		if err != nil || size-at <= sealTrailerSize {
			if seal, ok := parseSeal(b, size); ok {
				next = max(next, seal.next)
			} else if skipped > chunks*sealEntrySize+sealExtraSize && size > at { // more than a corrupt seal
				next++
			}
			s.Claimed = s.Claimed.With(stream.Range{First: first - 1, End: next - 1})
			_, rest := io.Copy(io.Discard, r)
			return errors.Join(err, rest)
		}
		if !chunk.parse(b, size-at-chunkHeaderSize) || chunk.first < next {
			if step = int64(bytes.Index(b[min(1, len(b)):], chunkMagicBytes)) + 1; step == 0 {
				step = max(int64(len(b)-len(chunkMagicBytes)), 1)
			}
			continue
		}
		length := chunkHeaderSize + int(chunk.length)
		c.buf = slices.Grow(c.buf[:0], length)[:length]
		if _, err := io.ReadFull(r, c.buf); err != nil {
			return err
		}
		if checksum(c.buf[chunkHeaderSize:]) == chunk.sum {
			s.Intact = s.Intact.With(stream.Range{First: chunk.first - 1, End: chunk.next() - 1})
		}
		at, step, next, chunks, skipped = at+int64(length), 0, chunk.next(), chunks+1, 0
	}
}

var chunkMagicBytes = binary.LittleEndian.AppendUint32(nil, chunkMagic) // read-only
