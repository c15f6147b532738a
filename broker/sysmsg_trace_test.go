package broker

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"log/slog"
	"reflect"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/queue"
)

// received waits until all pending system messages are published, and then removes and returns the
// messages of a queue.
func received(t *testing.T, s *Session, name string) (out []systemMessage) {
	t.Helper()
	synctest.Wait()
	q, err := s.Queue(name, Read)
	if err != nil {
		t.Fatal(err)
	}
	g := q.NewGetter()
	defer g.Release()
	for more := true; more; {
		q.Get(g, true, func(d queue.Delivery, _ int, ok bool) {
			if more = ok; !ok {
				return
			}
			p, err := message.ParseProperties(d.Props)
			if err != nil {
				t.Fatal(err)
			}
			x, key := message.SplitRoute(d.Route)
			out = append(out, systemMessage{exchange: string(x), key: string(key), props: p, body: bytes.Clone(d.Body)})
		})
	}
	return out
}

func keysIn(ns []systemMessage) string {
	var keys []string
	for _, n := range ns {
		keys = append(keys, n.key)
	}
	return strings.Join(keys, " ")
}

// The expected headers are those that RabbitMQ 3.10.8 sent for these messages.
func TestTrace(t *testing.T) {
	inBubble(t, func(t *testing.T, s *Session) {
		s.opt.Name = "a -> b"
		declareQueue(t, s, "traces")
		declareQueue(t, s, "work")
		bind(t, s, "amq.rabbitmq.trace", "traces", "#")
		bind(t, s, "amq.direct", "work", "k")
		p := s.NewPublisher(7, nil)
		m, _ := newMessage("amq.direct", "none", "body", message.Table{
			{Name: "h", Value: int32(1)}, {Name: "CC", Value: message.Array{"k"}}, {Name: "BCC", Value: message.Array{"hidden"}},
		})
		silent := m
		publish(t, p, silent)
		if _, err := s.b.VHosts.Put(t.Context(), VHostOptions{Name: "/", Tracing: new(true)}); err != nil {
			t.Fatal(err)
		}
		publish(t, p, m)
		p.Flush()
		got := received(t, s, "traces")
		if keysIn(got) != "publish.amq.direct" || string(got[0].body) != "body" {
			t.Fatalf("traces: %v", got)
		}
		seen := message.Table{{Name: "h", Value: int32(1)}, {Name: "CC", Value: message.Array{"k"}}}
		want := message.Table{{Name: "exchange_name", Value: "amq.direct"}, {Name: "routing_keys", Value: message.Array{"none", "k", "hidden"}},
			{Name: "properties", Value: message.Table{{Name: "headers", Value: seen}}}, {Name: "node", Value: "leveret@test"}, {Name: "vhost", Value: "/"},
			{Name: "connection", Value: "a -> b"}, {Name: "channel", Value: int32(7)}, {Name: "user", Value: "guest"},
			{Name: "routed_queues", Value: message.Array{"work"}}}
		if !reflect.DeepEqual(got[0].props.Headers, want) {
			t.Fatalf("headers\n%v, want\n%v", got[0].props.Headers, want)
		}
		q, err := s.Queue("work", Read)
		if err != nil {
			t.Fatal(err)
		}
		g := q.NewGetter()
		q.Get(g, true, func(d queue.Delivery, _ int, _ bool) { s.TraceDeliveries(9, q, []queue.Delivery{d}) })
		if got = received(t, s, "traces"); keysIn(got) != "deliver.work" {
			t.Fatalf("traces: %v", got)
		}
		want[6].Value, want[8] = int32(9), message.Field{Name: "redelivered", Value: int32(0)}
		if !reflect.DeepEqual(got[0].props.Headers, want) {
			t.Fatalf("headers\n%v, want\n%v", got[0].props.Headers, want)
		}
		if _, err := s.b.VHosts.Put(t.Context(), VHostOptions{Name: "/", Tracing: new(false)}); err != nil {
			t.Fatal(err)
		}
		publish(t, p, m)
		p.Flush()
		if got = received(t, s, "traces"); len(got) > 0 || s.Tracing() {
			t.Fatalf("traced after tracing was turned off: %v", got)
		}
	})
}

// Trace messages are not traced themselves, which would loop forever.
func TestTraceIsNotTraced(t *testing.T) {
	inBubble(t, func(t *testing.T, s *Session) {
		declareQueue(t, s, "traces")
		bind(t, s, "amq.rabbitmq.trace", "traces", "#")
		for _, exchange := range []string{"amq.rabbitmq.trace", "x"} {
			s.trace(1, "deliver."+exchange, queue.Content{
				Route: message.AppendRoute(nil, exchange, "k"), Props: []byte{0, 0},
			}, []string{"k"}, message.Field{})
		}
		if got := received(t, s, "traces"); keysIn(got) != "deliver.x" {
			t.Fatalf("traces %q, want that of x", keysIn(got))
		}
	})
}

