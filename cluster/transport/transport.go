package transport

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/leveretmq/leveret/internal/clocks"
)

// Options configures a Transport.
//
// The callbacks from Handle to OnDown run serially for each peer and concurrently for different
// peers. They must return quickly. They may call Peer.Send but must not call Transport.Close. Any
// of them may be nil.
type Options struct {
	Name        string // of this node, such as rabbit@host1
	Address     string // at which other nodes reach this node
	Incarnation uint64 // from NextIncarnation
	// StoreIncarnation persists a new incarnation. It is called when another node knows this node
	// under a higher incarnation than the current one. All sessions then restart.
	StoreIncarnation func(incarnation uint64) error
	// DiskGeneration and StorageEpoch supply the Hello fields of the same names.
	DiskGeneration func() uint64
	StorageEpoch   func() uint64
	Secret         []byte // with which this node dials, and which it accepts
	AcceptedSecret []byte // which it accepts too, so that the cluster can change its secret; may be empty

	Listener net.Listener // closed by Transport.Close
	// Dial opens connections. The default is TCP.
	Dial func(ctx context.Context, address string) (net.Conn, error)
	TLS  *tls.Config // replaces the automatic encryption; needs a certificate; RootCAs verify both sides
	// Admit decides whether a node that knows the secret may connect for hello.Purpose. If Admit is
	// nil, members of this cluster are admitted and all other nodes are refused. Non-members are
	// never admitted for frames or relaying.
	Admit func(hello Hello) error
	// OnRefused is called when another node's Admit has refused this node with a custom Reason.
	OnRefused func(r *Refusal)
	// OnDialingMember, if set, is called with each new value of LastDialingMember. It must not block.
	OnDialingMember func(member Hello)
	// Claim, if set, returns the Claim to send when this node dials the named peer.
	Claim func(name string) Claim
	// OnClaimed, if set, is called when an authenticated node claims this node for a cluster that it is not in.
	OnClaimed func(by Hello)
	// ServeCLI takes over the connection of a CLI tool that knows the secret, unless it returns an
	// error. It must not block. If it is nil, CLI tools are refused.
	ServeCLI func(c *Conn) error

	Classes        map[byte]DeliveryClass // by frame kind; the default is Bounded
	MaxQueuedBytes int                    // per peer and lane; the default is 64 MiB

	Handle    func(from *Peer, kind byte, body []byte) // body is valid only during the call
	OnReadEnd func(p *Peer)                            // after the frames of one read
	OnUp      func(p *Peer)                            // a session has started; Send works
	OnSuspect func(p *Peer)                            // no data for 2 s, or reconnecting failed
	OnRecover func(p *Peer)                            // after OnSuspect; the session continues
	OnDown    func(p *Peer)                            // the session ended; queued frames may be lost

	Logger *slog.Logger // nil means slog.Default
}

const defaultMaxQueuedBytes = 64 << 20

func (o *Options) validateAndSetDefaults() error {
	switch {
	case o.Name == "" || len(o.Name) > maxStringLength || len(o.Address) > maxStringLength:
		return fmt.Errorf("the node name must have 1 to %[1]d bytes, and its address at most %[1]d", maxStringLength)
	case len(o.Secret) == 0:
		return errors.New("inter-node connections require a shared cluster secret")
	case o.Listener == nil:
		return errors.New("the transport requires a listener")
	}
	if o.Dial == nil {
		o.Dial = dialTCP
	}
	if o.StoreIncarnation == nil {
		o.StoreIncarnation = func(uint64) error { return nil }
	}
	if o.DiskGeneration == nil {
		o.DiskGeneration = func() uint64 { return 0 }
	}
	if o.StorageEpoch == nil {
		o.StorageEpoch = func() uint64 { return 0 }
	}
	if o.OnRefused == nil {
		o.OnRefused = func(*Refusal) {}
	}
	if o.Handle == nil {
		o.Handle = func(*Peer, byte, []byte) {}
	}
	for _, f := range []*func(*Peer){&o.OnReadEnd, &o.OnUp, &o.OnSuspect, &o.OnRecover, &o.OnDown} {
		if *f == nil {
			*f = func(*Peer) {}
		}
	}
	if o.MaxQueuedBytes <= 0 {
		o.MaxQueuedBytes = defaultMaxQueuedBytes
	}
	if o.Logger == nil {
		o.Logger = slog.Default()
	}
	return nil
}

