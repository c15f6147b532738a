package main

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/leveretmq/leveret/server"
)

// joinRequests passes other nodes' requests to join from the inter-node port to the event loop.
type joinRequests struct {
	pending chan string // the name of a joining node; capacity 1

	mu      sync.Mutex // guards the fields below
	stopped bool       // the broker is stopped, as after stop_app
	failure error      // why the last promotion failed; reported to the next request
}

// request is the onJoin callback of the server.Port of the node with the name self.
func (j *joinRequests) request(self, node string) error {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.stopped {
		return fmt.Errorf("the broker on %s is stopped; run start_app on it, or join through another member", self)
	}
	if err := j.failure; err != nil {
		j.failure = nil
		return fmt.Errorf("%s: %w", self, err)
	}
	select {
	case j.pending <- node:
	default: // one promotion serves all joining nodes
	}
	return nil
}

func (j *joinRequests) setState(stopped bool, failure error) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.stopped, j.failure = stopped, failure
}

// promote restarts a standalone broker as the first node of a cluster, so that the node named
// joining can join. A returned error is fatal, unless stopBrokerOn handles it.
func (n *node) promote(ctx context.Context, joining string) error {
	if n.server == nil || n.server.Clustered() {
		return nil
	}
	n.logger.Warn("another node is joining; restarting the broker as the first node of a cluster, which disconnects its clients once",
		"node", joining)
	err := n.server.Promote(ctx)
	if errors.Is(err, server.ErrNotPromoted) {
		n.logger.Error("refused a node's request to join; the broker was not restarted", "node", joining, "err", err)
		n.joins.setState(false, err)
		return nil
	}
	if n.server = nil; err != nil {
		return err
	}
	n.promoted = true
	defer func() { n.promoted = false }()
	return n.start(ctx, n.options)
}