func TestTracedProperties(t *testing.T) {
	all := message.Properties{Flags: 0xFFFC, ContentType: "a", ContentEncoding: "b", DeliveryMode: 2, Priority: 3,
		CorrelationID: "c", ReplyTo: "d",
		Expiration: "5", MessageID: "e", Timestamp: 1 << 40, Type: "f", UserID: "g", AppID: "h", ClusterID: "i"}
	var names []string
	for _, f := range propertiesTable(all.Append(nil)) {
		names = append(names, fmt.Sprintf("%s=%v", f.Name, f.Value))
	}
	want := "content_type=a content_encoding=b headers=[] delivery_mode=2 priority=3 correlation_id=c reply_to=d expiration=5 message_id=e " +
		"timestamp=1099511627776 type=f user_id=g app_id=h cluster_id=i"
	if got := strings.Join(names, " "); got != want {
		t.Fatalf("%s\nwant %s", got, want)
	}
	if t2 := propertiesTable([]byte{0xFF}); t2 != nil {
		t.Fatalf("invalid properties produced a table: %v", t2)
	}
}

// A session publishes the events that RabbitMQ 3.10.8 sent for the same operations.
func TestEvents(t *testing.T) {
	inBubble(t, func(t *testing.T, s *Session) {
		b := s.b
		if _, err := s.vhost.exchange(eventExchange); err == nil {
			t.Fatal("the event exchange exists before events are enabled")
		}
		for range 2 {
			if err := b.EnableEvents("/"); err != nil {
				t.Fatal(err)
			}
		}
		declareQueue(t, s, "events")
		bind(t, s, eventExchange, "events", "#")
		received(t, s, "events") // the binding itself
		u, err := b.Auth.Login(context.Background(), LoginAttempt{User: "guest", Password: "guest", Loopback: true})
		if err != nil {
			t.Fatal(err)
		}
		if _, err := b.Auth.Login(context.Background(),
			LoginAttempt{User: "guest", Password: "bad", Loopback: true}); err == nil {
			t.Fatal("a wrong password was accepted")
		}
		s2, err := b.OpenSession(SessionOptions{User: u, VHost: "/", Name: "a -> b", Close: func(*message.Error) {}})
		if err != nil {
			t.Fatal(err)
		}
		p := s2.NewPublisher(3, nil)
		declare(t, s2, "x", "topic", message.Table{{Name: "alternate-exchange", Value: "amq.fanout"}})
		for _, exclusive := range []bool{false, true} {
			m := &QueueDeclare{
				Queue: fmt.Sprint("q", exclusive), Exclusive: exclusive, Arguments: message.Table{
					{Name: "x-expires", Value: int32(5000)},
				},
			}
			if err := wait(func(reply func(error)) {
				s2.DeclareQueue(m, func(_ QueueInfo, err error) { reply(err) })
			}); err != nil {
				t.Fatal(err)
			}
		}
		bind(t, s2, "x", "qfalse", "a.b")
		c, err := s2.Consume("qfalse", queue.ConsumerOptions{Tag: "tag", Prefetch: 5, Sink: blockedSink{}})
		if err != nil {
			t.Fatal(err)
		}
		s2.Cancel(c)
		s2.Release(c)
		if err := wait(func(reply func(error)) {
			s2.DeleteQueue(&QueueDelete{Queue: "qfalse"}, func(_ int, err error) { reply(err) })
		}); err != nil {
			t.Fatal(err)
		}
		if err := wait(func(reply func(error)) {
			s2.DeleteExchange(&ExchangeDelete{Exchange: "x"}, reply)
		}); err != nil {
			t.Fatal(err)
		}
		p.Close()
		s2.Close()
		got := received(t, s, "events")
		want := "user.authentication.success user.authentication.failure connection.created channel.created exchange.created queue.created queue.created " +
			"binding.created consumer.created consumer.deleted binding.deleted queue.deleted exchange.deleted channel.closed queue.deleted connection.closed"
		if keysIn(got) != want {
			t.Fatalf("events\n%s, want\n%s", keysIn(got), want)
		}
		checkEvents(t, got)
		if err := b.EnableEvents("nowhere"); err == nil {
			t.Fatal("events were enabled for a missing virtual host")
		}
	})
}

