package broker

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/cluster/remote"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/testkit/memorylog"
	"github.com/leveretmq/leveret/queue"
)

// A new leader has the messages of the old one, and clients notice no change.
func TestNewLeaderKeepsMessages(t *testing.T) {
	s := newReplicaRig(t)
	s.quorum("q")
	first := s.lead("q")
	s.send("q", "a", "b")
	s.expect("q", "a b")
	s.CloseLeaderQueue(first.ID(), first)
	if _, err := s.c.Session.LocalQueue("q", Read); err == nil {
		t.Error("the node still leads the queue")
	}
	second := s.lead("q")
	s.send("q", "c")
	s.expect("q", "a b c")
	if n, _, _ := first.Counts(); n != 2 {
		t.Errorf("the old queue has %d messages", n)
	}
	s.CloseLeaderQueue(first.ID(), first) // a late duplicate
	s.expect("q", "a b c")
	node, _ := s.Views.Traffic()
	if all := node.Queues(); all.Published != 3 {
		t.Errorf("%d messages are counted as published", all.Published)
	}
	if n, err := s.c.purge("q"); n != 3 || err != nil {
		t.Errorf("%d messages are purged, %v", n, err)
	}
	s.must(s.c.deleteQueue("q"))
	if _, removed := s.notifications(); !slices.Equal(removed, []uint64{first.ID()}) {
		t.Errorf("the cluster was told to remove the queues %v", removed)
	}
	if !second.Deleted() || len(s.replicas) > 0 {
		t.Error("state of the deleted queue remains")
	}
	s.CloseLeaderQueue(second.ID(), second)
}

// A deposed leader that does not yet know of its successor must publish no dead letters.
func TestDeadLettersWaitForReplicas(t *testing.T) {
	for _, strategy := range []string{"at-most-once", "at-least-once"} {
		t.Run(strategy, func(t *testing.T) {
			s := newReplicaRig(t)
			s.must(s.c.declare(QueueDeclare{Queue: "dead"}))
			s.quorum("q", "x-dead-letter-exchange", "", "x-dead-letter-routing-key", "dead", "x-message-ttl", int32(1000),
				"x-overflow", "reject-publish", "x-dead-letter-strategy", strategy)
			slow := &slowLog{}
			slow.waiterAdded.L = &slow.mu
			first := s.lead("q", func(l queue.Log) queue.Log { slow.Log = l; return slow })
			s.send("q", "a", "b")
			s.Loopback.Settle()
			slow.acknowledge()
			s.clock.Advance(time.Second)
			slow.acknowledge() // confirms that the node still leads
			s.expect("dead", "a b")
			s.send("q", "c")
			s.Loopback.Settle()
			s.clock.Advance(time.Second)
			s.CloseLeaderQueue(first.ID(), first)
			slow.acknowledge()
			s.expect("dead", "a b")
			s.lead("q")
			s.clock.Advance(time.Second)
			s.expect("dead", "a b c")
			s.expect("q", "")
		})
	}
}

// Dead letters reach a replicated queue, and are retried while it has no leader.
func TestDeadLettersToReplicatedQueue(t *testing.T) {
	s := newReplicaRig(t)
	s.quorum("q")
	s.must(s.c.declare(QueueDeclare{Queue: "from", Arguments: evidence("x-dead-letter-exchange", "", "x-dead-letter-routing-key", "q", "x-message-ttl", int32(0))}))
	q := s.lead("q")
	s.send("from", "a")
	s.expect("q", "a")
	s.CloseLeaderQueue(q.ID(), q)
	s.Break()
	s.send("from", "b")
	s.awaitIdle()
	s.lead("q")
	s.Heal()
	s.clock.Advance(time.Second)
	s.expect("q", "a b")
}

