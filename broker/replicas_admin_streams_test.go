package broker

import (
	"testing"

	"github.com/leveretmq/leveret/broker/meta"
)

// A stream that an operator converts must not grow to its default size by itself.
func TestConvertedStreamKeepsOneReplica(t *testing.T) {
	for kind, want := range map[string]int{"stream": 1, "quorum": 3} {
		def := &meta.Queue{ID: 5, Name: "q", Durable: true, Arguments: evidence("x-queue-type", kind)}
		def.Replicas = []meta.Replica{conversionMark(def)}
		if !def.ConversionPending() {
			t.Errorf("%s: %+v is no mark", kind, def.Replicas)
		}
		def.Replicas = def.FirstReplica()
		pl := &Placer{topology: &topology{meta: meta.New()}, opt: &Options{}}
		if got := pl.placement(def, nil).Replicas; got != want {
			t.Errorf("%s: the target is %d replicas, want %d", kind, got, want)
		}
	}
}

// As in RabbitMQ, a policy overrides the argument x-initial-cluster-size.
func TestPolicySetsStreamReplicas(t *testing.T) {
	if got := streamReplicas(evidence("x-initial-cluster-size", int32(1)), map[string]any{"initial-cluster-size": int64(5)}); got != 5 {
		t.Errorf("got %d replicas, want 5", got)
	}
}
