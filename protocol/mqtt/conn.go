package mqtt

import (
	"context"
	"encoding/binary"
	"errors"
	"sync/atomic"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/protocol/frontend"
	"github.com/leveretmq/leveret/protocol/mqtt/record"
	"github.com/leveretmq/leveret/protocol/mqtt/session"
	"github.com/leveretmq/leveret/protocol/mqtt/state"
	"github.com/leveretmq/leveret/protocol/mqtt/takeover"
	"github.com/leveretmq/leveret/protocol/mqtt/wire"
)

var (
	// errWork ends a read early, because the reader has work that HandleWakeup cannot do: it may wait, or publish.
	errWork = errors.New("interrupted by other work")

	// The causes with which another connection takes over the client ID. Only the second ends the session.
	errTakenOver = wire.Errorf(wire.SessionTakenOver, "another client connected with the same client ID")
	errReplaced  = wire.Errorf(wire.SessionTakenOver, "another client connected with the same client ID and a clean start")
	// errSuperseded closes a connection that a takeover has missed.
	errSuperseded = wire.Errorf(wire.SessionTakenOver, "another client has connected with the same client ID")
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
	record *state.Handle // nil if the session stores nothing

	session    *session.Session
	expiry     uint32     // of the session, in seconds
	will       *wire.Will // nil if there is none
	withdrawn  bool       // by DISCONNECT
	willStored bool       // the record has the will
	running    bool       // between CONNACK and the close
	deadline   time.Time  // when the keepalive interval is exceeded
	input      input
	inbound    *inbound // nil until the client publishes
	outbound   outbound
	journal    *journal // nil unless the session is persistent; set with the lock held

	deferred *frontend.Deferred[lane] // nil unless permission checks may wait; see authorize.go

	lostGroup atomic.Bool // the queue of a shared subscription has cancelled its consumer
	revoked   atomic.Bool // the user has lost access to a subscription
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
func (c *conn) Serve() error {
	if err := c.handshake(); err != nil {
		return err
	}
	if c.broker.AsksBackend() {
		return c.serveDeferring()
	}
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

// readDisconnect parses a DISCONNECT, and withdraws the will if it says so.
func (c *conn) readDisconnect(body []byte) (wire.Disconnect, error) {
	d, err := wire.ParseDisconnect(body, c.client.version)
	if err == nil && d.HasSessionExpiry && d.SessionExpiry > 0 && c.expiry == 0 {
		err = wire.Errorf(wire.ProtocolError, "DISCONNECT cannot set a session expiry interval if CONNECT had none")
	}
	c.withdrawn = err == nil && d.Code == wire.Success
	return d, err
}

func (c *conn) handleDisconnect(body []byte) error {
	d, err := c.readDisconnect(body)
	if err != nil {
		return err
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
	return frontend.ErrClosedByClient
}

// Close implements frontend.Handler.
func (c *conn) Close(cause error) {
	wasRunning := c.running
	c.running = false
	c.base.MarkClosed()
	c.flush()
	c.stopPublishing()
	c.holdDeliveries()
	c.closeJournal()
	c.releaseConsumers()
	c.endRetained()
	if reason := c.disconnectReason(cause); wasRunning && reason != nil && c.client.version == wire.V5 {
		c.send(func(b []byte) []byte { return wire.AppendDisconnect(b, reason.Code, c.reasonString(reason)) })
	}
	c.out.Flush()
	c.endSession(cause)
	c.input.releaseBuffer()
	c.base.HangUp(c.base.Timeouts().Close)
}

// sessionEndTimeout limits how long a closed connection waits for its will and its queues to be stored or deleted.
const sessionEndTimeout = 5 * time.Second

// endSession publishes the will and releases the session. The client ID is released last, so that a client that has
// taken it over finds all of this done.
func (c *conn) endSession(cause error) {
	ctx, cancel := context.WithTimeout(context.Background(), sessionEndTimeout) // also during a shutdown
	defer cancel()
	c.awaitRetained(ctx)
	end := record.Call{Expiry: c.expiry}
	if c.will != nil && !c.withdrawn {
		c.sendWill(ctx, cause, &end)
	}
	if c.record != nil {
		c.record.End(ctx, end)
	}
	if c.session != nil {
		_, forced := cause.(frontend.Forced)
		if forced || c.lostGroup.Load() || c.revoked.Load() || codeOf(cause, 0) == wire.ServerUnavailable {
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

// TakeOver implements takeover.Holder.
func (c *conn) TakeOver(reason takeover.Reason) {
	switch reason {
	case takeover.Resumed:
		c.base.Fail(errTakenOver)
	case takeover.CleanStart:
		c.base.Fail(errReplaced)
	default:
		c.base.Fail(errSuperseded)
	}
}

// HandleWakeup implements frontend.Handler.
func (c *conn) HandleWakeup(now time.Time) (next time.Time, err error) {
	if !c.running {
		return next, nil
	}
	if c.base.IsStalled() || !c.deferred.Empty() { // the client may be waiting for the server
		c.input.heard = true
		c.renewKeepAlive()
	}
	if c.client.keepAlive > 0 {
		if next = c.deadline; !now.Before(next) {
			return next, wire.Errorf(wire.KeepAliveTimeout, "no packet received within 1.5 times the keepalive of %v",
				c.client.keepAlive)
		}
	}
	next = frontend.Earlier(next, c.watchBacklog(now))
	c.flush()
	at, err := c.checkRefusal(now)
	hasWork := c.input.interruptible && (c.mayReplayParked() || c.maySendRetained() || c.deferred.Ready())
	if err == nil && (hasWork || c.input.readsBody && c.deferred.Ready()) {
		err = errWork
	}
	return frontend.Earlier(next, at), err
}
