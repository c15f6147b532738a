package server

import (
	"bytes"
	"context"
	"encoding/json"
	"io"
	"net/http"
	"sync"
	"time"

	"github.com/leveretmq/leveret/cluster"
	"github.com/leveretmq/leveret/protocol/streamproto"
)

// streamDirectoryPath is the inter-node endpoint at which two nodes exchange their stream addresses.
// A node without the stream protocol, such as one of an earlier release, responds with 404.
const streamDirectoryPath = "/stream-addresses"

const (
	streamDirectoryTick    = 500 * time.Millisecond // how often the node looks for changes
	streamDirectoryRefresh = 5 * time.Second        // how often it repeats an exchange without a change
	streamDirectoryTimeout = 5 * time.Second        // for one exchange
	maxStreamAnnouncement  = 4 << 10                // bytes
)

// streamAddresses are the advertised addresses of a node. A zero address means that the node accepts
// no such connections.
type streamAddresses struct {
	Plain streamproto.Address `json:"plain"`
	TLS   streamproto.Address `json:"tls"`
}

// streamAnnouncement is the request and the response of an exchange.
type streamAnnouncement struct {
	Node string `json:"node"`
	streamAddresses
}

// clusterPeers is the part of cluster.Node that streamDirectory uses.
type clusterPeers interface {
	http.RoundTripper
	Peers() []cluster.PeerInfo
}

// streamDirectory knows the stream addresses of the other cluster nodes, for Metadata responses. It
// learns them in the background, so a node that is down never delays a client. The addresses are only
// hints: any node serves any stream, and the protocol names this node in place of an unknown one.
type streamDirectory struct {
	cluster clusterPeers
	name    string // of this node
	own     func() (a streamAddresses, listening bool)
	changed chan struct{} // has capacity 1; see announce

	mu    sync.Mutex // guards peers and their fields
	peers map[string]*streamPeer
}

// streamPeer is the state of the exchanges with one node that is up.
type streamPeer struct {
	addresses streamAddresses
	received  int             // how many announcements the node has sent by itself
	sent      streamAddresses // this node's addresses in the last exchange
	sentAt    time.Time
	busy      bool // an exchange is in progress
}

// lookUp implements streamproto.Options.NodeAddress.
func (d *streamDirectory) lookUp(node string, secure bool) (a streamproto.Address, ok bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if p := d.peers[node]; p != nil {
		if a = p.addresses.Plain; secure {
			a = p.addresses.TLS
		}
	}
	return a, a.Host != "" && a.Port != 0
}

// announce makes run tell the other nodes about a change of the listeners.
func (d *streamDirectory) announce() {
	select {
	case d.changed <- struct{}{}:
	default:
	}
}

// run exchanges addresses with the other nodes until ctx ends. It sleeps while this node has no stream
// listener, once the other nodes have been told so.
func (d *streamDirectory) run(ctx context.Context) {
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
			tick = time.After(streamDirectoryTick)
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
func (d *streamDirectory) duePeers(own streamAddresses, listening bool) (due map[string]*streamPeer, pending bool) {
	members := d.cluster.Peers()
	d.mu.Lock()
	defer d.mu.Unlock()
	up, due := map[string]*streamPeer{}, map[string]*streamPeer{}
	for _, m := range members {
		if !m.Up {
			continue
		}
		p := d.peerLocked(m.Name)
		up[m.Name] = p
		if !p.busy && (p.sent != own || listening && time.Since(p.sentAt) >= streamDirectoryRefresh) {
			p.busy, due[m.Name] = true, p
		}
		pending = pending || p.busy
	}
	d.peers = up
	return due, pending
}

func (d *streamDirectory) peerLocked(name string) *streamPeer {
	if d.peers == nil {
		d.peers = map[string]*streamPeer{}
	}
	if d.peers[name] == nil {
		d.peers[name] = &streamPeer{}
	}
	return d.peers[name]
}

// exchange sends this node's addresses to a node and stores those in its response. After an error, the
// node has no addresses until the next exchange.
func (d *streamDirectory) exchange(ctx context.Context, name string, p *streamPeer, own streamAddresses) {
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

func (d *streamDirectory) request(ctx context.Context, name string, own streamAddresses) streamAddresses {
	ctx, cancel := context.WithTimeout(ctx, streamDirectoryTimeout)
	defer cancel()
	body, _ := json.Marshal(streamAnnouncement{d.name, own}) // cannot fail: only strings and numbers
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://node"+streamDirectoryPath, bytes.NewReader(body))
	if err != nil {
		return streamAddresses{}
	}
	r.Host = name
	response, err := d.cluster.RoundTrip(r)
	if err != nil {
		return streamAddresses{}
	}
	defer response.Body.Close()
	theirs, err := readStreamAnnouncement(response.Body)
	if err != nil || response.StatusCode != http.StatusOK {
		return streamAddresses{}
	}
	return theirs.streamAddresses
}

func readStreamAnnouncement(r io.Reader) (a streamAnnouncement, err error) {
	err = json.NewDecoder(io.LimitReader(r, maxStreamAnnouncement)).Decode(&a)
	return a, err
}

// ServeHTTP handles an exchange that another node has begun.
func (d *streamDirectory) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	theirs, err := readStreamAnnouncement(r.Body)
	if err != nil {
		http.Error(w, "invalid stream addresses: "+err.Error(), http.StatusBadRequest)
		return
	}
	d.mu.Lock()
	p := d.peerLocked(theirs.Node)
	p.addresses = theirs.streamAddresses
	p.received++
	d.mu.Unlock()
	own, _ := d.own()
	_ = json.NewEncoder(w).Encode(streamAnnouncement{d.name, own}) // the other node repeats a failed exchange
}
