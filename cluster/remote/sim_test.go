package remote

import (
	"encoding/binary"
	"flag"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/leveretmq/leveret/cluster/transport"
	"github.com/leveretmq/leveret/cluster/transport/transporttest"
	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/queue"
)

var (
	seeds = flag.Int("seeds", 0, "number of seeds that each simulation runs; the default depends on -short")
	seed  = flag.Uint64("seed", 0, "first seed of the simulations")
)

// nopScheduler ignores all requests. A queue without limits needs no background work.
type nopScheduler struct{}

func (nopScheduler) ScheduleTasks(*queue.Queue)           {}
func (nopScheduler) ScheduleTick(*queue.Queue, time.Time) {}
func (nopScheduler) SchedulePageIn(*queue.Queue)          {}

// oneQueue is a Backend with a single in-memory queue.
type oneQueue struct{ *queue.Queue }

func (h oneQueue) LocalQueue(id uint64) *queue.Queue {
	if id == h.ID() {
		return h.Queue
	}
	return nil
}
func (h oneQueue) MissingReason(uint64) (bool, bool) { return true, false }
func (h oneQueue) Store(b *queue.Batch, stored func([]uint32, bool)) {
	b.Commit(nil)
	stored(slices.Clone(b.Refused()), true)
}
func (h oneQueue) Reply([]byte, queue.Content)  {}
func (h oneQueue) HasReplyConsumer(string) bool { return false }
func (h oneQueue) Purge(q *queue.Queue, reply func(int, int, error)) {
	n, _ := q.Purge()
	reply(n, 0, nil)
}
func (h oneQueue) DeleteQueue(_ uint64, ifUnused, ifEmpty bool, reply func(int, error)) {
	n, _, err := h.Delete(ifUnused, ifEmpty)
	reply(n, err)
}

// sim simulates two nodes: one hosts a queue, and the other has its clients.
type sim struct {
	t     *testing.T
	rng   *rand.Rand
	net   *transporttest.Net
	home  *queue.Queue
	proxy *queue.Queue // on the clients' node

	mu            sync.Mutex // guards the fields below
	nodes         map[*transport.Peer]*Peer
	confirmed     map[uint64]bool
	deliveries    map[uint64]int // by message
	sessionsEnded int
}

func queueOptions(scheduler queue.Scheduler) queue.Options {
	return queue.Options{ID: 7, VHost: "/", Name: "q", Clock: testkit.SystemClock{}, Scheduler: scheduler}
}

// peer returns the Peer for p, whose clients may use q.
func (s *sim) peer(p *transport.Peer, q *queue.Queue) *Peer {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.nodes[p] == nil {
		s.nodes[p] = NewPeer(p.Name(), oneQueue{q}, p)
	}
	return s.nodes[p]
}

// openTransport opens the transport of a node that hosts q.
func (s *sim) openTransport(name string, q *queue.Queue) *transport.Transport {
	classes := map[byte]transport.DeliveryClass{}
	for k := byte(1); k <= MaxFrameKind; k++ {
		classes[k] = transport.Reliable
	}
	p, err := transport.Open(transport.Options{Name: name, Address: name, Incarnation: 1 + uint64(len(name)),
		Secret: []byte("secret"), Listener: s.net.Listen(name), Dial: s.net.Dialer(name),
		Classes: classes, Logger: slog.New(slog.DiscardHandler),
		Handle: func(p *transport.Peer, kind byte, body []byte) {
			if err := s.peer(p, q).Handle(kind, body); err != nil {
				s.t.Errorf("%s: kind %d: %v", name, kind, err)
			}
		},
		OnUp: func(p *transport.Peer) { s.peer(p, q).OnUp() },
		OnDown: func(p *transport.Peer) {
			s.peer(p, q).OnDown()
			s.mu.Lock()
			s.sessionsEnded++
			s.mu.Unlock()
		}})
	if err != nil {
		s.t.Fatal(err)
	}
	if err := p.Join("cluster", uint32(len(name))); err != nil {
		s.t.Fatal(err)
	}
	return p
}

// testConsumer is a consumer on the node without the queue.
type testConsumer struct {
	s *sim
	c *queue.Consumer

	mu        sync.Mutex // guards the fields below
	unacked   []uint64   // delivery IDs
	full      bool
	cancelled bool
}

func (r *testConsumer) Deliver(ds []queue.Delivery) int {
	r.mu.Lock()
	defer r.mu.Unlock()
	for i := range ds {
		if r.full = len(r.unacked) >= 8; r.full {
			return i
		}
		r.unacked = append(r.unacked, ds[i].ID)
		r.s.mu.Lock()
		n := binary.BigEndian.Uint64(ds[i].Body)
		if r.s.deliveries[n]++; r.s.deliveries[n] > 1 && !ds[i].Redelivered {
			r.s.t.Errorf("message %d was redelivered without the redelivered flag", n)
		}
		r.s.mu.Unlock()
	}
	return len(ds)
}

func (r *testConsumer) Cancelled() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.cancelled, r.unacked = true, nil
}

func (r *testConsumer) Admit() bool { return true }

