package broker

import (
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/queue"
)

// inBubble runs f with a new session in a synctest bubble, whose clock advances only when all
// goroutines are blocked.
func inBubble(t *testing.T, f func(t *testing.T, s *Session)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) { f(t, guestSession(t)) })
}

// advanceTime advances the bubble's clock, and waits until the work that became due is done.
func advanceTime(d time.Duration) {
	<-time.After(d)
	synctest.Wait()
}

func declareDelayed(t *testing.T, s *Session, name, kind string, args ...message.Field) {
	t.Helper()
	declare(t, s, name, "x-delayed-message", append(message.Table{{Name: "x-delayed-type", Value: kind}}, args...))
}

// sendDelayed publishes a message with x as its x-delay header.
func sendDelayed(t *testing.T, p *Publisher, exchange, key, body string, x any, more ...message.Field) {
	t.Helper()
	m, _ := newMessage(exchange, key, body, append(message.Table{{Name: "x-delay", Value: x}}, more...))
	publish(t, p, m)
	p.Flush()
}

// delayedCount returns how many messages wait in an exchange.
func delayedCount(b *Broker, name string) int {
	x, _ := b.Views.Exchange("/", name)
	return *x.Delayed
}

// drainQueue removes all messages from a queue, and returns their bodies and their headers by body.
func drainQueue(t *testing.T, s *Session, name string) (bodies []string, headers map[string]message.Table) {
	t.Helper()
	q, err := s.Queue(name, Read)
	if err != nil {
		t.Fatal(err)
	}
	g := q.NewGetter()
	defer g.Release()
	headers = map[string]message.Table{}
	for more := true; more; {
		q.Get(g, true, func(d queue.Delivery, _ int, ok bool) {
			if more = ok; !ok {
				return
			}
			p, err := message.ParseProperties(d.Props)
			if err != nil {
				t.Fatal(err)
			}
			bodies = append(bodies, string(d.Body))
			headers[string(d.Body)] = p.Headers
		})
	}
	return bodies, headers
}

func expectDrained(t *testing.T, s *Session, name string, want ...string) map[string]message.Table {
	t.Helper()
	got, headers := drainQueue(t, s, name)
	if strings.Join(got, " ") != strings.Join(want, " ") {
		t.Fatalf("queue %s: got %q, want %q", name, got, want)
	}
	return headers
}

func TestDelayedInOrder(t *testing.T) {
	inBubble(t, func(t *testing.T, s *Session) {
		declareDelayed(t, s, "x", "topic")
		declareQueue(t, s, "q")
		bind(t, s, "x", "q", "a.#")
		p := s.NewPublisher(1, nil)
		for _, m := range []struct {
			body string
			ms   int
		}{{"c", 30}, {"a", 10}, {"b", 20}, {"b2", 20}, {"now", 0}, {"a2", 10}, {"past", -5}} {
			sendDelayed(t, p, "x", "a.k", m.body, int32(m.ms))
		}
		sendDelayed(t, p, "x", "other", "unrouted", int32(5))
		expectDrained(t, s, "q", "now", "past")
		if got := delayedCount(s.b, "x"); got != 6 {
			t.Fatalf("%d delayed, want 6", got)
		}
		advanceTime(9 * time.Millisecond)
		expectDrained(t, s, "q")
		advanceTime(2 * time.Millisecond)
		expectDrained(t, s, "q", "a", "a2")
		advanceTime(20 * time.Millisecond)
		headers := expectDrained(t, s, "q", "b", "b2", "c")
		if v, _ := headers["c"].Get("x-delay"); v != int32(-30) {
			t.Fatalf("x-delay is %v, want -30", v)
		}
		if got := delayedCount(s.b, "x"); got != 1 {
			t.Fatalf("%d delayed, want only the parked one", got)
		}
	})
}

func TestDelayHeader(t *testing.T) {
	for _, c := range []struct {
		value any
		want  int64
	}{
		{int8(5), 5}, {uint8(200), 200}, {int16(-5), -5}, {uint16(5), 5}, {int32(5), 5}, {uint32(5), 5}, {int64(5), 5}, {float32(2.9), 2}, {5.9, 5},
		{math.NaN(), math.MaxInt64}, {math.Inf(1), math.MaxInt64}, {math.Inf(-1), math.MinInt64}, {message.Decimal{Scale: 1, Value: 59}, 5}, {message.Timestamp(7), math.MaxInt64},
		{"1500", 1500}, {"-3", -3}, {"99999999999999999999", math.MaxInt64}, {"1.5", 1}, {"", 0}, {nil, 0},
		{" 5000.0", 5000}, {[]byte("7"), 7}, {"5s", math.MaxInt64}, {true, math.MaxInt64}, {message.Table{}, math.MaxInt64},
	} {
		headers := message.AppendTable(nil, message.Table{{Name: "a", Value: "b"}, {Name: "x-delay", Value: c.value}})[4:]
		if got := DelayOf(headers); got != c.want {
			t.Errorf("%T %v: %d ms, want %d", c.value, c.value, got, c.want)
		}
	}
	if got := DelayOf(nil); got != 0 {
		t.Errorf("no header: %d ms", got)
	}
}

