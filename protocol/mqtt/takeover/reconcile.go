package takeover

import (
	"context"
	"maps"
	"slices"
	"time"
)

// reconcileInterval is how often a Registry looks for nodes that are reachable again.
const reconcileInterval = 500 * time.Millisecond

// reconcile repeats this node's claims to each node that may have missed one, until Close.
func (r *Registry) reconcile() {
	tick := time.NewTicker(reconcileInterval)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
		case <-r.closing.Done():
			return
		}
		peers := r.opt.Peers()
		r.mu.Lock()
		for _, node := range peers {
			if !r.informed[node] {
				r.informed[node] = true
				r.repeatClaims(node)
			}
		}
		r.mu.Unlock()
	}
}

// repeatClaims posts all claims to a node, the pending ones when they are granted. mu must be held.
func (r *Registry) repeatClaims(node string) {
	for _, claims := range r.claims {
		for _, c := range claims {
			if c.lost != nil { // it may still take a new stamp, or be waiting for a will
				c.missed = append(c.missed, node)
			} else if !c.evicted {
				r.post(node, inquiry{request: request{key: c.key, stamp: c.stamp, reason: Superseded}})
			}
		}
	}
}

// peersToAsk returns the nodes that are up. The others miss the claim that is being made.
func (r *Registry) peersToAsk() []string {
	peers := r.Peers()
	r.mu.Lock()
	defer r.mu.Unlock()
	maps.DeleteFunc(r.informed, func(node string, _ bool) bool { return !slices.Contains(peers, node) })
	return peers
}

// execute evicts this node's claim unless it is later than the request. It reports whether a later claim is granted.
func (r *Registry) execute(q request) bool {
	var e evictions
	r.mu.Lock()
	later := r.evict(q, &e)
	granted := later != nil && later.lost == nil
	r.mu.Unlock()
	e.notify()
	return granted
}

// IsOvertaken reports whether the claim that has evicted c has stopped waiting for it, as when a partition has delayed
// its request. Only an eviction that does not look recent costs a question to the other nodes.
func (c *Claim) IsOvertaken(ctx context.Context) bool {
	r := c.r
	r.mu.Lock()
	late := c.evicted && r.now().Sub(time.Unix(0, int64(c.evictor))).Abs() > r.responseTimeout/2
	r.mu.Unlock()
	return late && r.hasSuccessor(ctx, request{key: c.key, stamp: c.Stamp(), reason: Superseded})
}

// HasSuccessor reports whether a reachable node has an accepted connection that is later than the one with a stamp.
// It waits at most 1 s.
func (r *Registry) HasSuccessor(ctx context.Context, vhost, clientID string, ended Stamp) bool {
	return r.hasSuccessor(ctx, request{key: keyOf(vhost, clientID), stamp: ended, reason: probe})
}

func (r *Registry) hasSuccessor(ctx context.Context, q request) bool {
	if r.execute(q) {
		return true
	}
	peers := r.peersToAsk()
	responses := make(chan response, len(peers))
	r.mu.Lock()
	for _, node := range peers {
		r.post(node, inquiry{q, responses})
	}
	r.mu.Unlock()
	ctx, cancel := context.WithTimeout(ctx, r.responseTimeout)
	defer cancel()
	for range peers {
		select {
		case res := <-responses:
			if res.outcome == outcomeStale {
				return true
			}
		case <-ctx.Done():
		}
	}
	return false
}
