package broker

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/queue"
)

// formatDeaths abbreviates x-death as "reason queue*count exchange[keys]", newest first. The
// original expiration, if any, follows the keys, and the x-first-death headers follow a "|".
func formatDeaths(p *message.Properties) string {
	var out []string
	v, _ := p.Headers.Get("x-death")
	list, ok := v.(message.Array)
	if !ok && v != nil {
		return fmt.Sprint("no list: ", v)
	}
	text := func(t message.Table, name string) string {
		v, ok := t.Get(name)
		if !ok {
			return "-"
		}
		return fmt.Sprint(v)
	}
	for _, v := range list {
		t, ok := v.(message.Table)
		if !ok {
			out = append(out, fmt.Sprint("no table: ", v))
			continue
		}
		s := fmt.Sprintf("%s %s*%s %s%s", text(t, "reason"), text(t, "queue"), text(t, "count"), text(t, "exchange"), text(t, "routing-keys"))
		if e, ok := t.Get("original-expiration"); ok {
			s += fmt.Sprint(" ", e)
		}
		out = append(out, s)
	}
	first := ""
	if _, ok := p.Headers.Get("x-first-death-queue"); ok {
		first = fmt.Sprintf(" | %s %s %s", text(p.Headers, "x-first-death-reason"), text(p.Headers, "x-first-death-queue"), text(p.Headers, "x-first-death-exchange"))
	}
	return strings.Join(out, "; ") + first
}

// deathStep is one dead-lettering: its queue and reason, and the exchange and key that routed the
// message to that queue.
type deathStep struct {
	queue, reason string
	from, key     string
	deadLetterKey string // x-dead-letter-routing-key; "" means none
}

