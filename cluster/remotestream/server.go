package remotestream

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/leveretmq/leveret/cluster/internal/framing"
	"github.com/leveretmq/leveret/internal/codec"
	"github.com/leveretmq/leveret/internal/stream"
)

// Backend finds the streams that this node hosts or leads. Its methods fail with
// stream.ErrUnavailable or stream.ErrDeleted.
type Backend interface {
	// ConnectStream opens a session. It may block until ctx ends.
	ConnectStream(ctx context.Context, id uint64, events stream.Events) (stream.Leader, error)
	// StreamSource returns the source for the stream's readers. It must not block.
	StreamSource(id uint64) (stream.Source, error)
	// HasDiskSpace reports whether this node can store a batch of that size.
	HasDiskSpace(bytes int) bool
}

// readWait is how long a read waits for messages. The reader then checks that this node is still the
// leader, and asks again.
const readWait = 2 * time.Second

// server executes the requests of one other node during one inter-node session.
type server struct {
	backend Backend
	ctx     context.Context // ends with the inter-node session
	cancel  context.CancelFunc
	tasks   *sync.WaitGroup // the requests that block; see Peer.Close
	append  stream.Append   // used only by handle

	// mu guards the fields below, and the leader and waiting of a servedSession. It is taken after the
	// locks of a stream.Leader.
	mu sync.Mutex
	// to is nil once the inter-node session has ended. The other node may have restarted, and would
	// mistake a late response for one to a new request with the same number.
	to       framing.Sender
	sessions map[uint64]*servedSession
}

// servedSession connects a local stream.Leader to a session of the other node. It implements
// stream.Events.
type servedSession struct {
	server  *server
	number  uint64
	leader  stream.Leader // nil while it is being opened
	waiting []request     // see postpone
}

func (s *server) respond(op byte, number uint64, args func([]byte) []byte) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.respondLocked(op, number, args)
}

func (s *server) respondLocked(op byte, number uint64, args func([]byte) []byte) {
	if s.to != nil && send(s.to, KindResponse, op, number, args) != nil {
		s.to = nil // a later response must not be taken for the lost one; the session is ending
	}
}

// result returns the arguments of an opResult. value is used only if err is nil, and may be nil.
func result(err error, value func([]byte) []byte) func([]byte) []byte {
	return func(dst []byte) []byte {
		if dst = append(dst, codeOf(err)); err == nil && value != nil {
			dst = value(dst)
		}
		return dst
	}
}

// handle processes a request.
func (s *server) handle(op byte, number uint64, in *codec.Reader) {
	switch op {
	case opOpen:
		if id := in.Uvarint(); !in.Failed() {
			s.open(number, id)
		}
	case opRead:
		if id, offset := in.Uvarint(), in.Uvarint(); !in.Failed() {
			s.tasks.Go(func() { s.read(number, id, offset) })
		}
	case opTime:
		if id, ms := in.Uvarint(), int64(in.Uvarint()); !in.Failed() {
			s.tasks.Go(func() { s.offsetAtTime(number, id, ms) })
		}
	default:
		s.mu.Lock()
		served, leader := s.sessions[number], stream.Leader(nil)
		if served != nil {
			leader = served.leader
		}
		if op == opClose {
			delete(s.sessions, number)
		}
		s.mu.Unlock()
		if leader != nil && !served.postpone(leader, op, *in) { // without a leader, opEnded is on its way
			served.handle(leader, op, in, &s.append)
		}
	}
}

// open opens a session in the background, because the backend may wait for the metadata store.
func (s *server) open(number, id uint64) {
	served := &servedSession{server: s, number: number}
	s.mu.Lock()
	s.sessions[number] = served
	s.mu.Unlock()
	s.tasks.Go(func() {
		leader, err := s.backend.ConnectStream(s.ctx, id, served)
		s.mu.Lock()
		abandoned := err == nil && s.sessions[number] != served // it was closed, or has already ended
		if served.leader = leader; abandoned {
			err = stream.ErrUnavailable
		} else if err != nil {
			delete(s.sessions, number)
		}
		s.respondLocked(opResult, number, result(err, nil))
		s.mu.Unlock()
		if abandoned {
			leader.Close()
		}
	})
}

// pageBuffers holds the buffers of finished reads.
var pageBuffers = sync.Pool{New: func() any { return new([]byte) }}

const maxPooledPage = 1 << 20

