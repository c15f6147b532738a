package broker

import (
	"errors"
	"fmt"
	"math"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/internal/clocks"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/queue"
)

// newCache returns a deduplication cache without a running broker.
func newCache(t *testing.T, clock clocks.Clock, args message.Table) *dedup {
	t.Helper()
	b := &Broker{opt: Options{Clock: clock}}
	d, err := b.newDedup(&meta.Exchange{Arguments: args})
	if err != nil {
		t.Fatal(err)
	}
	return d
}

// In a script, each letter is a key to look up, and a number advances the clock by that many
// milliseconds. want lists the keys that were not duplicates.
func TestDedupCache(t *testing.T) {
	size := func(n int64) message.Field { return message.Field{Name: "x-cache-size", Value: n} }
	ttl := message.Field{Name: "x-cache-ttl", Value: int32(100)}
	for _, c := range []struct {
		name, script, want string
		args               message.Table
	}{
		{"duplicates are dropped", "a a b a b", "a b", message.Table{size(10)}},
		{"the oldest key is evicted", "a b c a c b", "a b c a b", message.Table{size(2)}},
		{"size one", "a a b b a", "a b a", message.Table{size(1)}},
		{"a hit does not renew", "a b a c a", "a b c a", message.Table{size(2)}},
		{"time passes", "a 60 a b 60 a b", "a b a", message.Table{size(10), ttl}},
		{"a hit does not prolong", "a 60 a 60 a", "a a", message.Table{size(10), ttl}},
		{"expired keys are evicted first", "a 60 b 60 c b", "a b c", message.Table{size(2), ttl}},
		{"size as a string", "a b c a", "a b c a", message.Table{{Name: "x-cache-size", Value: "2"}}},
	} {
		t.Run(c.name, func(t *testing.T) {
			clock := testkit.NewManualClock(clockStart)
			d := newCache(t, clock, c.args)
			var passed []string
			for _, word := range strings.Fields(c.script) {
				var ms int
				if _, err := fmt.Sscan(word, &ms); err == nil {
					clock.Advance(time.Duration(ms) * time.Millisecond)
					continue
				}
				if _, fresh := d.findOrAdd(word, d.ttl, false); fresh {
					passed = append(passed, word)
				}
			}
			if got := strings.Join(passed, " "); got != c.want {
				t.Fatalf("passed %q, want %q", got, c.want)
			}
			if len(d.entries) > int(d.maxKeys) || len(d.entries) != d.order.Len() {
				t.Fatalf("%d keys in a cache of %d, in order %d", len(d.entries), d.maxKeys, d.order.Len())
			}
		})
	}
}

func TestDedupKeysExpireWithoutTraffic(t *testing.T) {
	clock := testkit.NewManualClock(clockStart)
	d := newCache(t, clock, message.Table{{Name: "x-cache-size", Value: int32(10)}})
	for i, ttl := range []time.Duration{0, time.Hour, time.Second} {
		d.findOrAdd(fmt.Sprint(i), ttl, false)
	}
	for i, wait := range []time.Duration{2 * dedupSweepDelay, time.Hour} {
		if clock.Advance(wait); len(d.entries) != 2-i {
			t.Fatalf("%d keys are left after %v", len(d.entries), wait)
		}
	}
}