// Dead letters get the headers that RabbitMQ writes. Malformed headers from clients are tolerated.
func TestDeathHeaders(t *testing.T) {
	entry := func(fields ...message.Field) message.Table { return fields }
	f := func(name string, v any) message.Field { return message.Field{Name: name, Value: v} }
	rejected := deathStep{queue: "q", reason: "rejected", from: "x", key: "k"}
	expired := deathStep{queue: "q", reason: "expired", from: "x", key: "k"}
	for _, k := range []struct {
		name   string
		in     message.Properties
		deaths []deathStep
		want   string
		keys   string // routing keys of the last dead letter
	}{
		{"first", message.Properties{}, []deathStep{rejected}, "rejected q*1 x[k] | rejected q x", "k"},
		{"by the default exchange", message.Properties{}, []deathStep{{queue: "q", reason: "expired", key: "q"}}, "expired q*1 [q] | expired q ", "q"},
		{"a repeat increments the count and keeps the first route", message.Properties{}, []deathStep{rejected, {queue: "q", reason: "rejected", from: "y", key: "l"}},
			"rejected q*2 x[k] | rejected q x", "l"},
		{"another reason adds an entry", message.Properties{}, []deathStep{rejected, expired}, "expired q*1 x[k]; rejected q*1 x[k] | rejected q x", "k"},
		{"another queue adds an entry", message.Properties{}, []deathStep{rejected, {queue: "r", reason: "rejected", from: "dlx", key: "k"}},
			"rejected r*1 dlx[k]; rejected q*1 x[k] | rejected q x", "k"},
		{"a repeat moves to the front", message.Properties{}, []deathStep{rejected, expired, {queue: "r", reason: "expired", from: "d", key: "k"}, rejected},
			"rejected q*2 x[k]; expired r*1 d[k]; expired q*1 x[k] | rejected q x", "k"},
		{"with a dead-letter routing key", message.Properties{}, []deathStep{{queue: "q", reason: "rejected", from: "x", key: "k", deadLetterKey: "dead"}},
			"rejected q*1 x[k] | rejected q x", "dead"},
		{"CC routes it too", message.Properties{Flags: message.FlagHeaders, Headers: message.Table{f("CC", message.Array{"a", int32(1), "b"})}}, []deathStep{rejected},
			"rejected q*1 x[k a b] | rejected q x", "k a b"},
		{"a dead-letter routing key overrides CC", message.Properties{Flags: message.FlagHeaders, Headers: message.Table{f("CC", message.Array{"a"})}},
			[]deathStep{
				{queue: "q", reason: "rejected", from: "x", key: "k", deadLetterKey: "dead"}, {queue: "r", reason: "rejected", from: "dlx", key: "dead"},
			},
			"rejected r*1 dlx[dead]; rejected q*1 x[k a] | rejected q x", "dead"},
		{"CC that is not a list", message.Properties{Flags: message.FlagHeaders, Headers: message.Table{f("CC", "a")}}, []deathStep{rejected}, "rejected q*1 x[k] | rejected q x", "k"},
		{"expiration is recorded once", message.Properties{Flags: message.FlagExpiration, Expiration: "5"}, []deathStep{expired, {queue: "r", reason: "rejected", from: "dlx", key: "k"}},
			"rejected r*1 dlx[k]; expired q*1 x[k] 5 | expired q x", "k"},
		{"x-death of a client counts", message.Properties{Flags: message.FlagHeaders, Headers: message.Table{f("x-death", message.Array{
			entry(f("count", int64(4)), f("reason", "rejected"), f("queue", "q"))})}}, []deathStep{rejected}, "rejected q*5 --", "k"},
		{"counts of other widths", message.Properties{Flags: message.FlagHeaders, Headers: message.Table{f("x-death", message.Array{
			entry(f("count", int32(4)), f("reason", "rejected"), f("queue", "q")), entry(f("count", uint8(7)), f("reason", "expired"), f("queue", "q"))})}},
			[]deathStep{rejected, expired}, "expired q*8 --; rejected q*5 --", "k"},
		{"a count that is not a number", message.Properties{Flags: message.FlagHeaders, Headers: message.Table{f("x-death", message.Array{
			entry(f("count", "many"), f("reason", "rejected"), f("queue", "q"))})}}, []deathStep{rejected}, "rejected q*many --", "k"},
		{"no count", message.Properties{Flags: message.FlagHeaders, Headers: message.Table{f("x-death", message.Array{entry(f("reason", "rejected"), f("queue", "q"))})}},
			[]deathStep{rejected}, "rejected q*1 --", "k"},
		{"one entry for each death, as of RabbitMQ 3.4", message.Properties{Flags: message.FlagHeaders, Headers: message.Table{f("x-death", message.Array{
			entry(f("reason", "expired"), f("queue", "a")), entry(f("reason", "rejected"), f("queue", "q")), entry(f("reason", "expired"), f("queue", "a")),
			entry(f("reason", "rejected"), f("queue", "q")), entry(f("reason", "expired"), f("queue", "b"), f("count", int64(5))), entry(f("reason", "expired"))})}},
			[]deathStep{rejected}, "rejected q*3 --; expired a*2 --; expired b*5 --; expired -*- --", "k"},
		{"x-death that is not a list is replaced", message.Properties{Flags: message.FlagHeaders, Headers: message.Table{f("x-death", "mine")}}, []deathStep{rejected}, "rejected q*1 x[k]", "k"},
		{"first-death headers of a client are replaced", message.Properties{Flags: message.FlagHeaders, Headers: message.Table{f("x-first-death-queue", "mine"),
			f("x-first-death-reason", int32(1)), f("x-first-death-exchange", nil)}}, []deathStep{rejected}, "rejected q*1 x[k] | rejected q x", "k"},
		{"entries that are not tables are kept", message.Properties{Flags: message.FlagHeaders, Headers: message.Table{f("x-death", message.Array{"a", nil})}}, []deathStep{rejected},
			"rejected q*1 x[k]; no table: a; no table: <nil>", "k"},
	} {
		t.Run(k.name, func(t *testing.T) {
			p := k.in
			var keys []string
			for _, s := range k.deaths {
				d := death{queue: s.queue, reason: s.reason, at: 7}
				if s.deadLetterKey != "" {
					d.key = &s.deadLetterKey
				}
				keys = d.apply(&p, message.AppendRoute(nil, s.from, s.key))
			}
			if got := formatDeaths(&p); got != k.want {
				t.Errorf("deaths %q,\nwant   %q", got, k.want)
			}
			if got := strings.Join(keys, " "); got != k.keys {
				t.Errorf("routed by %q, want %q", got, k.keys)
			}
			if p.Has(message.FlagExpiration) || p.Expiration != "" || !p.Has(message.FlagHeaders) {
				t.Errorf("flags %x, expiration %q", p.Flags, p.Expiration)
			}
			if again, err := message.ParseProperties(p.Append(nil)); err != nil || formatDeaths(&again) != k.want {
				t.Errorf("encoded: %q, %v", formatDeaths(&again), err)
			}
		})
	}
}

