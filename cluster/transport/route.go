package transport

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"time"
)

// attemptInterval is how often connect starts another attempt while earlier ones are unanswered. The
// kernel repeats an unanswered SYN only after 1 s and then 3 s, which is too late for a healed link.
const attemptInterval = 250 * time.Millisecond

// route is the result of one attempt to reach a node: a connection before its handshake, or an
// error.
type route struct {
	raw net.Conn
	via string // the name of the relaying node; empty for a direct attempt
	err error
}

// dialPeer connects to a peer, directly or through a relay, and performs the handshake. If
// trustRefusal is set, a refused direct connection proves that the node has stopped, and no relay
// is asked.
func (p *Peer) dialPeer(ctx context.Context, address string, purpose Purpose, trustRefusal bool) (*Conn, error) {
	r := p.connect(ctx, address, trustRefusal)
	if r.err != nil {
		return nil, fmt.Errorf("connect to the node at %s: %w", address, r.err)
	}
	c, err := p.transport.handshake(ctx, r.raw, address, purpose)
	if err == nil {
		c.via = r.via
	}
	return c, err
}

// connect returns the first route that works within dialTimeout. The direct route has a head start
// of attemptInterval. An error is always that of the direct route, because a relay's failure says
// nothing about the peer.
func (p *Peer) connect(ctx context.Context, address string, trustRefusal bool) route {
	ctx, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	a := attempts{results: make(chan route)}
	defer a.finish(cancel)
	direct := func() route {
		raw, err := p.transport.opts.Dial(ctx, address)
		return route{raw: raw, err: err}
	}
	relays := p.transport.relaysTo(p)
	nextRelay := func() {
		if len(relays) > 0 && ctx.Err() == nil {
			relay := relays[0]
			relays = relays[1:]
			a.start(func() route { return relay.relayTo(ctx, p.name) })
		}
	}
	ticker := time.NewTicker(attemptInterval)
	defer ticker.Stop()
	var failure route
	for a.start(direct); a.pending > 0; {
		select {
		case <-ticker.C:
			if ctx.Err() == nil {
				a.start(direct)
				nextRelay()
			}
		case r := <-a.results:
			a.pending--
			if r.err == nil || r.via == "" && trustRefusal && errors.Is(r.err, errConnRefused) {
				return r
			}
			if r.via == "" && failure.err == nil {
				failure = r
			}
			nextRelay()
		}
	}
	return failure
}

// attempts are the concurrent dials of one connect, which owns them.
type attempts struct {
	results chan route
	pending int // results that have not been received
	running sync.WaitGroup
}

func (a *attempts) start(try func() route) {
	a.pending++
	a.running.Go(func() { a.results <- try() }) // ends with its dial, which finish cancels and waits for
}

// finish cancels the remaining attempts, waits for them and closes the connections that they made.
func (a *attempts) finish(cancel context.CancelFunc) {
	cancel()
	for ; a.pending > 0; a.pending-- {
		if r := <-a.results; r.err == nil {
			closeNow(r.raw)
		}
	}
	a.running.Wait()
}

// relaysTo lists the peers that can be asked to relay a connection to target, sorted by name.
func (t *Transport) relaysTo(target *Peer) []*Peer {
	relays := slices.DeleteFunc(t.peerList(), func(peer *Peer) bool {
		return peer == target || peer.directAddress() == ""
	})
	slices.SortFunc(relays, func(a, b *Peer) int { return strings.Compare(a.name, b.name) })
	return relays
}

// peerAt returns the peer with the given address, or nil.
func (t *Transport) peerAt(address string) *Peer {
	for _, peer := range t.peerList() {
		peer.mu.Lock()
		found := peer.address == address
		peer.mu.Unlock()
		if found {
			return peer
		}
	}
	return nil
}

// directAddress returns the peer's address, or "" if the peer is unresponsive or this node reaches
// it through a relay.
func (p *Peer) directAddress() string {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.needsConn() || p.conn.via != "" {
		return ""
	}
	return p.address
}

// IsDirect reports whether the node is responsive and this node reaches it without a relay.
func (p *Peer) IsDirect() bool { return p.directAddress() != "" }
