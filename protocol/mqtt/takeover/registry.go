// Package takeover ensures that each MQTT client ID of a virtual host has one connection in the
// cluster.
//
// A connection makes a [Claim] before it opens its session. The claim closes the connections that have
// the client ID, on this node and on all reachable nodes, and waits until they have released their
// queues. No node stores the claims of another, so a claim writes nothing to disk. A network
// partition can leave one connection on each side, until the nodes meet again and repeat their claims.
//
// Every claim has a stamp, and evicts only claims with lower stamps. Of concurrent claims, the one with
// the highest stamp therefore survives, however long their requests are delayed. Stamps come from a
// logical clock that follows the wall clock, so correctness does not depend on synchronized clocks.
//
// A claim with [Client.OwnOnly] evicts only the claims of its own user. Each node decides that for itself, under the
// lock that guards the eviction, so a refused claim closes nothing.
package takeover

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"math/rand/v2"
	"net/http"
	"slices"
	"sync"
	"time"
)

const (
	// responseTimeout is how long a claim waits for a node that does not respond.
	responseTimeout = time.Second
	// releaseTimeout is how long a claim waits for connections that are closing.
	releaseTimeout = 5 * time.Second
)

// ErrLost is the error of a claim that a concurrent claim of the same client ID has beaten.
var ErrLost = errors.New("another connection with this client ID has taken over")

// ErrForeign is the error of a claim with Client.OwnOnly if another user has the client ID.
var ErrForeign = errors.New("another user is connected with this client ID")

// Options connects a Registry to the other nodes. The zero value is for a standalone node.
type Options struct {
	// Peers returns the names of the other nodes that are up.
	Peers func() []string
	// Transport sends a request to the node whose name is the request's Host. That node serves Path
	// with its Registry.
	Transport http.RoundTripper
	// MixedCluster reports whether a node may not understand Client.OwnOnly, which then protects only this node's
	// connections. It may be nil.
	MixedCluster func() bool
}

// Reason is why a connection loses its client ID. The values are part of the inter-node protocol.
type Reason byte

// The reasons.
const (
	Resumed    Reason = iota // a new connection waits to continue the session
	CleanStart               // a new connection waits to end the session
	Superseded               // a later connection was accepted without waiting for this one
	probe                    // evicts nothing, and finds only an accepted claim; see HasSuccessor
)

// Holder is the connection that has made a claim.
type Holder interface {
	// TakeOver starts closing the connection, which must then call Claim.Release. It is called at most once,
	// possibly before Claim has returned, and must not block.
	TakeOver(Reason)
}

// Client describes the connection that makes a claim.
type Client struct {
	VHost, ID, User string
	CleanStart      bool
	OwnOnly         bool // it may take over only from the same User
}

// key identifies a client ID in a virtual host. It is a hash, so that claims and requests have a fixed
// size.
type key [16]byte

func keyOf(vhost, clientID string) key {
	var buffer [128]byte
	b := binary.AppendUvarint(buffer[:0], uint64(len(vhost)))
	sum := sha256.Sum256(append(append(b, vhost...), clientID...))
	return key(sum[:])
}

// Stamp orders the claims of a client ID. It is also the epoch of a session record.
type Stamp struct {
	Time   uint64
	Origin uint64 // breaks ties between nodes
}

// Before reports whether s is earlier than t.
func (s Stamp) Before(t Stamp) bool {
	return s.Time < t.Time || s.Time == t.Time && s.Origin < t.Origin
}

// Registry holds the claims of one node. It is safe for concurrent use.
type Registry struct {
	opt    Options
	origin uint64
	now    func() time.Time
	// The timeouts are fields for the sake of tests.
	responseTimeout, releaseTimeout time.Duration

	closing context.Context // ends with Close
	cancel  context.CancelFunc
	senders sync.WaitGroup // also waits for reconcile

	mu       sync.Mutex           // guards the following fields, and the mutable ones of claims
	clock    uint64               // the highest time of all stamps that this node has seen
	claims   map[key][]*Claim     // those not yet released; at most one of a key is not evicted
	outboxes map[string][]inquiry // unsent inquiries by node; an entry exists while its sender runs
	informed map[string]bool      // the nodes that have missed no claim
}

// New returns an empty Registry.
func New(o Options) *Registry {
	r := &Registry{opt: o, origin: rand.Uint64(), now: time.Now,
		responseTimeout: responseTimeout, releaseTimeout: releaseTimeout,
		claims: map[key][]*Claim{}, outboxes: map[string][]inquiry{}, informed: map[string]bool{}}
	r.closing, r.cancel = context.WithCancel(context.Background())
	if o.Peers != nil {
		r.senders.Go(r.reconcile)
	}
	return r
}

// Peers returns the names of the other nodes that are up.
func (r *Registry) Peers() []string {
	if r.opt.Peers == nil {
		return nil
	}
	return r.opt.Peers()
}

// Close cancels the requests to other nodes and waits for their goroutines. Later claims affect only
// this node.
func (r *Registry) Close() {
	r.mu.Lock()
	r.cancel()
	r.mu.Unlock()
	r.senders.Wait()
}

// Claim is a connection's right to its client ID.
type Claim struct {
	r      *Registry
	key    key
	user   key
	holder Holder

	stamp    Stamp
	accepted bool
	evicted  bool
	evictor  uint64        // the time in the stamp that has evicted it
	missed   []string      // see repeatClaims
	lost     chan struct{} // closed by the eviction of a pending claim; nil once the claim is granted
	released chan struct{} // closed by Release; nil until the claim is evicted
}