// With at-least-once dead-lettering, only the target that was full gets the dead letter again.
func TestAtLeastOnceFromReplicated(t *testing.T) {
	s := newReplicaRig(t)
	s.must(s.c.declareExchange(ExchangeDeclare{Exchange: "x", Type: "fanout"}))
	s.must(s.c.declare(QueueDeclare{Queue: "open"}))
	s.must(s.c.declare(QueueDeclare{Queue: "full", Arguments: evidence("x-max-length", int32(1), "x-overflow", "reject-publish")}))
	s.quorum("far")
	for _, q := range []string{"open", "full", "far"} {
		s.must(s.c.bind(q, "x", ""))
	}
	s.quorum("q", "x-dead-letter-exchange", "x", "x-message-ttl", int32(0), "x-overflow", "reject-publish", "x-dead-letter-strategy", "at-least-once")
	s.lead("far")
	s.lead("q")
	s.send("q", "a", "b")
	s.expect("open", "a b")
	s.expect("far", "a b")
	s.expect("full", "a")
	if _, err := s.c.purge("full"); err != nil {
		t.Fatal(err)
	}
	s.clock.Advance(time.Second)
	s.expect("full", "b")
	s.expect("open", "a b")
	s.expect("far", "a b")
	s.expect("q", "")
}

// Each new leader gets the current policies and paused state.
func TestReplicatedSettings(t *testing.T) {
	s := newReplicaRig(t)
	s.quorum("q")
	limit := func(n int) {
		t.Helper()
		_, err := s.Policies.Put(t.Context(),
			meta.Policy{PolicyName: meta.PolicyName{VHost: "/", Name: "p"}, Pattern: "q", ApplyTo: "all",
				Definition: fmt.Appendf(nil, `{"max-length":%d}`, n)})
		s.must(err)
	}
	limit(3)
	q := s.lead("q")
	s.send("q", "a", "b", "c", "d")
	s.expect("q", "b c d")
	limit(2)
	s.expect("q", "c d")
	s.must(s.c.pause("q", true))
	s.CloseLeaderQueue(q.ID(), q)
	limit(1)
	q = s.lead("q")
	s.expect("q", "d")
	if !q.Stats().Paused {
		t.Error("the queue is not paused under its new leader")
	}
	s.must(s.c.pause("q", false))
	if q.Stats().Paused {
		t.Error("the queue is still paused")
	}
}

// A change between OpenLeaderQueue and ActivateLeaderQueue applies at the activation.
func TestSettingsWhileRestoring(t *testing.T) {
	s := newReplicaRig(t)
	s.quorum("q")
	def, _ := s.node.Views.Queue("/", "q")
	q, err := s.OpenLeaderQueue(def.ID, s.memoryLogs[def.ID].Lead())
	s.must(err)
	s.must(s.c.pause("q", true))
	q.FinishRestore(true)
	if q.Stats().Paused {
		t.Error("the change was applied before the queue was activated")
	}
	s.ActivateLeaderQueue(q, nil)
	if !q.Stats().Paused {
		t.Error("the queue is not paused")
	}
}

// A request for a queue without a leader waits for the next leader, and fails after leaderTimeout.
func TestRequestWithoutLeaderTimesOut(t *testing.T) {
	s := newReplicaRig(t)
	s.quorum("q")
	ask := func() chan error {
		done := make(chan error, 1)
		s.c.PurgeQueue(&QueuePurge{Queue: "q"}, func(_ int, err error) { done <- err })
		s.Loopback.Settle()
		return done
	}
	lost := ask()
	s.clock.Advance(leaderTimeout)
	expectAMQPError(t, <-lost, message.InternalError, "queue 'q' in vhost '/' is unavailable: it has no leader; a majority of its replicas must be online")
	found := ask()
	s.lead("q")
	s.clock.Advance(leaderRetryInterval)
	s.must(<-found)
}

// A delete waits for a leader only briefly, and then succeeds without one.
func TestDeleteWithoutLeader(t *testing.T) {
	s := newReplicaRig(t)
	s.quorum("q")
	done := make(chan error, 1)
	s.c.DeleteQueue(&QueueDelete{Queue: "q"}, func(_ int, err error) { done <- err })
	s.Loopback.Settle()
	s.clock.Advance(messageCountTimeout)
	s.must(<-done)
	if _, exists := s.node.Views.Queue("/", "q"); exists {
		t.Error("the queue is still there")
	}
}

