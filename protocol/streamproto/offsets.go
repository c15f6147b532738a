package streamproto

import (
	"context"
	"errors"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/stream"
	"github.com/leveretmq/leveret/protocol/streamproto/wire"
)

// maxPendingOffsets limits the StoreOffset commands of one handle whose commit is not known yet.
const maxPendingOffsets = 4096

// maxOffsetDelay is how long a command may wait for a session before it is late; see stream.OffsetWrite.
const maxOffsetDelay = time.Second

// remainingOffsetsTimeout is how long the offsets of a closed connection wait for a leader.
const remainingOffsetsTimeout = time.Minute

// pendingOffsets holds the offsets that a handle has stored, until it knows that they are committed.
// StoreOffset has no response, so a client cannot repeat it after a failover. The handle does that.
type pendingOffsets struct {
	byName     map[string]pendingOffset
	stored     uint64         // the number of StoreOffset commands so far
	committed  uint64         // how many of them are known to be committed, or were dropped
	lastIssued int64          // see stream.OffsetWrite
	confirming *leaderSession // has been asked to confirm them, and has not answered
}

type pendingOffset struct {
	stream.OffsetWrite        // Late is set once it has been sent
	number             uint64 // the value of stored after this command
}

func (p *pendingOffsets) count() int { return len(p.byName) }

// forget removes the offsets of the first n commands.
func (p *pendingOffsets) forget(n uint64) {
	p.committed = max(p.committed, n)
	for name, o := range p.byName {
		if o.number <= n {
			delete(p.byName, name)
		}
	}
	if len(p.byName) == 0 {
		p.byName = nil
	}
}

// storeOffset does not wait for a leader, so that a failover does not interrupt a consumer.
func (c *conn) storeOffset(r *wire.Request) error {
	h, code, err := c.attach(r.Stream, broker.Read)
	if err != nil {
		return err
	}
	if code == wire.OK && len(r.Name) > stream.MaxNameBytes {
		code = wire.PreconditionFailed
	}
	if code != wire.OK {
		if !c.offsetDropped { // once, because a client may store an offset for every message
			c.offsetDropped = true
			c.log.Warn("consumer offset not stored; check that the stream exists, that the user may read it, "+
				"and that the name has at most 255 bytes", "stream", r.Stream, "name", r.Name, "code", code.String())
		}
		return nil
	}
	p := &h.offsets
	if p.stored++; p.byName == nil {
		p.byName = map[string]pendingOffset{}
		c.maintainHandlesBy(time.Now().Add(handleCheckInterval))
	}
	p.lastIssued = max(p.lastIssued+1, c.srv.opt.Broker.Now().UnixNano())
	o := pendingOffset{stream.OffsetWrite{Name: r.Name, Offset: r.Offset.Value, Issued: p.lastIssued}, p.stored}
	p.byName[r.Name] = o
	inFlight := uint64(p.count())
	if s := h.connect(); s.open {
		h.sendOffset(o)
		inFlight = p.stored - p.committed
	}
	if inFlight < maxPendingOffsets {
		return nil
	}
	if _, code, err = h.query(stream.Query{}); code != wire.OK && err == nil {
		h.dropOffsets(stream.ErrUnavailable)
	}
	return err
}

// resendOffsets passes the pending offsets to a new session.
func (h *streamHandle) resendOffsets() {
	now := h.c.srv.opt.Broker.Now().UnixNano()
	for _, o := range h.offsets.byName {
		o.Late = o.Late || time.Duration(now-o.Issued) > maxOffsetDelay
		h.sendOffset(o)
	}
}

func (h *streamHandle) sendOffset(o pendingOffset) {
	h.session.leader.WriteOffset(o.OffsetWrite)
	o.Late = true
	h.offsets.byName[o.Name] = o
}

// confirmOffsets asks the leader for an answer that follows the commit of the pending offsets.
func (h *streamHandle) confirmOffsets() {
	s, p := h.session, &h.offsets
	if s == nil || !s.open || p.confirming == s {
		return
	}
	p.confirming = s
	stored := p.stored
	s.leader.Query(stream.Query{}, func(_ stream.Answer, err error) {
		if err != nil {
			s.Ended(err)
			return
		}
		h.c.post(func() {
			p.confirming = nil
			p.forget(stored)
		})
	})
}