func TestDedupKey(t *testing.T) {
	long := strings.Repeat("k", 1000)
	same := [][]any{{
		int8(5), int16(5), int32(5), int64(5), uint8(5),
	}, {"5"}, {[]byte("5")}, {true}, {false}, {5.0}, {5.5}, {long}, {long + "x"}, {""},
		{message.Table{{Name: "a", Value: int32(1)}}}}
	seen := map[string]any{}
	for _, values := range same {
		var first string
		for i, v := range values {
			key, ttl := dedupKey(message.AppendTable(nil, message.Table{
				{Name: "x", Value: int32(1)}, {Name: dedupHeader, Value: v},
			})[4:])
			if i == 0 {
				first = key
			}
			if key == "" || key != first || len(key) > maxPlainKeyBytes+2 || ttl >= 0 {
				t.Errorf("%T %v: key %q of %d bytes, ttl %v; want %q", v, v, key, len(key), ttl, first)
			}
		}
		if other, again := seen[first]; again {
			t.Errorf("%v and %v have the same key", values, other)
		}
		seen[first] = values
	}
	for _, none := range []message.Table{nil, {{Name: "x", Value: "k"}}, {{Name: dedupHeader, Value: nil}}} {
		if key, _ := dedupKey(message.AppendTable(nil, none)[4:]); key != "" {
			t.Errorf("%v has the key %q", none, key)
		}
	}
	for _, c := range []struct {
		value any
		want  time.Duration
	}{{int32(50), 50 * time.Millisecond}, {"50", 50 * time.Millisecond}, {"x", -1}, {nil, -1}, {int32(0), 1},
		{int32(-1), 1},
		{int64(math.MaxInt64), maxTTLMillis * time.Millisecond}} {
		if _, ttl := dedupKey(message.AppendTable(nil, message.Table{
			{Name: dedupTTLKey, Value: c.value},
		})[4:]); ttl != c.want {
			t.Errorf("%T %v: %v, want %v", c.value, c.value, ttl, c.want)
		}
	}
}

// newDedupExchange declares the deduplication exchange "x" and the unbound queue "q". send
// publishes a message with a key to the exchange.
func newDedupExchange(t *testing.T) (s *Session, send func(p *Publisher, key string)) {
	t.Helper()
	s = guestSession(t)
	declare(t, s, "x", "x-message-deduplication", message.Table{{Name: "x-cache-size", Value: int32(100)}})
	declareQueue(t, s, "q")
	return s, func(p *Publisher, key string) {
		m, _ := newMessage("x", "any", key, message.Table{{Name: dedupHeader, Value: key}})
		publish(t, p, m)
	}
}

func TestDedupExchange(t *testing.T) {
	s, send := newDedupExchange(t)
	p := s.NewPublisher(1, nil)
	send(p, "lost") // unroutable, so the key is not recorded
	bind(t, s, "x", "q", "")
	for _, key := range []string{"a", "b", "a", "lost", "c", "b"} {
		send(p, key)
	}
	for range 2 {
		m, _ := newMessage("x", "any", "no key", nil)
		publish(t, p, m)
	}
	p.Flush()
	if got := readyCount(t, s, "q"); got != 6 {
		t.Fatalf("%d messages, want a, b, lost, c and two without a key", got)
	}
	if x, _ := s.b.Views.Exchange("/", "x"); *x.Deduplicated != 2 {
		t.Fatalf("%d duplicates counted, want 2", *x.Deduplicated)
	}
}

type returnCounter struct{ n int }

// Return implements Returner.
func (r *returnCounter) Return(message.Code, string, queue.Content) { r.n++ }

// A duplicate counts as routed. A first message that reaches no queue is returned.
func TestDedupMandatory(t *testing.T) {
	s, _ := newDedupExchange(t)
	r := &returnCounter{}
	p := s.NewPublisher(1, r)
	mandatory := func() {
		m, _ := newMessage("x", "any", "m", message.Table{{Name: dedupHeader, Value: "k"}})
		view, err := message.ScanProperties(m.Props)
		if err != nil {
			t.Fatal(err)
		}
		pub := message.Publish{Exchange: []byte("x"), RoutingKey: []byte("any"), Route: m.Route, Mandatory: true}
		if err := p.Publish(&pub, m.Props, &view, m.Body, nil); err != nil {
			t.Fatal(err)
		}
	}
	mandatory()
	bind(t, s, "x", "q", "")
	mandatory()
	mandatory()
	if p.Flush(); r.n != 1 || readyCount(t, s, "q") != 1 {
		t.Fatalf("%d returned, %d in the queue; want 1 and 1", r.n, readyCount(t, s, "q"))
	}
}

