//go:build !linux

package ctl

import (
	"context"
	"strconv"
	"time"

	"github.com/leveretmq/leveret/internal/hostnet"
)

// portOwner reports whether a process listens on a TCP port. Only on Linux can it find a node's data directory.
func portOwner(ctx context.Context, port int) (dataDir string, listens bool) {
	ctx, cancel := context.WithTimeout(ctx, 200*time.Millisecond)
	defer cancel()
	c, err := hostnet.Dial(ctx, "tcp", "127.0.0.1:"+strconv.Itoa(port))
	if err == nil {
		_ = c.Close() // nothing was sent
	}
	return "", err == nil
}
