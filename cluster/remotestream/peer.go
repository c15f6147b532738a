package remotestream

import (
	"context"
	"sync"

	"github.com/leveretmq/leveret/cluster/internal/framing"
	"github.com/leveretmq/leveret/internal/codec"
)

// Peer is the stream RPC in both directions with one other node. Handle, OnUp, OnDown and Close must
// not be called concurrently; the other methods may be called from any goroutine.
type Peer struct {
	backend Backend
	client  client
	server  *server // nil while there is no inter-node session
	tasks   sync.WaitGroup
}

// NewPeer returns a Peer that has no inter-node session yet.
func NewPeer(backend Backend, to framing.Sender) *Peer {
	return &Peer{backend: backend, client: client{to: to, sessions: map[uint64]*session{}, calls: map[uint64]*call{}}}
}

// OnUp reports a new inter-node session.
func (p *Peer) OnUp() {
	p.OnDown()
	ctx, cancel := context.WithCancel(context.Background())
	p.server = &server{backend: p.backend, ctx: ctx, cancel: cancel, tasks: &p.tasks, to: p.client.to,
		sessions: map[uint64]*servedSession{}}
	p.client.setUp(true)
}

// SetSuspect reports that the other node has stopped responding, or has recovered. The sessions with
// a suspect node end, because its streams are about to elect other leaders.
func (p *Peer) SetSuspect(suspect bool) { p.client.setUp(!suspect) }

// OnDown reports that the inter-node session has ended.
func (p *Peer) OnDown() {
	p.client.setUp(false)
	if p.server != nil {
		p.server.close()
		p.server = nil
	}
}

// Close is like OnDown, and also waits for the requests that are being served.
func (p *Peer) Close() {
	p.OnDown()
	p.tasks.Wait()
}

// Handle processes a frame. It returns an error only if the frame is malformed.
func (p *Peer) Handle(kind byte, body []byte) error {
	in := codec.NewReader(body)
	switch op, number := in.Byte(), in.Uvarint(); {
	case in.Failed():
	case kind == KindResponse:
		p.client.handle(op, number, &in)
	case p.server != nil:
		p.server.handle(op, number, &in)
	}
	if in.Failed() {
		return errMalformed
	}
	return nil
}
