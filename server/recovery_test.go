package server

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/message"
)

// declare declares a durable queue.
func (n *node) declare(s *broker.Session, name string, args ...message.Field) {
	n.t.Helper()
	s.DeclareQueue(&broker.QueueDeclare{Queue: name, Durable: true, Arguments: args},
		func(_ broker.QueueInfo, err error) {
			if err != nil {
				n.t.Errorf("declare %s: %v", name, err)
			}
		})
	synctest.Wait()
}

// ready returns the number of ready messages in a queue, or -1 if the queue does not exist.
func (n *node) ready(s *broker.Session, name string) int {
	n.t.Helper()
	synctest.Wait()
	q, err := s.Queue(name, broker.Read)
	if err != nil {
		return -1
	}
	ready, _, _ := q.Counts()
	return ready
}

func (n *node) restart() {
	n.t.Helper()
	if err := n.stop(); err != nil {
		n.t.Fatal(err)
	}
	n.start()
}

// No timers run during recovery, so x-expires counts from the moment that the queue is ready,
// however long recovery took.
func TestQueueTTLStartsAfterSlowRecovery(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		s := n.session()
		n.declare(s, "q", message.Field{Name: "x-expires", Value: int32(1000)})
		n.publish(s.NewPublisher(1, discardReturns{}), testMessage{key: "q", persistent: true})
		if err := n.stop(); err != nil {
			t.Fatal(err)
		}
		slow := true
		n.fs.SetFault(func(int, string, string) error { // make recovery slow
			if slow {
				slow = false
				time.Sleep(time.Hour)
			}
			return nil
		})
		n.start()
		if slow {
			t.Fatal("the start was not slow")
		}
		s = n.session()
		pass := func(ms time.Duration, want int) {
			t.Helper()
			time.Sleep(ms * time.Millisecond)
			if got := n.ready(s, "q"); got != want {
				t.Fatalf("%d messages, want %d", got, want)
			}
		}
		pass(900, 0)
		pass(200, -1)
		n.audit("expiry")
		if err := n.stop(); err != nil {
			t.Fatal(err)
		}
	})
}

// TTLs keep running while the node is down. A message that has expired by the next start is
// dead-lettered exactly once.
func TestMessagesExpireWhileTheNodeIsDown(t *testing.T) {
	for name, end := range map[string]func(n *node){
		"stop": func(n *node) {
			if err := n.stop(); err != nil {
				n.t.Fatal(err)
			}
		},
		"crash": func(n *node) {
			fs, meta := n.fs.Crash(rand.New(rand.NewPCG(1, 1))), n.meta.Clone()
			_ = n.stop()
			n.fs, n.meta = fs, meta
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := newNode(t)
				s := n.session()
				n.declare(s, "q", message.Field{Name: "x-dead-letter-exchange", Value: ""},
					message.Field{Name: "x-dead-letter-routing-key", Value: "dead"})
				n.declare(s, "dead")
				p := s.NewPublisher(1, discardReturns{})
				for _, ms := range []string{"100", "5000", "200", ""} { // the third is stuck behind the second
					n.publish(p, testMessage{key: "q", persistent: true, expiration: ms})
				}
				p.Flush()
				time.Sleep(time.Second / 4) // the first has expired, and everything is on disk
				if q, dead := n.ready(s, "q"), n.ready(s, "dead"); q != 3 || dead != 1 {
					t.Fatalf("before: %d messages, %d dead, want 3 and 1", q, dead)
				}
				time.Sleep(time.Second / 4)
				for _, after := range []struct {
					down    time.Duration
					q, dead int
				}{{time.Second, 3, 1}, {time.Hour, 1, 3}, {time.Hour, 1, 3}} {
					end(n)
					time.Sleep(after.down)
					n.start()
					s = n.session()
					if q, dead := n.ready(s, "q"), n.ready(s, "dead"); q != after.q || dead != after.dead {
						t.Fatalf("after %v: %d messages, %d dead, want %d and %d", after.down, q, dead, after.q,
							after.dead)
					}
					n.audit("the start")
					time.Sleep(time.Second)
				}
			})
		})
	}
}

// A queue whose declaration never reached the metadata leaves orphaned records in the log. A later
// queue must not adopt them by reusing the ID.
func TestRecordsOfUnknownQueues(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		s := n.session()
		before := n.meta.Clone()
		for range 4096 { // use up more IDs than are reserved at a time
			s.DeclareQueue(&broker.QueueDeclare{Exclusive: true}, func(broker.QueueInfo, error) {})
		}
		n.declare(s, "lost")
		p := s.NewPublisher(1, discardReturns{})
		for range 5 {
			n.publish(p, testMessage{key: "lost", persistent: true})
		}
		p.Flush()
		s.Close()
		if err := n.stop(); err != nil {
			t.Fatal(err)
		}
		n.meta = before
		n.start()
		for range 3 {
			s = n.session()
			for i := range 20 {
				name := fmt.Sprint("new", i)
				n.declare(s, name)
				if got := n.ready(s, name); got != 0 {
					t.Fatalf("queue %s has %d messages", name, got)
				}
			}
			n.audit("declaring another queue")
			if got := n.log.Stats().Orphans; got != 5 {
				t.Fatalf("%d records are kept for the queue that is unknown, want 5", got)
			}
			n.restart()
		}
	})
}

