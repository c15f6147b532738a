package program

import (
	"context"
	"fmt"
	"time"

	"github.com/leveretmq/leveret/cmd/leveret/config"
	"github.com/leveretmq/leveret/internal/hostnet"
)

// checkNoOtherNode fails if another process serves the control socket of the data directory. The lock
// on the directory is not enough: a node releases it at stop_app, and a second process would take over
// its socket and its PID file, so that no CLI tool could reach the first process again.
func checkNoOtherNode(ctx context.Context, o config.Options) error {
	// A cancelled dial would look like a stale socket.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
	defer cancel()
	c, err := hostnet.Dial(ctx, "unix", controlSocket(o))
	if err != nil {
		return nil // there is no socket, or a crash has left it behind
	}
	_ = c.Close()
	return fmt.Errorf("data directory %s is in use by another node; run start_app if its broker is stopped, "+
		"shut that node down, or use another --data-dir", o.DataDir)
}
