package mqtt

import (
	"context"
	"encoding/binary"
	"errors"
	"io"
	"sync/atomic"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/frontend"
	"github.com/leveretmq/leveret/message"
	"github.com/leveretmq/leveret/protocol/mqtt/session"
	"github.com/leveretmq/leveret/protocol/mqtt/takeover"
	"github.com/leveretmq/leveret/protocol/mqtt/wire"
)

var (
	errDisconnected = errors.New("closed by the client")
	errTimeout      = errors.New("timed out waiting for the client")
	// errWork ends a read early, because the reader has work that HandleWakeup cannot do: it may wait, or publish.
	errWork = errors.New("interrupted by other work")

	// The causes with which another connection takes over the client ID. Only the second ends the session.
	errTakenOver = wire.Errorf(wire.SessionTakenOver, "another client connected with the same client ID")
	errReplaced  = wire.Errorf(wire.SessionTakenOver, "another client connected with the same client ID and a clean start")
)

// conn is one connection, and implements frontend.Handler. The reader owns the fields that name no other guard.
type conn struct {
	srv      *Server
	acceptor *frontend.Acceptor
	base     *frontend.Conn
	in       *frontend.Socket
	out      *frontend.Writer
	web      bool

	// The following fields do not change once the connection is open.
	client client
	broker *broker.Session
	claim  *takeover.Claim

	session  *session.Session
	expiry   uint32     // of the session, in seconds
	will     *wire.Will // nil if there is none, or the client has withdrawn it
	running  bool       // between CONNACK and the close
	deadline time.Time  // of the handshake or the close, or else when the keepalive interval is exceeded
	input    input
	inbound  *inbound // nil until the client publishes
	outbound outbound

	failure   atomic.Pointer[wire.Error] // see fail
	lostGroup atomic.Bool                // the queue of a shared subscription has cancelled its consumer
}

// client is what the server knows about a client.
type client struct {
	id, user, vhost   string
	hash              uint64 // of id, which identifies the client's own messages for No Local
	version           wire.Version
	cleanStart        bool
	keepAlive         time.Duration // 0 means that the client may stay silent
	maxPacketSize     int           // of packets to the client
	topicAliasMaximum int           // for packets to the client
	window            int           // how many deliveries may be unacknowledged
	properties        message.Table

	// For listings, as of CONNECT.
	certificateLogin bool
	expiry           uint32
	will             *frontend.MQTTWillView
}

// Serve implements frontend.Handler.
func (c *conn) Serve() {
	err := c.handshake()
	if err == nil {
		err = c.readPackets()
	}
	c.close(err)
}

// readPackets handles packets until the connection must close. A *wire.Error is the reason to tell the client.
func (c *conn) readPackets() error {
	for {
		p, err := c.nextPacket()
		if err == nil {
			err = c.handle(&p)
		}
		if err != nil {
			return err
		}
	}
}

func (c *conn) handle(p *packet) error {
	if p.Type == wire.TypePublish {
		return c.handlePublish(p)
	}
	defer p.shared.Release()
	switch p.Type {
	case wire.TypePuback, wire.TypePubrec, wire.TypePubrel, wire.TypePubcomp:
		id, code, err := wire.ParseAck(p.Header, p.body, c.client.version)
		switch {
		case err != nil:
			return err
		case p.Type == wire.TypePubrel && c.inbound != nil && c.inbound.parked != nil:
			// A parked duplicate of its PUBLISH would otherwise count as a new message.
			return c.park(&packet{Header: p.Header, body: binary.BigEndian.AppendUint16(nil, id)})
		case p.Type == wire.TypePubrel:
			c.handlePubrel(id)
			return nil
		}
		return c.handleAck(p.Type, id, code)
	case wire.TypeSubscribe:
		return c.handleSubscribe(p.body)
	case wire.TypeUnsubscribe:
		return c.handleUnsubscribe(p.body)
	case wire.TypePingreq:
		if len(p.body) > 0 {
			return wire.Errorf(wire.MalformedPacket, "PINGREQ has %d bytes after its fixed header", len(p.body))
		}
		c.send(wire.AppendPingresp)
		return nil
	case wire.TypeDisconnect:
		return c.handleDisconnect(p.body)
	}
	return wire.Errorf(wire.ProtocolError, "unexpected %s from a connected client", p.Type)
}

func (c *conn) handleDisconnect(body []byte) error {
	d, err := wire.ParseDisconnect(body, c.client.version)
	if err != nil {
		return err
	}
	if d.HasSessionExpiry && d.SessionExpiry > 0 && c.expiry == 0 {
		return wire.Errorf(wire.ProtocolError, "DISCONNECT cannot set a session expiry interval if CONNECT had none")
	}
	if d.Code == wire.Success {
		c.will = nil
	}
	c.flush()
	if expiry := min(d.SessionExpiry, *c.srv.opt.MaxSessionExpiry); d.HasSessionExpiry && expiry != c.expiry {
		if err := c.session.SetExpiry(c.acceptor.Context(), expiry); err != nil {
			return err
		}
		c.expiry = expiry
	}
	if err := c.finishParked(); err != nil {
		return err
	}
	return errDisconnected
}

