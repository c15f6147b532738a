package transport

import (
	"context"
	"errors"
	"io"
	"net"
	"sync"
	"time"
)

// When two nodes cannot reach each other but both reach a third node, the third node relays their
// connection. It only copies bytes: the handshake and TLS are end to end between the two nodes.
// Their session continues, so the layers above see a pause instead of a partition.
//
// After a handshake with the purpose ForRelay:
//
//	dialer: u8 length, name of the target node
//	relay:  u8 1 if it has connected to the target, else 0
//
// The relay connects only to members with which it has a live connection, at the address that it
// knows for them. A route has at most one relay.
const (
	maxRelayed          = 1024        // connections that one node relays at a time
	relayBufferSize     = 32 << 10    // bytes for each direction of a relayed connection
	relayTimeout        = time.Minute // for a receiver that accepts no bytes
	directRetryInterval = time.Second // how often a node that uses a relay tries the direct route
)

var errNoRoute = errors.New("the relay cannot reach the node")

// relayTo asks this peer for a connection to the node named target.
func (p *Peer) relayTo(ctx context.Context, target string) route {
	address := p.directAddress()
	if address == "" {
		return route{via: p.name, err: errNoRoute}
	}
	c, err := p.transport.dial(ctx, address, ForRelay)
	if err != nil {
		return route{via: p.name, err: err}
	}
	err = withHandshakeTimeout(ctx, c.Conn, func() error {
		if _, err := c.Write(append([]byte{byte(len(target))}, target...)); err != nil {
			return err
		}
		var connected [1]byte
		if _, err := io.ReadFull(c, connected[:]); err != nil || connected[0] != 1 {
			return errNoRoute
		}
		return nil
	})
	if err != nil {
		closeNow(c.Conn)
		return route{via: p.name, err: err}
	}
	return route{raw: c.Conn, via: p.name}
}

// relay serves a ForRelay connection until either side closes it or the Transport is closed. It
// reports no errors, because dialers request a relay for every node that is down and log the
// outcome themselves.
func (t *Transport) relay(c *Conn) {
	defer closeNow(c.Conn)
	defer t.relayed.Add(-1)
	if t.relayed.Add(1) > maxRelayed {
		return
	}
	var target net.Conn
	err := withHandshakeTimeout(t.ctx, c.Conn, func() (err error) {
		if target, err = t.dialTarget(c); err != nil {
			_, _ = c.Write([]byte{0}) // a closed connection means the same
			return err
		}
		_, err = c.Write([]byte{1})
		return err
	})
	if target != nil {
		defer closeNow(target)
	}
	if err != nil {
		return
	}
	closeBoth := func() {
		closeNow(c.Conn)
		closeNow(target)
	}
	defer context.AfterFunc(t.ctx, closeBoth)()
	var back sync.WaitGroup
	back.Go(func() { // ends when either connection is closed
		forward(c.Conn, target)
		closeBoth()
	})
	forward(target, c.Conn)
	closeBoth()
	back.Wait()
}

// dialTarget reads a relay request and connects to the node that it names.
func (t *Transport) dialTarget(request io.Reader) (net.Conn, error) {
	var b [1 + maxStringLength]byte
	if _, err := io.ReadFull(request, b[:1]); err != nil {
		return nil, err
	}
	name := b[1 : 1+int(b[0])]
	if _, err := io.ReadFull(request, name); err != nil {
		return nil, err
	}
	t.mu.Lock()
	peer := t.peers[string(name)]
	t.mu.Unlock()
	if peer == nil {
		return nil, errNoRoute
	}
	address := peer.directAddress()
	if address == "" {
		return nil, errNoRoute
	}
	ctx, cancel := context.WithTimeout(t.ctx, dialTimeout)
	defer cancel()
	raw, err := t.opts.Dial(ctx, address)
	if err != nil {
		return nil, err
	}
	return raw, nil
}

// forward copies bytes until either connection fails.
func forward(to, from net.Conn) {
	limitUnsent(to)
	buf := make([]byte, relayBufferSize)
	for {
		n, err := from.Read(buf)
		if n > 0 {
			_ = to.SetWriteDeadline(time.Now().Add(relayTimeout)) // if that fails, so does the write
			if _, err := to.Write(buf[:n]); err != nil {
				return
			}
		}
		if err != nil {
			return
		}
	}
}

// waitUntilDialNeeded blocks until dialLoop may have to dial. While this node uses a relay, it also
// retries the direct route, and moves the session to it when it works again.
func (p *Peer) waitUntilDialNeeded() {
	p.mu.Lock()
	relayed, address := p.conn != nil && p.conn.via != "", p.address
	p.mu.Unlock()
	var due <-chan time.Time
	if relayed {
		timer := time.NewTimer(directRetryInterval)
		defer timer.Stop()
		due = timer.C
	}
	select {
	case <-p.wakeDialer:
	case <-p.ctx.Done():
	case <-due:
		ctx, cancel := context.WithTimeout(p.ctx, dialTimeout)
		defer cancel()
		c, err := p.transport.dial(ctx, address, ForFrames)
		if err == nil && p.adopt(c, func() bool { return p.directAddress() == "" }) == nil {
			p.transport.opts.Logger.Info("direct connection to a cluster node restored", "node", p.name)
		}
	}
}
