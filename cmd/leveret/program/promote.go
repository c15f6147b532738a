package program

import (
	"context"
	"errors"
	"fmt"
	"os"
	"sync"
	"time"

	"github.com/leveretmq/leveret/cmd/leveret/ctl"
	"github.com/leveretmq/leveret/internal/clocks"
	"github.com/leveretmq/leveret/server"
)

// joinRequests passes other nodes' requests to join from the inter-node port to the event loop.
type joinRequests struct {
	pending chan string // the name of a joining node; capacity 1

	mu      sync.Mutex // guards the fields below
	stopped bool       // the broker is stopped, as after stop_app
	failure error      // why the last promotion failed; reported to the next request
}

// request is the OnJoin callback of the cluster.Port of the node with the name self.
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

// commandGrace is the time for CLI commands that began before the restart marker to finish.
const commandGrace = 500 * time.Millisecond

// promote restarts a standalone broker as the first node of a cluster, so that the node named
// joining can join. A returned error is fatal, unless stopBrokerOn handles it.
func (n *node) promote(ctx context.Context, joining string) error {
	if n.server == nil || n.server.Clustered() {
		return nil
	}
	if err := n.server.CheckPromote(); err != nil {
		n.refuseJoin(joining, err)
		return nil
	}
	n.logger.Warn("another node is joining; restarting the broker as the first node of a cluster, which disconnects its clients once",
		"node", joining)
	marker := ctl.RestartMarker(n.socket)
	_ = os.WriteFile(marker, nil, 0o600)            // without the marker, the CLI tools fail instead of waiting
	_ = os.Chtimes(marker, time.Time{}, time.Now()) // the file system may have another clock
	defer os.Remove(marker)
	if !clocks.Sleep(commandGrace, ctx.Done()) {
		return ctx.Err()
	}
	stopRefusing := n.refuseCommands()
	err := n.server.Promote(ctx)
	stopRefusing()
	if errors.Is(err, server.ErrNotPromoted) {
		n.refuseJoin(joining, err)
		return nil
	}
	if n.server = nil; err != nil {
		return err
	}
	n.promoted = true
	defer func() { n.promoted = false }()
	return n.start(ctx, n.options)
}

// refuseJoin makes err the response to the joining node's next request.
func (n *node) refuseJoin(joining string, err error) {
	n.logger.Error("refused a node's request to join; the broker was not restarted", "node", joining, "err", err)
	n.joins.setState(false, err)
	select {
	case <-n.joins.pending: // a repetition of the refused request
	default:
	}
}

// refuseCommands fails control commands until stop is called. The broker's shutdown waits for the
// requests in flight, so they must not wait for the event loop that is running that shutdown.
func (n *node) refuseCommands() (stop func()) {
	done := make(chan struct{})
	var refusing sync.WaitGroup
	refusing.Go(func() {
		for {
			select {
			case cmd := <-n.commands:
				cmd.done <- controlResult{err: errors.New("the broker is restarting as the first node of a cluster; run the command again")}
			case <-done:
				return
			}
		}
	})
	return func() {
		close(done)
		refusing.Wait()
	}
}
