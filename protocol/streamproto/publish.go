package streamproto

import (
	"encoding/binary"
	"sync"
	"sync/atomic"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/stream"
	"github.com/leveretmq/leveret/internal/stream/entries"
	"github.com/leveretmq/leveret/protocol/frontend"
	"github.com/leveretmq/leveret/protocol/streamproto/wire"
)

const (
	// maxBatchBytes limits a batch, unless it consists of one larger entry.
	maxBatchBytes = 256 << 10
	// maxInflatedBytes is the uncompressed size at which a batch gets no further sub-batch. It bounds
	// the work of an AMQP 0-9-1 consumer that starts in the middle of the batch.
	maxInflatedBytes = 4 << 20
	// maxUnconfirmedBytes is the size of a connection's unconfirmed batches at which it stops reading.
	maxUnconfirmedBytes = 8 << 20
	// batchOverhead approximates the memory of an unconfirmed batch, apart from its entries and IDs.
	batchOverhead = 256
)

// publisher is a declared publisher. The reader owns the fields that are neither constant nor atomic.
type publisher struct {
	id        uint8
	reference string
	handle    *streamHandle
	session   *leaderSession // a publisher never outlives its session
	maxBytes  int            // of a batch

	batch        *stagedBatch // collects the entries of the current read; nil if there are none
	isStaged     bool         // listed in conn.staged
	inLargeFrame bool         // the current frame has at least minStampedFrameBytes
	logged       bool         // a refused entry has been logged

	removed                       atomic.Bool
	published, confirmed, errored atomic.Uint64
}

// stagedBatch is a batch that is being collected. The leader copies it, so its buffers are reused.
type stagedBatch struct {
	data, filters []byte
	ids           []uint64
	count         uint32 // messages
	inflated      int    // uncompressed bytes of the sub-batches
	request       stream.Append

	onlySmallFrames bool // see minStampedFrameBytes
}

var stagedBatches = sync.Pool{New: func() any { return new(stagedBatch) }}

// appendResult waits for the result of one append.
type appendResult struct {
	publisher *publisher
	ids       []uint64
	bytes     int64       // counted in conn.unconfirmed
	done      func(error) // finish, stored so that an append does not allocate
}

var appendResults sync.Pool // of *appendResult

func (c *conn) declarePublisher(r *wire.Request) error {
	code, err := c.addPublisher(r)
	if err == nil {
		c.respond(r, code, nil)
	}
	return err
}

func (c *conn) addPublisher(r *wire.Request) (wire.Code, error) {
	h, code, err := c.attach(r.Stream, broker.Write)
	if h == nil {
		return code, err
	}
	if len(r.Name) > stream.MaxNameBytes {
		return wire.PreconditionFailed, nil
	}
	session, code, err := h.leader()
	if session == nil {
		return code, err
	}
	for _, p := range c.publishers {
		if p.id == r.ID || p.handle == h && r.Name != "" && p.reference == r.Name {
			c.log.Warn("publisher refused because the connection already uses its ID or its reference",
				"stream", r.Stream, "publisher_id", r.ID, "reference", r.Name)
			return wire.PreconditionFailed, nil
		}
	}
	p := &publisher{id: r.ID, reference: r.Name, handle: h, session: session,
		maxBytes: c.entryBytesLimit(maxBatchBytes)}
	c.mu.Lock()
	c.publishers[p.id] = p
	c.mu.Unlock()
	h.users++
	return wire.OK, nil
}

func (c *conn) deletePublisher(r *wire.Request) error {
	code := wire.PublisherDoesNotExist
	if p := c.publishers[r.ID]; p != nil {
		p.remove()
		code = wire.OK
	}
	c.respond(r, code, nil)
	return nil
}

// remove ends the publisher. Its appends in flight may still be stored, but are not confirmed.
func (p *publisher) remove() {
	c := p.handle.c
	p.removed.Store(true)
	c.mu.Lock()
	delete(c.publishers, p.id)
	c.mu.Unlock()
	p.handle.removeUser()
}

