package broker

import (
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/cluster/remote"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/queue"
)

// A node reports a missing queue as deleted only if its deletion was committed. Otherwise the queue
// is still expected.
func TestMissingQueueIsDeletedOnlyAfterCommit(t *testing.T) {
	p := newPair(t)
	c := p.first.client("guest", "/")
	expect := func(when string, n *member, id uint64, wantDeleted bool) {
		t.Helper()
		if deleted, expected := n.PeerBackend().MissingReason(id); deleted != wantDeleted || expected == wantDeleted {
			t.Errorf("%s: deleted %v, expected %v", when, deleted, expected)
		}
	}
	p.first.must(c.declare(QueueDeclare{Queue: "q", Durable: true}))
	q, _ := p.first.Views.Queue("/", "q")
	expect("before the definition arrives", p.second, q.ID, false)
	p.replicate()
	p.first.must(c.deleteQueue("q"))
	p.replicate()
	expect("after its own deletion", p.first, q.ID, true)
	expect("after another node's deletion", p.second, q.ID, true)

	p.first.metaLog.failProposals(errors.New("aborted"))
	expectAMQPError(t, c.declare(QueueDeclare{Queue: "q", Durable: true}), message.InternalError, "aborted")
	expect("after a declaration was rolled back", p.first, p.first.meta.LastID(), false)
}

// A batch that is pending when leadership is lost gets a negative response, instead of a confirm or
// no response.
func TestStoreFailsWhenLeadershipIsLost(t *testing.T) {
	s := newReplicaRig(t)
	s.quorum("q")
	log := &slowLog{}
	log.waiterAdded.L = &log.mu
	q := s.lead("q", func(l queue.Log) queue.Log { log.Log = l; return log })
	batch, answer := queue.NewBatch(), make(chan bool, 1)
	batch.Publish(queue.Message{
		Content: queue.Content{Route: message.AppendRoute(nil, "", "q"), Props: []byte{0, 0}}, TTL: -1,
	}, []*queue.Queue{q})
	s.node.PeerBackend().Store(batch, func(_ []uint32, ok bool) { answer <- ok })
	s.CloseLeaderQueue(q.ID(), q)
	if <-answer {
		t.Error("the batch is confirmed although no majority has it")
	}
}

// twoNodeCluster is a Cluster in which node 1 hosts all queues whose names begin with "far".
type twoNodeCluster struct {
	allLocalCluster
	remote *remote.Client // never connected
	down   atomic.Bool
}

func (c *twoNodeCluster) Place(q *meta.Queue, _ Placement, _ func() map[uint64]int) {
	if len(q.Name) >= 3 && q.Name[:3] == "far" {
		q.Home = 1
	}
}

func (c *twoNodeCluster) IsLocal(q *meta.Queue) bool    { return q.Home == 0 }
func (c *twoNodeCluster) IsHomeDown(q *meta.Queue) bool { return q.Home == 1 && c.down.Load() }

func (c *twoNodeCluster) Remote(q *meta.Queue) queue.Remote {
	if c.IsLocal(q) {
		return nil
	}
	return c.remote.Remote(q.ID, q.VHost, q.Name)
}

func newTwoNodeMember(t *testing.T) (*member, *twoNodeCluster) {
	other := &twoNodeCluster{remote: remote.NewClient("other", nil)}
	return newMember(t, true, func(o *Options) { o.Cluster = other }), other
}

// acked publishes one message with a confirm and reports whether it was acknowledged.
func acked(t *testing.T, c *client, exchange, key string) (ack bool) {
	t.Helper()
	p, ready := c.NewPublisher(9, discardReturns{}), make(chan struct{}, 8)
	defer p.Close()
	p.SelectConfirms(func() { ready <- struct{}{} })
	if err := publishTo(p, exchange, key); err != nil {
		t.Fatal(err)
	}
	p.Flush()
	for answered := false; ; <-ready {
		if p.Confirms().Take(func(_ uint64, _, ok bool) { answered, ack = true, ok }); answered {
			return ack
		}
	}
}

