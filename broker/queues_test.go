package broker

import (
	"fmt"
	"runtime"
	"testing"
	"time"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/queue"
)

// An auto-delete queue is already deleted when the call that ends its last consumer returns. The
// test closes the worklist, so that no background goroutine can delete it.
func TestAutoDeleteIsSynchronous(t *testing.T) {
	for name, end := range map[string]func(*Session, *queue.Consumer){
		"cancel": (*Session).Cancel, "release": func(s *Session, c *queue.Consumer) { s.Release(c) },
	} {
		t.Run(name, func(t *testing.T) {
			s := guestSession(t)
			done := make(chan error, 1)
			s.DeclareQueue(&QueueDeclare{Queue: "q", AutoDelete: true}, func(_ QueueInfo, err error) { done <- err })
			if err := <-done; err != nil {
				t.Fatal(err)
			}
			var cs [2]*queue.Consumer
			for i := range cs {
				c, err := s.Consume("q", queue.ConsumerOptions{Tag: "c", Sink: blockedSink{}})
				if err != nil {
					t.Fatal(err)
				}
				c.Start()
				cs[i] = c
			}
			s.b.scheduler.tasks.close()
			end(s, cs[0])
			if _, err := s.Queue("q", Read); err != nil {
				t.Fatalf("deleted while it still has a consumer: %v", err)
			}
			end(s, cs[1])
			if _, err := s.Queue("q", Read); err == nil {
				t.Fatal("the queue still exists")
			}
		})
	}
}

func (c *client) pause(queue string, paused bool) error {
	return wait(func(reply func(error)) { c.PauseQueue(queue, paused, reply) })
}

// The paused state of a durable queue survives a restart.
func TestPauseSurvivesRestart(t *testing.T) {
	n := newNode(t)
	c := n.client("guest", "/")
	n.must(c.declare(QueueDeclare{Queue: "q", Durable: true}))
	n.must(c.declare(QueueDeclare{Queue: "transient"}))
	for _, paused := range []bool{true, true, false} {
		n.must(c.pause("q", paused))
		n.must(c.declare(QueueDeclare{Queue: "q", Durable: true}))
		n.restart()
		c = n.client("guest", "/")
		if q, ok := n.Views.Queue("/", "q"); !ok || q.Stats.Paused != paused || q.Queue.Paused != paused {
			t.Fatalf("paused: %v and %v, want %v", q.Stats.Paused, q.Queue.Paused, paused)
		}
	}
	expectAMQPError(t, c.pause("nosuch", true), message.NotFound, "no queue 'nosuch' in vhost '/'")
	n.user("reader")
	_, err := n.Users.PutPermission(t.Context(), meta.Permission{User: "reader", VHost: "/", Read: ".*", Write: ".*"})
	n.must(err)
	expectAMQPError(t, n.client("reader", "/").pause("q", true), message.AccessRefused, "configure access to queue 'q' in vhost '/' refused for user 'reader'")
}

// Ten thousand idle queues with a message TTL, half of them with x-expires, have no goroutines and
// no timers of their own, and cause no wake-ups, even after messages have passed through them. Each
// x-expires is one deadline in the scheduler.
//
//tier:slow
func TestIdleQueuesCostNothing(t *testing.T) {
	clock := testkit.NewManualClock(clockStart)
	n := newNode(t, func(o *Options) { o.Clock = clock })
	n.user("u", "/")
	s := n.client("u", "/").Session
	const queues = 10_000
	goroutines, before := runtime.NumGoroutine(), heapInUse()
	n.declareIdleQueues(s, queues)
	used := (heapInUse() - before) / queues
	if got := runtime.NumGoroutine(); got > goroutines+1 { // one is the committer's
		t.Errorf("%d additional goroutines", got-goroutines)
	}
	clock.Advance(time.Minute) // the TTL deadlines fire once, and find no messages
	testkit.Equal(t, "running timers", clock.Pending(), 1)
	idle := (heapInUse() - before) / queues
	if t.Logf("%d bytes per queue, %d after the TTL deadlines", used, idle); idle > 3000 {
		t.Errorf("%d bytes per queue", idle)
	}
	if got := len(n.scheduler.timers); got != queues/2 {
		t.Errorf("%d deadlines, want %d", got, queues/2)
	}
	fired := clock.Fired()
	for range 58 {
		clock.Advance(time.Minute)
	}
	if got := clock.Fired() - fired; got != 0 {
		t.Errorf("%d wake-ups in an hour", got)
	}
	clock.Advance(time.Minute)
	n.Settle()
	testkit.Equal(t, "running timers", clock.Pending(), 0)
	if got := len(n.queuesByID); got != queues/2 {
		t.Errorf("%d queues are left, want %d", got, queues/2)
	}
}

// declareIdleQueues declares queues and passes one message through a quarter of them.
func (n *node) declareIdleQueues(s *Session, queues int) {
	n.t.Helper()
	p := s.NewPublisher(1, nil)
	for i := range queues {
		m := &QueueDeclare{Queue: fmt.Sprint(i), Arguments: message.Table{{Name: "x-message-ttl", Value: int32(60_000)}}}
		if i%2 == 0 {
			m.Arguments = append(m.Arguments, message.Field{Name: "x-expires", Value: int32(3600_000)})
		}
		n.must(wait(func(reply func(error)) { s.DeclareQueue(m, func(_ QueueInfo, err error) { reply(err) }) }))
		if i%8 > 1 {
			continue
		}
		x, _ := newMessage("", m.Queue, "m", nil)
		publish(n.t, p, x)
		p.Flush()
		expectDrained(n.t, s, m.Queue, "m")
	}
}

func heapInUse() uint64 {
	var m runtime.MemStats
	runtime.GC()
	runtime.GC() // sync.Pool keeps its contents for one more cycle
	runtime.ReadMemStats(&m)
	return m.HeapAlloc + m.StackInuse
}
