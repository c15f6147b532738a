package server

import (
	"context"
	"net/http"
	"sync"
	"time"

	"github.com/leveretmq/leveret/cluster"
	"github.com/leveretmq/leveret/internal/nodecall"
	"github.com/leveretmq/leveret/protocol/frontend"
)

const (
	directoryTick    = 500 * time.Millisecond // how often the node looks for changes
	directoryRefresh = 5 * time.Second        // how often it repeats an exchange without a change
	directoryTimeout = 5 * time.Second        // for one exchange
	maxAnnouncement  = 4 << 10                // bytes
)

// nodeAddresses are the advertised addresses of a node. A zero address means that the node accepts
// no such connections.
type nodeAddresses struct {
	Plain frontend.Address `json:"plain"`
	TLS   frontend.Address `json:"tls"`
}

// announcement is the request and the response of an exchange.
type announcement struct {
	Node string `json:"node"`
	nodeAddresses
}

// clusterPeers is the part of cluster.Node that addressDirectory uses.
type clusterPeers interface {
	http.RoundTripper
	Peers() []cluster.PeerInfo
}

// addressDirectory knows the addresses at which the other cluster nodes serve one protocol, for its
// Metadata responses. It learns them in the background, so a node that is down never delays a client.
type addressDirectory struct {
	cluster clusterPeers
	name    string // of this node
	// path is the inter-node endpoint at which two nodes exchange their addresses. A node without the
	// protocol responds with 404.
	path    string
	own     func() (a nodeAddresses, listening bool)
	changed chan struct{} // has capacity 1; see announce

	mu    sync.Mutex // guards peers, their fields and last
	peers map[string]*directoryPeer
	last  map[string]nodeAddresses // what each node has announced last, even if it is down now
}

// directoryPeer is the state of the exchanges with one node that is up.
type directoryPeer struct {
	addresses nodeAddresses
	received  int           // how many announcements the node has sent by itself
	sent      nodeAddresses // this node's addresses in the last exchange
	sentAt    time.Time
	busy      bool // an exchange is in progress
}

// lookUp returns the address of another node, or false if that node is down or accepts no such
// connections. It does not block.
func (d *addressDirectory) lookUp(node string, secure bool) (a frontend.Address, ok bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if p := d.peers[node]; p != nil {
		if a = p.addresses.Plain; secure {
			a = p.addresses.TLS
		}
	}
	return a, a.Host != "" && a.Port != 0
}

// lookUpLast is lookUp for a node that may be unreachable.
func (d *addressDirectory) lookUpLast(node string, secure bool) (a frontend.Address, ok bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if a = d.last[node].Plain; secure {
		a = d.last[node].TLS
	}
	return a, a.Host != "" && a.Port != 0
}

// known returns the addresses of the other nodes that are up and have completed an exchange.
func (d *addressDirectory) known() map[string]nodeAddresses {
	d.mu.Lock()
	defer d.mu.Unlock()
	all := map[string]nodeAddresses{}
	for name, p := range d.peers {
		if !p.sentAt.IsZero() {
			all[name] = p.addresses
		}
	}
	return all
}

// announce makes run tell the other nodes about a change of the listeners.
func (d *addressDirectory) announce() {
	select {
	case d.changed <- struct{}{}:
	default:
	}
}

// run exchanges addresses with the other nodes until ctx ends. It sleeps while this node has no
// listener, once the other nodes have been told so.
func (d *addressDirectory) run(ctx context.Context) {
	var exchanges sync.WaitGroup
	defer exchanges.Wait()
	for {
		own, listening := d.own()
		due, pending := d.duePeers(own, listening)
		for name, p := range due {
			exchanges.Go(func() { d.exchange(ctx, name, p, own) }) // exits after its timeout at the latest
		}
		var tick <-chan time.Time
		if listening || pending {
			tick = time.After(directoryTick)
		}
		select {
		case <-ctx.Done():
			return
		case <-d.changed:
		case <-tick:
		}
	}
}

// duePeers forgets the nodes that are down, and returns those with which an exchange must begin.
// pending reports whether any exchange is in progress.
func (d *addressDirectory) duePeers(own nodeAddresses, listening bool) (due map[string]*directoryPeer, pending bool) {
	members := d.cluster.Peers()
	d.mu.Lock()
	defer d.mu.Unlock()
	up, due := map[string]*directoryPeer{}, map[string]*directoryPeer{}
	if d.last == nil {
		d.last = map[string]nodeAddresses{}
	}
	for _, m := range members {
		if p := d.peers[m.Name]; p != nil && p.addresses != (nodeAddresses{}) {
			d.last[m.Name] = p.addresses
		}
		if !m.Up {
			continue
		}
		p := d.peerLocked(m.Name)
		up[m.Name] = p
		if !p.busy && (p.sent != own || listening && time.Since(p.sentAt) >= directoryRefresh) {
			p.busy, due[m.Name] = true, p
		}
		pending = pending || p.busy
	}
	d.peers = up
	return due, pending
}

func (d *addressDirectory) peerLocked(name string) *directoryPeer {
	if d.peers == nil {
		d.peers = map[string]*directoryPeer{}
	}
	if d.peers[name] == nil {
		d.peers[name] = &directoryPeer{}
	}
	return d.peers[name]
}

// exchange sends this node's addresses to a node and stores those in its response. After an error, the
// node has no addresses until the next exchange.
func (d *addressDirectory) exchange(ctx context.Context, name string, p *directoryPeer, own nodeAddresses) {
	d.mu.Lock()
	received := p.received
	d.mu.Unlock()
	theirs := d.request(ctx, name, own)
	d.mu.Lock()
	defer d.mu.Unlock()
	if p.received == received { // otherwise the node has announced something that may be newer
		p.addresses = theirs
	}
	p.sent, p.sentAt, p.busy = own, time.Now(), false
}

func (d *addressDirectory) request(ctx context.Context, name string, own nodeAddresses) nodeAddresses {
	ctx, cancel := context.WithTimeout(ctx, directoryTimeout)
	defer cancel()
	theirs, err := nodecall.Call[announcement](ctx, d.cluster, http.MethodPost, name, d.path, announcement{d.name, own})
	if err != nil {
		return nodeAddresses{}
	}
	return theirs.nodeAddresses
}

// ServeHTTP handles an exchange that another node has begun.
func (d *addressDirectory) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	nodecall.HandleBody(maxAnnouncement, func(_ context.Context, theirs announcement) (announcement, error) {
		d.mu.Lock()
		p := d.peerLocked(theirs.Node)
		p.addresses = theirs.nodeAddresses
		p.received++
		d.mu.Unlock()
		own, _ := d.own()
		return announcement{d.name, own}, nil
	})(w, r)
}