func (s *server) read(number, id, offset uint64) {
	buf := pageBuffers.Get().(*[]byte)
	var page stream.Page
	source, err := s.backend.StreamSource(id)
	if err == nil {
		ctx, cancel := context.WithTimeout(s.ctx, readWait)
		page, err = source.Next(ctx, offset, buf)
		cancel()
	}
	if errors.Is(err, context.DeadlineExceeded) {
		page, err = stream.Page{}, nil
	}
	s.respond(opResult, number, result(err, func(dst []byte) []byte {
		return append(numbers(page.Offset, page.End)(dst), page.Data...)
	}))
	if cap(*buf) <= maxPooledPage {
		pageBuffers.Put(buf)
	}
}

func (s *server) offsetAtTime(number, id uint64, ms int64) {
	offset := uint64(0)
	source, err := s.backend.StreamSource(id)
	if err == nil {
		offset, err = source.OffsetAtTime(s.ctx, ms)
	}
	s.respond(opResult, number, result(err, numbers(offset)))
}

// close ends all sessions and pending requests.
func (s *server) close() {
	s.cancel()
	var leaders []stream.Leader
	s.mu.Lock()
	for _, served := range s.sessions {
		if served.leader != nil {
			leaders = append(leaders, served.leader)
		}
	}
	clear(s.sessions)
	s.to = nil
	s.mu.Unlock()
	for _, leader := range leaders {
		leader.Close()
	}
}

// handle processes a request of an open session. A malformed request ends the session, because the
// next append would otherwise follow a gap. a is scratch space.
func (c *servedSession) handle(leader stream.Leader, op byte, in *codec.Reader, a *stream.Append) {
	var run func()
	switch op {
	case opAppend:
		readAppend(in, a)
		run = func() { leader.Append(a, c.appended) }
	case opQuery:
		q := stream.Query{Kind: stream.QueryKind(in.Byte()), Name: string(in.Bytes())}
		run = func() { leader.Query(q, c.answered) }
	case opStoreOffset:
		w := stream.OffsetWrite{Name: string(in.Bytes()), Offset: in.Uvarint(), Issued: in.Varint(),
			Late: in.Byte() != 0}
		run = func() { leader.WriteOffset(w) }
	case opMark:
		m := stream.Marker{Kind: stream.MarkerKind(in.Byte()), ProducerID: int64(in.Uvarint()),
			Epoch: int16(in.Uvarint()), Number: in.Uvarint()}
		if in.More() { // MixedCluster: a node of protocol 7 neither sends nor reads these fields
			m.First, m.Floor = in.Uvarint() != 0, in.Uvarint()
		}
		run = func() { leader.Mark(m, c.marked) }
	case opJoin:
		member, group, partition := in.Uvarint(), string(in.Bytes()), int(in.Varint())
		run = func() { leader.Join(member, group, partition) }
	case opDeactivated:
		member := in.Uvarint()
		run = func() { leader.Deactivated(member) }
	case opLeave:
		member := in.Uvarint()
		run = func() { leader.Leave(member) }
	case opClose:
		run = leader.Close
	default:
		in.Fail()
	}
	if in.Failed() {
		leader.Close()
		c.Ended(stream.ErrUnavailable)
		return
	}
	run()
	a.Batch = stream.Batch{} // it aliases the frame
}

// appended reports a successful append. A failure ends the session, which opEnded reports.
func (c *servedSession) appended(err error) {
	if err == nil {
		c.server.respond(opDone, c.number, nil)
	}
}

func (c *servedSession) answered(a stream.Answer, err error) {
	if err == nil {
		c.server.respond(opDone, c.number, numbers(a.Start, a.End, a.Value, boolNumber(a.Found)))
	}
}

func (c *servedSession) marked(err error) {
	if refused := stream.IsMarkRefusal(err); refused || err == nil {
		floor, _ := errors.AsType[stream.FloorError](err)
		c.answered(stream.Answer{Found: refused, Value: uint64(floor),
			Start: boolNumber(errors.Is(err, stream.ErrProducerLimit))}, nil)
	}
}

// SetActive implements stream.Events.
func (c *servedSession) SetActive(member uint64, active bool) {
	c.server.respond(opSetActive, c.number, numbers(member, boolNumber(active)))
}

// Ended implements stream.Events.
func (c *servedSession) Ended(err error) {
	s := c.server
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.sessions, c.number)
	s.respondLocked(opEnded, c.number, func(dst []byte) []byte { return append(dst, codeOf(err)) })
}
