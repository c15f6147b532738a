package server

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"testing"
	"testing/synctest"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/testkit/memfs"
	"github.com/leveretmq/leveret/queue"
)

// The log recycles a segment as soon as its count of live records reaches 0, so each reference to a
// record must be released exactly once. A double release loses messages, and a missing release
// leaks disk space. These tests run random operations that release references, and check the counts
// against the queues whenever the node is idle.

// testQueues has one queue for each way in which a message can be removed.
var testQueues = []broker.QueueDeclare{
	{Queue: "plain", Durable: true},
	{Queue: "other", Durable: true},
	{Queue: "dead", Durable: true, Arguments: message.Table{{Name: "x-dead-letter-exchange", Value: "again"}}},
	{Queue: "short", Durable: true, Arguments: message.Table{{Name: "x-message-ttl", Value: int32(40)},
		{Name: "x-dead-letter-exchange", Value: "again"}}},
	{Queue: "self", Durable: true, Arguments: message.Table{{Name: "x-dead-letter-exchange", Value: ""},
		{Name: "x-message-ttl", Value: int32(90)}}},
	{Queue: "lease", Durable: true, Arguments: message.Table{{Name: "x-expires", Value: int32(150)}}},
	{Queue: "auto", Durable: true, AutoDelete: true},
	{Queue: "mine", Exclusive: true},
	{Queue: "passing"},
}

// fanoutBindings maps each fanout exchange to its queues.
var fanoutBindings = map[string][]string{
	"all":   {"plain", "other", "dead", "short", "self", "lease", "auto", "mine", "passing"},
	"again": {"other", "lease", "passing"},
}

// randomClient performs random operations on a node.
type randomClient struct {
	*node
	rng       *rand.Rand
	s         *broker.Session
	plain     *broker.Publisher
	tx        *broker.Publisher
	batch     *queue.Batch
	consumers []*testConsumer
	getters   map[string]*testConsumer
}

func newRandomClient(t *testing.T, seed uint64) *randomClient {
	m := &randomClient{node: newNode(t), rng: rand.New(rand.NewPCG(seed, 9)), batch: queue.NewBatch()}
	m.connect()
	return m
}

// connect opens a session and declares whatever is missing.
func (m *randomClient) connect() {
	m.s = m.session()
	m.plain, m.tx = m.s.NewPublisher(1, discardReturns{}), m.s.NewPublisher(2, discardReturns{})
	m.tx.SelectTx()
	m.consumers, m.getters = nil, map[string]*testConsumer{}
	m.declare()
}

func (m *randomClient) declare() {
	response := func(err error) {
		if err != nil && m.log.Err() == nil {
			m.t.Errorf("declare: %v", err)
		}
	}
	for _, d := range testQueues {
		m.s.DeclareQueue(&d, func(_ broker.QueueInfo, err error) { response(err) })
	}
	for x, queues := range fanoutBindings {
		m.s.DeclareExchange(&broker.ExchangeDeclare{Exchange: x, Type: "fanout", Durable: true}, response)
		for _, q := range queues {
			m.s.BindQueue(&broker.QueueBind{Queue: q, Exchange: x}, response)
		}
	}
	synctest.Wait()
}

// disconnect closes the session as a lost connection would.
func (m *randomClient) disconnect() {
	for _, k := range m.consumers {
		m.s.Release(k.c)
	}
	for _, k := range m.getters {
		m.s.Release(k.c)
	}
	m.plain.Close()
	m.tx.Close()
	m.s.Close()
}

// randomQueue returns a random existing queue.
func (m *randomClient) randomQueue() (name string, q *queue.Queue) {
	for _, i := range m.rng.Perm(len(testQueues)) {
		name = testQueues[i].Queue
		if q, err := m.s.Queue(name, broker.Read); err == nil {
			return name, q
		}
	}
	m.t.Fatal("no queue exists")
	return "", nil
}