// A transient queue on an unreachable node exists, and publishes to it are nacked, until it is
// deleted.
func TestTransientQueuesOfAnUnreachableNode(t *testing.T) {
	n, other := newTwoNodeMember(t)
	c := n.client("guest", "/")
	for _, name := range []string{"far.a", "far.b"} {
		n.must(c.declareExchange(ExchangeDeclare{Exchange: name, Type: "fanout", AutoDelete: true}))
		n.must(c.declare(QueueDeclare{Queue: name}))
		n.must(c.bind(name, name, ""))
	}
	n.must(c.declare(QueueDeclare{Queue: "far.durable", Durable: true}))
	if deleted, err := n.DeleteTransientQueues(1); len(deleted) > 0 || err != nil {
		t.Fatalf("queues of a running node were deleted: %v, %v", deleted, err)
	}
	other.down.Store(true)
	if acked(t, c, "far.a", "") || acked(t, c, "", "far.a") {
		t.Error("a publish to an unreachable queue is confirmed")
	}
	n.must(c.declare(QueueDeclare{Queue: "far.b", Durable: true})) // a client that has failed over
	n.must(c.bind("far.b", "far.b", ""))
	if deleted, err := n.DeleteTransientQueues(1); len(deleted) != 1 || deleted[0].Name != "far.a" || err != nil {
		t.Fatalf("deleted %v, error %v; want far.a only", deleted, err)
	}
	if !acked(t, c, "", "far.a") {
		t.Error("an unroutable publish is not confirmed")
	}
	expectAMQPError(t, c.declareExchange(ExchangeDeclare{Exchange: "far.a", Passive: true}), message.NotFound, "no exchange 'far.a' in vhost '/'")
}

// A declare removes an abandoned queue of the same name. The other nodes must learn of the removal
// even if the declare is then refused.
func TestRefusedDeclareReplicatesRemovalOfAbandonedQueue(t *testing.T) {
	n, other := newTwoNodeMember(t)
	c := n.client("guest", "/")
	n.must(c.declare(QueueDeclare{Queue: "near", Durable: true}))
	n.must(c.declare(QueueDeclare{Queue: "far"}))
	other.down.Store(true)
	n.Broker.opt.Limits.Queues = 1
	n.awaitStored()
	before := len(n.metaLog.since(0))
	expectAMQPError(t, c.declare(QueueDeclare{Queue: "far"}), message.PreconditionFailed,
		"cannot declare queue 'far': queue limit in cluster (1) is reached")
	n.awaitStored()
	if _, exists := n.Views.Queue("/", "far"); !exists && len(n.metaLog.since(before)) == 0 {
		t.Error("the queue was removed on this node only")
	}
}

// A transaction that does not fit in an inter-node frame gets 406, and publishes nothing.
func TestRemoteTransactionLimit(t *testing.T) {
	n, _ := newTwoNodeMember(t)
	c := n.client("guest", "/")
	body := message.NewBody(make([]byte, 1<<20))
	for _, name := range []string{"near", "far"} {
		n.must(c.declare(QueueDeclare{Queue: name, Durable: true}))
		p := c.NewPublisher(1, discardReturns{})
		p.SelectTx()
		pub := &message.Publish{RoutingKey: []byte(name), Route: message.AppendRoute(nil, "", name)}
		for range maxRemoteTransactionBytes >> 20 {
			n.must(p.Publish(pub, new(message.Properties).Append(nil), &message.PropertyView{}, body.Bytes(),
				body.Retain()))
		}
		if exceeds := p.exceedsRemote(maxRemoteTransactionBytes); exceeds != (name == "far") {
			t.Fatalf("queue %s: the limit applies: %v", name, exceeds)
		}
		if name == "far" {
			expectAMQPError(t, wait(func(reply func(error)) {
				p.Commit(func(*queue.Batch) {}, reply)
			}), message.PreconditionFailed,
				"transaction has more than 1048576000 bytes for replicated queues or queues on other nodes; commit after fewer messages")
		}
		p.Close()
	}
}

// stalledMeta is a metadata store whose commits block while the test holds the token in gate.
type stalledMeta struct {
	Meta
	gate chan struct{}
}

func (m stalledMeta) Commit(cs []meta.Change) error {
	m.gate <- struct{}{}
	<-m.gate
	return m.Meta.Commit(cs)
}