// Claim closes every other connection with a client ID in the cluster, and waits until they have called
// Release. It waits at most 1 s for a node that does not respond, and at most 5 s in all. It returns
// ErrLost if a concurrent claim wins, ErrForeign, or the error of ctx.
func (r *Registry) Claim(ctx context.Context, client Client, h Holder) (*Claim, error) {
	c := &Claim{r: r, key: keyOf(client.VHost, client.ID), user: keyOf("", client.User), holder: h,
		lost: make(chan struct{})}
	q := request{key: c.key, reason: Resumed}
	if client.CleanStart {
		q.reason = CleanStart
	}
	if client.OwnOnly {
		q.only = c.user
	}
	r.mu.Lock()
	if r.isForeign(q) {
		r.mu.Unlock()
		return nil, ErrForeign
	}
	c.stamp = r.nextStamp(0)
	q.stamp = c.stamp
	var evictions evictions
	r.evict(q, &evictions)
	r.claims[c.key] = append(r.claims[c.key], c)
	r.mu.Unlock()
	evictions.notify()

	err := c.wait(ctx, q, evictions.releases)
	r.mu.Lock()
	if err == nil && c.evicted {
		err = ErrLost
	} else if err == nil {
		for _, node := range c.missed {
			r.post(node, inquiry{request: request{key: c.key, stamp: c.stamp, reason: Superseded}})
		}
		c.lost, c.missed = nil, nil
	}
	r.mu.Unlock()
	if err != nil {
		c.Release()
		return nil, err
	}
	return c, nil
}

// Accept notes that the client of a granted claim is connected.
func (c *Claim) Accept() {
	c.r.mu.Lock()
	defer c.r.mu.Unlock()
	c.accepted = true
}

// Stamp returns the stamp of a granted claim.
func (c *Claim) Stamp() Stamp {
	c.r.mu.Lock()
	defer c.r.mu.Unlock()
	return c.stamp
}

// Advance gives the claim a stamp after the given one if that lies in the future, and so comes from a clock that is
// ahead. It returns false if the given stamp can belong to a newer connection, or the claim is evicted.
func (c *Claim) Advance(after Stamp) bool {
	c.r.mu.Lock()
	defer c.r.mu.Unlock()
	if c.evicted || after.Time <= uint64(max(c.r.now().UnixNano(), 0)) {
		return false
	}
	c.stamp = c.r.nextStamp(after.Time)
	return true
}

// nextStamp returns a stamp that is later than the given time and all stamps seen so far. mu must be
// held.
func (r *Registry) nextStamp(after uint64) Stamp {
	r.clock = max(r.clock+1, after+1, uint64(max(r.now().UnixNano(), 0)))
	return Stamp{r.clock, r.origin}
}

// wait evicts the claims of the other nodes, and waits for those and for the local releases.
func (c *Claim) wait(ctx context.Context, q request, releases []chan struct{}) error {
	peers := c.r.peersToAsk()
	if len(peers) == 0 && len(releases) == 0 {
		return nil
	}
	deadline := time.Now().Add(c.r.releaseTimeout)
	if mixed := c.r.opt.MixedCluster; mixed != nil && mixed() {
		q.only = key{}
	}
	if err := c.askPeers(ctx, peers, q, deadline); err != nil {
		return err
	}
	timeout := time.NewTimer(time.Until(deadline))
	defer timeout.Stop()
	for _, released := range releases {
		select {
		case <-released:
		case <-timeout.C:
			return nil
		case <-c.lost:
			return ErrLost
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

// evictions collects the effects of evict, which follow after mu is released.
type evictions struct {
	takeOvers []func()
	releases  []chan struct{} // of the evicted claims, including those that were evicted earlier
}

func (e *evictions) notify() {
	for _, f := range e.takeOvers {
		f()
	}
}

// isForeign reports whether this node has a claim that the request may not evict. mu must be held.
func (r *Registry) isForeign(q request) bool {
	return q.only != key{} &&
		slices.ContainsFunc(r.claims[q.key], func(c *Claim) bool { return !c.evicted && c.user != q.only })
}

// evict evicts this node's claim of a client ID, unless it is later than the request. In that case it
// returns the claim. mu must be held.
func (r *Registry) evict(q request, e *evictions) (later *Claim) {
	r.clock = max(r.clock, q.stamp.Time)
	for _, c := range r.claims[q.key] {
		if q.reason == probe && !(c.accepted && q.stamp.Before(c.stamp)) {
			continue
		}
		if !c.evicted {
			if q.stamp.Before(c.stamp) {
				return c
			}
			c.evicted, c.evictor, c.released = true, q.stamp.Time, make(chan struct{})
			if c.lost != nil {
				close(c.lost)
			} else {
				e.takeOvers = append(e.takeOvers, func() { c.holder.TakeOver(q.reason) })
			}
		}
		e.releases = append(e.releases, c.released)
	}
	return nil
}

// Release gives up the client ID. The connection calls it when it has released its queues and handled
// its will. Further calls do nothing.
func (c *Claim) Release() {
	r := c.r
	r.mu.Lock()
	defer r.mu.Unlock()
	all := r.claims[c.key]
	i := slices.Index(all, c)
	if i < 0 {
		return
	}
	if len(all) == 1 {
		delete(r.claims, c.key)
	} else {
		r.claims[c.key] = slices.Delete(all, i, i+1)
	}
	if c.evicted {
		close(c.released)
	}
}