func (m *randomClient) randomMessage() testMessage {
	x := testMessage{persistent: m.rng.IntN(5) > 0, size: m.rng.IntN(300)}
	switch m.rng.IntN(20) {
	case 0:
		x.size = m.rng.IntN(40_000)
	case 1, 2:
		x.expiration = fmt.Sprint(m.rng.IntN(100))
	}
	if x.exchange = "all"; m.rng.IntN(3) > 0 {
		x.exchange = ""
		x.key, _ = m.randomQueue()
	}
	return x
}

// settle adds to b a settlement of a random range of k's deliveries.
func (m *randomClient) settle(b *queue.Batch, k *testConsumer) {
	last, _, _ := k.state()
	if last == 0 {
		return
	}
	from := 1 + m.rng.Uint64N(last)
	to := from + m.rng.Uint64N(last-from+1)
	switch m.rng.IntN(6) {
	case 0:
		b.Discard(k.c, from, to)
	case 1:
		b.Requeue(k.c, from, to)
	case 2:
		b.Settle(k.c, 1, last)
	default:
		b.Settle(k.c, from, to)
	}
}

// randomConsumer returns a random consumer or getter, or nil.
func (m *randomClient) randomConsumer() *testConsumer {
	if len(m.consumers) > 0 && m.rng.IntN(4) > 0 {
		return m.consumers[m.rng.IntN(len(m.consumers))]
	}
	return m.getters[testQueues[m.rng.IntN(len(testQueues))].Queue]
}

func (m *randomClient) publishSome() {
	for range 1 + m.rng.IntN(12) {
		m.publish(m.plain, m.randomMessage())
	}
	m.plain.Flush()
}

// transact publishes and settles in one transaction.
func (m *randomClient) transact() {
	for range m.rng.IntN(4) {
		m.publish(m.tx, m.randomMessage())
	}
	if m.rng.IntN(5) == 0 {
		m.tx.Rollback()
		return
	}
	m.tx.Commit(func(b *queue.Batch) {
		for range m.rng.IntN(4) {
			if k := m.randomConsumer(); k != nil {
				m.settle(b, k)
			}
		}
	}, func(error) {})
}

// settleSome commits a batch of settlements, as a connection does at the end of a socket read.
func (m *randomClient) settleSome() {
	for range 1 + m.rng.IntN(4) {
		if k := m.randomConsumer(); k != nil {
			m.settle(m.batch, k)
		}
	}
	m.batch.Commit(m.s.Log())
}

func (m *randomClient) consume() {
	if len(m.consumers) >= 8 {
		m.cancelConsumer()
		return
	}
	name, _ := m.randomQueue()
	k := &testConsumer{t: m.t, credit: m.rng.IntN(50)}
	c, err := m.s.Consume(name, queue.ConsumerOptions{NoAck: m.rng.IntN(3) == 0, Prefetch: uint16(m.rng.IntN(30)),
		Sink: k})
	if err != nil {
		m.t.Fatal(err)
	}
	k.c = c
	m.consumers = append(m.consumers, k)
	c.Start()
}

// cancelConsumer cancels a random consumer, or releases it together with its unacknowledged
// deliveries.
func (m *randomClient) cancelConsumer() {
	if len(m.consumers) == 0 {
		return
	}
	i := m.rng.IntN(len(m.consumers))
	if m.rng.IntN(2) == 0 {
		m.s.Cancel(m.consumers[i].c) // it may still settle its deliveries
		return
	}
	m.s.Release(m.consumers[i].c)
	m.consumers = append(m.consumers[:i], m.consumers[i+1:]...)
}

func (m *randomClient) addCredit() {
	if len(m.consumers) > 0 {
		m.consumers[m.rng.IntN(len(m.consumers))].addCredit(m.rng.IntN(200))
	}
}

func (m *randomClient) get() {
	name, q := m.randomQueue()
	k := m.getters[name]
	if k == nil || k.c.Queue() != q {
		k = &testConsumer{t: m.t, c: q.NewGetter()}
		m.getters[name] = k
	}
	k.mu.Lock()
	k.credit = 1
	k.mu.Unlock()
	q.Get(k.c, m.rng.IntN(2) == 0, func(d queue.Delivery, _ int, ok bool) {
		if ok {
			k.take([]queue.Delivery{d})
		}
	})
	synctest.Wait() // its body may come from the disk
}