// publish handles a Publish frame. It only stages the entries; appendStaged passes them on. granted
// means that the caller has just checked the publisher's permission.
func (c *conn) publish(f frame, granted bool) error {
	var m wire.Messages
	if err := m.ParsePublish(f.version, f.fields); err != nil {
		return errBadFrame(f.key, err)
	}
	if c.srv.Alarm() != "" {
		granted = false
		if err := c.awaitAlarm(); err != nil {
			return err
		}
	}
	c.frames.published = true
	p := c.publishers[m.Publisher]
	if p == nil {
		c.refuseAll(&m, wire.PublisherDoesNotExist)
		return nil
	}
	var denial, err error
	if !granted {
		denial, err = p.handle.authorize(broker.Write)
	}
	switch {
	case err != nil:
		return err
	case p.removed.Load(): // an event has ended the publisher while the backend decided
		c.refuseAll(&m, wire.PublisherDoesNotExist)
		return nil
	case denial != nil:
		c.appendStaged()
		c.refuseAll(&m, wire.AccessRefused)
		p.handle.evict(denial) // if the permission came back, deduplication would drop the retries
		return nil
	}
	if last := p.handle.lastPublisher; last != p {
		// A stream stores the messages of one connection in order, whichever publishers sent them.
		if p.handle.lastPublisher = p; last != nil {
			last.appendBatch()
		}
	}
	p.inLargeFrame = len(f.fields) >= minStampedFrameBytes
	maxSize := c.srv.maxMessageSize()
	for plain := min(maxSize, p.maxBytes); m.Next(); {
		if m.Entry[0] < 0x80 && len(m.Entry) <= plain { // neither a sub-batch nor large
			p.stage(&m, 1, 0)
		} else if err := p.publishChecked(&m, maxSize); err != nil {
			return err
		}
	}
	return nil
}

// refuseAll responds to all entries of a frame with PublishError.
func (c *conn) refuseAll(m *wire.Messages, code wire.Code) {
	c.srv.countError(code)
	c.send(wire.PublishError, func(f wire.Frame) wire.Frame {
		for f = f.Uint8(m.Publisher).Count(m.Count); m.Next(); {
			f = f.Uint64(m.ID).Code(code)
		}
		return f
	})
}

// publishChecked publishes a sub-batch or a large message, or refuses it.
func (p *publisher) publishChecked(m *wire.Messages, maxSize int) error {
	c := p.handle.c
	e, _, _ := entries.Cut(m.Entry) // ParsePublish has verified the size
	refusal := e.Check(maxSize)
	switch {
	case refusal != nil:
	case len(m.Entry) <= p.maxBytes:
		p.stage(m, e.Count, e.UncompressedSize)
	default:
		var err error
		if refusal, err = c.awaitDiskSpace(len(m.Entry)); err != nil {
			return err
		}
		if refusal == nil {
			p.appendAlone(m, e.Count)
			c.session.ReleaseStreamPublish(len(m.Entry))
		}
	}
	if refusal != nil {
		p.refuse(m.ID, refusal)
	}
	// A small frame can take long to decompress, and must not delay heartbeats or a shutdown.
	if c.frames.inflated += min(uint(e.UncompressedSize), maxInflatedBytes); c.frames.inflated < maxInflatedBytes {
		return nil
	}
	c.frames.inflated = 0
	return c.base.WakeStalled(time.Now())
}

// awaitDiskSpace stalls until it has reserved disk space for a large entry. refusal is set if it never will.
func (c *conn) awaitDiskSpace(size int) (refusal, err error) {
	err = c.base.Poll(pollInterval, func() bool {
		var fits bool
		fits, refusal = c.session.ReserveStreamPublish(size)
		waits := !fits && refusal == nil
		if waits {
			c.appendStaged()
		}
		c.blocked.Store(waits)
		return waits
	})
	return refusal, err
}

// refuse responds to an invalid entry with PublishError. The publisher continues, because a retry of
// that entry could not succeed.
func (p *publisher) refuse(id uint64, cause error) {
	c := p.handle.c
	if p.removed.Load() {
		return
	}
	if !p.logged {
		p.logged = true
		c.log.Warn("message refused; further refusals of this publisher are not logged",
			"stream", p.handle.name, "publisher_id", p.id, "publishing_id", id, "err", cause)
	}
	p.countReceived(1)
	p.errored.Add(1)
	c.srv.countError(wire.PreconditionFailed)
	c.send(wire.PublishError, func(f wire.Frame) wire.Frame {
		return f.Uint8(p.id).Count(1).Uint64(id).Code(wire.PreconditionFailed)
	})
}

func (p *publisher) countReceived(n int) {
	p.published.Add(uint64(n))
	p.handle.stream.CountPublished(broker.ProtocolStream, uint64(n), true)
}

// stage adds the current entry of m, which holds count messages, to the publisher's batch.
func (p *publisher) stage(m *wire.Messages, count, inflated int) {
	b := p.batch
	if b != nil && (len(b.ids) == stream.MaxBatchEntries || len(b.data)+len(m.Entry) > p.maxBytes ||
		b.inflated >= maxInflatedBytes || p.reference != "" && m.ID <= b.ids[len(b.ids)-1]) {
		p.appendBatch()
		b = nil
	}
	if b == nil {
		b = stagedBatches.Get().(*stagedBatch)
		if p.batch = b; !p.isStaged {
			p.isStaged = true
			p.handle.c.staged = append(p.handle.c.staged, p)
		}
	}
	b.add(m, count)
	b.data, b.inflated = append(b.data, m.Entry...), b.inflated+inflated
	b.onlySmallFrames = !p.inLargeFrame && (b.onlySmallFrames || len(b.ids) == 1)
}

