package remote

// Peer combines the Client and the Server for one other node. Handle, OnUp and OnDown must not be
// called concurrently, which package transport guarantees.
type Peer struct {
	*Client
	server *Server
}

// NewPeer returns a Peer for the named node, which is reached through to. That node's clients use
// the local queues through backend.
func NewPeer(name string, backend Backend, to Sender) *Peer {
	return &Peer{NewClient(name, to), NewServer(backend, to)}
}

// MaxFrameKind is the highest frame kind of this package. All its frames must arrive exactly once
// and in order, and the Sender must not refuse any for lack of space: this package applies its own
// backpressure to publishers.
const MaxFrameKind = msgReceived

// Handle processes a frame. An error means that the frame was malformed.
func (n *Peer) Handle(kind byte, body []byte) error {
	switch {
	case kind < msgBatchAck || kind == msgRedirectAck || kind == msgGrant || kind == msgReceived:
		return n.server.Handle(kind, body)
	case kind == msgRedirect:
		return n.handleRedirect(body)
	}
	return n.Client.Handle(kind, body)
}

// OnDown reports that the session has ended, because the node is down or has restarted.
func (n *Peer) OnDown() {
	n.server.Close()
	n.Client.OnDown()
}