// Transport is a node's endpoint for all inter-node traffic. It accepts connections on one port and
// maintains a Peer for each other node.
type Transport struct {
	opts    Options
	classes [256]DeliveryClass
	ctx     context.Context // canceled by Close
	cancel  context.CancelFunc
	tasks   sync.WaitGroup // all goroutines

	maxProtocol  byte            // MaxProtocol, except in tests of older nodes
	plainAllowed context.Context // canceled by RequireEncryption
	endPlain     context.CancelFunc

	incarnation atomic.Uint64
	ids         atomic.Uint64 // source of session IDs, epochs and connection numbers
	relayed     atomic.Int32  // connections that this node relays for others

	lastDialingMember atomic.Pointer[Hello] // see LastDialingMember

	mu        sync.Mutex // guards clusterID, nodeID and peers
	clusterID string
	nodeID    uint32
	peers     map[string]*Peer

	handshakes pendingHandshakes
	logLimiter logLimiter
	http       connDispatcher
	gossip     connDispatcher
	packets    packetQueues
}

func newTransport(o Options) *Transport {
	t := &Transport{opts: o, peers: map[string]*Peer{}, maxProtocol: MaxProtocol}
	t.plainAllowed, t.endPlain = context.WithCancel(context.Background())
	return t
}

// Open starts accepting connections. The node belongs to no cluster until Join is called.
func Open(o Options) (*Transport, error) {
	if err := o.validateAndSetDefaults(); err != nil {
		return nil, err
	}
	t := newTransport(o)
	t.ctx, t.cancel = context.WithCancel(context.Background())
	for kind, class := range o.Classes {
		t.classes[kind] = class
	}
	t.incarnation.Store(o.Incarnation)
	t.http.addr, t.gossip.addr = o.Listener.Addr(), o.Listener.Addr()
	t.packets.init()
	t.tasks.Go(t.acceptLoop) // exits when the listener is closed
	return t, nil
}

// Addr returns the listener's address.
func (t *Transport) Addr() net.Addr { return t.opts.Listener.Addr() }

// Incarnation returns this node's current incarnation.
func (t *Transport) Incarnation() uint64 { return t.incarnation.Load() }

// Join records that this node is a member of a cluster, and starts dialing its peers.
func (t *Transport) Join(clusterID string, nodeID uint32) error {
	if clusterID == "" || len(clusterID) > maxStringLength {
		return fmt.Errorf("the cluster ID must have 1 to %d bytes", maxStringLength)
	}
	t.mu.Lock()
	t.clusterID, t.nodeID = clusterID, nodeID
	t.mu.Unlock()
	for _, peer := range t.peerList() {
		signal(peer.wakeDialer)
	}
	return nil
}

// Hello returns this node's current Hello, without a purpose.
func (t *Transport) Hello() Hello { return t.localHello(0) }

func (t *Transport) localHello(purpose Purpose) Hello {
	diskGeneration, storageEpoch := t.opts.DiskGeneration(), t.opts.StorageEpoch()
	t.mu.Lock()
	defer t.mu.Unlock()
	return Hello{Purpose: purpose, ClusterID: t.clusterID, Name: t.opts.Name, Address: t.opts.Address, NodeID: t.nodeID,
		Incarnation: t.incarnation.Load(), DiskGeneration: diskGeneration, StorageEpoch: storageEpoch}
}

// isMember reports whether this node has joined a cluster.
func (t *Transport) isMember() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.clusterID != ""
}

// peerList returns a snapshot of the peers.
func (t *Transport) peerList() []*Peer {
	t.mu.Lock()
	defer t.mu.Unlock()
	list := make([]*Peer, 0, len(t.peers))
	for _, peer := range t.peers {
		list = append(list, peer)
	}
	return list
}

// Peer returns the peer with the given name, creating it if necessary. From then on the Transport
// keeps a connection to that node. If the node has already connected, address replaces the address
// that it advertised.
func (t *Transport) Peer(name, address string) *Peer { return t.getOrAddPeer(name, address, "") }

// getOrAddPeer returns the named peer, creating it if necessary. See Peer.setAddress for address
// and fallback.
func (t *Transport) getOrAddPeer(name, address, fallback string) *Peer {
	t.mu.Lock()
	defer t.mu.Unlock()
	peer := t.peers[name]
	if peer == nil {
		peer = newPeer(t, name)
		if t.ctx.Err() == nil { // after Close the peer is created already stopped
			t.peers[name] = peer
			t.tasks.Go(peer.readLoop) // all three exit on Drop or Close
			t.tasks.Go(peer.writeLoop)
			t.tasks.Go(peer.dialLoop)
		}
	}
	peer.setAddress(address, fallback)
	return peer
}