// mayRetryOffsets reports whether the pending offsets keep waiting for a leader after err.
func (h *streamHandle) mayRetryOffsets(err error) bool {
	return h.offsets.count() > 0 && errors.Is(err, stream.ErrUnavailable)
}

// storeRemainingOffsets stores the pending offsets of a closed connection. It takes the handle over from the reader.
func (h *streamHandle) storeRemainingOffsets() {
	ctx, cancel := context.WithTimeout(h.c.srv.Context(), remainingOffsetsTimeout)
	defer cancel()
	var writes []stream.OffsetWrite
	for _, o := range h.offsets.byName {
		o.Late = true
		writes = append(writes, o.OffsetWrite)
	}
	err := stream.ErrUnavailable
	for h.mayRetryOffsets(err) {
		_, err = h.stream.Query(ctx, stream.Query{}, writes...)
	}
	if err != nil {
		h.dropOffsets(err)
	}
}

// dropOffsets gives up the pending offsets.
func (h *streamHandle) dropOffsets(cause error) {
	if n := h.offsets.count(); n > 0 && !errors.Is(cause, stream.ErrDeleted) {
		h.c.log.Warn("consumer offsets not stored; their consumers may receive messages again after a restart",
			"stream", h.name, "offsets", n, "err", cause)
	}
	h.offsets.forget(h.offsets.stored)
}

// queryStream asks the leader of the request's stream, on which the user needs the read permission.
func (c *conn) queryStream(r *wire.Request, kind stream.QueryKind) (stream.Answer, wire.Code, error) {
	h, code, err := c.attach(r.Stream, broker.Read)
	switch {
	case h == nil:
		return stream.Answer{}, code, err
	case len(r.Name) > stream.MaxNameBytes:
		return stream.Answer{}, wire.PreconditionFailed, nil
	}
	return h.query(stream.Query{Kind: kind, Name: r.Name})
}

func (c *conn) queryOffset(r *wire.Request) error {
	a, code, err := c.queryStream(r, stream.QueryOffset)
	if err != nil {
		return err
	}
	if code == wire.OK && !a.Found {
		code = wire.NoOffset
	}
	c.respond(r, code, func(f wire.Frame) wire.Frame { return f.Uint64(a.Value) })
	return nil
}

func (c *conn) querySequence(r *wire.Request) error {
	a, code, err := c.queryStream(r, stream.QuerySequence)
	if err == nil {
		c.respond(r, code, func(f wire.Frame) wire.Frame { return f.Uint64(a.Value) })
	}
	return err
}

// streamStats reports offsets of messages where RabbitMQ reports those of chunks, because the chunks
// that a consumer receives depend on where it starts.
func (c *conn) streamStats(r *wire.Request) error {
	var messages stream.Range
	h, code, err := c.attach(r.Stream, broker.Read)
	if h != nil {
		messages, code, err = h.readable()
	}
	if err != nil {
		return err
	}
	first, last := int64(-1), int64(-1)
	if messages.End > messages.First {
		first, last = int64(messages.First), int64(messages.End-1)
	}
	c.respond(r, code, func(f wire.Frame) wire.Frame {
		if code != wire.OK {
			return f.Count(0)
		}
		f = f.Count(4).Text("first_chunk_id").Uint64(uint64(first))
		for _, name := range []string{"last_chunk_id", "committed_chunk_id", "committed_offset"} {
			f = f.Text(name).Uint64(uint64(last))
		}
		return f
	})
	return nil
}

// readable returns the offsets that consumers can read, without a jump at their end.
func (h *streamHandle) readable() (stream.Range, wire.Code, error) {
	a, code, err := h.query(stream.Query{})
	if code != wire.OK || err != nil {
		return stream.Range{}, code, err
	}
	jumps, err := h.stream.Jumps(h.c.ctx, a.End)
	if err != nil {
		return stream.Range{}, wire.StreamNotAvailable, nil
	}
	return stream.Range{First: a.Start, End: max(a.Start, jumps.RunBefore(a.Stable()).End)}, code, nil
}