// add records the current entry of m, except for its data.
func (b *stagedBatch) add(m *wire.Messages, count int) {
	if len(m.Filter) > 0 {
		b.padFilters()
		b.filters = binary.LittleEndian.AppendUint64(b.filters, stream.FilterHash(m.Filter))
	}
	b.ids, b.count = append(b.ids, m.ID), b.count+uint32(count)
}

// padFilters adds the hashes of the entries that have no filter value.
func (b *stagedBatch) padFilters() {
	for len(b.filters) < 8*len(b.ids) {
		b.filters = binary.LittleEndian.AppendUint64(b.filters, stream.NoFilter)
	}
}

// appendStaged passes the staged batches to their leaders.
func (c *conn) appendStaged() {
	for _, p := range c.staged {
		p.appendBatch()
		p.isStaged = false
	}
	clear(c.staged)
	c.staged = c.staged[:0]
}

// appendBatch passes the publisher's staged batch, if it has one, to the leader.
func (p *publisher) appendBatch() {
	if b := p.batch; b != nil {
		p.batch = nil
		p.append(b, b.data)
	}
}

// appendAlone passes the current entry of m to the leader as a batch of its own, without staging its
// data.
func (p *publisher) appendAlone(m *wire.Messages, count int) {
	p.appendBatch()
	b := stagedBatches.Get().(*stagedBatch)
	b.add(m, count)
	p.append(b, m.Entry)
}

// append passes b, whose entries are data, to the leader, and recycles b. If the publisher or its
// session has ended, it drops the batch. MetadataUpdate then makes the client send it again.
func (p *publisher) append(b *stagedBatch, data []byte) {
	if !p.removed.Load() && !p.session.ended.Load() {
		if len(b.filters) > 0 {
			b.padFilters()
		}
		b.request = stream.Append{Producer: p.reference, Batch: stream.Batch{
			Count: b.count, Entries: uint16(len(b.ids)), Format: stream.FormatEntries, Filters: b.filters, Data: data,
			NoNewStamp: b.onlySmallFrames,
		}}
		if p.reference != "" {
			b.request.IDs = b.ids
		}
		p.countReceived(len(b.ids))
		p.session.leader.Append(&b.request, p.expect(b.ids, len(data)).done)
	}
	*b = stagedBatch{data: b.data[:0], filters: b.filters[:0], ids: b.ids[:0]}
	stagedBatches.Put(b)
}

// expect counts a batch as unconfirmed, and returns what waits for its result.
func (p *publisher) expect(ids []uint64, size int) *appendResult {
	r, _ := appendResults.Get().(*appendResult)
	if r == nil {
		r = new(appendResult)
		r.done = r.finish
	}
	r.publisher, r.ids, r.bytes = p, append(r.ids[:0], ids...), int64(size+8*len(ids)+batchOverhead)
	p.handle.c.addUnconfirmed(r.bytes)
	p.session.inFlight.Add(1)
	return r
}

// addUnconfirmed changes c.unconfirmed, and wakes the reader when it falls below either limit of awaitStorage.
func (c *conn) addUnconfirmed(n int64) {
	after := c.unconfirmed.Add(n)
	before := after - n
	c.srv.opt.Broker.Budgets.Unconfirmed.Resize(int(before), int(after))
	if after < maxUnconfirmedBytes && before >= maxUnconfirmedBytes ||
		after < broker.TightLimit && before >= broker.TightLimit {
		frontend.Signal(c.confirmed)
	}
}

// finish is called by the leader, on any goroutine. After an error it sends no PublishError, because
// the batch may have been stored.
func (r *appendResult) finish(err error) {
	p := r.publisher
	c := p.handle.c
	if err != nil {
		p.session.Ended(err)
	} else {
		p.confirm(r.ids)
	}
	p.session.inFlight.Add(-1)
	c.addUnconfirmed(-r.bytes)
	r.publisher = nil
	appendResults.Put(r)
}

// confirm leaves the write to the writer goroutine, so that all confirms of one commit share it.
func (p *publisher) confirm(ids []uint64) {
	c := p.handle.c
	s := c.out.Lock()
	defer c.out.Unlock()
	if !p.removed.Load() {
		s.Extend(wire.AppendConfirm(s.Bytes(), p.id, ids))
		p.confirmed.Add(uint64(len(ids)))
		p.handle.stream.CountConfirmed(broker.ProtocolStream, uint64(len(ids)))
	}
}
