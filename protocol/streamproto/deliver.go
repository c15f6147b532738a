package streamproto

import (
	"context"
	"encoding/binary"
	"errors"
	"math"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/message/convert"
	"github.com/leveretmq/leveret/internal/stream"
	"github.com/leveretmq/leveret/internal/stream/entries"
	"github.com/leveretmq/leveret/internal/stream/records"
	"github.com/leveretmq/leveret/protocol/frontend"
	"github.com/leveretmq/leveret/protocol/streamproto/wire"
	"github.com/leveretmq/leveret/queue"
)

const (
	// maxChunkBytes is the size up to which consecutive batches are merged into one chunk.
	maxChunkBytes = 64 << 10
	// maxChunkMillis limits the time between the batches of one chunk, because clients report the
	// chunk's timestamp for all of its messages.
	maxChunkMillis = 1000
	// maxKafkaBytes limits the converted part of one Kafka batch. It is large because the batch is
	// decompressed again for the next part.
	maxKafkaBytes = 8 << 20
	// flushBytes is the size of the output at which a delivery writes it before the end of a page.
	flushBytes = 256 << 10
	// bufferIdleTimeout is how long a delivery keeps its buffers while it waits.
	bufferIdleTimeout = time.Second
	// endRefreshInterval is how often a delivery on a node without a replica asks for the end of the
	// stream, to report the consumer's lag.
	endRefreshInterval = 5 * time.Second
)

// errIdle interrupts an idle delivery, which then releases its buffers.
var errIdle = errors.New("the delivery is idle")

// delivery is the goroutine that sends a subscription's messages, from its start or activation until
// its end or deactivation. The goroutine owns the fields that are not constant.
type delivery struct {
	c          *conn
	s          *subscription
	ctx        context.Context
	cancel     context.CancelFunc
	resumed    chan struct{} // has capacity 1; signalled when credit or buffer space becomes available
	maxBytes   int           // of a merged chunk
	frameBytes int           // of the entries that fit in a frame

	offset      uint64 // of the next message that is neither sent nor skipped
	refreshedAt time.Time
	unverified  unverifiedTail
	deliveryBuffers
}

// deliveryBuffers is the memory that an idle delivery releases.
type deliveryBuffers struct {
	page      []byte
	end       uint64     // of the stream, when the page was read; 0 if no page is held
	chunk     wire.Chunk // being collected; its data aliases page, converted and kafka
	size      int        // of chunk.Data
	converted []byte     // holds the entries that were converted from AMQP 0-9-1 messages
	kafka     []byte     // holds the entries that were converted from Kafka records
	deltas    []int      // the offset deltas of the records that convertRecords has returned last

	header       []byte               // of a chunk that is sent from a file
	ranges       []frontend.FileRange // of its data
	averageBytes int                  // of the last batches; it starts at 0, so the first page is always verified
}

// startDelivery starts the goroutine. offset is the result of startOffset for spec.
func (s *subscription) startDelivery(spec wire.OffsetSpec, offset uint64) {
	c := s.handle.c
	d := &delivery{c: c, s: s, resumed: make(chan struct{}, 1), offset: offset,
		maxBytes: c.entryBytesLimit(maxChunkBytes), frameBytes: c.entryBytesLimit(math.MaxInt32)}
	d.ctx, d.cancel = context.WithCancel(c.ctx)
	s.delivery = d
	s.next.Store(offset)
	s.started.Store(false)
	c.base.Go(func() { d.run(spec) })
}

// stopDelivery ensures that no further chunk is appended to the output. It does not wait for the
// goroutine.
func (s *subscription) stopDelivery() {
	if d := s.delivery; d != nil {
		s.delivery = nil
		d.c.out.Lock() // waits for a chunk that is being appended, and for the credit that it takes
		d.cancel()
		d.c.out.UnlockBuffered()
	}
}

// Resume implements frontend.Resumer.
func (d *delivery) Resume() { frontend.Signal(d.resumed) }

