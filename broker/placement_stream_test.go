package broker

import (
	"log/slog"
	"strings"
	"testing"

	"github.com/leveretmq/leveret/broker/meta"
)

// placingCluster records the number of replicas that the broker asks for.
type placingCluster struct {
	upgradingCluster
	replicas int
}

func (c *placingCluster) Place(_ *meta.Queue, p Placement, _ func() map[uint64]int) {
	c.replicas = p.Replicas
}

// A node that has not seen every member does not know that the cluster is upgraded. A replicated
// stream proves it, because the cluster then refuses older nodes.
func TestNewStreamIsReplicatedUnlessOlderNodesMayExist(t *testing.T) {
	c := &placingCluster{}
	var log strings.Builder
	pl := &Placer{opt: &Options{Cluster: c, Logger: slog.New(slog.NewTextHandler(&log, nil))},
		topology: &topology{meta: meta.New()}}
	pl.features = newFeatures(pl.topology, pl.opt, nil)
	def := &meta.Queue{Name: "s", Durable: true, Arguments: evidence("x-queue-type", "stream")}
	if pl.place(def, nil); c.replicas != 0 {
		t.Errorf("%d replicas during a rolling upgrade", c.replicas)
	}
	pl.meta.PutQueue(&meta.Queue{Name: "other", Arguments: def.Arguments, Replicas: []meta.Replica{{}}})
	if pl.place(def, nil); c.replicas != 3 {
		t.Errorf("%d replicas beside a replicated stream", c.replicas)
	}
	if n := strings.Count(log.String(), "new stream is not replicated"); n != 1 {
		t.Errorf("%d warnings for one unreplicated stream: %s", n, &log)
	}
}