// A dead letter waits until the definition of its target queue is stored. Otherwise a crash would
// lose the message.
func TestDeadLetterWaitsForItsQueuesDefinition(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		gate := make(chan struct{}, 1)
		n := newMember(t, true, func(o *Options) { o.Meta = stalledMeta{o.Meta, gate} })
		c := n.client("guest", "/")
		n.must(c.declare(QueueDeclare{Queue: "q", Durable: true,
			Arguments: evidence("x-max-length", int32(0), "x-dead-letter-exchange", "", "x-dead-letter-routing-key", "dead")}))
		n.awaitStored()
		gate <- struct{}{}
		n.must(c.declare(QueueDeclare{Queue: "dead", Durable: true}))
		c.publish("", "q", "m", nil)
		synctest.Wait()
		if readyCount(t, c.Session, "dead") != 0 {
			t.Error("the message has moved before the definition of its new queue is stored")
		}
		<-gate
		synctest.Wait()
		if readyCount(t, c.Session, "dead") != 1 {
			t.Error("the message has not moved")
		}
	})
}

// The queue starts its own auto-delete while the consumer's node asks for it too. That node must not
// send cancel-ok until the deletion is committed, or its client could still find the queue.
func TestSecondAutoDeleteWaitsForTheFirst(t *testing.T) {
	for name, autoDelete := range map[string]func(b *Broker, q *queue.Queue){
		"local consumer": func(b *Broker, q *queue.Queue) { b.discardUnused(q) },
		"remote consumer": func(b *Broker, q *queue.Queue) {
			_ = wait(func(reply func(error)) { // the result is "not found"
				b.PeerBackend().DeleteQueue(q.ID(), true, false, func(_ int, err error) { reply(err) })
			})
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newRollbackRig(t)
				r.must(r.c.declare(QueueDeclare{Queue: "q", AutoDelete: true}))
				q, err := r.c.Queue("q", Read)
				r.must(err)
				commit := r.metaLog.startUndecided(nil, func() error { r.discardUnused(q); return nil })
				var returned atomic.Bool
				go func() { // exits when the deletion is committed
					autoDelete(r.Broker, q)
					returned.Store(true)
				}()
				if synctest.Wait(); returned.Load() {
					t.Error("the second auto-delete returned before the first was committed")
				}
				if commit(); !returned.Load() || !q.Deleted() {
					t.Errorf("after the commit: returned %v, deleted %v", returned.Load(), q.Deleted())
				}
			})
		})
	}
}

// A rolled-back deletion may still commit, until this node has held the write lock again.
func TestNoConfirmWhileADeletionMayCommit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRollbackRig(t)
		log := r.doubtSpare()
		p := r.c.NewPublisher(1, discardReturns{})
		defer p.Close()
		p.SelectTx()
		r.must(publishTo(p, "", "spare"))
		if wait(func(reply func(error)) { p.Commit(func(*queue.Batch) {}, reply) }) == nil {
			t.Error("a transaction commits a message that the deletion has not seen")
		}
		if acked(t, r.c, "", "spare") {
			t.Error("the queue confirms a message that the deletion has not seen")
		}
		log.admitted.Store(true)
		time.Sleep(2 * retryInterval)
		if !acked(t, r.c, "", "spare") {
			t.Error("the queue confirms nothing after the deletion has failed")
		}
	})
}

// A dead letter waits while the deletion of its target may commit, and delays no other queue.
func TestDeadLetterWaitsWhileADeletionMayCommit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRollbackRig(t)
		r.must(r.declareTarget())
		for name, exchange := range map[string]string{"waits": "amq.fanout", "flows": "x"} {
			r.must(r.c.declare(QueueDeclare{Queue: name, Durable: true,
				Arguments: evidence("x-max-length", int32(0), "x-dead-letter-exchange", exchange)}))
		}
		log := r.doubtSpare()
		r.c.publish("", "waits", "m", nil)
		r.c.publish("", "flows", "m", nil)
		advanceTime(time.Minute)
		spare, target := readyCount(t, r.c.Session, "spare"), readyCount(t, r.c.Session, "target")
		if spare != 0 || target != 1 {
			t.Errorf("the queue in doubt has %d messages, and the other target %d; want 0 and 1", spare, target)
		}
		log.admitted.Store(true)
		advanceTime(5 * time.Minute)
		r.expect("spare", "m")
	})
}

