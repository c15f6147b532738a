package quorum

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/message/amqp10"
	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/testkit/memfs"
	"github.com/leveretmq/leveret/persistence"
	"github.com/leveretmq/leveret/queue"
)

// annotator is a client that settles messages with annotations.
type annotator struct {
	t      *testing.T
	q      *queue.Queue
	getter *queue.Consumer
}

func newAnnotator(t *testing.T, q *queue.Queue) *annotator { return &annotator{t, q, q.NewGetter()} }

// annotatorAt returns an annotator on a node of the cluster.
func annotatorAt(t *testing.T, tn *testNode) *annotator {
	return newAnnotator(t, queue.NewProxy(queue.Options{ID: testQueueID, VHost: "/", Name: "work",
		Clock: testkit.SystemClock{}},
		tn.node.Remote(testQueueID, "/", "work")))
}

func (a *annotator) commit(fill func(b *queue.Batch)) {
	b := queue.NewBatch()
	fill(b)
	b.Commit(nil)
	wait(50 * time.Millisecond)
}

func (a *annotator) publish(n uint64, size int) {
	a.commit(func(b *queue.Batch) { b.Publish(newMessage(n, size), []*queue.Queue{a.q}) })
}

// get fetches the next ready message, checks that describeAnnotated returns want, and returns its
// delivery ID.
func (a *annotator) get(want string) (id uint64) {
	a.t.Helper()
	result := make(chan string, 1)
	a.q.GetAsync(a.getter, false, func(d queue.Delivery, _ int, _ bool) {
		id = d.ID
		result <- describeAnnotated(&d.Content)
	}, func(err error) { result <- err.Error() })
	if got := <-result; got != want {
		a.t.Errorf("got message %q, want %q", got, want)
	}
	return id
}

// requeue requeues a delivery with one annotation.
func (a *annotator) requeue(id uint64, key string, value int64) {
	m, start := amqp10.Begin(nil)
	m = amqp10.EndMap(amqp10.AppendLong(amqp10.AppendSymbol(m, key), value), start, 1)
	a.commit(func(b *queue.Batch) {
		b.Annotate(a.getter, id, m)
		b.Nack(a.getter, id, id)
	})
}

func (a *annotator) ack(id uint64) { a.commit(func(b *queue.Batch) { b.Settle(a.getter, id, id) }) }

// describeAnnotated returns the number of a message and its annotations x-opt-a and x-opt-b.
func describeAnnotated(c *queue.Content) string {
	p, err := message.ParseProperties(c.Props)
	if err != nil {
		return "none"
	}
	text := fmt.Sprint(binary.LittleEndian.Uint64(c.Body))
	for _, name := range []string{"a", "b"} {
		if v, ok := p.Headers.Get("x-opt-" + name); ok {
			text += fmt.Sprintf(" %s=%v", name, v)
		}
	}
	return text
}

// checkAnnotated checks the messages of a queue on its own node.
func checkAnnotated(t *testing.T, when string, q *queue.Queue, want string) {
	t.Helper()
	page, err := q.Browse(t.Context(), queue.BrowseOptions{Limit: 10, Truncate: -1})
	var got []string
	for _, m := range page.Items {
		got = append(got, describeAnnotated(&m.Content))
	}
	if err != nil || strings.Join(got, ", ") != want {
		t.Errorf("%s: the queue has %q, want %q: %v", when, got, want, err)
	}
}

// leaderQueue returns the leader's queue, after it has let the cluster settle.
func (tc *testCluster) leaderQueue() *queue.Queue {
	wait(6 * time.Second)
	return tc.leader().node.activeLeadership(testQueueID).q
}