func (m *randomClient) recover() {
	if k := m.randomConsumer(); k != nil {
		m.batch.Requeue(k.c, 1, ^uint64(0)) // all unacknowledged deliveries
		m.batch.Commit(m.s.Log())
	}
}

func (m *randomClient) purge() {
	name, _ := m.randomQueue()
	m.s.PurgeQueue(&broker.QueuePurge{Queue: name}, func(int, error) {})
}

func (m *randomClient) delete() {
	name, _ := m.randomQueue()
	m.s.DeleteQueue(&broker.QueueDelete{Queue: name}, func(int, error) {})
	if m.rng.IntN(2) == 0 {
		m.declare()
	}
}

// flood publishes more transient data than a queue keeps in memory, so that it spills to the log.
func (m *randomClient) flood() {
	name, _ := m.randomQueue()
	for range 12 {
		m.publish(m.plain, testMessage{key: name, size: 1 << 20})
		m.plain.Flush()
	}
}

// step performs one random operation and returns its name.
func (m *randomClient) step() (what string) {
	pick := m.rng.IntN(1000)
	for _, x := range []struct {
		what   string
		weight int // out of 1000
		do     func()
	}{
		{"publish", 330, m.publishSome},
		{"settle", 200, m.settleSome},
		{"transaction", 90, m.transact},
		{"add credit", 100, m.addCredit},
		{"get", 80, m.get},
		{"consume", 60, m.consume},
		{"cancel", 30, m.cancelConsumer},
		{"recover", 20, m.recover},
		{"time", 30, func() { time.Sleep(time.Duration(m.rng.IntN(60)) * time.Millisecond) }},
		{"purge", 15, m.purge},
		{"delete", 15, m.delete},
		{"declare", 20, m.declare},
		{"reconnect", 8, func() { m.disconnect(); m.connect() }},
		{"flood", 2, m.flood},
	} {
		if pick -= x.weight; pick < 0 {
			x.do()
			return x.what
		}
	}
	return "nothing"
}

// run performs the given number of random operations, or stops early if the log fails.
func (m *randomClient) run(steps int) {
	for range steps {
		what := m.step()
		if m.log.Err() != nil {
			return
		}
		if m.rng.IntN(4) == 0 {
			m.audit(what)
		}
	}
	m.audit("the last step")
}

// drain consumes all messages and deletes the queues. No live record may remain in the log.
func (m *randomClient) drain() {
	m.disconnect()
	m.connect()
	var all []*queue.Consumer
	for _, d := range testQueues {
		k := &testConsumer{t: m.t, credit: 1 << 30}
		c, err := m.s.Consume(d.Queue, queue.ConsumerOptions{NoAck: true, Sink: k})
		if err != nil {
			m.t.Fatal(err)
		}
		k.c = c
		all = append(all, c)
		c.Start()
	}
	synctest.Wait()
	time.Sleep(time.Second)        // large dead letters wait for the log to preallocate space
	m.audit("draining all queues") // until the last dead letter has arrived
	for _, c := range all {
		if s := c.Queue().Stats(); s.Ready+s.Unacked+s.Leaving > s.Parked.Messages ||
			s.Parked.ByReason[queue.ParkedTargetDown] > 0 ||
			s.Corrupt > 0 {
			m.t.Errorf("drained, %s has %+v", c.Queue().Options().Name, s)
		}
		m.s.Release(c)
	}
	for _, d := range testQueues {
		m.s.DeleteQueue(&broker.QueueDelete{Queue: d.Queue}, func(int, error) {})
	}
	m.audit("deleting all queues")
	if s := m.log.Stats(); s.Live != 0 || s.Orphans != 0 {
		m.t.Errorf("without queues the log has %+v", s)
	}
}