// TestDeadLettersWaitForTheLog checks that dead-lettering pauses while the log is throttled, but
// work that frees space continues.
func TestDeadLettersWaitForTheLog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		s := n.session()
		n.declare(s, "dead")
		n.declare(s, "q", message.Field{Name: "x-message-ttl", Value: int32(1000)},
			message.Field{Name: "x-dead-letter-exchange",
				Value: ""}, message.Field{Name: "x-dead-letter-routing-key", Value: "dead"})
		n.declare(s, "old", message.Field{Name: "x-expires", Value: int32(2000)})
		p := s.NewPublisher(1, discardReturns{})
		for range 1000 {
			n.publish(p, testMessage{key: "q", persistent: true, size: 10})
		}
		p.Flush()
		n.throttled.Store(true)
		time.Sleep(time.Minute)
		if q, dead, old := n.ready(s, "q"), n.ready(s, "dead"), n.ready(s, "old"); q != 0 || dead != 0 || old != -1 {
			t.Errorf("throttled: %d in the queue, %d dead letters, %d in the queue that has expired", q, dead, old)
		}
		n.throttled.Store(false)
		time.Sleep(time.Second)
		if dead := n.ready(s, "dead"); dead != 1000 {
			t.Errorf("%d dead letters", dead)
		}
		if err := n.stop(); err != nil {
			t.Fatal(err)
		}
	})
}

// TestRedriveWaitsForTheLog checks that a redrive pauses while the log is throttled, unless it deletes the messages:
// the disk alarm recommends that.
func TestRedriveWaitsForTheLog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		s := n.session()
		n.declare(s, "dead")
		n.declare(s, "q")
		p := s.NewPublisher(1, discardReturns{})
		for range 1000 {
			n.publish(p, testMessage{key: "dead", persistent: true, size: 10})
		}
		p.Flush()
		n.throttled.Store(true)
		exchange, key := "", "q"
		if _, err := n.session().Redrive("dead",
			broker.RedriveOptions{Exchange: &exchange, RoutingKey: &key}); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute)
		if q := n.ready(s, "q"); q != 0 {
			t.Errorf("throttled: %d messages have moved", q)
		}
		n.throttled.Store(false)
		time.Sleep(time.Second)
		if q, dead := n.ready(s, "q"), n.ready(s, "dead"); q != 1000 || dead != 0 {
			t.Errorf("%d messages have moved, %d are left", q, dead)
		}
		n.throttled.Store(true)
		if _, err := n.session().Redrive("q", broker.RedriveOptions{Discard: true}); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Second)
		if q := n.ready(s, "q"); q != 0 {
			t.Errorf("throttled: %d messages were not deleted", q)
		}
		if err := n.stop(); err != nil {
			t.Fatal(err)
		}
	})
}

// TestDeadLetteringKeepsBCCKeys checks that a dead-lettered message is routed to its BCC keys
// again, although consumers never see them. This must hold in memory, after a restart and after a
// delay.
func TestDeadLetteringKeepsBCCKeys(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		s := n.session()
		n.declare(s, "copy")
		n.declare(s, "q", message.Field{Name: "x-message-ttl", Value: int32(1000)},
			message.Field{Name: "x-dead-letter-exchange", Value: ""})
		s.DeclareExchange(&broker.ExchangeDeclare{Exchange: "later", Type: "x-delayed-message", Durable: true,
			Arguments: message.Table{{Name: "x-delayed-type", Value: "direct"}}}, func(error) {})
		for _, name := range []string{"q", "copy"} {
			s.BindQueue(&broker.QueueBind{Queue: name, Exchange: "later", RoutingKey: name}, func(error) {})
		}
		bcc := message.Field{Name: "BCC", Value: message.Array{"copy"}}
		want := 0
		for _, m := range []testMessage{
			{key: "q", persistent: true, headers: message.Table{bcc}},
			{key: "q", exchange: "later", persistent: true,
				headers: message.Table{bcc, {Name: "x-delay", Value: int32(1000)}}},
			{key: "q", headers: message.Table{bcc}},
		} {
			p := s.NewPublisher(1, discardReturns{})
			n.publish(p, m)
			p.Flush()
			if m.persistent {
				n.restart()
				s = n.session()
			}
			if m.exchange != "" {
				time.Sleep(time.Second)
				n.restart()
				s = n.session()
			}
			if want++; n.ready(s, "copy") != want {
				t.Fatalf("%+v: %d copies before dead-lettering, want %d", m, n.ready(s, "copy"), want)
			}
			time.Sleep(2 * time.Second)
			if want++; n.ready(s, "copy") != want {
				t.Fatalf("%+v: %d copies after dead-lettering, want %d", m, n.ready(s, "copy"), want)
			}
		}
		if err := n.stop(); err != nil {
			t.Fatal(err)
		}
	})
}