// From 3.13 on, a dead letter keeps its CC header when it gets a dead-letter routing key. The
// header no longer routes the message, even if the message is stored and loaded in between.
func TestDeathKeepsCC(t *testing.T) {
	p := message.Properties{
		Flags:   message.FlagHeaders,
		Headers: message.Table{{Name: "CC", Value: message.Array{"a"}}, {Name: "x-death", Value: "mine"}},
	}
	first, key := hiddenData{keys: []string{"b"}, flags: flagUntrustedDeaths}, "dead"
	d := death{queue: "q", reason: "rejected", key: &key, hidden: first, rules: deathRules{keepsCC: true}}
	if keys := d.apply(&p, message.AppendRoute(nil, "x", "k")); !slices.Equal(keys, []string{key}) {
		t.Errorf("routed by %q", keys)
	}
	d.key, d.queue = nil, "r"
	d.hidden = hiddenDataOf(&queue.Content{Hidden: d.hidden.encode()})
	if keys := d.apply(&p,
		message.AppendRoute(nil, "dlx", key)); !slices.Equal(append(keys, d.hidden.keys...), []string{key}) {
		t.Errorf("routed by %q the second time", keys)
	}
	const want = "rejected r*1 dlx[dead]; rejected q*1 x[k a] | rejected q x"
	if got := formatDeaths(&p); got != want || p.Headers[0].Name != "CC" {
		t.Errorf("%q, %v", got, p.Headers)
	}
}

// apply must not modify the caller's headers, because other queues may share the message.
func TestDeathsCopyHeaders(t *testing.T) {
	p := message.Properties{}
	d := death{queue: "q", reason: "rejected"}
	d.apply(&p, message.AppendRoute(nil, "x", "k"))
	before, held := formatDeaths(&p), p
	d.apply(&p, message.AppendRoute(nil, "x", "k"))
	if got := formatDeaths(&held); got != before {
		t.Fatalf("the shared headers became %q, was %q", got, before)
	}
}

func TestAutomaticCycle(t *testing.T) {
	died := func(words ...string) message.Table { // "reason queue", newest first
		var list message.Array
		for _, w := range words {
			reason, queue, _ := strings.Cut(w, " ")
			list = append(list, message.Table{{Name: "reason", Value: reason}, {Name: "queue", Value: queue}})
		}
		return message.Table{{Name: "x-death", Value: list}}
	}
	for _, k := range []struct {
		name    string
		headers message.Table
		cycle   bool
	}{
		{"never dead-lettered", nil, false},
		{"expired here", died("expired q"), true},
		{"expired here and elsewhere", died("expired r", "expired q"), true},
		{"expired elsewhere", died("expired r"), false},
		{"rejected since", died("rejected r", "expired q"), false},
		{"rejected before", died("expired q", "rejected r"), true},
		{"rejected here", died("rejected q"), false},
		{"over the length limit here", died("maxlen q"), true},
		{"x-death that is not a list", message.Table{{Name: "x-death", Value: "q"}}, false},
		{"entries that are not tables", message.Table{{Name: "x-death", Value: message.Array{"q", nil}}}, false},
	} {
		t.Run(k.name, func(t *testing.T) {
			if got := isAutomaticCycle(&message.Properties{Headers: k.headers}, &hiddenData{}, "q"); got != k.cycle {
				t.Fatalf("cycle %v, want %v", got, k.cycle)
			}
		})
	}
}

// Celery copies x-death into a retry, and sends that through the same delay queues again.
func TestPublishEndsCycle(t *testing.T) {
	inBubble(t, func(t *testing.T, s *Session) {
		declareQueue(t, s, "tasks")
		for _, name := range []string{"first", "second"} {
			declare(t, s, name+".dead", "fanout", nil)
			declareAtLeastOnce(t, s, name, name+".dead", time.Second)
		}
		bind(t, s, "first.dead", "second", "")
		bind(t, s, "second.dead", "tasks", "")
		bind(t, s, "second.dead", "first", "") // a true cycle, which must still end
		var headers message.Table
		for attempt := int64(1); attempt <= 3; attempt++ {
			p := s.NewPublisher(1, nil)
			m, _ := newMessage("", "first", "task", headers)
			publish(t, p, m)
			p.Flush()
			advanceTime(time.Minute)
			headers = expectDrained(t, s, "tasks", "task")["task"]
			deaths, _ := headers.Get("x-death")
			if count, _ := deaths.(message.Array)[0].(message.Table).Get("count"); count != attempt {
				t.Errorf("attempt %d has the deaths %v", attempt, deaths)
			}
		}
	})
}

