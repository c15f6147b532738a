package ctl

import (
	"context"
	"net"
	"os"
	"time"

	"github.com/leveretmq/leveret/internal/hostnet"
)

// RestartMarker returns the path of the file that a node keeps beside its control socket while it
// restarts its broker to become the first node of a cluster. RabbitMQ needs no restart for that, so
// a provisioning script on the first node does not expect its commands to fail.
func RestartMarker(socket string) string { return socket + ".restarting" }

// maxRestartWait limits the wait for a restart, because a crash leaves the marker behind.
const maxRestartWait = 30 * time.Second

// dialSocket connects to a control socket, after any restart that is in progress.
func dialSocket(ctx context.Context, network hostnet.Network, socket string) (net.Conn, error) {
	for ctx.Err() == nil {
		marker, err := os.Stat(RestartMarker(socket))
		if err != nil || time.Since(marker.ModTime()).Abs() > maxRestartWait {
			break
		}
		time.Sleep(pollInterval)
	}
	return network.DialContext(ctx, "unix", socket)
}