func (d *delivery) run(spec wire.OffsetSpec) {
	offset, err := seek(d.ctx, d.s.handle.stream, spec, d.offset)
	if err == nil && d.ctx.Err() == nil {
		d.s.next.CompareAndSwap(d.offset, offset)
		d.offset = offset
	}
	for err == nil && d.ctx.Err() == nil {
		if err = d.sendPage(); errors.Is(err, errIdle) {
			if d.s.credit.Load() <= 0 { // the client may have stopped at a wrong CRC without disconnecting
				d.verifyTail()
			}
			d.deliveryBuffers, err = deliveryBuffers{}, nil
		}
	}
	d.verifyTail()
	if d.ctx.Err() == nil { // the stream was deleted, or the user has lost the permission
		d.c.post(func() {
			if h := d.s.handle; d.s.delivery == d {
				h.evict(err)
			}
		})
	}
}

// sendPage waits for credit and for messages, and sends one page, after the batches that need none.
func (d *delivery) sendPage() error {
	d.refreshEnd()
	if err := d.sendFromFiles(); err != nil {
		return err
	}
	if err := d.awaitWindow(); err != nil {
		return err
	}
	page, err := d.read()
	if err != nil {
		return err
	}
	if err := d.s.handle.stream.CheckAccess(broker.Read); err != nil {
		return err
	}
	defer d.c.out.Flush()
	_, end, _ := d.s.handle.stream.LocalBounds()
	d.end = max(end, page.End, d.s.knownEnd.Load())
	for b := range page.Batches() {
		if b.Format == stream.FormatEntries && b.Offset < d.offset && d.s.started.Load() {
			dropSent(b, int(d.offset-b.Offset))
		}
		switch {
		case b.Format == stream.FormatEntries && len(b.Data) > d.frameBytes:
			err = d.addInParts(*b)
		case b.Format == stream.FormatKafka && (d.s.filter == nil || d.s.filter.accepts(stream.NoFilter)):
			err = d.addRecords(b)
		default:
			err = d.add(b)
		}
		if err != nil {
			return err
		}
	}
	return d.sendChunk()
}

// dropSent removes the first messages of a batch, because clients skip them only in their first chunk. A delivery
// resumes within a batch if it has sent a part, or has come from a replica on which compaction has split the batch.
func dropSent(b *stream.Batch, sent int) {
	whole := *b // it was validated when it arrived; the one run keeps its memory
	_ = whole.Split(func(i int) bool { return i >= sent }, new(entries.Compressor), func(r *stream.Batch) { *b = *r })
}

// read returns the next page. If the delivery has buffers, it waits only for bufferIdleTimeout.
func (d *delivery) read() (stream.Page, error) {
	ctx := d.ctx
	if _, end, _ := d.s.handle.stream.LocalBounds(); d.end > 0 && d.offset >= end {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, bufferIdleTimeout)
		defer cancel()
	}
	page, err := d.s.handle.stream.Next(ctx, d.offset, &d.page)
	if errors.Is(err, context.DeadlineExceeded) {
		err = errIdle
	}
	return page, err
}

// refreshEnd updates the subscription's knownEnd, if that is needed and due.
func (d *delivery) refreshEnd() {
	st := d.s.handle.stream
	if _, _, isLocal := st.LocalBounds(); isLocal || time.Since(d.refreshedAt) < endRefreshInterval {
		return
	}
	ctx, cancel := context.WithTimeout(d.ctx, time.Second)
	defer cancel()
	// After an error, the reported lag is too low for a while.
	if a, err := st.Query(ctx, stream.Query{Kind: stream.QueryProgress}); err == nil {
		if jumps, err := st.Jumps(ctx, a.End); err == nil {
			d.s.knownJumps.Store(&jumps)
			d.s.knownEnd.Store(a.End)
		}
	}
	d.refreshedAt = time.Now()
}

// hasWindow reports whether the client has given credit and the output has space. If not, Resume is
// called when that changes.
func (d *delivery) hasWindow() bool {
	if d.s.credit.Load() <= 0 {
		return false
	}
	out := d.c.out
	if out.Pending() < out.DeliveryLimit() { // unlike Lock, this gives an idle connection no buffer
		return true
	}
	s := out.Lock()
	defer out.UnlockBuffered()
	if s.Size() < out.DeliveryLimit() {
		return true
	}
	out.ResumeLaterLocked(d)
	return false
}

