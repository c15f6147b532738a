package broker

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/queue"
)

// countingCluster counts the lookups of leaders. Node 1 leads all queues.
type countingCluster struct {
	Cluster
	leaderCalls int
}

func (c *countingCluster) Leader(*meta.Queue) (uint64, bool) {
	c.leaderCalls++
	return 1, true
}

const scanTestQueues = 1000

// newCountingRig returns a node with scanTestQueues quorum queues, whose home is node 0.
func newCountingRig(t *testing.T) (*replicaRig, *countingCluster) {
	c := &countingCluster{}
	s := newReplicaRig(t, func(o *Options) { c.Cluster, o.Cluster = o.Cluster, c })
	for i := range scanTestQueues {
		s.quorum(fmt.Sprint("q", i))
	}
	c.leaderCalls = 0
	return s, c
}

func TestDeclaresShareTheCountOfLeaders(t *testing.T) {
	s, c := newCountingRig(t)
	count := func() map[uint64]int {
		s.Broker.mu.Lock()
		defer s.Broker.mu.Unlock()
		return s.Placer.queuesPerNode()
	}
	const declares = 100
	for range declares {
		if got := count(); got[0] != 0 || got[1] != scanTestQueues {
			t.Fatalf("got %v, want all queues on node 1", got)
		}
	}
	if c.leaderCalls > declares*queuesPerDriftUse {
		t.Errorf("%d declares looked up %d leaders", declares, c.leaderCalls)
	}
	s.clock.Advance(maxDriftAge)
	count()
	s.quorum("new")
	if got := count(); got[0] != 1 {
		t.Errorf("got %v, want the new queue on its home node", got)
	}
	s.clock.Advance(maxDriftAge)
	if got := count(); got[1] != scanTestQueues+1 {
		t.Errorf("got %v after %v, want all queues on their leader's node", got, maxDriftAge)
	}
}

// The periodic tasks and the placement of replicas must not visit the queues. To detect a visit, the
// test replaces the queues with nil pointers.
func TestPeriodicTasksVisitNoIdleQueue(t *testing.T) {
	s, _ := newCountingRig(t)
	b := s.Broker
	replicas, definitions, byName := b.replicas, b.meta.Queues, b.vhosts["/"].queues
	defer func() { b.replicas, b.meta.Queues, b.vhosts["/"].queues = replicas, definitions, byName }()
	b.replicas, b.meta.Queues = map[uint64]*replicatedQueue{1: nil}, map[meta.Name]*meta.Queue{{}: nil}
	b.vhosts["/"].queues = map[string]*queueRef{"": nil}

	s.must(b.Replicas.MarkForConversion(time.Second))
	s.must(b.ReplicateExchangeState(time.Second))
	if marked := b.markedQueues(); len(marked) > 0 {
		t.Errorf("%d queues are marked for conversion", len(marked))
	}
	if active, err := b.Replicas.AdvanceMoves(t.Context(), nil); active.Count > 0 || err != nil {
		t.Errorf("got %d moves and the error %v", active.Count, err)
	}
	if deleted, err := b.DeleteTransientQueues(0); deleted != nil || err != nil {
		t.Errorf("deleted %v with the error %v", deleted, err)
	}
	if load := b.Placer.ReplicaLoad(); load[0] != scanTestQueues {
		t.Errorf("got the load %v, want %d quorum queues on node 0", load, scanTestQueues)
	}
}

func TestTrafficSkipsQueuesWithOtherLeaders(t *testing.T) {
	s, _ := newCountingRig(t)
	s.lead("q0")
	s.send("q0", "a")
	s.awaitIdle()
	other := s.vhosts["/"].queues["q1"]
	proxy := other.Queue
	defer func() { other.Queue = proxy }()
	other.Queue = nil // reading its statistics would panic
	if node, _ := s.Views.Traffic(); node.Ready != 1 {
		t.Errorf("got %d ready messages, want 1", node.Ready)
	}
	var ready []int
	node, _ := s.Views.VisitQueues(func(_ uint64, stats *queue.Stats) { ready = append(ready, stats.Ready) })
	if !slices.Equal(ready, []int{1}) || node.Ready != 1 {
		t.Errorf("visited queues with %v messages and summed %d, want one queue with 1", ready, node.Ready)
	}
}