// TestEveryRefIsReleasedOnce restarts cleanly between runs.
func TestEveryRefIsReleasedOnce(t *testing.T) {
	for seed := range testkit.Seeds[uint64](0, 6, 2) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				m := newRandomClient(t, seed)
				for range 3 {
					m.run(600)
					m.disconnect()
					m.audit("the session's end")
					if err := m.stop(); err != nil {
						t.Fatal(err)
					}
					m.start()
					m.audit("a restart")
					m.connect()
				}
				m.drain()
				m.disconnect()
				if err := m.stop(); err != nil {
					t.Fatal(err)
				}
				t.Logf("%+v", m.log.Stats())
			})
		})
	}
}

// TestEveryRefIsReleasedOnceAfterCrash cuts the power during each run, so that recovery has to
// rebuild the counts.
func TestEveryRefIsReleasedOnceAfterCrash(t *testing.T) {
	seeds := testkit.Seeds[uint64](0, 12, 4)
	if os.Getenv("LEVERET_CRASH") == "all" {
		seeds = 500
	}
	for seed := range seeds {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				m := newRandomClient(t, 100+seed)
				for range 4 {
					last := m.fs.Calls() + 1 + m.rng.IntN(400)
					m.fs.SetFault(func(call int, _, _ string) error {
						if call >= last {
							return memfs.ErrPowerCut
						}
						return nil
					})
					m.run(400)
					m.disconnect()
					if err := m.stop(); err == nil || !errors.Is(err, memfs.ErrPowerCut) {
						t.Logf("the power did not fail: %v", err)
					}
					m.fs, m.meta = m.fs.Crash(m.rng), m.meta.Clone()
					m.start()
					m.audit("a crash")
					m.connect()
				}
				m.run(100)
				m.drain()
				m.disconnect()
				if err := m.stop(); err != nil {
					t.Fatal(err)
				}
			})
		})
	}
}

// TestCrashWhileReclaiming cuts the power when the cleaner has durably relocated only some of the
// oldest segment's live records. Recovery then finds two copies of these records and must use the
// newer one. The older copy must not be relocated and released again.
func TestCrashWhileReclaiming(t *testing.T) {
	for last := 60; last < 240; last += testkit.Size(4, 12, 36) {
		synctest.Test(t, func(t *testing.T) {
			n, rng := newNode(t), rand.New(rand.NewPCG(uint64(last), 1))
			n.fs.SetFault(func(call int, _, _ string) error {
				if call >= last {
					return memfs.ErrPowerCut
				}
				return nil
			})
			n.publishWithPartialAcks(rng, func() bool { return n.log.Err() == nil })
			if err := n.stop(); !errors.Is(err, memfs.ErrPowerCut) {
				t.Fatal(err)
			}
			n.fs, n.meta = n.fs.Crash(rng), n.meta.Clone()
			n.start()
			n.audit(fmt.Sprintf("the start after call %d", last))
			n.publishWithPartialAcks(rng, func() bool { return n.log.Stats().Relocated < 40 })
			if err := n.stop(); err != nil {
				t.Fatal(err)
			}
		})
	}
}

// publishWithPartialAcks publishes to a queue and acknowledges seven of every ten messages, while more
// returns true.
func (n *node) publishWithPartialAcks(rng *rand.Rand, more func() bool) {
	n.t.Helper()
	s := n.session()
	s.DeclareQueue(&broker.QueueDeclare{Queue: "q", Durable: true}, func(broker.QueueInfo, error) {})
	p, b := s.NewPublisher(1, discardReturns{}), queue.NewBatch()
	k := &testConsumer{t: n.t, credit: 1 << 30}
	var err error
	if k.c, err = s.Consume("q", queue.ConsumerOptions{Sink: k}); err != nil {
		n.t.Fatal(err)
	}
	k.c.Start()
	for more() {
		for range 10 {
			n.publish(p, testMessage{key: "q", persistent: true, size: 6000 + rng.IntN(6000)})
		}
		p.Flush()
		last, _, _ := k.state()
		b.Settle(k.c, last-9, last-3)
		b.Commit(s.Log())
		n.audit("a round")
	}
	s.Release(k.c)
	s.Close()
}