// A redrive removes messages from a replicated queue once the targets have them.
func TestRedriveFromReplicated(t *testing.T) {
	s := newReplicaRig(t)
	s.must(s.c.declareExchange(ExchangeDeclare{Exchange: "x", Type: "fanout"}))
	s.must(s.c.declare(QueueDeclare{Queue: "near"}))
	s.must(s.c.declare(QueueDeclare{Queue: "full", Arguments: evidence("x-max-length", int32(2), "x-overflow", "reject-publish")}))
	s.quorum("far")
	s.quorum("dlq")
	for _, q := range []string{"near", "far"} {
		s.must(s.c.bind(q, "x", ""))
	}
	s.lead("far")
	s.lead("dlq")
	s.send("dlq", "a", "b", "c")
	s.awaitIdle()
	x, direct, key := "x", "", "full"
	if j := s.redrive("guest", RedriveOptions{Exchange: &x, Limit: 1}); j.Moved != 1 || j.State != "done" {
		t.Errorf("%+v", j)
	}
	s.expect("near", "a")
	s.expect("far", "a")
	s.expect("dlq", "b c")
	s.send("full", "1")
	if j := s.redrive("guest", RedriveOptions{Exchange: &direct, RoutingKey: &key}); j.Moved != 1 || j.Refused != 1 {
		t.Errorf("%+v", j)
	}
	s.expect("full", "1 b")
	key = "spills"
	s.must(s.c.declare(QueueDeclare{Queue: key, Arguments: evidence("x-max-length", int32(0),
		"x-overflow", "reject-publish-dlx", "x-dead-letter-exchange", "missing", "x-message-deduplication", true)}))
	if j := s.redrive("guest", RedriveOptions{Exchange: &direct, RoutingKey: &key}); j.Refused != 1 {
		t.Errorf("%+v", j)
	}
	s.expect("dlq", "c")
	if j := s.redrive("guest", RedriveOptions{Copy: true, Exchange: &x}); j.Moved != 1 {
		t.Errorf("%+v", j)
	}
	if j := s.redrive("guest", RedriveOptions{Discard: true}); j.Moved != 1 {
		t.Errorf("%+v", j)
	}
	s.expect("dlq", "")
	s.expect("far", "a c")
	q := s.lead("dlq") // restores the queue from its replica
	s.expect("dlq", "")
	s.CloseLeaderQueue(q.ID(), q)
}

// A change of replicas keeps the open queue, and is reported to the cluster.
func TestReplicasChange(t *testing.T) {
	s := newReplicaRig(t)
	s.quorum("q")
	q := s.lead("q")
	s.must(s.Broker.Replicas.PlaceReplicas(t.Context(), q.ID(), onNodes(0, 3)))
	if s.localQueue(q.ID()) != q {
		t.Error("the queue was replaced")
	}
	replicas, _ := s.notifications()
	last := replicas[len(replicas)-1]
	if len(last) != 2 || last[0] != replicas[0][0] || last[1].Node != 3 || last[1].ID <= last[0].ID {
		t.Errorf("the replicas are %v, and were %v", last, replicas[0])
	}
	if err := s.Broker.Replicas.PlaceReplicas(t.Context(), 1<<40, onNodes(0)); err == nil {
		t.Error("a queue that does not exist has replicas")
	}
	s.CloseLeaderQueue(q.ID(), q)
	s.restart()
	if again, _ := s.notifications(); !slices.Equal(again[len(again)-1], last) {
		t.Errorf("after a restart the replicas are %v", again[len(again)-1])
	}
}

// onNodes returns a plan for PlaceReplicas that selects the given nodes.
func onNodes(nodes ...uint64) func(*meta.Queue, Placement) []uint64 {
	return func(*meta.Queue, Placement) []uint64 { return nodes }
}

// A queue keeps the number of replicas that an operator gave it, unless a node is forgotten and no
// other node can replace it.
func TestOperatorReplicaCountIsKept(t *testing.T) {
	s := newReplicaRig(t)
	s.quorum("q")
	q := s.lead("q")
	s.must(s.Broker.Replicas.setReplicasByOperator(t.Context(), q.ID(), 3,
		func(rs []meta.Replica) ([]meta.Replica, error) {
			return append(rs, meta.Replica{Node: 3, Added: true}), nil
		}))
	for _, c := range []struct {
		nodes []uint64
		want  int
	}{
		{[]uint64{0, 3}, 2}, {[]uint64{0, 4}, 2}, {[]uint64{0}, defaultReplicas}, {[]uint64{0, 5}, defaultReplicas},
	} {
		s.must(s.Broker.Replicas.PlaceReplicas(t.Context(), q.ID(), onNodes(c.nodes...)))
		if got := s.Placer.placement(&s.Broker.Replicas.ReplicatedQueues()[0], nil).Replicas; got != c.want {
			t.Errorf("on the nodes %v the target is %d replicas, want %d", c.nodes, got, c.want)
		}
	}
	s.CloseLeaderQueue(q.ID(), q)
}