// awaitWindow waits until a chunk may be sent.
func (d *delivery) awaitWindow() error {
	if d.hasWindow() {
		return nil
	}
	d.c.out.Flush()
	st := d.s.handle.stream
	var idle <-chan time.Time
	if d.end > 0 {
		idle = time.After(bufferIdleTimeout)
	} else if _, _, isLocal := st.LocalBounds(); !isLocal {
		idle = time.After(endRefreshInterval)
	}
	for {
		select {
		case <-d.resumed:
		case <-idle:
			return errIdle
		case <-st.Deleted():
			return stream.ErrDeleted
		case <-d.ctx.Done():
			return d.ctx.Err()
		}
		if d.hasWindow() { // the permission may have been revoked during the wait
			return st.CheckAccess(broker.Read)
		}
		d.c.out.Flush()
	}
}

// addInParts splits a batch that exceeds the frame size which the consumer negotiated. An entry that
// exceeds it alone is still sent, because the consumer could otherwise never get past it.
func (d *delivery) addInParts(rest stream.Batch) error {
	for len(rest.Data) > 0 {
		part, size := stream.Batch{Offset: rest.Offset, Time: rest.Time, Format: rest.Format}, 0
		for size < len(rest.Data) {
			e, n, ok := entries.Cut(rest.Data[size:])
			if !ok {
				return d.add(&rest) // a publish is validated, so this only ensures progress
			}
			if size > 0 && size+n > d.frameBytes {
				break
			}
			size, part.Entries, part.Count = size+n, part.Entries+1, part.Count+uint32(e.Count)
		}
		filters := min(8*int(part.Entries), len(rest.Filters))
		part.Data, rest.Data = rest.Data[:size], rest.Data[size:]
		part.Filters, rest.Filters = rest.Filters[:filters], rest.Filters[filters:]
		rest.Offset, rest.Entries, rest.Count = part.End(), rest.Entries-part.Entries, rest.Count-part.Count
		// Clients skip earlier messages only in the first chunk, and an idle delivery reads its batch again.
		if part.End() <= d.offset {
			continue
		}
		if err := d.add(&part); err != nil {
			return err
		}
	}
	return nil
}

// addRecords adds the records of a Kafka batch from d.offset on, each as one entry. It converts them
// first, because add waits for credit, which must not happen in a decompression slot.
func (d *delivery) addRecords(b *stream.Batch) error {
	for next := max(b.Offset, d.offset); next < b.End(); {
		if len(d.kafka) >= flushBytes {
			if err := d.sendChunk(); err != nil {
				return err
			}
		}
		if d.chunk.Entries == 0 {
			d.kafka = d.kafka[:0] // the earlier conversions have been sent
		}
		data := d.convertRecords(b.Data, int(next-b.Offset))
		if len(data) == 0 {
			return d.add(b) // skips the rest of the batch, which compaction has removed
		}
		for _, delta := range d.deltas {
			next = b.Offset + uint64(delta)
			size := 4 + int(binary.BigEndian.Uint32(data))
			entry := stream.Batch{Offset: next, Time: b.Time, Count: 1, Entries: 1, Format: stream.FormatEntries,
				Data: data[:size]}
			if err := d.add(&entry); err != nil {
				return err
			}
			data, next = data[size:], next+1
		}
	}
	return nil
}

// convertRecords appends entries to d.kafka for the records from index first on, and returns them.
func (d *delivery) convertRecords(batch records.Batch, first int) []byte {
	start := len(d.kafka)
	d.deltas = d.deltas[:0]
	_ = batch.Records(func(r records.Record) bool { // the caller handles an empty result
		if at := len(d.kafka); r.OffsetDelta >= first {
			d.kafka = convert.AppendKafkaAsAMQP10(append(d.kafka, 0, 0, 0, 0), &r)
			binary.BigEndian.PutUint32(d.kafka[at:], uint32(len(d.kafka)-at-4))
			d.deltas = append(d.deltas, r.OffsetDelta)
		}
		return len(d.kafka)-start < maxKafkaBytes
	})
	return d.kafka[start:]
}