// Another leader has marked a queue, so its deletion may still commit.
func TestNewLeaderInheritsDeletion(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRollbackRig(t)
		r.quorum("q")
		r.expectInheritedDeletion(t, func() { r.lead("q") })
	})
}

// The node has its lease again, but the deletion that its previous process has proposed may still commit.
func TestRestartedNodeInheritsDeletion(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRollbackRig(t)
		r.must(r.c.declare(QueueDeclare{Queue: "q", Durable: true}))
		r.expectInheritedDeletion(t, func() { r.FinishRestore(false) })
	})
}

// expectInheritedDeletion marks the queue q before open. The queue must confirm only once the mark is removed.
func (r *rollbackRig) expectInheritedDeletion(t *testing.T, open func()) {
	current := r.meta.Queues[meta.Name{VHost: "/", Name: "q"}]
	def := *current
	r.must(r.ApplyChanges(meta.New().SetDeletionMark(&def, 99)))
	log := &lockedOutLog{fakeMetadataLog: r.metaLog}
	r.commits.deletions.log = log
	if open(); acked(t, r.c, "", "q") {
		t.Error("the queue confirms a message that the deletion has not seen")
	}
	log.admitted.Store(true)
	time.Sleep(2 * retryInterval)
	if !acked(t, r.c, "", "q") || current.DeletionMark != 0 {
		t.Errorf("the queue confirms nothing, or has the mark %d", current.DeletionMark)
	}
}

// A restarted node regains its lease some time before it deletes its transient queues, and the deletion can fail.
func TestStaleTransientQueueConfirmsNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRollbackRig(t)
		r.must(r.c.declare(QueueDeclare{Queue: "q"}))
		stale := r.StaleTransientQueues()
		if acked(t, r.c, "", "q") {
			t.Error("the queue confirms a message before its deletion")
		}
		r.Broker.opt.MetadataLog = &oneLockLog{fakeMetadataLog: r.metaLog}
		if r.InitCluster(t.Context(), stale) == nil || acked(t, r.c, "", "q") {
			t.Error("the queue confirms a message while its deletion is retried")
		}
	})
}

// oneLockLog loses its majority after the first request for the write lock.
type oneLockLog struct {
	*fakeMetadataLog
	used atomic.Bool
}

func (l *oneLockLog) WithWriteLock(f func(error)) {
	if l.used.Swap(true) {
		f(errors.New("no majority"))
		return
	}
	l.fakeMetadataLog.WithWriteLock(f)
}

// pausedLog belongs to a node that has just thawed, and has not blocked its publishers yet.
type pausedLog struct{ *fakeMetadataLog }

func (pausedLog) RoutingPaused() bool { return true }

func TestNoConfirmWhileRoutingIsPaused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRollbackRig(t)
		synctest.Wait()
		r.Broker.opt.MetadataLog = pausedLog{r.metaLog}
		if acked(t, r.c, "", "spare") {
			t.Error("a message was confirmed by bindings that may be stale")
		}
	})
}

// doubtSpare deletes the queue "spare" with an outcome that stays unknown until the returned log admits the node.
func (r rollbackRig) doubtSpare() *lockedOutLog {
	log := &lockedOutLog{fakeMetadataLog: r.metaLog}
	log.marks.Store(true)
	r.commits.deletions.log = log
	r.c.DeleteQueue(&QueueDelete{Queue: "spare", IfEmpty: true}, func(int, error) {})
	synctest.Wait()
	r.metaLog.mu.Lock()
	defer r.metaLog.mu.Unlock()
	r.metaLog.proposalErr = nil
	return log
}

// lockedOutLog refuses the write lock until admitted is set. If marks is set, it first commits a deletion's mark, and
// leaves the deletion undecided.
type lockedOutLog struct {
	*fakeMetadataLog
	marks, admitted atomic.Bool
}

func (l *lockedOutLog) WithWriteLock(f func(error)) {
	if l.marks.Swap(false) {
		l.fakeMetadataLog.WithWriteLock(func(err error) {
			f(err)
			l.mu.Lock()
			defer l.mu.Unlock()
			l.proposalErr = errors.New("outcome unknown")
		})
		return
	}
	if !l.admitted.Load() {
		f(errors.New("no majority"))
		return
	}
	l.fakeMetadataLog.WithWriteLock(f)
}
