package broker

import (
	"strings"
	"sync"
	"testing"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/cluster/remote"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/testkit/memorylog"
	"github.com/leveretmq/leveret/queue"
)

// singleNodeCluster is a Cluster of one node, on which each quorum queue has one replica. The test
// decides when the node leads a queue.
type singleNodeCluster struct {
	allLocalCluster
	*remote.Loopback

	mu            sync.Mutex // guards the following fields
	memoryLogs    map[uint64]*memorylog.Log
	updated       []meta.Queue
	placement     Placement // of the last update
	removed       []uint64
	waitForLeader bool      // requests for a queue without a leader block
	elected       sync.Cond // signalled when the node becomes a leader
}

// waitingBackend is the node's PeerBackend, except that it can wait for a leader.
type waitingBackend struct {
	PeerBackend
	s *singleNodeCluster
}

// LocalQueue implements remote.Backend.
func (h waitingBackend) LocalQueue(id uint64) *queue.Queue {
	h.s.mu.Lock()
	defer h.s.mu.Unlock()
	q := h.PeerBackend.LocalQueue(id)
	for ; q == nil && h.s.waitForLeader; q = h.PeerBackend.LocalQueue(id) {
		h.s.elected.Wait()
	}
	return q
}

// MissingReason implements remote.Backend. The tests run on a fake clock, so nothing waits for a
// leader.
func (h waitingBackend) MissingReason(id uint64) (deleted, expected bool) {
	deleted, _ = h.PeerBackend.MissingReason(id)
	return deleted, false
}

// Remote implements Cluster.
func (s *singleNodeCluster) Remote(q *meta.Queue) queue.Remote {
	if len(q.Replicas) == 0 {
		return nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.memoryLogs[q.ID] == nil {
		s.memoryLogs[q.ID] = memorylog.New()
	}
	return s.Loopback.Remote(q.ID, q.VHost, q.Name)
}

// Place implements Cluster.
func (s *singleNodeCluster) Place(q *meta.Queue, _ Placement, _ func() map[uint64]int) {
	if kind, _ := q.Arguments.Get("x-queue-type"); kind == "quorum" {
		q.Replicas = []meta.Replica{{}}
	}
}

// Peer implements Cluster.
func (s *singleNodeCluster) Peer(uint64) Peer { return s.Loopback.Peer() }

// UpdateReplicatedQueue implements Cluster.
func (s *singleNodeCluster) UpdateReplicatedQueue(q *meta.Queue, p Placement) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.updated, s.placement = append(s.updated, *q), p
}

// RemoveReplicatedQueue implements Cluster.
func (s *singleNodeCluster) RemoveReplicatedQueue(id uint64) uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.removed = append(s.removed, id)
	return 0
}

// notifications returns what the broker has reported to the cluster: the replicas of updated
// queues, and the IDs of removed queues.
func (s *singleNodeCluster) notifications() (replicas [][]meta.Replica, removed []uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, q := range s.updated {
		replicas = append(replicas, q.Replicas)
	}
	return replicas, s.removed
}

// replicaRig is a node with replicated queues, and a client.
type replicaRig struct {
	*node
	*singleNodeCluster
	clock *testkit.ManualClock
	c     *client
}

func newReplicaRig(t *testing.T, change ...func(*Options)) *replicaRig {
	t.Helper()
	s := &replicaRig{
		singleNodeCluster: &singleNodeCluster{
			Loopback: remote.NewLoopback(), memoryLogs: map[uint64]*memorylog.Log{},
		}, clock: testkit.NewManualClock(clockStart),
	}
	s.node = newNode(t, append([]func(*Options){
		func(o *Options) { o.Cluster, o.Clock = s.singleNodeCluster, s.clock },
	}, change...)...)
	s.elected.L = &s.singleNodeCluster.mu
	s.Start(waitingBackend{s.node.PeerBackend(), s.singleNodeCluster})
	t.Cleanup(s.Loopback.Close)
	if s.opt.MetadataLog == nil {
		s.c = s.node.client("guest", "/")
	}
	return s
}

// quorum declares a quorum queue with one replica. args alternates argument names and values.
func (s *replicaRig) quorum(name string, args ...any) {
	s.t.Helper()
	s.must(s.c.declare(QueueDeclare{
		Queue: name, Durable: true,
		Arguments: append(evidence(args...), message.Field{Name: "x-queue-type", Value: "quorum"}),
	}))
}

// lead makes the node the leader of a queue, with the messages that its replica has. wrap may
// decorate the queue's log.
func (s *replicaRig) lead(name string, wrap ...func(queue.Log) queue.Log) *queue.Queue {
	s.t.Helper()
	def, _ := s.node.Views.Queue("/", name)
	s.singleNodeCluster.mu.Lock()
	l := s.memoryLogs[def.ID]
	s.singleNodeCluster.mu.Unlock()
	log := queue.Log(l.Lead())
	for _, f := range wrap {
		log = f(log)
	}
	q, err := s.OpenLeaderQueue(def.ID, log)
	s.must(err)
	l.Restore(q)
	s.ActivateLeaderQueue(q, nil)
	s.singleNodeCluster.mu.Lock()
	defer s.singleNodeCluster.mu.Unlock()
	s.elected.Broadcast()
	return q
}

// awaitIdle waits until the broker and the loopback are idle.
func (s *replicaRig) awaitIdle() {
	for done := uint64(0); ; {
		now := s.node.Settle() + s.Loopback.Settle()
		if now == done {
			return
		}
		done = now
	}
}

// bodiesIn returns the bodies of the messages in a local queue.
func (s *replicaRig) bodiesIn(name string) string {
	s.t.Helper()
	s.awaitIdle()
	q, err := s.c.Session.LocalQueue(name, Read)
	s.must(err)
	var out []string
	for o := (queue.BrowseOptions{Limit: 1000, Truncate: -1}); ; {
		p, err := q.Browse(s.t.Context(), o)
		s.must(err)
		for _, m := range p.Items {
			out = append(out, string(m.Body))
		}
		if o.After = p.Next; p.Next == 0 {
			break
		}
	}
	return strings.Join(out, " ")
}

func (s *replicaRig) expect(name, want string) {
	s.t.Helper()
	if got := s.bodiesIn(name); got != want {
		s.t.Errorf("queue %s has %q, want %q", name, got, want)
	}
}

func (s *replicaRig) send(to string, bodies ...string) {
	s.t.Helper()
	for _, body := range bodies {
		s.c.publish("", to, body, nil)
	}
}

func (c *client) purge(name string) (n int, err error) {
	done := make(chan struct{})
	c.PurgeQueue(&QueuePurge{Queue: name}, func(removed int, problem error) {
		n, err = removed, problem
		close(done)
	})
	<-done
	return n, err
}

// slowLog is a log whose replicas acknowledge when the test calls acknowledge.
type slowLog struct {
	queue.Log
	mu          sync.Mutex // guards waits
	waits       []interface{ OnDurable(uint64) }
	waiterAdded sync.Cond // signalled when a waiter is added
}

// Notify implements queue.Log.
func (l *slowLog) Notify(_ uint64, w interface{ OnDurable(uint64) }) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.waits = append(l.waits, w)
	l.waiterAdded.Broadcast()
	return false
}

// acknowledge blocks until there is a waiter, and then notifies all waiters.
func (l *slowLog) acknowledge() {
	l.mu.Lock()
	for len(l.waits) == 0 {
		l.waiterAdded.Wait()
	}
	waits := l.waits
	l.waits = nil
	l.mu.Unlock()
	for _, w := range waits {
		w.OnDurable(0)
	}
}
