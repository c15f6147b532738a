package broker

import (
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/exchange"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/queue"
)

// formingCluster places no replicas until formed is set, so exchanges get no state queues.
type formingCluster struct {
	Cluster
	formed atomic.Bool
}

func (c *formingCluster) Place(q *meta.Queue, p Placement, queues func() map[uint64]int) {
	if c.formed.Load() {
		c.Cluster.Place(q, p, queues)
	}
}

// newFormingRig returns a node whose exchanges keep their state locally until form is called.
func newFormingRig(t *testing.T) (s *replicaRig, form func()) {
	c := &formingCluster{}
	s = newReplicaRig(t, func(o *Options) { c.Cluster, o.Cluster = o.Cluster, c })
	return s, func() {
		c.formed.Store(true)
		s.must(s.StateQueues.reconcile(t.Context()))
	}
}

// declareStateful declares the exchange "x", and binds a new queue to it for each name.
func (s *replicaRig) declareStateful(kind string, args message.Table, queues ...string) {
	s.t.Helper()
	s.must(s.c.declareExchange(ExchangeDeclare{Exchange: "x", Type: kind, Durable: true, Arguments: args}))
	for _, name := range queues {
		s.declareBound(name)
	}
}

func (s *replicaRig) declareBound(name string, args ...any) {
	s.t.Helper()
	s.must(s.c.declare(QueueDeclare{Queue: name, Arguments: evidence(args...)}))
	s.must(s.c.bind(name, "x", ""))
}

// elect starts a new leadership of the only state queue, restored from its replica.
func (s *replicaRig) elect() *queue.Queue {
	s.t.Helper()
	s.awaitIdle()
	all := s.StateQueues.List()
	if len(all) != 1 {
		s.t.Fatalf("%d state queues, want 1", len(all))
	}
	id := all[0].ID
	if old := s.localQueue(id); old != nil {
		s.CloseLeaderQueue(id, old)
	}
	s.singleNodeCluster.mu.Lock()
	memoryLog := s.memoryLogs[id]
	s.singleNodeCluster.mu.Unlock()
	q, err := s.OpenLeaderQueue(id, memoryLog.Lead())
	s.must(err)
	memoryLog.Restore(q)
	s.ActivateLeaderQueue(q, nil)
	s.awaitIdle()
	return q
}

func (s *replicaRig) advanceTime(d time.Duration) {
	s.awaitIdle()
	s.clock.Advance(d)
	s.awaitIdle()
}

func (s *replicaRig) expectDelayed(want int) {
	s.t.Helper()
	s.awaitIdle()
	if got := delayedCount(s.Broker, "x"); got != want {
		s.t.Errorf("%d messages are delayed, want %d", got, want)
	}
}

var delayedFanout = evidence("x-delayed-type", "fanout") // read-only

func TestDelayedMessagesSurviveFailover(t *testing.T) {
	// Its quorum queues read priorities and add headers.
	s := newReplicaRig(t, func(o *Options) { o.Compatibility = "4.3" })
	s.declareStateful(exchange.DelayedMessage, delayedFanout)
	s.must(s.c.declare(QueueDeclare{Queue: "q", Durable: true}))
	s.must(s.c.bind("q", "x", ""))
	s.elect()
	s.c.publish("x", "", "late", evidence("x-delay", int32(2000)))
	s.c.publish("x", "", "early", evidence("x-delay", int32(1000)))
	s.elect()
	s.expectDelayed(2)
	s.advanceTime(999 * time.Millisecond)
	s.expect("q", "")
	s.advanceTime(time.Millisecond)
	s.expect("q", "early")
	s.elect()
	s.advanceTime(time.Second)
	s.expect("q", "early late")
	s.elect()
	s.expectDelayed(0)
	s.expect("q", "early late")
	if node, _ := s.Views.Traffic(); node.Queues().Published != 2 {
		t.Errorf("%d messages count as published to queues, want 2", node.Queues().Published)
	}
}

// bothRigs runs a test on a node that keeps the state of exchanges itself, and on one with state queues.
func bothRigs(t *testing.T, kind string, args message.Table, test func(s *replicaRig)) {
	t.Run("local", func(t *testing.T) {
		s, _ := newFormingRig(t)
		s.declareStateful(kind, args, "open")
		test(s)
	})
	t.Run("replicated", func(t *testing.T) {
		s := newReplicaRig(t)
		s.declareStateful(kind, args, "open")
		s.elect()
		test(s)
	})
}

func TestDueMessageWaitsForItsTarget(t *testing.T) {
	bothRigs(t, exchange.DelayedMessage, delayedFanout, func(s *replicaRig) {
		s.declareBound("full", "x-max-length", int32(1), "x-overflow", "reject-publish")
		s.declareBound("spills", "x-max-length", int32(1), "x-overflow", "reject-publish-dlx",
			"x-dead-letter-exchange", "", "x-dead-letter-routing-key", "dead")
		s.must(s.c.declare(QueueDeclare{Queue: "dead"}))
		s.send("full", "other")
		s.send("spills", "other")
		s.c.publish("x", "", "m", evidence("x-delay", int32(1000)))
		s.advanceTime(time.Second)
		s.expect("full", "other")
		s.expectDelayed(1)
		_, err := s.c.purge("full")
		s.must(err)
		s.advanceTime(time.Minute)
		s.expect("full", "m")
		s.expect("open", "m")
		s.expectDelayed(1)
		_, err = s.c.purge("spills")
		s.must(err)
		s.advanceTime(time.Minute)
		s.expect("spills", "m")
		s.expect("dead", "")
		s.expectDelayed(0)
	})
}