// The cluster is never told of a queue whose declare was rolled back, and a rolled-back deletion
// leaves the queue intact.
func TestRollbackOfReplicatedQueueChanges(t *testing.T) {
	j := &fakeMetadataLog{memoryMeta: &memoryMeta{kv: map[string][]byte{}}}
	s := newReplicaRig(t, func(o *Options) { o.Meta, o.MetadataLog = j, j })
	s.must(s.InitCluster(t.Context(), nil))
	s.c = s.node.client("guest", "/")
	s.quorum("q")
	q := s.lead("q")
	s.send("q", "a")
	s.awaitIdle()
	j.failProposals(errors.New("no majority"))
	if err := s.c.declare(QueueDeclare{Queue: "aborted", Durable: true, Arguments: evidence("x-queue-type", "quorum")}); err == nil {
		t.Error("the declare has succeeded")
	}
	if err := s.c.deleteQueue("q"); err == nil {
		t.Error("the deletion has succeeded")
	}
	j.failProposals(nil)
	s.expect("q", "a")
	updated, removed := s.notifications()
	for _, r := range updated {
		if r[0] != updated[0][0] {
			t.Errorf("the cluster was told of the replicas %v", r)
		}
	}
	if len(removed) > 0 {
		t.Errorf("the cluster was told to remove the queues %v", removed)
	}
	s.must(s.c.deleteQueue("q"))
	if _, removed := s.notifications(); !slices.Equal(removed, []uint64{q.ID()}) || !q.Deleted() {
		t.Errorf("the cluster was told to remove the queues %v", removed)
	}
}

// Dead letters pass through two replicated queues whose leaders change constantly. None may be
// lost; those that were in flight during a change of leader may arrive twice.
func TestDeadLettersSurviveLeaderChanges(t *testing.T) {
	s := newReplicaRig(t)
	s.must(s.c.declare(QueueDeclare{Queue: "end"}))
	s.quorum("first", "x-dead-letter-exchange", "", "x-dead-letter-routing-key", "second", "x-message-ttl", int32(0))
	s.quorum("second", "x-dead-letter-exchange", "", "x-dead-letter-routing-key", "end", "x-message-ttl", int32(1000))
	s.waitForLeader = true
	const rounds, each = 40, 20
	leaders := map[string]*queue.Queue{"first": s.lead("first"), "second": s.lead("second")}
	for round := range rounds {
		for i := range each {
			s.c.publish("", "first", fmt.Sprint(round*each+i), nil)
		}
		s.Loopback.Settle() // "first" has them
		var over sync.WaitGroup
		over.Go(func() { s.clock.Advance(time.Second) })
		for name, q := range leaders {
			s.CloseLeaderQueue(q.ID(), q)
			leaders[name] = s.lead(name)
		}
		if round%4 == 3 {
			s.Break()
			s.Heal()
		}
		over.Wait()
	}
	for range 100 {
		s.clock.Advance(time.Second)
		s.awaitIdle()
		s.Break() // fails the batches in flight to an earlier leader
		s.Heal()
	}
	arrived := map[string]bool{}
	for _, body := range strings.Fields(s.bodiesIn("end")) {
		arrived[body] = true
	}
	if len(arrived) != rounds*each {
		t.Errorf("%d of %d messages have arrived", len(arrived), rounds*each)
	}
	s.expect("first", "")
	s.expect("second", "")
}