// declareAtLeastOnce declares a quorum queue with at-least-once dead-lettering.
func declareAtLeastOnce(t *testing.T, s *Session, name, exchange string, ttl time.Duration) {
	t.Helper()
	m := &QueueDeclare{Queue: name, Durable: true, Arguments: message.Table{
		{Name: "x-queue-type", Value: "quorum"}, {Name: "x-overflow", Value: "reject-publish"},
		{Name: "x-dead-letter-strategy", Value: "at-least-once"}, {Name: "x-dead-letter-exchange", Value: exchange},
		{Name: "x-message-ttl", Value: ttl.Milliseconds()}}}
	if err := wait(func(reply func(error)) {
		s.DeclareQueue(m, func(_ QueueInfo, err error) { reply(err) })
	}); err != nil {
		t.Fatal(err)
	}
}

// With at-least-once dead-lettering, a message waits until its dead-letter exchange and a bound
// queue exist.
func TestAtLeastOnceDeadLetterWaitsForTarget(t *testing.T) {
	inBubble(t, func(t *testing.T, s *Session) {
		declareAtLeastOnce(t, s, "q", "dlx", time.Second)
		p := s.NewPublisher(1, nil)
		m, _ := newMessage("", "q", "m", nil)
		publish(t, p, m)
		p.Flush()
		advanceTime(time.Minute)
		expectDrained(t, s, "q")
		declare(t, s, "dlx", "fanout", nil)
		advanceTime(time.Minute)
		if drops := s.b.droppedDeadLetters.Load(); drops != 0 {
			t.Fatalf("%d are counted as dropped", drops)
		}
		declareQueue(t, s, "d")
		bind(t, s, "dlx", "d", "")
		advanceTime(31 * time.Second)
		headers := expectDrained(t, s, "d", "m")
		p2 := message.Properties{Headers: headers["m"]}
		if got := formatDeaths(&p2); got != "expired q*1 [q] | expired q " {
			t.Error(got)
		}
		advanceTime(time.Minute)
		expectDrained(t, s, "d")
	})
}

// With at-most-once, every dead letter that a full queue rejects is counted as dropped.
func TestRejectedDeadLettersAreCounted(t *testing.T) {
	inBubble(t, func(t *testing.T, s *Session) {
		for name, args := range map[string]message.Table{
			"q": {{Name: "x-message-ttl", Value: int32(0)}, {Name: "x-dead-letter-exchange", Value: ""}, {Name: "x-dead-letter-routing-key", Value: "d"},
				{Name: "x-dead-letter-at-least-once", Value: false}},
			"d": {{Name: "x-max-length", Value: int32(0)}, {Name: "x-overflow", Value: "reject-publish"}},
		} {
			m := &QueueDeclare{Queue: name, Arguments: args}
			if err := wait(func(reply func(error)) {
				s.DeclareQueue(m, func(_ QueueInfo, err error) { reply(err) })
			}); err != nil {
				t.Fatal(err)
			}
		}
		p := s.NewPublisher(1, nil)
		for range 3 {
			m, _ := newMessage("", "q", "m", nil)
			publish(t, p, m)
		}
		p.Flush()
		advanceTime(time.Millisecond)
		if drops := s.b.droppedDeadLetters.Load(); drops != 3 {
			t.Fatalf("%d are counted as dropped, want 3", drops)
		}
	})
}

// TestNServiceBusDelayLevels builds the delay topology of NServiceBus. Each of its 28 levels is a
// queue whose TTL is one bit of the delay in seconds, and which dead-letters to the level below.
func TestNServiceBusDelayLevels(t *testing.T) {
	const levels = 28
	level := func(n int) string { return fmt.Sprintf("nsb.v2.delay-level-%02d", n) }
	inBubble(t, func(t *testing.T, s *Session) {
		next := "nsb.v2.delay-delivery"
		declare(t, s, next, "topic", nil)
		for n := range levels {
			declare(t, s, level(n), "topic", nil)
			declareAtLeastOnce(t, s, level(n), next, time.Second<<n)
			stars := strings.Repeat("*.", levels-1-n)
			bind(t, s, level(n), level(n), stars+"1.#")
			m := &ExchangeBind{Source: level(n), Destination: next, RoutingKey: stars + "0.#"}
			if err := wait(func(reply func(error)) { s.BindExchange(m, reply) }); err != nil {
				t.Fatal(err)
			}
			next = level(n)
		}
		declareQueue(t, s, "destination")
		bind(t, s, "nsb.v2.delay-delivery", "destination", "#.destination")
		for _, seconds := range []int{1, 2, 5, 86_401, 1<<levels - 1} {
			key := strings.Join(strings.Split(fmt.Sprintf("%028b", seconds), ""), ".") + ".destination"
			p := s.NewPublisher(1, nil)
			m, _ := newMessage(level(levels-1), key, "m", nil)
			publish(t, p, m)
			p.Flush()
			for range seconds / 86_400 { // one day at a time, because the longest delay is years
				advanceTime(24 * time.Hour)
			}
			advanceTime(time.Duration(seconds%86_400)*time.Second - time.Millisecond)
			expectDrained(t, s, "destination")
			advanceTime(time.Millisecond)
			expectDrained(t, s, "destination", "m")
		}
	})
}