// raiseAbove gives this node an incarnation higher than known, and closes the connections that use
// the old one.
func (t *Transport) raiseAbove(known uint64) error {
	current := t.incarnation.Load()
	if current > known {
		return nil // already raised
	}
	next, err := NextIncarnation(time.Now(), known, t.opts.StoreIncarnation)
	if err != nil {
		return err
	}
	if !t.incarnation.CompareAndSwap(current, next) {
		return nil // raised concurrently for another peer
	}
	t.opts.Logger.Warn("raised this node's incarnation because the cluster knew a higher one; "+
		"this happens after a disk is restored or the clock is set back",
		"known", known, "incarnation", next)
	for _, peer := range t.peerList() {
		peer.closeStaleConn(next)
	}
	return nil
}

// Close ends all sessions without calling OnDown, and waits for all goroutines to exit. It does not
// close HTTP and gossip connections that have been handed to their users.
func (t *Transport) Close() error {
	t.mu.Lock()
	t.cancel()
	t.mu.Unlock()
	err := t.opts.Listener.Close()
	t.http.close()
	t.gossip.close()
	for _, peer := range t.peerList() {
		peer.stop()
	}
	t.tasks.Wait()
	return err
}

// acceptLoop accepts connections until the listener is closed.
func (t *Transport) acceptLoop() {
	for {
		raw, err := t.opts.Listener.Accept()
		switch {
		case err == nil:
			t.tasks.Go(func() { t.serveConn(raw) }) // exits after the handshake or with the connection
		case errors.Is(err, net.ErrClosed) || t.ctx.Err() != nil:
			return
		default: // too many open files, for example
			t.opts.Logger.Error("cannot accept inter-node connections; retrying in 1s", "err", err)
			clocks.Sleep(time.Second, t.ctx.Done())
		}
	}
}

// serveConn performs the handshake on an accepted connection and dispatches it.
func (t *Transport) serveConn(raw net.Conn) {
	t.handshakes.add(raw)
	c := newConn(raw)
	t.configuredServer(c)
	err := withHandshakeTimeout(t.ctx, raw, func() error { return t.serverHandshake(c) })
	t.handshakes.remove(raw)
	if err == nil {
		err = t.dispatch(c)
	}
	if err != nil {
		closeNow(c)
		// a node may dial itself as one of its seeds
		if r, ok := errors.AsType[*Refusal](err); !ok || r.Reason != ReasonSelfDial {
			t.logLimiter.logRefused(t.opts.Logger, raw.RemoteAddr(), t.explainTLSAlert(err))
		}
	}
}

// dispatch hands c to the consumer of its purpose. It serves packet and relay connections itself,
// and returns only when they end.
func (t *Transport) dispatch(c *Conn) error {
	switch c.Hello.Purpose {
	case ForFrames:
		if err := t.getOrAddPeer(c.Hello.Name, "", c.Hello.Address).negotiate(c); err != nil {
			closeNow(c.Conn) // when both sides dial, one connection is redundant
			t.opts.Logger.Debug("closed a redundant inter-node connection", "node", c.Hello.Name, "err", err)
		}
		return nil
	case ForHTTP:
		return t.http.offer(c)
	case ForGossip:
		return t.gossip.offer(c)
	case ForPackets:
		return t.receivePackets(c)
	case ForCLI:
		return t.opts.ServeCLI(c)
	case ForRelay:
		t.relay(c)
		return nil
	}
	return fmt.Errorf("%s requested a connection for purpose %d, which this version does not support",
		c.Hello.Name, c.Hello.Purpose)
}

// maxPendingHandshakes limits the accepted connections that have not completed the handshake. At
// the limit the oldest one is closed. A real node needs only milliseconds, so idle connections
// cannot lock it out.
const maxPendingHandshakes = 256

// pendingHandshakes tracks the accepted connections that have not completed the handshake.
type pendingHandshakes struct {
	mu    sync.Mutex // guards conns
	conns []net.Conn // oldest first
}

func (l *pendingHandshakes) add(c net.Conn) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.conns) == maxPendingHandshakes {
		closeNow(l.conns[0])
		l.conns = slices.Delete(l.conns, 0, 1)
	}
	l.conns = append(l.conns, c)
}

func (l *pendingHandshakes) remove(c net.Conn) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if n := slices.Index(l.conns, c); n >= 0 {
		l.conns = slices.Delete(l.conns, n, n+1)
	}
}