// Changes that another node makes to a replicated queue reach the node that leads it.
func TestAppliedReplicas(t *testing.T) {
	there := newMember(t, true, func(o *Options) {
		o.Cluster = &singleNodeCluster{Loopback: remote.NewLoopback(), memoryLogs: map[uint64]*memorylog.Log{}}
	})
	j := &fakeMetadataLog{memoryMeta: &memoryMeta{kv: map[string][]byte{}}}
	s := newReplicaRig(t, func(o *Options) { o.Meta, o.MetadataLog, o.FirstBoot.Nothing = j, j, true })
	known := 0
	apply := func() {
		t.Helper()
		there.awaitStored()
		cs := there.metaLog.since(known)
		known += len(cs)
		s.must(s.ApplyChanges(cs))
	}
	there.must(there.client("guest", "/").declare(QueueDeclare{Queue: "q", Durable: true, Arguments: evidence("x-queue-type", "quorum")}))
	apply()
	s.c = s.node.client("guest", "/")
	q := s.lead("q")
	s.send("q", "a")
	s.expect("q", "a")
	there.must(there.Replicas.PlaceReplicas(t.Context(), q.ID(), onNodes(0, 1)))
	apply()
	s.expect("q", "a")
	if updated, _ := s.notifications(); len(updated) != 2 || len(updated[1]) != 2 || s.localQueue(q.ID()) != q {
		t.Errorf("the cluster was told of the replicas %v", updated)
	}
	there.must(there.VHosts.Delete(t.Context(), "/"))
	apply()
	if _, removed := s.notifications(); !slices.Equal(removed, []uint64{q.ID()}) || !q.Deleted() {
		t.Errorf("the cluster was told to remove the queues %v", removed)
	}
}

// A node expires a replicated queue only while it leads it.
func TestReplicatedExpiry(t *testing.T) {
	s := newReplicaRig(t)
	s.quorum("q", "x-expires", int32(1000))
	q := s.lead("q")
	s.CloseLeaderQueue(q.ID(), q)
	exists := func() bool {
		s.clock.Advance(time.Second)
		s.awaitIdle()
		_, exists := s.node.Views.Queue("/", "q")
		return exists
	}
	if !exists() {
		t.Error("a queue that the node no longer leads has expired")
	}
	s.lead("q")
	if exists() {
		t.Error("the queue has not expired")
	}
}

// An imported quorum queue gets replicas too, and their IDs are reserved in the store.
func TestImportedReplicas(t *testing.T) {
	s := newReplicaRig(t)
	s.node.mu.Lock()
	for _, cs := s.meta.NextID(); len(cs) == 0; _, cs = s.meta.NextID() {
	}
	first := s.meta.LastID()
	for s.meta.LastID() < first+4094 { // leaves one ID in the reserved block
		s.meta.NextID()
	}
	s.node.mu.Unlock()
	reserved := func() string { return string(s.store.kv["\x01"]) }
	before := reserved()
	_, err := s.Import(t.Context(), []byte(`{"queues":[{"name":"q","vhost":"/","durable":true,"auto_delete":false,"arguments":{"x-queue-type":"quorum"}}]}`))
	s.must(err)
	if q, _ := s.node.Views.Queue("/", "q"); len(q.Replicas) != 1 || q.Replicas[0].ID != first+4096 ||
		q.ID != first+4095 {
		t.Errorf("queue %d has the replicas %v", q.ID, q.Replicas)
	}
	if reserved() == before {
		t.Error("the replica's ID is not reserved in the store")
	}
}

// The source queue counts what became of each dead letter, wherever the source and the target run.
func TestFateOfDeadLettersIsCounted(t *testing.T) {
	s := newReplicaRig(t)
	full := []any{"x-max-length", int32(0), "x-overflow", "reject-publish"}
	s.must(s.c.declare(QueueDeclare{Queue: "open"}))
	s.must(s.c.declare(QueueDeclare{Queue: "full", Arguments: evidence(full...)}))
	s.quorum("far")
	s.lead("far")
	s.quorum("far and full", full...)
	s.lead("far and full")
	for target, want := range map[string]string{"open": "expired", "far": "expired", "full": "dead_letter_refused",
		"far and full": "dead_letter_refused", "none": "dead_letter_unroutable", "": "dead_letter_cycle"} {
		for _, kind := range []string{"classic", "quorum"} {
			name := kind + " to " + target
			args := []any{"x-dead-letter-exchange", "", "x-dead-letter-routing-key", cmp.Or(target, name),
				"x-message-ttl", int32(0), "x-dead-letter-at-least-once", false}
			if kind == "quorum" {
				s.quorum(name, args...)
				s.lead(name)
			} else {
				s.must(s.c.declare(QueueDeclare{Queue: name, Arguments: evidence(args...)}))
			}
			s.send(name, "m")
			s.expect(name, "")
			stats := s.vhosts["/"].queues[name].localQueue().Stats()
			for _, r := range stats.Removals() {
				if n := r.Dropped + r.Forwarded; n > 1 || (n == 1) != (r.Reason == want) {
					t.Errorf("%s: %+v, want only one %s", name, r, want)
				}
			}
		}
	}
}