// TestAnnotationsAreReplicated annotates from a follower's node. A replica that has the first
// annotations is down while they are replaced and the cleaner moves them. It catches up by snapshot
// and becomes the leader.
func TestAnnotationsAreReplicated(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		pause(time.Until(time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC))) // the log has no due times before 2020
		tc := bootThreeWithoutClients()
		leader := tc.leader().id
		lagging, a := 1+leader%3, annotatorAt(t, tc.at(1+(leader+1)%3))
		a.publish(1, 10)
		a.publish(2, 10)
		a.requeue(a.get("1"), "x-opt-a", 1)
		a.requeue(a.get("2"), "x-opt-a", 1)
		wait(time.Second)
		fs := tc.crash(lagging)
		a.requeue(a.get("1 a=1"), "x-opt-b", 2)
		a.ack(a.get("2 a=1"))
		a.requeue(a.get("1 a=1 b=2"), "x-opt-delivery-time", time.Now().Add(time.Minute).UnixMilli())
		state := tc.at(leader).node.replica(testQueueID).state
		index := state.ranges()[1].from
		first := state.find(index).pos
		for range 100 {
			a.publish(3, 4000)
			a.ack(a.get("3"))
		}
		if pos := state.find(index).pos; pos == first || pos == 0 {
			t.Error("the cleaner has not moved the annotations")
		}
		checkAnnotated(t, "after relocation", tc.leaderQueue(), "1 a=1 b=2")

		tc.boot(lagging, fs)
		tc.awaitConvergence()
		tc.transfer(leader, lagging)
		checkAnnotated(t, "after a snapshot", tc.leaderQueue(), "1 a=1 b=2")
		if tc.leader().id != lagging {
			t.Error("the replica that has caught up is not the leader")
		}

		var disks [4]*memfs.FS
		for id := uint64(1); id <= 3; id++ {
			disks[id] = tc.crash(id)
		}
		for id := uint64(1); id <= 3; id++ {
			tc.boot(id, disks[id])
		}
		q := tc.leaderQueue()
		checkAnnotated(t, "after a power cut", q, "1 a=1 b=2")
		a = annotatorAt(t, tc.at(1))
		a.get("none")
		wait(time.Minute)
		q.Tick(time.Now())
		a.ack(a.get("1 a=1 b=2"))
		wait(time.Second)
		for i, s := range tc.awaitConvergence() {
			if err := tc.at(uint64(i + 1)).log.Audit(); err != nil || len(s.ranges()) > 0 {
				t.Errorf("node %d still has the records %v: %v", i+1, s.ranges(), err)
			}
		}
		for id := uint64(1); id <= 3; id++ {
			tc.crash(id)
		}
		if len(tc.violations) > 0 {
			t.Errorf("%q", tc.violations)
		}
	})
}

// TestAnnotationsAreResentAfterFailover sends an outcome while the queue has no leader, for longer
// than a publish would wait.
func TestAnnotationsAreResentAfterFailover(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tc := bootThreeWithoutClients()
		leader := tc.leader().id
		other, client := 1+leader%3, 1+(leader+1)%3
		a := annotatorAt(t, tc.at(client))
		a.publish(1, 10)
		a.requeue(a.get("1"), "x-opt-a", 1)
		id := a.get("1 a=1")
		fs := tc.crash(other)
		tc.crash(leader)
		a.requeue(id, "x-opt-b", 2)
		wait(time.Minute)
		tc.boot(other, fs)
		tc.leaderQueue()
		a.get("1 a=1 b=2")
		tc.crash(other)
		tc.crash(client)
	})
}

// openAnnotated opens the message store of a standalone node with two quorum queues.
func openAnnotated(t *testing.T, fs persistence.FS, incarnation uint64) *standaloneBroker {
	t.Helper()
	own := newStandaloneBroker("quorum", testQueueID, otherQueueID)
	var err error
	own.Log, err = persistence.Open(persistence.Options{FS: fs, Owner: own, SegmentSize: 16 << 10,
		Incarnation: incarnation})
	if err != nil {
		t.Fatal(err)
	}
	own.finishRestore()
	return own
}