func isValidSpec(spec wire.OffsetSpec) bool {
	return spec.Type >= wire.OffsetFirst && spec.Type <= wire.OffsetTimestamp
}

// startOffset returns the offset from which a subscription reads. It asks the leader only if it must,
// so that consumers can start on a replica that has lost its leader. For a timestamp it returns the end
// of the stream, which seek then lowers.
func (h *streamHandle) startOffset(spec wire.OffsetSpec) (uint64, wire.Code, error) {
	start, end, isLocal := h.stream.LocalBounds()
	switch spec.Type {
	case wire.OffsetFirst:
		return start, wire.OK, nil // a read skips what retention has removed
	case wire.OffsetAbsolute:
		if isLocal && spec.Value <= end {
			return max(spec.Value, start), wire.OK, nil
		}
	case wire.OffsetLast:
		r, code, err := h.readable()
		return max(r.End, r.First+1) - 1, code, err
	}
	a, code, err := h.query(stream.Query{})
	switch {
	case spec.Type == wire.OffsetAbsolute:
		return min(max(spec.Value, a.Start), a.End), code, err
	case spec.Type == wire.OffsetTimestamp:
		return a.End, code, err
	}
	return a.Stable(), code, err
}

// seek completes the result of startOffset. It may wait for the archive, so the reader must not call it. However long
// it takes, it skips no message that was published after startOffset.
func seek(ctx context.Context, st *broker.Stream, spec wire.OffsetSpec, offset uint64) (uint64, error) {
	if spec.Type != wire.OffsetTimestamp {
		return offset, nil
	}
	found, err := st.OffsetAtTime(ctx, int64(spec.Value))
	return min(found, offset), err
}

// maxSearches is the number of unanswered ResolveOffsetSpec commands at which the reader stops reading. Each may
// read a page.
const maxSearches = 32

// resolveOffsetSpec responds with the offset of the first message that a subscription would receive.
func (c *conn) resolveOffsetSpec(r *wire.Request) error {
	reply, spec := wire.Request{Key: r.Key, Correlation: r.Correlation}, r.Offset
	respond := func(offset uint64, code wire.Code) {
		c.respond(&reply, code, func(f wire.Frame) wire.Frame {
			return f.OffsetSpec(wire.OffsetSpec{Type: wire.OffsetAbsolute, Value: offset})
		})
	}
	var offset uint64
	var bounds stream.Answer
	h, code, err := c.attach(r.Stream, broker.Read)
	if code == wire.OK && !isValidSpec(spec) {
		code = wire.PreconditionFailed
	}
	if code == wire.OK {
		offset, code, err = h.startOffset(spec)
	}
	if code == wire.OK && spec.Type != wire.OffsetNext {
		bounds, code, err = h.query(stream.Query{})
	}
	if err != nil {
		return err
	}
	if code != wire.OK || spec.Type == wire.OffsetNext {
		respond(offset, code)
		return nil
	}
	c.searches.Add(1)
	c.base.Go(func() {
		ctx, cancel := context.WithTimeout(c.ctx, commandTimeout)
		defer cancel()
		offset, err := seek(ctx, h.stream, spec, offset)
		if err == nil {
			offset, err = firstDelivered(ctx, h.stream, offset, bounds)
		}
		c.searches.Add(-1)
		c.post(func() { respond(offset, codeOf(err)) })
	})
	return c.base.Stall(nil, func() bool { return c.searches.Load() >= maxSearches })
}

// firstDelivered returns the offset at which a delivery from offset begins. It may wait for the archive.
func firstDelivered(ctx context.Context, st *broker.Stream, offset uint64, bounds stream.Answer) (uint64, error) {
	if max(offset, bounds.Start) >= bounds.End {
		return bounds.End, nil
	}
	page, err := st.Next(ctx, offset, new([]byte))
	for b := range page.Batches() {
		if b.Format != stream.FormatJump {
			return b.Offset, err
		}
	}
	return page.End, err
}