// add adds a batch to the chunk, or skips it. It first sends the chunk if the batch cannot extend it.
func (d *delivery) add(b *stream.Batch) error {
	data, wanted := d.entriesOf(b)
	c := &d.chunk
	if !wanted || d.size+len(data) > d.maxBytes || !continues(c, b) {
		if err := d.sendChunk(); err != nil {
			return err
		}
	}
	if !wanted {
		d.advance(b.End())
		return nil
	}
	crc, stored := b.CRC()
	if stored {
		d.noteBatch(len(data))
	} else {
		d.noteBatch(0)
	}
	if c.CRC = 0; c.Entries == 0 {
		c.Offset, c.Time, c.CRC = b.Offset, b.Time, crc
		d.converted = d.converted[:0] // the earlier conversions have been sent
		if b.Format == stream.FormatMessage {
			d.converted = append(d.converted, data...)
			data = d.converted
		}
	}
	c.Entries, c.Records, c.Data = c.Entries+b.Entries, c.Records+b.Count, append(c.Data, data)
	d.size += len(data)
	return nil
}

// continues reports whether the header of c can also describe b.
func continues(c *wire.Chunk, b *stream.Batch) bool {
	return int(c.Entries)+int(b.Entries) <= math.MaxUint16 && b.Time-c.Time < maxChunkMillis &&
		b.Time >= c.Time && b.Offset == c.Offset+uint64(c.Records)
}

// entriesOf returns a batch in the protocol's encoding, unless the consumer does not receive it.
func (d *delivery) entriesOf(b *stream.Batch) (data []byte, wanted bool) {
	f := d.s.filter
	switch b.Format {
	case stream.FormatEntries:
		wanted = f == nil
		for i := 0; !wanted && i < int(b.Entries); i++ {
			wanted = f.accepts(b.Filter(i))
		}
		return b.Data, wanted
	case stream.FormatMessage:
		m := queue.MessageContent(b)
		if f != nil && !f.accepts(filterHashOf(m.Props)) {
			return nil, false
		}
		start := len(d.converted)
		d.converted = convert.AppendStreamMessage(append(d.converted, 0, 0, 0, 0),
			&convert.Stored{Route: m.Route, Props: m.Props, Native: m.Native, Body: m.Body})
		data = d.converted[start:]
		binary.BigEndian.PutUint32(data, uint32(len(data)-4))
		return data, true
	}
	return nil, false // the messages are lost or removed, or are Kafka records that the filter excludes
}

// filterHashOf returns the hash of the filter value in the headers of an AMQP 0-9-1 message.
func filterHashOf(props []byte) uint64 {
	hash := uint64(stream.NoFilter)
	// Neither call can fail, because the properties were validated when the message was published.
	view, _ := message.ScanProperties(props)
	_ = message.ScanTable(view.Headers, func(name []byte, kind byte, value []byte) bool {
		if string(name) == "x-stream-filter-value" && kind == 'S' && len(value) > 4 {
			hash = stream.FilterHash(value[4:])
		}
		return hash == stream.NoFilter
	})
	return hash
}

// advance records that the messages before end have been sent or skipped.
func (d *delivery) advance(end uint64) {
	d.offset = end
	if d.ctx.Err() == nil { // otherwise another delivery may have started
		d.s.next.Store(end)
		d.s.started.Store(true)
	}
}

// countLocked accounts for a chunk that is being sent. The output must be locked.
func (d *delivery) countLocked(c *wire.Chunk, size int) {
	d.unverified.advance(c.Offset, size, d.s.credit.Add(-1)+1)
	d.s.consumed.Add(uint64(c.Records))
	d.s.handle.stream.CountRead(broker.ProtocolStream, uint64(c.Records))
	d.advance(c.Offset + uint64(c.Records))
}

// sendChunk appends the collected chunk, if there is one, to the output.
func (d *delivery) sendChunk() error {
	c, out := &d.chunk, d.c.out
	if c.Entries == 0 {
		return nil
	}
	if err := d.awaitWindow(); err != nil {
		return err
	}
	s := out.Lock()
	if err := d.ctx.Err(); err != nil {
		out.UnlockBuffered()
		return err
	}
	before := s.Size()
	s.Extend(wire.AppendDeliver(s.Bytes(), uint16(d.c.deliverVersion.Load()), d.s.id, d.end-1, c))
	pending := s.Size()
	out.CountDeliveriesLocked(pending - before)
	d.countLocked(c, d.size)
	out.UnlockBuffered()

	clear(c.Data)
	d.chunk, d.size = wire.Chunk{Data: c.Data[:0]}, 0
	if pending >= flushBytes {
		out.Flush()
	}
	return nil
}