// fillAnnotated leaves the messages "1 a=1 b=2" and "3" in an unreplicated queue.
func fillAnnotated(t *testing.T, q *queue.Queue) {
	a := newAnnotator(t, q)
	a.publish(1, 10)
	a.publish(2, 10)
	a.requeue(a.get("1"), "x-opt-a", 1)
	a.requeue(a.get("2"), "x-opt-a", 1)
	a.requeue(a.get("1 a=1"), "x-opt-b", 2)
	a.ack(a.get("2 a=1"))
	a.publish(3, 10)
	a.getter.Release()
}

// TestStandaloneAnnotationsSurvive uses the real message store, which package queue only simulates.
func TestStandaloneAnnotationsSurvive(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const want = "1 a=1 b=2, 3"
		tc, fs := newTestCluster(1), memfs.New()
		own := openAnnotated(t, fs, 1)
		fillAnnotated(t, own.queues[testQueueID])
		for incarnation, when := range []string{"after a power cut", "after relocation and a power cut"} {
			wait(time.Second)
			fs = fs.Crash(tc.rng)
			_ = own.Close()
			own = openAnnotated(t, fs, uint64(2+incarnation))
			checkAnnotated(t, when, own.queues[testQueueID], want)
			churn(own)
			if err := own.Audit(); err != nil {
				t.Error(err)
			}
		}
		backup := backupOf(t, fs, own.Log)
		_ = own.Close()
		dir := filepath.Join(t.TempDir(), "data")
		if err := persistence.Restore(dir, backup); err != nil {
			t.Fatal(err)
		}
		own = openAnnotated(t, persistence.OS(dir), 4)
		checkAnnotated(t, "after a restore", own.queues[testQueueID], want)
		_ = own.Close()
	})
}

func backupOf(t *testing.T, fs *memfs.FS, log *persistence.Log) *bytes.Buffer {
	t.Helper()
	meta, err := persistence.OpenMeta(filepath.Join(t.TempDir(), "meta.db"))
	if err != nil {
		t.Fatal(err)
	}
	defer meta.Close()
	streams, err := persistence.OpenStreams(fs, false, discardLogger)
	if err != nil {
		t.Fatal(err)
	}
	store, backup := persistence.Store{Meta: meta, Log: log, Streams: streams}, new(bytes.Buffer)
	if err := store.Backup(t.Context(), backup, new(persistence.Checker)); err != nil {
		t.Fatal(err)
	}
	return backup
}

// TestAnnotationsSurviveConversion replicates a queue of a standalone node, at startup and while it runs.
func TestAnnotationsSurviveConversion(t *testing.T) {
	for _, running := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			tc, fs := newTestCluster(1), memfs.New()
			tc.noClients, tc.lacksQueue = true, true
			var own *standaloneBroker
			tc.standalone = func() *standaloneBroker {
				own = newStandaloneBroker("quorum", testQueueID)
				return own
			}
			tc.boot(1, fs)
			fillAnnotated(t, own.queues[testQueueID])
			wait(time.Second)
			origin := Replica{Node: 1, ID: testQueueID}
			if tc.lacksQueue, tc.standalone = false, nil; running {
				if !tc.at(1).node.Convert(own.queues[testQueueID]) {
					t.Error("the queue was not converted")
				}
				tc.replicate(origin)
			} else {
				fs, tc.queue.Replicas = tc.crash(1), []Replica{origin}
				tc.boot(1, fs)
			}
			checkAnnotated(t, fmt.Sprint("running=", running), tc.leaderQueue(), "1 a=1 b=2, 3")
			if err := tc.at(1).log.Audit(); err != nil {
				t.Error(err)
			}
			tc.crash(1)
		})
	}
}

// bootThreeWithoutClients starts three nodes and waits for their election.
func bootThreeWithoutClients() *testCluster {
	tc := newTestCluster(1)
	tc.noClients = true
	for id := uint64(1); id <= 3; id++ {
		tc.boot(id, memfs.New())
	}
	wait(time.Second)
	return tc
}
