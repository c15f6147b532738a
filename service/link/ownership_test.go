package link

import (
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/leveretmq/leveret/broker"
)

func threeNodes() *clusterView {
	v := &clusterView{self: "n0@h", majority: true}
	for i := range 3 {
		v.nodes = append(v.nodes, broker.LinkNode{ID: uint64(i), Name: "n" + strconv.Itoa(i) + "@h", Online: true,
			LinkNodeRecord: broker.LinkNodeRecord{Shovel: true, Federation: true}})
	}
	return v
}

func TestHashedLinksAreSpreadAndMoveOnlyWithTheirNode(t *testing.T) {
	for name, change := range map[string]func(*broker.LinkNode){
		"down": func(n *broker.LinkNode) { n.Online = false }, "draining": func(n *broker.LinkNode) { n.Draining = true },
		"standby": func(n *broker.LinkNode) { n.Standby = true }, "no plugin": func(n *broker.LinkNode) { n.Shovel = false },
	} {
		all, two, counts := threeNodes(), threeNodes(), map[string]int{}
		change(&two.nodes[1])
		for i := range 900 {
			key := Key{Kind: DynamicShovel, VHost: "/", Name: strconv.Itoa(i)}
			before, after := all.rendezvous(key), two.rendezvous(key)
			if counts[before]++; after == "n1@h" || before != "n1@h" && after != before {
				t.Fatalf("%s: link %d moved from %s to %s", name, i, before, after)
			}
		}
		for node, n := range counts {
			if n < 240 || n > 360 {
				t.Errorf("%s runs %d of 900 links", node, n)
			}
		}
	}
}

func TestAssign(t *testing.T) {
	onN1 := broker.QueueHost{Exists: true, Node: "n1@h"}
	for _, c := range []struct {
		kind   Kind
		host   broker.QueueHost
		change func(*clusterView)
		want   string // the node, or part of the reason
	}{
		{DynamicShovel, onN1, func(*clusterView) {}, "n1@h"},
		{DynamicShovel, onN1, func(v *clusterView) { v.majority = false }, "n1@h"},
		{DynamicShovel, onN1, func(v *clusterView) { v.nodes[1].Online = false }, "is down"},
		{DynamicShovel, onN1, func(v *clusterView) { v.nodes[0].Shovel, v.nodes[1].Shovel = false, false }, "n2@h"},
		{DynamicShovel, broker.QueueHost{Exists: true}, func(*clusterView) {}, "no leader"},
		{FederatedQueue, onN1, func(v *clusterView) { v.nodes[1].Federation = false }, "not enabled on node n1@h"},
		{FederatedExchange, broker.QueueHost{}, func(v *clusterView) { v.majority = false }, "majority"},
		{FederatedExchange, broker.QueueHost{}, func(v *clusterView) { v.nodes = v.nodes[:1]; v.nodes[0].Standby = true }, "n0@h"},
		{StaticShovel, broker.QueueHost{}, func(v *clusterView) { v.majority = false }, "n0@h"},
		{StaticShovel, broker.QueueHost{}, func(v *clusterView) { v.nodes[0].Shovel = false }, "not enabled"},
	} {
		v := threeNodes()
		c.change(v)
		a := v.assign(&definition{Key: Key{Kind: c.kind}}, c.host)
		if isNode := strings.HasPrefix(c.want, "n") && len(c.want) == 4; isNode && a.node != c.want ||
			!isNode && (a.node != "" || !strings.Contains(a.reason, c.want)) {
			t.Errorf("%s on %+v: got %+v, want %s", c.kind, c.host, a, c.want)
		}
	}
}

func TestReturningNodeStaysOnStandbyUntilItIsStable(t *testing.T) {
	v, k, now := threeNodes(), new(recordKeeper), time.Now()
	step := func(after time.Duration) {
		now = now.Add(after)
		if u, ok := k.next(v, v.nodes, Plugins{true, true}, true, now); ok {
			u.apply(&v.nodes[u.node].LinkNodeRecord)
		}
	}
	v.nodes[1].Online = false
	if step(0); !v.nodes[1].Standby {
		t.Fatal("a node that is down was not put on standby")
	}
	v.nodes[1].Online, v.self = true, "n1@h"
	step(0)
	v.majority = false
	step(20 * time.Second)
	v.majority = true
	step(0)
	if step(standbyDuration - time.Second); !v.nodes[1].Standby {
		t.Fatal("the time before the node lost its majority was counted")
	}
	if step(time.Second); v.nodes[1].Standby {
		t.Fatal("the node is still on standby")
	}
}
