package bench

import (
	"encoding/binary"
	"errors"
	"fmt"

	sp "github.com/leveretmq/leveret/protocol/streamproto/wire"
)

// The start of an AMQP 1.0 data section, up to its length of four bytes or one byte.
const (
	dataSection32 = "\x00\x53\x75\xb0"
	dataSection8  = "\x00\x53\x75\xa0"
)

const (
	sectionHeaderBytes = len(dataSection32) + 4
	publishHeaderBytes = sp.HeaderSize + 1 + 4 // up to the first entry: the publisher ID and the count
	entryHeaderBytes   = 8 + 4                 // the publishing ID and the size
)

// A streamEncoder encodes the Publish frames of one producer. Successive frames go to the producer's
// streams round-robin, and a stream's index is its publisher ID. Publishing IDs count across all
// streams, so that they are the tags of the producer's window.
type streamEncoder struct {
	stamp     stamp
	entry     []byte // one encoded entry, whose ID and stamp change
	batchSize int
	seqs      []uint64 // the number of messages published to each stream
	lastID    uint64
	buf       []byte
}

func newStreamEncoder(o *options, s stamp, streams int, frameMax uint32) (*streamEncoder, error) {
	size := o.Load.Size
	e := &streamEncoder{stamp: s, batchSize: o.Stream.BatchSize, seqs: make([]uint64, streams)}
	limit := int(minLimit(frameMax, maxTemplateBytes))
	e.batchSize = min(e.batchSize, (limit-publishHeaderBytes)/(entryHeaderBytes+sectionHeaderBytes+size))
	if e.batchSize < 1 {
		return nil, fmt.Errorf("--size %d: a message does not fit into a frame of %d bytes", size, limit)
	}
	e.entry = binary.BigEndian.AppendUint32(make([]byte, 8), uint32(sectionHeaderBytes+size))
	e.entry = binary.BigEndian.AppendUint32(append(e.entry, dataSection32...), uint32(size))
	for i := range size {
		e.entry = append(e.entry, byte('a'+i%26))
	}
	return e, nil
}

// nextBatch encodes up to n messages, like template.nextBatch.
func (e *streamEncoder) nextBatch(n int, now int64) (data []byte, count int) {
	e.buf, e.stamp.time = e.buf[:0], now
	for count < n && len(e.buf) < batchBytes {
		k, stream := min(n-count, e.batchSize), e.stamp.stream
		start := len(e.buf)
		e.buf = sp.Begin(e.buf, sp.Publish, 1).Uint8(uint8(stream)).Count(k).End()
		for range k {
			at := len(e.buf)
			e.buf = append(e.buf, e.entry...)
			e.lastID++
			binary.BigEndian.PutUint64(e.buf[at:], e.lastID)
			if body := e.buf[at+entryHeaderBytes+sectionHeaderBytes:]; len(body) >= stampSize {
				e.stamp.seq = e.seqs[stream]
				e.stamp.put(body)
			}
			e.seqs[stream]++
		}
		binary.BigEndian.PutUint32(e.buf[start:], uint32(len(e.buf)-start-4))
		e.stamp.stream = (stream + 1) % uint16(len(e.seqs))
		count += k
	}
	return e.buf, count
}

// declarePublishers implements open for the stream protocol.
func (p *producer) declarePublishers(o *options, pl *plan, i int) error {
	keys := pl.producerKeys(i, o.Load.Producers)
	e, err := newStreamEncoder(o, stamp{run: pl.run, producer: uint16(i)}, len(keys), p.conn.frameMax)
	if err != nil {
		return err
	}
	for id, key := range keys {
		name := pl.keys[key]
		declare := beginRequest(sp.DeclarePublisher).Uint8(uint8(id)).Text("").Text(name)
		if _, err := p.conn.request(declare); err != nil {
			return fmt.Errorf("stream %q: %w", name, err)
		}
	}
	p.nextBatch, p.seqs, p.window = e.nextBatch, e.seqs, newWindow(o.Load.Confirm)
	p.conn.scan.before, p.conn.scan.after = p.beforeRead, p.afterRead
	return nil
}

// readStreamConfirms implements read for the stream protocol. The caller holds mu.
func (p *producer) readStreamConfirms() error {
	for {
		key, d, err := p.conn.receiveCommand()
		switch {
		case errors.Is(err, errClosed):
			return nil
		case err != nil:
		case key == sp.PublishConfirm:
			err = p.handleStreamConfirm(d)
		case key == sp.PublishError:
			d.Raw(1 + 4) // the publisher ID and the count
			id := d.Uint64()
			err = fmt.Errorf("publish %d: %w", id, codeError(d.Code()))
		}
		if err != nil {
			return err
		}
	}
}

func (p *producer) handleStreamConfirm(d *sp.Decoder) error {
	d.Uint8() // the publisher ID
	ids := d.Raw(8 * int(d.Uint32()))
	if d.Finish() != nil {
		return fmt.Errorf("the broker sent an invalid confirm: %w", d.Err())
	}
	for len(ids) > 0 {
		// Consecutive IDs from the oldest unconfirmed one are settled together, which is faster.
		first, n := binary.BigEndian.Uint64(ids), 1
		isOldest := first == p.window.low.Load()
		for isOldest && 8*n < len(ids) && binary.BigEndian.Uint64(ids[8*n:]) == first+uint64(n) {
			n++
		}
		settled, err := p.window.settle(first+uint64(n-1), n > 1, p.now, &p.latency)
		if err != nil {
			return err
		}
		if settled != uint64(n) {
			return fmt.Errorf("the broker confirmed one of the publishes %d to %d twice", first, first+uint64(n-1))
		}
		ids = ids[8*n:]
	}
	p.frames.Add(1)
	p.wakePublisher()
	return nil
}
