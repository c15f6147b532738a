package bootstrap

import (
	"context"
	"net/http"
	"slices"
	"time"

	"github.com/leveretmq/leveret/cluster/transport"
	"github.com/leveretmq/leveret/internal/clocks"
)

// AwaitsFirstSeed reports whether a request to Path comes from an empty node whose first seed is
// the receiver. That node cannot bootstrap a cluster itself. AwaitsFirstSeed consumes the body.
func AwaitsFirstSeed(r *http.Request) bool {
	remote, err := readAnnouncement(r.Body)
	return err == nil && remote.Stage == stageEmpty && remote.Seeds[0] == r.Host
}

// CheckSeeds tries each unreachable seed seedChecks times, so that seeds which start later are
// checked too.
const (
	seedChecks        = 30
	seedCheckInterval = 10 * time.Second
)

// CheckSeeds logs a warning for each seed that belongs to another cluster. A member ignores its
// seeds, so without the warning it would silently serve clients as a separate cluster. The Transport
// must have joined. CheckSeeds only performs handshakes, and so does not affect any node's decision.
func (d *Discovery) CheckSeeds(ctx context.Context) {
	unchecked := slices.Clone(d.localAnnouncement().Seeds)
	for range seedChecks {
		unchecked = slices.DeleteFunc(unchecked, func(address string) bool { return d.checkSeed(ctx, address) })
		if len(unchecked) == 0 {
			return
		}
		if !clocks.Sleep(seedCheckInterval, ctx.Done()) {
			return
		}
	}
}

// checkSeed reports whether the seed is this node or has named its cluster.
func (d *Discovery) checkSeed(ctx context.Context, address string) bool {
	conn, err := d.transport.DialHTTP(ctx, "tcp", address)
	switch outcomeOf(err) {
	case outcomeResponded:
		_ = conn.Close() // nothing was sent
		return conn.(*transport.Conn).Hello.ClusterID != ""
	case outcomeOtherCluster:
		d.logger.Warn("the seeds are ignored because this node's data belongs to a different cluster than a seed; "+
			"correct the seeds, or run stop_app, reset and start_app to join their cluster, which deletes this node's data",
			"seed", address, "err", err)
		return true
	}
	return outcomeOf(err) == outcomeSelf
}