// settle acks or nacks all unacknowledged deliveries.
func (r *testConsumer) settle(ack bool) {
	r.mu.Lock()
	unacked, full := r.unacked, r.full
	r.unacked, r.full = nil, false
	r.mu.Unlock()
	if len(unacked) > 0 {
		b := queue.NewBatch()
		if ack {
			b.Settle(r.c, unacked[0], unacked[len(unacked)-1])
		} else {
			b.Nack(r.c, unacked[0], unacked[len(unacked)-1])
		}
		b.Commit(nil)
	}
	if full {
		r.c.Resume()
	}
}

// attach returns a new consumer, or nil while the queue's node is down.
func (s *sim) attach() *testConsumer {
	r := &testConsumer{s: s}
	done := make(chan error, 1)
	s.proxy.AttachAsync(queue.ConsumerOptions{Tag: "r", Sink: r, Channel: r}, func(c *queue.Consumer, err error) {
		r.c = c
		done <- err
	})
	if err := <-done; err != nil {
		return nil
	}
	r.c.Start()
	return r
}

// publish publishes n messages, numbered from first, and records which are confirmed.
func (s *sim) publish(first uint64, n int) {
	b := queue.NewBatch()
	for i := range n {
		body := binary.BigEndian.AppendUint64(nil, first+uint64(i))
		b.Publish(queue.Message{Content: queue.Content{Route: []byte("\x00\x01q"), Props: []byte{0, 0},
			Body: body}, Tag: uint32(i + 1), TTL: -1}, []*queue.Queue{s.proxy})
	}
	b.Commit(nil)
	f := b.PendingWrite()
	f.OnDone(func() {
		refused, lost, _ := f.Result()
		s.mu.Lock()
		defer s.mu.Unlock()
		for i := range n {
			if !lost && !slices.Contains(refused, uint32(i+1)) {
				s.confirmed[first+uint64(i)] = true
			}
		}
	})
}

// run publishes and consumes over a connection that breaks at random. In the end every confirmed
// message must have been delivered.
func (s *sim) run() {
	s.home = queue.New(queueOptions(nopScheduler{}))
	other := queue.New(queueOptions(nopScheduler{}))
	a, h := s.openTransport("client", other), s.openTransport("home", s.home)
	defer a.Close()
	defer h.Close()
	h.Peer("client", "client")
	s.proxy = queue.NewProxy(queueOptions(nopScheduler{}), s.peer(a.Peer("home", "home"), other).Remote(7, "/", "q"))
	time.Sleep(time.Second)
	var r *testConsumer
	next := uint64(0)
	for range 200 {
		switch s.rng.IntN(20) {
		case 0:
			s.net.Reset("client", "home")
		case 1: // sometimes for longer than the session timeout
			s.net.Partition("client", "home", true)
			s.net.Partition("home", "client", true)
			for range 1 + s.rng.IntN(14) {
				s.publish(next, 3)
				next += 3
				if r != nil && !r.isCancelled() {
					r.settle(s.rng.IntN(2) == 0)
				}
				time.Sleep(time.Second)
			}
			s.net.Partition("client", "home", false)
			s.net.Partition("home", "client", false)
			// an unreachable node is redialled every few seconds
			time.Sleep(time.Duration(s.rng.IntN(5)) * time.Second)
		case 2:
			if r != nil {
				r.c.Cancel()
				r.settle(true)
				r.c.Release()
				r = nil
			}
		case 3, 4, 5, 6, 7, 8:
			n := 1 + s.rng.IntN(20)
			s.publish(next, n)
			next += uint64(n)
		default:
			if r == nil || r.isCancelled() {
				r = s.attach()
			} else {
				r.settle(s.rng.IntN(5) > 0)
			}
		}
		time.Sleep(time.Duration(s.rng.IntN(50)) * time.Millisecond)
	}
	s.drain(r)
}

func (r *testConsumer) isCancelled() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.cancelled
}

func (s *sim) drain(r *testConsumer) {
	for range 2000 {
		time.Sleep(100 * time.Millisecond)
		if r == nil || r.isCancelled() {
			r = s.attach()
			continue
		}
		r.settle(true)
		if ready, unacked, _ := s.home.Counts(); ready+unacked == 0 {
			break
		}
	}
	if ready, unacked, _ := s.home.Counts(); ready+unacked > 0 {
		s.t.Errorf("stuck with %d ready and %d unacknowledged messages", ready, unacked)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for n := range s.confirmed {
		if s.deliveries[n] == 0 {
			s.t.Errorf("message %d was confirmed but never delivered", n)
		}
	}
	redeliveries := 0
	for _, n := range s.deliveries {
		redeliveries += n - 1
	}
	s.t.Logf("%d confirmed, %d delivered, %d redeliveries, %d sessions ended", len(s.confirmed), len(s.deliveries), redeliveries, s.sessionsEnded)
	if len(s.confirmed) == 0 {
		s.t.Error("nothing was confirmed")
	}
}

// Clients of one node use a queue on another node over an unreliable connection.
func TestSim(t *testing.T) {
	for i := range uint64(testkit.Seeds(*seeds, 20, 6)) {
		t.Run(fmt.Sprint(*seed+i), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				rng := rand.New(rand.NewPCG(*seed+i, 1))
				s := &sim{t: t, rng: rng, net: transporttest.New(func() time.Duration {
					return time.Duration(rand.IntN(5)) * time.Millisecond
				}),
					nodes: map[*transport.Peer]*Peer{}, confirmed: map[uint64]bool{}, deliveries: map[uint64]int{}}
				s.run()
			})
		})
	}
}
