package transport

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"
)

// DeliveryClass is the delivery guarantee for a kind of frame.
type DeliveryClass byte

// Delivery classes. Within a class, frames that are delivered keep their order.
const (
	// Bounded frames are delivered exactly once and in order while the session lasts. Send rejects
	// them when Options.MaxQueuedBytes is reached.
	Bounded DeliveryClass = iota
	// Reliable frames are like Bounded frames and ordered with them, but Send never returns ErrFull
	// for them. They are for responses, because a handler cannot wait. The number of requests in
	// flight bounds them.
	Reliable
	// Lossy frames are lost if the connection breaks. Send rejects them when Options.MaxQueuedBytes
	// is reached.
	Lossy
	// Urgent frames are like Lossy frames, but overtake those of all other classes.
	Urgent
)

// lane returns the lane that carries frames of class c.
func (c DeliveryClass) lane() int {
	switch c {
	case Lossy:
		return laneLossy
	case Urgent:
		return laneUrgent
	}
	return laneSequenced
}

// Errors returned by Send. The frame was not queued.
var (
	ErrNoSession = errors.New("not connected to the node")
	ErrFull      = errors.New("the send queue for the node is full")
	ErrTooLong   = fmt.Errorf("inter-node frame exceeds %d bytes", maxBodySize)
)

// dialFailure is the result of a failed dial, which dialLoop passes to readLoop.
type dialFailure int

const (
	dialOK          dialFailure = iota
	dialUnreachable             // the node could not be reached
	dialRefused                 // its port is closed, or it refused the handshake
)

// Peer represents another node. It lives until Drop or Transport.Close, across any number of
// sessions.
//
// A Peer has three goroutines. readLoop reads frames, detects failures and invokes all callbacks.
// writeLoop writes queued frames. dialLoop reconnects.
type Peer struct {
	transport *Transport
	name      string
	ctx       context.Context // canceled by Drop or Transport.Close
	cancel    context.CancelFunc

	wakeReader chan struct{} // there is a new connection or a dial failure
	wakeWriter chan struct{} // there is something to write
	wakeDialer chan struct{} // a new connection may be needed

	writer writer

	readerState                // owned by readLoop
	handlingTicks atomic.Int32 // 1 plus the pings since the current frame reached its handler, or 0
	idleTicks     atomic.Int32 // ticks since data was last received
	lazyPending   atomic.Bool  // lazyTimer is running, or has fired and writeLoop will write
	lazyTimer     *time.Timer

	mu      sync.Mutex // guards the fields below and the lanes of all sessions
	address string
	hello   Hello // from the last connection that was installed
	conn    *sessionConn
	negotiationState
	active      *session // target of Send; set between OnUp and OnDown
	dialFailure dialFailure
	writerAwake bool // writeLoop will check the lanes without another signal
}

func newPeer(t *Transport, name string) *Peer {
	peer := &Peer{transport: t, name: name,
		wakeReader: make(chan struct{}, 1), wakeWriter: make(chan struct{}, 1), wakeDialer: make(chan struct{}, 1)}
	peer.writer.peer = peer
	peer.epoch = t.ids.Add(1)
	peer.ctx, peer.cancel = context.WithCancel(t.ctx)
	peer.lazyTimer = time.AfterFunc(time.Hour, func() { signal(peer.wakeWriter) })
	peer.lazyTimer.Stop()
	return peer
}

// signal wakes the goroutine that waits on c, a channel with capacity 1. It never blocks.
func signal(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default: // a wakeup is already pending
	}
}

// Name returns the node's name.
func (p *Peer) Name() string { return p.name }

// Hello returns the Hello from the node's most recent session connection.
func (p *Peer) Hello() Hello {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.hello
}

// Send queues a frame and never blocks. encode must append the body to dst and return the result.
// It runs with the peer's lock held and must not call methods of the peer. If Send returns an
// error, nothing was queued.
//
// Send returns ErrNoSession between OnDown and OnUp. A caller that sends while holding a lock that
// its OnDown also takes therefore never leaks a frame from one session into the next.
func (p *Peer) Send(kind byte, encode func(dst []byte) []byte) error {
	return p.send(p.transport.classes[kind], kind, encode)
}

// SendUrgent is Send in the class Urgent, whatever the class of the kind is. The receiver cannot tell
// the difference, so it works with every protocol version.
func (p *Peer) SendUrgent(kind byte, encode func(dst []byte) []byte) error {
	return p.send(Urgent, kind, encode)
}

