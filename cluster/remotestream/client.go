package remotestream

import (
	"context"
	"encoding/binary"
	"sync"

	"github.com/leveretmq/leveret/cluster/internal/framing"
	"github.com/leveretmq/leveret/internal/codec"
	"github.com/leveretmq/leveret/internal/stream"
)

// client sends this node's operations to one other node.
type client struct {
	to framing.Sender

	// mu guards the fields below and those of the sessions. It is held while frames are sent and
	// while callbacks run, which keeps both in order.
	mu         sync.Mutex
	up         bool
	lastNumber uint64
	sessions   map[uint64]*session
	calls      map[uint64]*call
}

// call is a request that waits for opResult.
type call struct {
	// decode reads a successful result. It runs with client.mu held, so never after do has returned.
	decode func(in *codec.Reader)
	done   chan error // buffered
}

// do sends a request and waits for its result. If s is not nil, it is registered under the call's
// number.
func (c *client) do(
	ctx context.Context, op byte, args func([]byte) []byte, s *session, decode func(*codec.Reader),
) error {
	pending := &call{decode: decode, done: make(chan error, 1)}
	c.mu.Lock()
	c.lastNumber++
	number := c.lastNumber
	if !c.up || send(c.to, KindRequest, op, number, args) != nil {
		c.mu.Unlock()
		return stream.ErrUnavailable
	}
	if c.calls[number] = pending; s != nil {
		s.number = number
	}
	c.mu.Unlock()
	select {
	case err := <-pending.done:
		return err
	case <-ctx.Done():
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.calls[number] == nil { // the result has just arrived
		return <-pending.done
	}
	if delete(c.calls, number); s != nil {
		_ = send(c.to, KindRequest, opClose, number, nil) // without a session, the other node has closed it
	}
	return ctx.Err()
}

// Connect opens a session with a stream that the other node hosts or leads.
func (p *Peer) Connect(ctx context.Context, id uint64, events stream.Events) (stream.Leader, error) {
	c := &p.client
	s := &session{client: c, events: events}
	if err := c.do(ctx, opOpen, numbers(id), s, func(*codec.Reader) { c.sessions[s.number] = s }); err != nil {
		return nil, err
	}
	return s, nil
}

// Read is like stream.Source.Next for a stream that the other node hosts or leads, but returns an empty
// page if no message arrives soon.
func (p *Peer) Read(ctx context.Context, id, offset uint64, buf *[]byte) (page stream.Page, err error) {
	err = p.client.do(ctx, opRead, numbers(id, offset), nil, func(in *codec.Reader) {
		page.Offset, page.End = in.Uvarint(), in.Uvarint()
		*buf = append((*buf)[:0], in.Rest()...)
		page.Data = *buf
	})
	if err == nil && !page.Valid() {
		return stream.Page{}, errMalformed
	}
	return page, err
}

// OffsetAtTime is stream.Source.OffsetAtTime for a stream that the other node hosts or leads.
func (p *Peer) OffsetAtTime(ctx context.Context, id uint64, ms int64) (offset uint64, err error) {
	err = p.client.do(ctx, opTime, numbers(id, uint64(ms)), nil, func(in *codec.Reader) { offset = in.Uvarint() })
	return offset, err
}

// handle processes a response.
func (c *client) handle(op byte, number uint64, in *codec.Reader) {
	c.mu.Lock()
	defer c.mu.Unlock()
	s := c.sessions[number]
	switch {
	case op == opResult:
		c.finishCall(number, in)
	case op < opResult || op > opEnded:
		in.Fail()
	case s == nil: // it was closed in the meantime
	case op == opDone && len(s.pending) > 0:
		s.finishFirst(in)
	case op == opSetActive:
		if member, active := in.Uvarint(), in.Uvarint(); !in.Failed() {
			s.events.SetActive(member, active != 0)
		}
	default:
		s.fail(errorOf(max(in.Byte(), codeUnavailable)))
	}
}

func (c *client) finishCall(number uint64, in *codec.Reader) {
	pending := c.calls[number]
	if pending == nil {
		return
	}
	delete(c.calls, number)
	err := errorOf(in.Byte())
	if err == nil && !in.Failed() {
		pending.decode(in)
	}
	if in.Failed() {
		err = errMalformed
	}
	pending.done <- err
}

// setUp records whether the other node is responsive. If it is not, all sessions and calls fail.
func (c *client) setUp(up bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.up = up; up {
		return
	}
	for number, pending := range c.calls {
		_ = send(c.to, KindRequest, opClose, number, nil) // it may be an opOpen, and the node may recover
		pending.done <- stream.ErrUnavailable
	}
	clear(c.calls)
	for _, s := range c.sessions {
		s.fail(stream.ErrUnavailable)
	}
}

// session implements stream.Leader. client.mu guards number, pending and err.
type session struct {
	client  *client
	events  stream.Events
	number  uint64
	pending []pendingOp // oldest first
	err     error       // why the session has ended, or nil
}

// pendingOp is an append or a query. One of its fields is set.
type pendingOp struct {
	appended func(error)
	answered func(stream.Answer, error)
}

func (op pendingOp) fail(err error) {
	switch {
	case op.appended != nil:
		op.appended(err)
	case op.answered != nil:
		op.answered(stream.Answer{}, err)
	}
}

// request sends an operation. then is the zero value if the operation has no response.
func (s *session) request(op byte, args func([]byte) []byte, then pendingOp) {
	s.client.mu.Lock()
	defer s.client.mu.Unlock()
	if s.err != nil {
		then.fail(s.err)
		return
	}
	if op == opAppend || op == opQuery || op == opMark {
		s.pending = append(s.pending, then)
	}
	if send(s.client.to, KindRequest, op, s.number, args) != nil {
		s.fail(stream.ErrUnavailable)
	}
}

// finishFirst completes the oldest operation with the rest of an opDone.
func (s *session) finishFirst(in *codec.Reader) {
	op := s.pending[0]
	var a stream.Answer
	if op.answered != nil {
		a = stream.Answer{Start: in.Uvarint(), End: in.Uvarint(), Value: in.Uvarint(), Found: in.Uvarint() != 0}
	}
	if in.Failed() || in.More() {
		in.Fail()
		s.fail(stream.ErrUnavailable)
		return
	}
	s.pending[0], s.pending = pendingOp{}, s.pending[1:]
	switch {
	case op.answered != nil:
		op.answered(a, nil)
	case op.appended != nil:
		op.appended(nil)
	}
}

// end ends the session on both nodes. client.mu must be held.
func (s *session) end(err error) {
	s.err = err
	delete(s.client.sessions, s.number)
	_ = send(s.client.to, KindRequest, opClose, s.number, nil) // without a session, the other node has closed it
	for _, op := range s.pending {
		op.fail(err)
	}
	s.pending = nil
}

// fail is end for a cause other than Close.
func (s *session) fail(err error) {
	s.end(err)
	s.events.Ended(err)
}

// Append implements stream.Leader.
func (s *session) Append(a *stream.Append, done func(error)) {
	s.request(opAppend, func(dst []byte) []byte { return appendAppend(dst, a) }, pendingOp{appended: done})
}

// StoreOffset implements stream.Leader.
func (s *session) StoreOffset(name string, offset uint64) {
	s.WriteOffset(stream.OffsetWrite{Name: name, Offset: offset})
}

// WriteOffset implements stream.Leader.
func (s *session) WriteOffset(w stream.OffsetWrite) {
	s.request(opStoreOffset, func(dst []byte) []byte {
		dst = binary.AppendVarint(binary.AppendUvarint(codec.AppendBytes(dst, w.Name), w.Offset), w.Issued)
		if w.Late {
			return append(dst, 1)
		}
		return append(dst, 0)
	}, pendingOp{})
}

// Query implements stream.Leader.
func (s *session) Query(q stream.Query, done func(stream.Answer, error)) {
	s.request(opQuery, func(dst []byte) []byte { return codec.AppendBytes(append(dst, byte(q.Kind)), q.Name) },
		pendingOp{answered: done})
}

// Mark implements stream.Leader.
func (s *session) Mark(m stream.Marker, done func(error)) {
	fields := numbers(uint64(m.Kind), uint64(m.ProducerID), uint64(m.Epoch), m.Number, boolNumber(m.First), m.Floor)
	s.request(opMark, fields, pendingOp{answered: func(a stream.Answer, err error) {
		switch {
		case !a.Found:
		case a.Value != 0:
			err = stream.FloorError(a.Value)
		case a.Start != 0:
			err = stream.ErrProducerLimit
		default:
			err = stream.ErrTransactionLimit
		}
		done(err)
	}})
}

// Join implements stream.Leader.
func (s *session) Join(member uint64, group string, partition int) {
	s.request(opJoin, func(dst []byte) []byte {
		return binary.AppendVarint(codec.AppendBytes(binary.AppendUvarint(dst, member), group), int64(partition))
	}, pendingOp{})
}

// Deactivated implements stream.Leader.
func (s *session) Deactivated(member uint64) { s.request(opDeactivated, numbers(member), pendingOp{}) }

// Leave implements stream.Leader.
func (s *session) Leave(member uint64) { s.request(opLeave, numbers(member), pendingOp{}) }

// Close implements stream.Leader.
func (s *session) Close() {
	s.client.mu.Lock()
	defer s.client.mu.Unlock()
	if s.err == nil {
		s.end(stream.ErrUnavailable)
	}
}