// close releases whatever the connection has acquired, tells the client the cause if MQTT allows that, and closes the
// socket.
func (c *conn) close(cause error) {
	wasRunning := c.running
	c.running = false
	c.base.MarkClosed()
	c.flush()
	c.stopPublishing()
	c.releaseConsumers()
	c.endRetained()
	if reason := reasonOf(cause); wasRunning && reason != nil && c.client.version == wire.V5 {
		c.send(func(b []byte) []byte { return wire.AppendDisconnect(b, reason.Code, c.reasonString(reason)) })
	}
	c.out.Flush()
	c.logClosed(cause)
	c.endSession(cause)
	c.releaseInput()
	c.hangUp(cause)
}

// sessionEndTimeout limits how long a closed connection waits for its will and its queues to be stored or deleted.
const sessionEndTimeout = 5 * time.Second

// endSession publishes the will and releases the session. The client ID is released last, so that a client that has
// taken it over finds all of this done.
func (c *conn) endSession(cause error) {
	ctx, cancel := context.WithTimeout(context.Background(), sessionEndTimeout) // also during a shutdown
	defer cancel()
	c.awaitRetained(ctx)
	if c.will != nil {
		c.sendWill(ctx, cause)
	}
	if c.session != nil {
		if c.lostGroup.Load() || codeOf(cause, 0) == wire.ServerUnavailable {
			c.session.Interrupt()
		}
		c.session.Close(ctx)
	}
	if c.broker != nil {
		c.broker.Close()
	}
	if c.claim != nil {
		c.claim.Release()
	}
}

// hangUp closes the server's side of the socket after the pending output, and discards what the client still sends.
// Closing a socket with unread data would send a TCP reset, which could make the client lose the last packets.
func (c *conn) hangUp(cause error) {
	if cause == frontend.ErrStalledOutput || cause == errTimeout {
		return
	}
	c.base.CloseWebSocket()
	c.base.DisableReset()
	c.setTimeout(c.srv.opt.CloseTimeout)
	if c.out.WaitDrained(0, c.srv.opt.CloseTimeout) && c.base.CloseWrite() {
		_, _ = io.Copy(io.Discard, c.in) // ends with the socket or the timeout
	}
}

// send appends one packet, which the reader's next flush writes.
func (c *conn) send(appendPacket func([]byte) []byte) {
	s := c.out.Lock()
	s.Extend(c.wrap(appendPacket(s.Bytes()), len(s.Bytes())))
	c.out.UnlockBuffered()
}

// sendAckLocked appends a PUBACK, PUBREC, PUBREL or PUBCOMP.
func (c *conn) sendAckLocked(t wire.Type, id uint16, code wire.Code) {
	s := c.out.SegmentLocked()
	s.Extend(c.wrap(wire.AppendAck(s.Bytes(), c.client.version, t, id, code), len(s.Bytes())))
}

// wrap makes the packet b[start:] a WebSocket message if the connection needs that.
func (c *conn) wrap(b []byte, start int) []byte {
	if c.web {
		return frontend.WrapWebSocket(b, start, false)
	}
	return b
}

// setTimeout sets the deadline after which HandleWakeup ends a connection that is not running.
func (c *conn) setTimeout(d time.Duration) {
	c.deadline = time.Now().Add(d)
	c.in.Wake()
}

// fail makes the reader close the connection. Any goroutine may call it, with any lock held. The first cause counts.
func (c *conn) fail(cause *wire.Error) {
	c.failure.CompareAndSwap(nil, cause)
	c.in.Wake()
}

// ForceClose implements frontend.Handler.
func (c *conn) ForceClose(err *message.Error) {
	code := wire.AdministrativeAction
	if c.acceptor.Context().Err() != nil {
		code = wire.ServerShuttingDown
	}
	c.fail(wire.Errorf(code, "%s", err.Text))
}

// TakeOver implements takeover.Holder.
func (c *conn) TakeOver(cleanStart bool) {
	if cleanStart {
		c.fail(errReplaced)
	} else {
		c.fail(errTakenOver)
	}
}

// HandleWakeup implements frontend.Handler.
func (c *conn) HandleWakeup() (next time.Time, err error) {
	if failure := c.failure.Load(); failure != nil && !c.input.released {
		return next, failure
	}
	now := time.Now()
	if !c.running {
		if !now.Before(c.deadline) {
			return next, errTimeout
		}
		return c.deadline, nil
	}
	if c.client.keepAlive > 0 {
		if next = c.deadline; !now.Before(next) {
			return next, wire.Errorf(wire.KeepAliveTimeout, "no packet received within 1.5 times the keepalive of %v",
				c.client.keepAlive)
		}
	}
	expires := c.broker.ExpiresAt()
	if !expires.IsZero() && !now.Before(expires) {
		return next, wire.Errorf(wire.MaximumConnectTime, "credential expired")
	}
	next = frontend.Earlier(frontend.Earlier(next, expires), c.watchBacklog(now))
	c.flush()
	for _, check := range [...]func(time.Time) (time.Time, error){
		c.base.CheckUnreadOutput, c.checkRefusal, c.checkLargePacket,
	} {
		at, err := check(now)
		if err != nil {
			return next, err
		}
		next = frontend.Earlier(next, at)
	}
	if c.input.interruptible && (c.mayReplayParked() || c.maySendRetained()) {
		return next, errWork
	}
	return next, nil
}