func TestDelayedMessageIDsOfAnEarlierLeaderAreInvalid(t *testing.T) {
	s := newReplicaRig(t)
	s.declareStateful(exchange.DelayedMessage, delayedFanout, "q")
	s.elect()
	for _, body := range []string{"a", "b", "c"} {
		s.c.publish("x", "", body, evidence("x-delay", int32(1000)))
	}
	list := func() []DelayedMessage {
		s.awaitIdle()
		all, _, err := s.DelayedMessages("/", "x", 10)
		s.must(err)
		return all
	}
	before := list()
	s.must(s.CancelDelayed("/", "x", before[0].ID))
	s.elect()
	for _, m := range before {
		expectAMQPError(t, s.CancelDelayed("/", "x", m.ID), message.NotFound, fmt.Sprintf("no delayed message %d in exchange 'x' in vhost '/'", m.ID))
	}
	s.must(s.FireDelayed("/", "x", list()[1].ID))
	s.expect("q", "c")
	s.advanceTime(time.Second)
	s.expect("q", "c b")
}

func TestStateQueueIsHiddenAndDeletedWithItsExchange(t *testing.T) {
	s := newReplicaRig(t)
	s.declareStateful(exchange.DelayedMessage, delayedFanout)
	state := s.elect()
	name := state.Options().Name
	if queues, _ := s.Views.Count(func(string) bool { return true }); queues != 0 {
		t.Errorf("%d queues are counted", queues)
	}
	if d := s.Export(); len(d.Queues) > 0 {
		t.Errorf("the definitions have the queues %v", d.Queues)
	}
	expectAMQPError(t, s.c.declare(QueueDeclare{Queue: name, Passive: true}), message.NotFound, "no queue 'amq.state.delayed.x' in vhost '/'")
	s.send(name, "forged")
	s.expectDelayed(0)
	s.must(wait(func(reply func(error)) { s.c.DeleteExchange(&ExchangeDelete{Exchange: "x"}, reply) }))
	if !state.Deleted() || len(s.StateQueues.List()) > 0 {
		t.Error("the state queue has outlived its exchange")
	}
	s.declareStateful(exchange.RecentHistory, nil)
	state = s.elect()
	s.c.Close()
	s.must(s.VHosts.Delete(t.Context(), "/"))
	if !state.Deleted() || len(s.StateQueues.List()) > 0 {
		t.Error("the state queue has outlived its virtual host")
	}
}

func TestDelayByPolicyIsReplicatedImmediately(t *testing.T) {
	s := newReplicaRig(t)
	_, err := s.VHosts.Put(t.Context(), VHostOptions{Name: "/", Delayed: new(true)})
	s.must(err)
	s.must(s.c.declare(QueueDeclare{Queue: "q"}))
	state := s.elect()
	s.c.publish("", "q", "m", evidence("x-delay", int32(1000)))
	s.awaitIdle()
	if _, held, _ := state.Counts(); held != 1 {
		t.Errorf("the state queue has %d messages, want 1", held)
	}
	s.advanceTime(time.Second)
	s.expect("q", "m")
}

func TestLocalDelayedMessagesMigrate(t *testing.T) {
	s, form := newFormingRig(t)
	s.declareStateful(exchange.DelayedMessage, delayedFanout, "q")
	s.c.publish("x", "", "m", evidence("x-delay", int32(1000)))
	s.must(s.ReplicateExchangeState(time.Minute))
	if len(s.StateQueues.List()) > 0 {
		t.Fatal("a state queue exists too early")
	}
	if local := s.LocalDelayedMessages(); len(local) != 1 || local[0].Messages != 1 {
		t.Errorf("a reset would report %+v, want one delayed message", local)
	}
	form()
	s.elect()
	s.must(s.ReplicateExchangeState(time.Minute))
	s.expectDelayed(1)
	if local := s.LocalDelayedMessages(); len(local) > 0 {
		t.Errorf("the node still stores %+v", local)
	}
	if named := s.UnreplicatedDelayedMessages(); len(named) > 0 {
		t.Errorf("removing a node would report %+v", named)
	}
	if _, held, _ := s.elect().Counts(); held != 1 {
		t.Errorf("the state queue has %d messages, want 1", held)
	}
	s.expect("q", "")
	s.advanceTime(time.Second)
	s.expect("q", "m")
}

// publishKeyed publishes messages to "x". The first letter of a body is its deduplication key.
func (s *replicaRig) publishKeyed(bodies string, headers ...any) {
	for _, body := range strings.Fields(bodies) {
		s.c.publish("x", "", body, append(evidence(headers...), message.Field{Name: dedupHeader, Value: body[:1]}))
		s.awaitIdle()
	}
}