func TestUnreadableDelayIsRefused(t *testing.T) {
	inBubble(t, func(t *testing.T, s *Session) {
		declareDelayed(t, s, "x", "fanout")
		m, _ := newMessage("x", "k", "", message.Table{{Name: "x-delay", Value: "5s"}})
		view, _ := message.ScanProperties(m.Props)
		pub := &message.Publish{Exchange: []byte("x"), Route: m.Route}
		err := s.NewPublisher(1, nil).Publish(pub, m.Props, &view, nil, nil)
		if want := "PRECONDITION_FAILED - invalid x-delay '5s' for exchange 'x' in vhost '/': expected a number of milliseconds"; err == nil || err.Error() != want {
			t.Fatalf("%v, want %s", err, want)
		}
	})
}

func TestDelayLimit(t *testing.T) {
	inBubble(t, func(t *testing.T, s *Session) {
		declareDelayed(t, s, "x", "fanout")
		declareQueue(t, s, "q")
		bind(t, s, "x", "q", "")
		p := s.NewPublisher(1, nil)
		sendDelayed(t, p, "x", "k", "late", int64(maxTTLMillis))
		m, _ := newMessage("x", "k", "too late", message.Table{{Name: "x-delay", Value: int64(maxTTLMillis + 1)}})
		view, err := message.ScanProperties(m.Props)
		if err != nil {
			t.Fatal(err)
		}
		err = p.Publish(&message.Publish{
			Exchange: []byte("x"), RoutingKey: []byte("k"), Route: m.Route,
		}, m.Props, &view, m.Body, nil)
		if want := "PRECONDITION_FAILED - invalid x-delay '315360000001' for exchange 'x' in vhost '/': more than ten years"; err == nil || err.Error() != want {
			t.Fatalf("%v, want %s", err, want)
		}
		advanceTime(maxTTLMillis*time.Millisecond - time.Second)
		expectDrained(t, s, "q")
		advanceTime(2 * time.Second)
		expectDrained(t, s, "q", "late")
	})
}

// A delayed message is routed by the bindings and the alternate exchange that exist when it is due.
func TestDelayedRoutesWhenDue(t *testing.T) {
	inBubble(t, func(t *testing.T, s *Session) {
		declare(t, s, "ae", "fanout", nil)
		declareDelayed(t, s, "x", "direct", message.Field{Name: "alternate-exchange", Value: "ae"})
		for _, name := range []string{"before", "after", "else", "bcc"} {
			declareQueue(t, s, name)
		}
		bind(t, s, "x", "before", "k")
		bind(t, s, "ae", "else", "")
		p := s.NewPublisher(1, nil)
		sendDelayed(t, p, "x", "k", "m", int32(10))
		sendDelayed(t, p, "x", "unbound", "lost", int32(10))
		sendDelayed(t, p, "x", "k", "copied", int32(10), message.Field{Name: "BCC", Value: message.Array{"hidden"}})
		if err := wait(func(reply func(error)) {
			s.UnbindQueue(&QueueUnbind{Queue: "before", Exchange: "x", RoutingKey: "k"}, reply)
		}); err != nil {
			t.Fatal(err)
		}
		bind(t, s, "x", "after", "k")
		bind(t, s, "x", "bcc", "hidden")
		advanceTime(11 * time.Millisecond)
		expectDrained(t, s, "before")
		expectDrained(t, s, "after", "m", "copied")
		expectDrained(t, s, "else", "lost")
		if h := expectDrained(t, s, "bcc", "copied"); len(h["copied"]) != 1 {
			t.Fatalf("headers %v, want x-delay alone", h)
		}
	})
}

// The expiration of a delayed message starts when the message is due.
func TestDelayedExpiration(t *testing.T) {
	inBubble(t, func(t *testing.T, s *Session) {
		declareDelayed(t, s, "x", "fanout")
		declareQueue(t, s, "q")
		bind(t, s, "x", "q", "")
		m, _ := newMessage("x", "k", "m", nil)
		props := message.Properties{
			Flags: message.FlagExpiration | message.FlagHeaders | message.FlagDeliveryMode, Expiration: "50",
			DeliveryMode: 2, Headers: message.Table{{Name: "x-delay", Value: "100"}},
		}
		m.Props = props.Append(nil)
		p := s.NewPublisher(1, nil)
		publish(t, p, m)
		p.Flush()
		advanceTime(140 * time.Millisecond)
		if got := readyCount(t, s, "q"); got != 1 {
			t.Fatalf("%d messages 40 ms after it was due, want 1", got)
		}
		advanceTime(20 * time.Millisecond)
		if got := readyCount(t, s, "q"); got != 0 {
			t.Fatalf("%d messages 60 ms after it was due, want none", got)
		}
	})
}