// Deduplication also applies to messages from another exchange, and within a transaction.
func TestDedupByExchangeAndTransaction(t *testing.T) {
	s, _ := newDedupExchange(t)
	bind(t, s, "x", "q", "")
	declare(t, s, "f", "fanout", nil)
	if err := wait(func(reply func(error)) {
		s.BindExchange(&ExchangeBind{Source: "f", Destination: "x"}, reply)
	}); err != nil {
		t.Fatal(err)
	}
	p := s.NewPublisher(1, nil)
	p.SelectTx()
	for _, to := range []string{"f", "x", "f"} {
		m, buffer := newMessage(to, "any", "m", message.Table{{Name: dedupHeader, Value: "k"}})
		publish(t, p, m)
		clear(buffer)
	}
	if got := readyCount(t, s, "q"); got != 0 {
		t.Fatalf("%d messages before the commit", got)
	}
	if err := wait(func(reply func(error)) { p.Commit(func(*queue.Batch) {}, reply) }); err != nil {
		t.Fatal(err)
	}
	if got := readyCount(t, s, "q"); got != 1 {
		t.Fatalf("%d messages, want 1", got)
	}
}

// Publishers send the same keys concurrently, some in transactions. Each key must pass once,
// without a deadlock.
func TestDedupConcurrentPublishers(t *testing.T) {
	const keys = 200
	s, send := newDedupExchange(t)
	bind(t, s, "x", "q", "")
	var wg sync.WaitGroup
	for n := range 4 {
		wg.Go(func() {
			p := s.NewPublisher(1, nil)
			if n%2 == 0 {
				p.SelectTx()
			}
			for i := range keys {
				send(p, fmt.Sprint((i*7+n*50)%100))
				if n%2 == 0 && i%10 == 9 {
					p.Commit(func(*queue.Batch) {}, func(error) {})
				}
			}
			p.Flush()
		})
	}
	wg.Wait()
	if got := readyCount(t, s, "q"); got != 100 {
		t.Fatalf("%d messages, want 100", got)
	}
}

// A duplicate that arrives while its original is being committed shares the original's result.
func TestDuplicateOfFailedOriginalIsNacked(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, send := newDedupExchange(t)
		bind(t, s, "x", "q", "")
		d := s.vhost.exchanges["x"].stateful()[0].(*dedup)
		key, _ := dedupKey(message.AppendTable(nil, message.Table{{Name: dedupHeader, Value: "k"}})[4:])
		original, _ := d.findOrAdd(key, 0, false)
		p := s.NewPublisher(1, nil)
		p.SelectConfirms(func() {})
		go send(p, "k")
		synctest.Wait()
		dropMarks([]dedupMark{{d: d, entry: original, fresh: true}})
		synctest.Wait()
		send(p, "k")
		var got []bool
		p.Confirms().Take(func(_ uint64, _, ok bool) { got = append(got, ok) })
		if fmt.Sprint(got) != "[false true]" || readyCount(t, s, "q") != 1 {
			t.Errorf("confirms %v and %d messages, want a nack, an ack and one message", got, readyCount(t, s, "q"))
		}
	})
}

// The route of a dead letter names only the first exchange that it has passed.
func TestExpiredMessageIsNoDuplicateOfItself(t *testing.T) {
	for name, meanwhile := range map[string]func(s *replicaRig){
		"bound":   func(*replicaRig) {},
		"unbound": func(s *replicaRig) { s.must(s.c.unbind("dlq", "back", "")) },
		"rebound": func(s *replicaRig) {
			s.must(errors.Join(s.c.unbind("dlq", "back", ""), s.c.bind("dlq", "front", "bypass")))
		},
		"moved": func(s *replicaRig) {
			s.redrive("guest", RedriveOptions{Exchange: new(""), RoutingKey: new("delay")})
		},
	} {
		t.Run(name, func(t *testing.T) {
			bothRigs(t, "x-message-deduplication", evidence("x-cache-size", int32(9)), func(s *replicaRig) {
				for _, x := range []string{"front", "back"} {
					s.must(s.c.declareExchange(ExchangeDeclare{Exchange: x, Type: "direct"}))
				}
				for _, q := range []string{"dlq", "delay"} {
					s.must(s.c.declare(QueueDeclare{Queue: q, Arguments: evidence("x-message-ttl", int32(1000),
						"x-dead-letter-exchange", "x", "x-dead-letter-routing-key", "late")}))
				}
				s.must(s.c.declare(QueueDeclare{Queue: "late"}))
				s.must(errors.Join(s.c.bindExchange("x", "front", ""), s.c.bindExchange("back", "x", ""),
					s.c.bindExchange("front", "front", "cycle"), s.c.bind("delay", "front", "delay"),
					s.c.bind("dlq", "back", ""), s.c.bind("late", "back", "late")))
				s.c.publish("front", "", "a1", evidence(dedupHeader, "a"))
				s.awaitIdle()
				meanwhile(s)
				s.advanceTime(time.Minute)
				s.expect("late", "a1")

				s.c.publish("front", "delay", "a2", evidence(dedupHeader, "a"))
				s.c.publish("front", "delay", "b1", evidence(dedupHeader, "b"))
				s.advanceTime(time.Minute)
				s.expect("late", "a1 b1")
			})
		})
	}
}