func TestDeduplicationKeysSurviveFailover(t *testing.T) {
	s := newReplicaRig(t)
	s.declareStateful(exchange.Deduplication, evidence("x-cache-size", int32(2)))
	s.elect()
	s.publishKeyed("a0") // unroutable, so it leaves no key
	s.declareBound("q")
	s.publishKeyed("a1 a2")
	s.publishKeyed("b1", dedupTTLKey, int32(1000))
	s.elect()
	s.publishKeyed("a3 b2")
	s.expect("q", "a1 b1")
	s.advanceTime(time.Second)
	s.publishKeyed("b3 c1") // the key b has expired, and c evicts a
	if _, held, _ := s.elect().Counts(); held != 2 {
		t.Errorf("the state queue has %d records, want 2 keys", held)
	}
	s.publishKeyed("c2 b4 a4")
	s.expect("q", "a1 b1 b3 c1 a4")
	if x, _ := s.Views.Exchange("/", "x"); *x.Deduplicated != 5 {
		t.Errorf("%d duplicates are counted, want 5", *x.Deduplicated)
	}
}

func TestReplicatedDeduplicationVisitsEachExchangeOnce(t *testing.T) {
	s := newReplicaRig(t)
	s.declareStateful(exchange.Deduplication, evidence("x-cache-size", int32(10)), "q")
	s.elect()
	s.must(s.c.declare(QueueDeclare{Queue: "front"}))
	s.must(s.c.bind("front", "amq.fanout", ""))
	for _, ends := range [][2]string{{"amq.fanout", "x"}, {"x", "amq.fanout"}} {
		s.must(wait(func(reply func(error)) {
			s.c.BindExchange(&ExchangeBind{Source: ends[0], Destination: ends[1]}, reply)
		}))
	}
	s.c.publish("amq.fanout", "", "m", evidence(dedupHeader, "k"))
	s.expect("q", "m")
	s.expect("front", "m")
}

func TestUniqueMessageWaitsForItsTarget(t *testing.T) {
	s := newReplicaRig(t)
	s.declareStateful(exchange.Deduplication, evidence("x-cache-size", int32(1)))
	s.declareBound("unique", "x-message-deduplication", true)
	s.declareBound("spills", "x-max-length", int32(2), "x-overflow", "reject-publish-dlx",
		"x-dead-letter-exchange", "", "x-dead-letter-routing-key", "dead")
	s.must(s.c.declare(QueueDeclare{Queue: "dead"}))
	s.elect()
	s.publishKeyed("a1 b1 a2")
	s.expect("unique", "a1 b1")
	_, err := s.c.purge("spills")
	s.must(err)
	s.advanceTime(time.Minute)
	s.expect("spills", "a2")
	s.expect("dead", "")
}

func TestLocalDeduplicationKeysMigrate(t *testing.T) {
	s, form := newFormingRig(t)
	s.declareStateful(exchange.Deduplication, evidence("x-cache-size", int32(10)), "q")
	s.publishKeyed("a1")
	form()
	s.elect()
	s.must(s.ReplicateExchangeState(time.Minute))
	s.elect()
	s.publishKeyed("a2 b1")
	s.expect("q", "a1 b1")
}

func TestHistorySurvivesFailover(t *testing.T) {
	s, form := newFormingRig(t)
	s.declareStateful(exchange.RecentHistory, evidence(historyLengthArg, int32(3)))
	s.c.publish("x", "", "a", nil)
	s.c.publish("x", "", "b", nil)
	form()
	s.elect()
	s.must(s.ReplicateExchangeState(time.Minute))
	s.c.publish("x", "", "c", nil)
	s.c.publish("x", "", "secret", evidence(historyNoStoreHeader, true))
	s.c.publish("x", "", "d", nil)
	if _, held, _ := s.elect().Counts(); held != 3 {
		t.Errorf("the state queue has %d records, want 3", held)
	}
	s.declareBound("q")
	s.expect("q", "b c d")
	s.must(s.c.bind("q", "x", "")) // the binding exists
	s.elect()
	s.c.publish("x", "", "e", nil)
	s.expect("q", "b c d e")
}

func FuzzStateRecord(f *testing.F) {
	f.Add((&recordPrefix{
		visited: []uint64{1, 1 << 63}, extraKeys: []string{strings.Repeat("k", 255)},
	}).wrap(queue.Content{Props: []byte{0, 0}}).Props)
	f.Add(replayRecord(exchange.Dest{ID: 7, Exchange: true}, "").Props)
	f.Fuzz(func(t *testing.T, b []byte) {
		_, isReplay := parseReplay(b)
		e, props, err := parseRecordPrefix(b)
		if err != nil {
			return
		}
		again, same, err := parseRecordPrefix(e.wrap(queue.Content{Props: props}).Props)
		if isReplay || err != nil || string(same) != string(props) || len(again.visited) != len(e.visited) ||
			len(again.extraKeys) != len(e.extraKeys) {
			t.Fatalf("%x is read as %+v, and then as %+v: %v", b, e, again, err)
		}
	})
}