// A mandatory message is returned immediately or never.
func TestDelayedMandatory(t *testing.T) {
	inBubble(t, func(t *testing.T, s *Session) {
		declareDelayed(t, s, "x", "direct")
		declareQueue(t, s, "q")
		bind(t, s, "x", "q", "k")
		r := &returnCounter{}
		p := s.NewPublisher(1, r)
		for _, key := range []string{"k", "unbound"} {
			m, _ := newMessage("x", key, key, message.Table{{Name: "x-delay", Value: int32(10)}})
			view, err := message.ScanProperties(m.Props)
			if err != nil {
				t.Fatal(err)
			}
			if err := p.Publish(&message.Publish{
				Exchange: []byte("x"), RoutingKey: []byte(key), Route: m.Route, Mandatory: true,
			}, m.Props, &view, m.Body, nil); err != nil {
				t.Fatal(err)
			}
		}
		p.Flush()
		if r.n != 1 || delayedCount(s.b, "x") != 1 {
			t.Fatalf("%d returned, %d delayed; want 1 and 1", r.n, delayedCount(s.b, "x"))
		}
		if err := wait(func(reply func(error)) {
			s.UnbindQueue(&QueueUnbind{Queue: "q", Exchange: "x", RoutingKey: "k"}, reply)
		}); err != nil {
			t.Fatal(err)
		}
		advanceTime(time.Second)
		if r.n != 1 {
			t.Fatal("returned when due")
		}
	})
}

// A message is delayed once, even if it passes through several exchanges. This also holds in a
// transaction and for a dead letter.
func TestDelayedThroughOtherExchanges(t *testing.T) {
	inBubble(t, func(t *testing.T, s *Session) {
		declare(t, s, "f", "fanout", nil)
		declareDelayed(t, s, "x", "fanout")
		declareDelayed(t, s, "y", "x-recent-history")
		for _, pair := range [][2]string{{"f", "x"}, {"x", "y"}} {
			if err := wait(func(reply func(error)) {
				s.BindExchange(&ExchangeBind{Source: pair[0], Destination: pair[1]}, reply)
			}); err != nil {
				t.Fatal(err)
			}
		}
		declareQueue(t, s, "q")
		bind(t, s, "y", "q", "")
		m := &QueueDeclare{Queue: "dying", Arguments: message.Table{{Name: "x-dead-letter-exchange", Value: "f"}}}
		if err := wait(func(reply func(error)) {
			s.DeclareQueue(m, func(_ QueueInfo, err error) { reply(err) })
		}); err != nil {
			t.Fatal(err)
		}
		p := s.NewPublisher(1, nil)
		p.SelectTx()
		sendDelayed(t, p, "f", "k", "tx", int32(10))
		sendDelayed(t, p, "", "dying", "dead", int32(20), message.Field{Name: "x", Value: "y"})
		if err := wait(func(reply func(error)) { p.Commit(func(*queue.Batch) {}, reply) }); err != nil {
			t.Fatal(err)
		}
		q, err := s.Queue("dying", Read)
		if err != nil {
			t.Fatal(err)
		}
		g := q.NewGetter()
		var id uint64
		q.Get(g, false, func(d queue.Delivery, _ int, _ bool) { id = d.ID })
		batch := queue.NewBatch()
		batch.Discard(g, id, id)
		batch.Commit(nil)
		advanceTime(11 * time.Millisecond)
		expectDrained(t, s, "q", "tx")
		advanceTime(11 * time.Millisecond)
		expectDrained(t, s, "q", "dead")
		declareQueue(t, s, "later")
		bind(t, s, "y", "later", "")
		expectDrained(t, s, "later", "tx", "dead")
	})
}