func TestAtLeastOnceDeadLetterIsNotSpilled(t *testing.T) {
	for _, replicated := range []string{"neither", "source", "target", "source and target"} {
		t.Run(replicated, func(t *testing.T) {
			s := newReplicaRig(t)
			for name, args := range map[string][]any{
				"source": {"x-message-ttl", int32(0), "x-dead-letter-at-least-once", true,
					"x-dead-letter-exchange", "", "x-dead-letter-routing-key", "target"},
				"target": nil,
			} {
				if strings.Contains(replicated, name) {
					s.quorum(name, args...)
					s.lead(name)
				} else {
					s.must(s.c.declare(QueueDeclare{Queue: name, Arguments: evidence(args...)}))
				}
			}
			target, err := s.c.Session.LocalQueue("target", Read)
			s.must(err)
			target.Configure(queue.Settings{MaxLength: new(int64), Overflow: "reject-publish-dlx",
				DeadLetterExchange: new("missing")})
			s.send("source", "m")
			s.expect("source", "m")
			target.Configure(queue.Settings{})
			s.advanceTime(time.Minute)
			s.expect("target", "m")
			s.expect("source", "")
		})
	}
}

func TestAutoDeleteWaitsForDeadLetters(t *testing.T) {
	for _, isRedeclared := range []bool{false, true} {
		inBubble(t, func(t *testing.T, s *Session) {
			c := &client{Session: s, t: t}
			def := QueueDeclare{Queue: "q", AutoDelete: true, Arguments: evidence("x-message-ttl", int32(0),
				"x-dead-letter-at-least-once", true, "x-dead-letter-exchange", "", "x-dead-letter-routing-key", "dead")}
			if err := c.declare(def); err != nil {
				t.Fatal(err)
			}
			c.publish("", "q", "m", nil)
			q, _ := s.Queue("q", Read)
			consumer, _ := q.Attach(queue.ConsumerOptions{Sink: blockedSink{}})
			consumer.Start()
			s.Release(consumer)
			if advanceTime(time.Minute); isRedeclared {
				q.Touch()
			}
			declareQueue(t, s, "dead")
			advanceTime(time.Minute)
			if expectDrained(t, s, "dead", "m"); q.Deleted() == isRedeclared {
				t.Errorf("redeclared: %v, deleted: %v", isRedeclared, q.Deleted())
			}
			if isRedeclared { // another declaration must not forget the consumer
				consumer, _ = q.Attach(queue.ConsumerOptions{Sink: blockedSink{}})
				consumer.Start()
				q.Touch()
				s.Release(consumer)
				if advanceTime(time.Minute); !q.Deleted() {
					t.Error("the queue has outlived its next consumer")
				}
			}
		})
	}
}

// lateMeta is a metadata store whose commits take an hour.
type lateMeta struct{ noMeta }

func (lateMeta) Commit([]meta.Change) error {
	time.Sleep(time.Hour)
	return nil
}

// A crash would otherwise keep the removal from the source, and lose the target.
func TestForwardingWaitsUntilNewTargetIsStored(t *testing.T) {
	for name, args := range map[string]message.Table{
		"dead letter": evidence("x-message-ttl", int32(1000), "x-dead-letter-at-least-once", true,
			"x-dead-letter-exchange", "", "x-dead-letter-routing-key", "new"),
		"redrive": nil,
	} {
		synctest.Test(t, func(t *testing.T) {
			n := newNode(t, func(o *Options) { o.Meta = lateMeta{} })
			c := n.client("guest", "/")
			n.must(c.declare(QueueDeclare{Queue: "q", Durable: true, Arguments: args}))
			c.publish("", "q", "m", nil)
			c.DeclareQueue(&QueueDeclare{Queue: "new", Durable: true}, func(QueueInfo, error) {})
			if name == "redrive" {
				_, err := n.client("guest", "/").Redrive("q", RedriveOptions{Exchange: new(""), RoutingKey: new("new")})
				n.must(err)
			}
			if advanceTime(time.Minute); readyCount(t, c.Session, "new") != 0 {
				t.Errorf("the %s did not wait", name)
			}
			advanceTime(time.Hour)
			expectDrained(t, c.Session, "new", "m")
		})
	}
}