func checkEvents(t *testing.T, got []systemMessage) {
	t.Helper()
	for i, want := range map[int]message.Table{
		4: {stringHeader("name", "x"), stringHeader("vhost", "/"), stringHeader("type", "topic"),
			boolHeader("durable", false), boolHeader("auto_delete", false), boolHeader("internal", false),
			{Name: "arguments", Value: message.Array{`{<<"alternate-exchange">>,longstr,<<"amq.fanout">>}`}}, stringHeader("policy", ""), stringHeader("user_who_performed_action", "guest")},
		6: {stringHeader("name", "qtrue"), stringHeader("vhost", "/"), boolHeader("durable", false),
			boolHeader("auto_delete", false), boolHeader("exclusive", true),
			stringHeader("owner_pid", "a -> b"), {Name: "arguments", Value: message.Array{`{<<"x-expires">>,signedint,5000}`}}, stringHeader("user_who_performed_action", "guest")},
		7: {stringHeader("source_name", "x"), stringHeader("source_kind", "exchange"), stringHeader("destination_name", "qfalse"), stringHeader("destination_kind", "queue"),
			stringHeader("routing_key", "a.b"), {Name: "arguments", Value: message.Array{}}, stringHeader("vhost", "/"), stringHeader("user_who_performed_action", "guest")},
		14: {stringHeader("name", "qtrue"), stringHeader("vhost", "/"), stringHeader("user_who_performed_action", internalUser)},
	} {
		h := slices.DeleteFunc(slices.Clone(got[i].props.Headers), func(f message.Field) bool { return f.Name == "timestamp_in_ms" })
		if len(h) != len(got[i].props.Headers)-1 || fmt.Sprint(h) != fmt.Sprint(want) {
			t.Errorf("%s:\n%v, want\n%v and the time", got[i].key, got[i].props.Headers, want)
		}
		if p := got[i].props; p.DeliveryMode != 2 || p.Timestamp == 0 {
			t.Errorf("%s: delivery-mode %d, timestamp %d", got[i].key, p.DeliveryMode, p.Timestamp)
		}
	}
}

func TestLogExchange(t *testing.T) {
	inBubble(t, func(t *testing.T, s *Session) {
		var passed bytes.Buffer
		h := NewLogExchange(slog.NewTextHandler(&passed, nil),
			func(w io.Writer) slog.Handler { return slog.NewTextHandler(w, nil) })
		log := slog.New(h).With("node", "n").WithGroup("g")
		log.Info("before")
		if err := s.b.PublishLog(h, "/"); err != nil {
			t.Fatal(err)
		}
		declareQueue(t, s, "lines")
		bind(t, s, logExchange, "lines", "*")
		log.Info("one", "k", "v")
		log.Warn("two")
		log.Error("three")
		log.Debug("not enabled")
		got := received(t, s, "lines")
		if keysIn(got) != "info warning error" {
			t.Fatalf("keys %q", keysIn(got))
		}
		for i, want := range []string{"level=INFO msg=one node=n g.k=v\n", "level=WARN msg=two node=n\n", "level=ERROR msg=three node=n\n"} {
			if !strings.HasSuffix(string(got[i].body), want) || got[i].props.ContentType != "text/plain" ||
				got[i].props.Timestamp == 0 {
				t.Errorf("%q %v, want %q", got[i].body, got[i].props, want)
			}
		}
		if n := strings.Count(passed.String(), "\n"); n != 4 {
			t.Fatalf("%d lines were passed on, want 4", n)
		}
		if err := s.b.PublishLog(h, "nowhere"); err == nil {
			t.Fatal("the log exchange was enabled for a missing virtual host")
		}
	})
}

// enqueue never blocks. Above the limit it drops messages and counts them.
func TestSystemMessagesAreBounded(t *testing.T) {
	inBubble(t, func(t *testing.T, s *Session) {
		n := &s.b.events.systemPublisher
		n.mu.Lock()
		n.bytes = maxSystemMessageBytes // as if publishing had fallen that far behind
		n.pending = []systemMessage{{vhost: "/", exchange: "amq.fanout"}}
		n.mu.Unlock()
		n.enqueue(systemMessage{vhost: "/", exchange: "amq.fanout", body: []byte("x")})
		if n.dropped != 1 || len(n.pending) != 1 {
			t.Fatalf("%d dropped, %d wait; want 1 and 1", n.dropped, len(n.pending))
		}
		n.mu.Lock()
		n.bytes = 0
		n.mu.Unlock()
		declareQueue(t, s, "q")
		bind(t, s, "amq.fanout", "q", "")
		n.enqueue(systemMessage{vhost: "/", exchange: "amq.fanout", body: []byte("x")})
		n.enqueue(systemMessage{vhost: "gone", exchange: "amq.fanout", body: []byte("x")})
		if got := received(t, s, "q"); len(got) != 2 || n.dropped != 0 {
			t.Fatalf("%d published, %d dropped; want 2 and none", len(got), n.dropped)
		}
	})
}
