package transport

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"sync/atomic"
)

// session is the frame stream between one incarnation of this node and one incarnation of a peer.
// It outlives connections. Both sides use the same id for it.
type session struct {
	id                uint64
	localIncarnation  uint64
	remoteIncarnation uint64
	received          atomic.Uint64       // last sequenced frame; written only by readLoop
	epoch             uint64              // the follower's epoch when the decider created the session
	lanes             [numLanes]sendQueue // guarded by Peer.mu
}

// unsentBytes returns the bytes that are waiting for the writer. Peer.mu must be held.
func (s *session) unsentBytes() (n int) {
	for id := range s.lanes {
		n += s.lanes[id].unsentBytes()
	}
	return n
}

// sessionConn is a connection that carries a session.
type sessionConn struct {
	*Conn
	remoteIncarnation uint64
	session           *session
	records           *bufio.Writer // guarded by writer.mu; joins small frames into one TLS record
	preamble          []byte        // the decider's negotiation reply; written before any frame
	started           bool          // guarded by writer.mu; preamble and controlNextSeq were sent
	ackSent           uint64        // guarded by writer.mu; last sequence number acknowledged
	nextSeq           uint64        // owned by readLoop; of the next sequenced frame, 0 until announced
	ackScheduled      uint64        // owned by readLoop; last sequence number with an ack scheduled
}

// Both nodes may dial at the same time, so each new connection starts with a negotiation. The node
// with the lower name is the decider: it chooses which connection is used and which session that
// connection continues. The other node is the follower.
//
//	follower: session u64, received u64, epoch u64
//	decider:  session u64, received u64, connSeq u64
//
// Each side sends its session ID and the number of sequenced frames that it has received in that
// session. A new connection replaces the previous one; among concurrent connections the follower
// keeps the one with the highest connSeq. If the decider replies with a different session ID, the
// follower's old session has ended. A session that one side has ended therefore also ends on the
// other side, at the latest with the next connection.
//
// A follower without a session sends ID 0. Its epoch changes each time it ends a session. From the
// epoch the decider can tell whether it has already created a session for this request on another
// connection.
const negotiationSize = 24

func appendNegotiation(session, received, last uint64) []byte {
	b := binary.BigEndian.AppendUint64(make([]byte, 0, negotiationSize), session)
	return binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(b, received), last)
}

func (p *Peer) readNegotiation(c *Conn) (session, received, last uint64, err error) {
	var b [negotiationSize]byte
	if _, err = io.ReadFull(c, b[:]); err != nil {
		return 0, 0, 0, fmt.Errorf("session negotiation with %s failed: %w", p.name, err)
	}
	return binary.BigEndian.Uint64(b[:]), binary.BigEndian.Uint64(b[8:]), binary.BigEndian.Uint64(b[16:]), nil
}

// negotiationState is what a Peer remembers between negotiations. It is guarded by Peer.mu.
type negotiationState struct {
	latest  *session // the next connection continues it
	connSeq uint64   // of the last connection, if this node is the follower
	epoch   uint64   // see negotiationSize
}

// errSuperseded is returned when another connection or the end of the session has made a new
// connection obsolete. It is harmless: the next dial succeeds.
var errSuperseded = errors.New("superseded by another connection to the node")

func (p *Peer) isDecider() bool { return p.transport.opts.Name < p.name }

// negotiate determines which session a new connection carries, and hands the connection to readLoop
// and writeLoop.
func (p *Peer) negotiate(c *Conn) error {
	limitUnsent(c.Conn)
	return withHandshakeTimeout(p.ctx, c.Conn, func() error {
		if p.isDecider() {
			return p.negotiateAsDecider(c)
		}
		return p.negotiateAsFollower(c)
	})
}

func (p *Peer) negotiateAsDecider(c *Conn) error {
	id, received, epoch, err := p.readNegotiation(c)
	if err != nil {
		return err
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	s := p.latest
	if !s.matches(c) || s.id != id && (id != 0 || s.epoch != epoch) {
		s = &session{id: p.transport.ids.Add(1), epoch: epoch}
	}
	if s.id != id {
		received = 0
	}
	reply := appendNegotiation(s.id, s.received.Load(), p.transport.ids.Add(1))
	return p.install(&sessionConn{Conn: c, session: s, preamble: reply}, received)
}

func (p *Peer) negotiateAsFollower(c *Conn) error {
	p.mu.Lock()
	var oldID, oldReceived uint64
	if p.latest.matches(c) {
		oldID, oldReceived = p.latest.id, p.latest.received.Load()
	}
	epoch := p.epoch
	p.mu.Unlock()
	if _, err := c.Write(appendNegotiation(oldID, oldReceived, epoch)); err != nil {
		return err
	}
	id, received, connSeq, err := p.readNegotiation(c)
	if err != nil {
		return err
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.epoch != epoch || c.Hello.Incarnation == p.hello.Incarnation && connSeq < p.connSeq {
		return errSuperseded
	}
	s := p.latest
	if !s.matches(c) || s.id != id {
		s = &session{id: id}
	}
	p.connSeq = connSeq
	return p.install(&sessionConn{Conn: c, session: s}, received)
}

// matches reports whether c connects the same two incarnations as s. s may be nil.
func (s *session) matches(c *Conn) bool {
	return s != nil && s.localIncarnation == c.localIncarnation && s.remoteIncarnation == c.Hello.Incarnation
}

// install makes c the peer's connection and closes the previous one. received is the last sequence
// number that the other side has received. p.mu must be held.
func (p *Peer) install(c *sessionConn, received uint64) error {
	c.remoteIncarnation, c.records = c.Hello.Incarnation, bufio.NewWriterSize(c.Conn.Conn, maxRecordSize)
	c.socket.collect()
	switch {
	case p.ctx.Err() != nil:
		return p.ctx.Err()
	case c.remoteIncarnation < p.hello.Incarnation || c.localIncarnation != p.transport.Incarnation():
		return errSuperseded
	}
	s := c.session
	s.localIncarnation, s.remoteIncarnation = c.localIncarnation, c.remoteIncarnation
	for id := range s.lanes {
		s.lanes[id].lane = id
	}
	s.lanes[laneSequenced].ack(received)
	if p.conn != nil {
		closeNow(p.conn.Conn)
	}
	p.idleTicks.Store(0) // the negotiation counts as received data
	p.conn, p.latest, p.hello, p.dialFailure, p.writerAwake = c, s, c.Hello, dialOK, true
	signal(p.wakeReader)
	signal(p.wakeWriter)
	return nil
}