func TestDelayedListCancelFire(t *testing.T) {
	inBubble(t, func(t *testing.T, s *Session) {
		declareDelayed(t, s, "x", "fanout")
		declareQueue(t, s, "q")
		bind(t, s, "x", "q", "")
		start := time.Now()
		p := s.NewPublisher(1, nil)
		for i, ms := range []int32{400, 300, 200, 100} {
			sendDelayed(t, p, "x", "k", fmt.Sprint(i), ms)
		}
		list, total, err := s.b.DelayedMessages("/", "x", 3)
		if err != nil || total != 4 || len(list) != 3 || list[0].ID != 4 || list[2].ID != 2 ||
			list[0].Due.Sub(start) != 100*time.Millisecond {
			t.Fatalf("%v of %d, %v", list, total, err)
		}
		if err := s.b.CancelDelayed("/", "x", 4); err != nil {
			t.Fatal(err)
		}
		if err := s.b.FireDelayed("/", "x", 1); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		expectDrained(t, s, "q", "0")
		for _, err := range []error{
			s.b.CancelDelayed("/", "x", 4), s.b.FireDelayed("/", "x", 1), s.b.FireDelayed("/", "amq.topic", 1),
			s.b.CancelDelayed("no", "x", 1),
		} {
			if e, ok := err.(*message.Error); !ok || e.Code != message.NotFound {
				t.Fatalf("%v, want a 404", err)
			}
		}
		advanceTime(time.Second)
		expectDrained(t, s, "q", "2", "1")
	})
}

// Deleting an exchange discards its delayed messages and its timer.
func TestDelayedDeleted(t *testing.T) {
	inBubble(t, func(t *testing.T, s *Session) {
		declareQueue(t, s, "q")
		p := s.NewPublisher(1, nil)
		for _, ms := range []int32{10, 20} {
			declareDelayed(t, s, "x", "fanout")
			bind(t, s, "x", "q", "")
			sendDelayed(t, p, "x", "k", fmt.Sprint(ms), ms)
			if ms == 20 {
				break
			}
			if err := wait(func(reply func(error)) {
				s.DeleteExchange(&ExchangeDelete{Exchange: "x"}, reply)
			}); err != nil {
				t.Fatal(err)
			}
		}
		advanceTime(time.Second)
		expectDrained(t, s, "q", "20")
	})
}

// Deleting a virtual host discards its delayed messages.
func TestDelayedVHostDeleted(t *testing.T) {
	inBubble(t, func(t *testing.T, s *Session) {
		declareDelayed(t, s, "x", "fanout")
		sendDelayed(t, s.NewPublisher(1, nil), "x", "k", "m", int32(10))
		id := s.vhost.exchanges["x"].def.ID
		if err := s.b.VHosts.Delete(t.Context(), "/"); err != nil {
			t.Fatal(err)
		}
		if s.b.Recovery.queueOfGroup(id) != nil {
			t.Fatal("the backing queue still exists")
		}
		advanceTime(time.Second)
	})
}

// Many messages with random delays arrive in order of their due time, and then of their publish.
func TestDelayedMany(t *testing.T) {
	inBubble(t, func(t *testing.T, s *Session) {
		const n = 20_000
		declareDelayed(t, s, "x", "fanout")
		declareQueue(t, s, "q")
		bind(t, s, "x", "q", "")
		p := s.NewPublisher(1, nil)
		rnd := rand.New(rand.NewPCG(1, 9))
		type sent struct{ ms, n int }
		var all []sent
		for i := range n {
			m := sent{1 + rnd.IntN(50), i}
			all = append(all, m)
			x, _ := newMessage("x", "k", fmt.Sprint(i), message.Table{{Name: "x-delay", Value: int32(m.ms)}})
			publish(t, p, x)
			if i%100 == 0 {
				p.Flush()
			}
		}
		p.Flush()
		slices.SortStableFunc(all, func(a, b sent) int { return a.ms - b.ms })
		advanceTime(51 * time.Millisecond)
		got, _ := drainQueue(t, s, "q")
		if len(got) != n {
			t.Fatalf("%d messages, want %d", len(got), n)
		}
		for i := range got {
			if got[i] != fmt.Sprint(all[i].n) {
				t.Fatalf("message %d is %s, want %d", i, got[i], all[i].n)
			}
		}
	})
}

func TestDelayPrefixRoundTrip(t *testing.T) {
	for _, want := range []delayPrefix{{due: 1}, {due: 1 << 50, extraKeys: []string{"a", "", strings.Repeat("k", 300)}}} {
		encoded := want.append(nil, []byte("props"))
		got, props, err := parseDelayPrefix(encoded)
		if err != nil || string(props) != "props" || got.due != want.due || !slices.Equal(got.extraKeys, want.extraKeys) {
			t.Fatalf("%v %q %v, want %v", got, props, err, want)
		}
		for cut := range len(encoded) - len("props") {
			if _, _, err := parseDelayPrefix(encoded[:cut]); err == nil {
				t.Fatalf("a prefix truncated to %d of %d bytes was accepted", cut, len(encoded))
			}
		}
	}
	if _, _, err := parseDelayPrefix([]byte("\x00\x00\x00\x00\x00\x00\x00\x01\xff\xff\xff\xff\xff\xff\xff\xff\x01")); err == nil {
		t.Fatal("a prefix with more keys than bytes was accepted")
	}
}
