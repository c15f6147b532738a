package cluster

import (
	"slices"
	"testing"

	"github.com/leveretmq/leveret/cluster/balance"
)

func TestRebalancerReadsLargeLayoutsRarely(t *testing.T) {
	queues := make([]balance.Queue, 3000)
	for i := range queues {
		queues[i] = balance.Queue{ID: uint64(i), Replicas: []uint64{0, 1, 2}}
	}
	r, view, reads := &rebalancer{}, clusterView{}, 0
	read := func() layout {
		reads++
		return layout{nodes: []balance.Node{{ID: 0}, {ID: 1}, {ID: 2}}, queues: slices.Clone(queues)}
	}
	steps := 0
	for step, ok := r.plan(view, read); ok; step, ok = r.plan(view, read) {
		queues[step.Queue].Leader, r.current.queues[step.Queue].Leader = step.To, step.To
		steps++
	}
	if want := len(queues) - balance.Limit(len(queues), 3); steps != want || reads > steps/30 {
		t.Errorf("%d steps with %d reads, want %d steps with at most %d", steps, reads, want, want/30)
	}
	reads = 0
	for range 40 {
		r.plan(view, read)
	}
	if reads != 10 {
		t.Errorf("%d reads in 40 checks of a balanced cluster, want 10", reads)
	}
	view.definitions++
	if r.plan(view, read); reads != 11 {
		t.Error("the layout is not read after a definition has changed")
	}
}
