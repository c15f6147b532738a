package transport

import (
	"errors"
	"net"
	"time"

	"github.com/leveretmq/leveret/internal/clocks"
)

// The delay between failed dials doubles from minDialBackoff to maxDialBackoff.
const (
	minDialBackoff = 50 * time.Millisecond
	maxDialBackoff = time.Second
	// maxRedialInterval bounds the time between dials that fail with a network error, so that
	// traffic resumes within a second after a partition heals.
	maxRedialInterval = 500 * time.Millisecond
)

// dialLoop dials whenever the peer has no connection or an unresponsive one. It runs until the peer
// is stopped.
func (p *Peer) dialLoop() {
	wait := minDialBackoff
	for last := ""; p.ctx.Err() == nil; {
		address := p.addressToDial()
		if address == "" {
			wait = minDialBackoff
			p.waitUntilDialNeeded()
			continue
		}
		began := time.Now()
		err := p.dial(address)
		if err == nil {
			last = ""
			continue
		}
		if !errors.Is(err, errSuperseded) {
			// Some failures are transient and not worth logging: two nodes that dial each other may
			// close each other's connection, and a starting node is dialed before it has joined.
			transient := wait == minDialBackoff || isNotJoined(err) && wait < maxDialBackoff
			if text := err.Error(); text != last && !transient && p.ctx.Err() == nil {
				last = text
				p.transport.opts.Logger.Warn("cannot connect to cluster node; retrying",
					"node", p.name, "address", address, "err", err)
			}
			p.reportDialError(err)
		}
		if _, network := errors.AsType[*net.OpError](err); network {
			clocks.Sleep(max(minDialBackoff, min(wait, maxRedialInterval)-time.Since(began)), p.ctx.Done())
		} else {
			clocks.Sleep(wait, p.ctx.Done())
		}
		wait = min(2*wait, maxDialBackoff)
	}
}

// addressToDial returns the peer's address. It returns "" if the address is unknown, this node has
// not joined a cluster, or the current connection works.
func (p *Peer) addressToDial() string {
	if !p.transport.isMember() {
		return ""
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.needsConn() {
		return ""
	}
	return p.address
}

// needsConn reports whether the peer has no connection or an unresponsive one. A connection can
// stall forever, for example when a firewall drops its state. A new connection then replaces it,
// and the session continues. p.mu must be held.
func (p *Peer) needsConn() bool { return p.conn == nil || p.idleTicks.Load() >= suspectTicks }

// dial opens a new connection for frames, unless the peer no longer needs one.
func (p *Peer) dial(address string) error {
	p.mu.Lock()
	inSession := p.active != nil // if so, OnDown must report a stopped node immediately
	oldConn, needsConn := p.conn, p.needsConn()
	p.mu.Unlock()
	if !needsConn {
		return errSuperseded
	}
	c, err := p.dialPeer(p.ctx, address, ForFrames, inSession)
	if err != nil {
		return err
	}
	// The unresponsive connection is replaced even if it has received data in the meantime, because
	// TCP may still be backing off on it.
	needed := func() bool {
		p.mu.Lock()
		defer p.mu.Unlock()
		return p.conn == oldConn || p.needsConn()
	}
	if err = p.adopt(c, needed); err == nil && c.via != "" {
		p.transport.opts.Logger.Warn("cluster node not reachable directly; another node relays the traffic until the network between the two is fixed",
			"node", p.name, "address", address, "relay", c.via)
	}
	return err
}

// adopt moves the session to a dialed connection if the connection is still needed, and otherwise
// closes it.
func (p *Peer) adopt(c *Conn, needed func() bool) (err error) {
	switch {
	case c.Hello.Name != p.name:
		err = refuse(ReasonWrongNode, "a different node, %s, is listening at this address", c.Hello.Name)
	case !needed(): // the peer connected first; after this check it may rely on c
		err = errSuperseded
	default:
		if err = p.transport.checkAdmit(c.Hello); err == nil {
			err = p.negotiate(c)
		}
	}
	if err != nil {
		closeNow(c.Conn)
	}
	return err
}

// checkAdmit applies Options.Admit to a node that this node has dialed.
func (t *Transport) checkAdmit(hello Hello) error {
	if t.opts.Admit != nil {
		if err := t.opts.Admit(hello); err != nil {
			return refuse(ReasonWrongNode, "%v", err)
		}
	}
	return nil
}

// reportDialError classifies a failed dial and passes the result to readLoop, which marks the peer
// as suspect or ends the session.
func (p *Peer) reportDialError(err error) {
	failure := dialUnreachable
	if r, ok := errors.AsType[*Refusal](err); ok && r.Reason != ReasonProtocol {
		failure = dialRefused
		if r.Reason >= minCustomReason {
			p.transport.opts.OnRefused(r)
		}
		if r.Reason == ReasonStaleIncarnation {
			if err := p.transport.raiseAbove(r.Known); err != nil {
				p.transport.opts.Logger.Error("cannot raise this node's incarnation; other nodes refuse its connections until that succeeds", "err", err)
			}
		}
	} else if errors.Is(err, errConnRefused) {
		failure = dialRefused
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.needsConn() {
		return
	}
	p.dialFailure = max(p.dialFailure, failure)
	signal(p.wakeReader)
	if p.conn != nil && failure == dialRefused {
		closeNow(p.conn.Conn) // the remote end no longer exists
	}
}