// SendNow is like Send, but writes the frame on the caller's goroutine if the connection is idle and
// accepts it without blocking. That saves waking writeLoop. It suits a frame that is unlikely to be
// followed by another.
func (p *Peer) SendNow(kind byte, encode func(dst []byte) []byte) error {
	err := p.SendBuffered(kind, false, encode)
	p.Flush()
	return err
}

// SendBuffered is like Send, or like SendUrgent if urgent is set, but the frame may wait for Flush.
func (p *Peer) SendBuffered(kind byte, urgent bool, encode func(dst []byte) []byte) error {
	if urgent {
		return p.enqueue(Urgent, kind, encode)
	}
	return p.enqueue(p.transport.classes[kind], kind, encode)
}

// Flush writes the queued frames as SendNow does.
func (p *Peer) Flush() {
	if p.mustWakeWriter() && !p.writer.tryWrite() {
		signal(p.wakeWriter)
	}
}

// writeSoon makes writeLoop write within lazyDelay.
func (p *Peer) writeSoon() {
	if !p.lazyPending.Swap(true) {
		p.lazyTimer.Reset(lazyDelay)
	}
}

func (p *Peer) send(class DeliveryClass, kind byte, encode func([]byte) []byte) error {
	err := p.enqueue(class, kind, encode)
	if err == nil && p.mustWakeWriter() {
		signal(p.wakeWriter)
	}
	return err
}

// mustWakeWriter reports whether it is the caller's duty to have the queued frames written.
func (p *Peer) mustWakeWriter() (wake bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	wake, p.writerAwake = !p.writerAwake, true
	return wake
}

// enqueue adds a frame to its lane.
func (p *Peer) enqueue(class DeliveryClass, kind byte, encode func([]byte) []byte) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	s := p.active
	if s == nil {
		return ErrNoSession
	}
	l := &s.lanes[class.lane()]
	if l.queuedBytes() >= p.transport.opts.MaxQueuedBytes && class != Reliable {
		return ErrFull
	}
	return l.add(kind, encode)
}

// Drop removes the peer: it ends the session, if any, and stops redialing. OnDown follows. The node
// can still connect to this one, unless Options.Admit refuses it.
func (p *Peer) Drop() {
	p.transport.mu.Lock()
	if p.transport.peers[p.name] == p {
		delete(p.transport.peers, p.name)
	}
	p.transport.mu.Unlock()
	p.stop()
}

// Disconnect closes the connection if the node at its other end has the given ID. Unlike Drop, it
// keeps the peer for another node of the same name. Options.Admit must refuse the ID, or the
// session resumes.
func (p *Peer) Disconnect(nodeID uint32) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.conn != nil && p.conn.Hello.NodeID == nodeID {
		closeNow(p.conn.Conn)
	}
}

// stop tells the peer's goroutines to exit. Transport.Close waits for them.
func (p *Peer) stop() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.cancel()
	p.active = nil
	p.lazyTimer.Stop()
	if p.conn != nil {
		closeNow(p.conn.Conn)
	}
}

// setAddress updates the address to dial. If address is empty, it keeps the current address, or
// uses fallback if there is none.
func (p *Peer) setAddress(address, fallback string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if address == "" && p.address == "" {
		address = fallback
	}
	if address != "" && address != p.address {
		p.address = address
		signal(p.wakeDialer)
	}
}

// checkHello decides whether the node that sent hello may open a connection for frames. It returns
// nil if so.
func (p *Peer) checkHello(hello *Hello) *Refusal {
	p.mu.Lock()
	defer p.mu.Unlock()
	switch {
	case !p.needsConn() && p.conn.remoteIncarnation != hello.Incarnation:
		return refuse(ReasonDuplicateName, "another node named %s is already connected", p.name)
	case hello.Incarnation < p.hello.Incarnation:
		r := refuse(ReasonStaleIncarnation, "stale incarnation: %s is already known with incarnation %d", p.name,
			p.hello.Incarnation)
		r.Known = p.hello.Incarnation
		return r
	}
	return nil
}

// closeStaleConn closes the connection if this node opened or accepted it under another
// incarnation.
func (p *Peer) closeStaleConn(incarnation uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.conn != nil && p.conn.localIncarnation != incarnation {
		closeNow(p.conn.Conn)
	}
}
