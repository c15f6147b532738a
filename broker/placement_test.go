package broker

import (
	"encoding/json"
	"fmt"
	"math"
	"testing"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/internal/message"
)

// Arguments, policies and settings take precedence in the same order as in RabbitMQ.
func TestPlacement(t *testing.T) {
	set := PlacementDefaults{LeaderLocator: "random", MasterLocator: "min-masters", Replicas: 5}
	for _, c := range []struct {
		arguments message.Table
		policy    string
		defaults  PlacementDefaults
		want      Placement
	}{
		{nil, `{}`, PlacementDefaults{}, Placement{Awaited: 3}},
		{nil, `{}`, set, Placement{Locator: "min-masters", Awaited: 3}},
		{nil, `{}`, PlacementDefaults{LeaderLocator: "random"}, Placement{Locator: "random", Awaited: 3}},
		{nil, `{"queue-master-locator":"client-local"}`, set, Placement{Locator: "client-local", Awaited: 3}},
		{evidence("x-queue-master-locator", "random"), `{"queue-master-locator":"client-local"}`, set, Placement{Locator: "random", Awaited: 3}},
		{evidence("x-queue-type", "quorum"), `{}`, PlacementDefaults{}, Placement{Replicas: 3}},
		{evidence("x-queue-type", "quorum"), `{}`, set, Placement{Locator: "random", Replicas: 5}},
		{evidence("x-queue-type", "quorum", "x-queue-leader-locator", "balanced"), `{"queue-leader-locator":"client-local"}`, set, Placement{Locator: "client-local", Replicas: 5}},
		{evidence("x-queue-type", "quorum", "x-queue-leader-locator", "balanced"), `{}`, set, Placement{Locator: "balanced", Replicas: 5}},
		{evidence("x-queue-type", "quorum", "x-quorum-initial-group-size", int32(1)), `{}`, set, Placement{Locator: "random", Replicas: 1}},
		{evidence("x-queue-type", "quorum", "x-quorum-initial-group-size", int64(1), "x-quorum-target-group-size", int8(4)), `{"target-group-size":2}`, PlacementDefaults{}, Placement{Replicas: 4, TargetSize: 4}},
		{evidence("x-queue-type", "quorum"), `{"target-group-size":7}`, PlacementDefaults{}, Placement{Replicas: 7, TargetSize: 7}},
		{evidence("x-queue-type", "stream"), `{}`, set, Placement{Locator: "random", Awaited: 3}},
		{nil, `{}`, PlacementDefaults{ClassicReplicas: 1}, Placement{}},
		{nil, `{}`, PlacementDefaults{ClassicReplicas: 2}, Placement{Awaited: 3}},
		{nil, `{}`, PlacementDefaults{ClassicReplicas: 5}, Placement{Awaited: 5}},
		{evidence("x-queue-type", "stream"), `{"initial-cluster-size":1}`, PlacementDefaults{}, Placement{}},
		{nil, `{"ha-mode":"exactly","ha-params":1}`, PlacementDefaults{}, Placement{Exact: true}},
		{nil, `{"ha-mode":"all"}`, PlacementDefaults{}, Placement{Replicas: math.MaxInt32, Exact: true}},
		{nil, `{"ha-mode":"exactly","ha-params":2}`, PlacementDefaults{}, Placement{Replicas: 3, Exact: true}},
		{nil, `{"ha-mode":"exactly","ha-params":4}`, PlacementDefaults{}, Placement{Replicas: 4, Exact: true}},
		{nil, `{"ha-mode":"nodes","ha-params":["a","b","a"]}`, PlacementDefaults{}, Placement{Replicas: 2, Nodes: []string{"a", "b"}, Exact: true}},
	} {
		values, ok := decodeObject(json.RawMessage(c.policy))
		if !ok {
			t.Fatal(c.policy)
		}
		pl := &Placer{topology: &topology{meta: meta.New()}, opt: &Options{Placement: c.defaults}}
		def := &meta.Queue{Name: "q", Durable: true, Arguments: c.arguments}
		got := pl.placement(def, &appliedPolicies{values: values})
		if got.Stream = nil; fmt.Sprint(got) != fmt.Sprint(c.want) {
			t.Errorf("%v with %s and %+v: %+v, want %+v", c.arguments, c.policy, c.defaults, got, c.want)
		}
		def.Exclusive = true
		got = pl.placement(def, &appliedPolicies{values: values})
		if c.arguments == nil && got.Replicas+got.Awaited != 0 {
			t.Errorf("an exclusive queue with %s has %d replicas", c.policy, got.Replicas)
		}
	}
}

// placingCluster records the number of replicas that the broker asks for.
type placingCluster struct {
	Cluster
	replicas int
}

func (c *placingCluster) Place(_ *meta.Queue, p Placement, _ func() map[uint64]int) {
	c.replicas = p.Replicas
}

func TestDefaultReplicasNeedThreeMembersAndTheClusterVersion(t *testing.T) {
	c := &placingCluster{}
	pl := &Placer{opt: &Options{Cluster: c, MetadataLog: &fakeMetadataLog{}}, topology: &topology{meta: meta.New()}}
	pl.version = &ClusterVersion{opt: pl.opt}
	expect := func(when string, want int) {
		if pl.place(&meta.Queue{Name: "q", Durable: true}, nil); c.replicas != want {
			t.Errorf("%d replicas %s, want %d", c.replicas, when, want)
		}
	}
	for id := range uint64(3) {
		pl.meta.PutNode(&meta.Node{ID: id})
	}
	expect("during a rolling upgrade", 0)
	pl.version.noteCommitted("internal_protocol_8")
	expect("on three nodes", 3)
	pl.meta.PutNode(&meta.Node{ID: 2, Forgotten: true})
	expect("on two nodes", 0)
}