func TestDeadLetterIsNewToAnotherDedupExchange(t *testing.T) {
	s, _ := newFormingRig(t)
	const kind = "x-message-deduplication"
	size := evidence("x-cache-size", int32(9))
	s.declareStateful(kind, size, "open")
	s.must(s.c.declareExchange(ExchangeDeclare{Exchange: "first", Type: kind, Arguments: size}))
	s.must(s.c.declare(QueueDeclare{Queue: "delay",
		Arguments: evidence("x-message-ttl", int32(1000), "x-dead-letter-exchange", "x")}))
	s.must(s.c.bind("delay", "first", ""))
	s.c.publish("x", "", "a1", evidence(dedupHeader, "a"))
	s.c.publish("first", "", "a2", evidence(dedupHeader, "a"))
	s.c.publish("first", "", "b1", evidence(dedupHeader, "b"))
	s.advanceTime(time.Minute)
	s.expect("open", "a1 b1")
}

func TestUnroutableMessageHasNotPassedDeduplication(t *testing.T) {
	bothRigs(t, "x-message-deduplication", evidence("x-cache-size", int32(9)), func(s *replicaRig) {
		s.must(s.c.declareExchange(ExchangeDeclare{Exchange: "front", Type: "fanout"}))
		s.must(s.c.declare(QueueDeclare{Queue: "delay",
			Arguments: evidence("x-message-ttl", int32(1000), "x-dead-letter-exchange", "x")}))
		s.must(s.c.declare(QueueDeclare{Queue: "late"}))
		s.must(errors.Join(s.c.bindExchange("x", "front", ""), s.c.bind("delay", "front", ""), s.c.unbind("open", "x", "")))
		for _, body := range []string{"a1", "a2", "a3"} {
			s.c.publish("front", "", body, evidence(dedupHeader, "a"))
		}
		s.awaitIdle()
		s.must(s.c.bind("late", "x", ""))
		s.advanceTime(time.Minute)
		s.expect("late", "a1")
	})
}

func TestRepublishedDeadLetterIsNoDuplicateOfItself(t *testing.T) {
	bothRigs(t, "x-message-deduplication", evidence("x-cache-size", int32(9)), func(s *replicaRig) {
		s.c.publish("x", "", "a1", evidence(dedupHeader, "a"))
		s.expect("open", "a1")
		s.must(s.c.declareExchange(ExchangeDeclare{Exchange: "front", Type: "direct"}))
		s.must(s.c.declare(QueueDeclare{Queue: "delay",
			Arguments: evidence("x-message-ttl", int32(1000), "x-dead-letter-exchange", "x")}))
		s.must(s.c.declare(QueueDeclare{Queue: "late"}))
		s.must(errors.Join(s.c.bindExchange("x", "front", ""), s.c.bind("delay", "front", "bypass"),
			s.c.bind("delay", "x", "")))
		death := evidence("reason", "expired", "exchange", "", "queue", "earlier")
		s.c.publish("front", "", "a2", evidence(dedupHeader, "a", "x-death", message.Array{death}))
		s.awaitIdle()
		s.must(errors.Join(s.c.unbind("delay", "x", ""), s.c.bind("late", "x", "")))
		s.advanceTime(time.Minute)
		s.expect("late", "a2")
	})
}
