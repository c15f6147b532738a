package amqp

import (
	"bytes"
	"context"
	"errors"
	"runtime/debug"
	"sync"
	"testing"
	"time"

	"github.com/leveretmq/leveret/amqp/wire"
	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/testkit"
)

// fakeBackend accepts every login as an external user. It allows everything except writing to
// amq.fanout and publishing with a topic routing key other than q.
type fakeBackend struct {
	t           testing.TB
	nonBlocking bool
	clock       *testkit.ManualClock // nil means the wall clock
	delay       time.Duration        // how far clock advances during each request

	mu       sync.Mutex // guards the following fields
	requests int
	revoked  bool // refuse all writes
}

// install configures a broker to use b, unless b is nil.
func (b *fakeBackend) install(o *broker.Options) {
	if b == nil {
		return
	}
	if o.Auth = b; b.clock != nil {
		o.Clock = b.clock
	}
}

func (b *fakeBackend) Login(_ context.Context, a broker.LoginAttempt) (*broker.User, error) {
	return broker.NewExternalUser(a.User, nil, b), nil
}

func (b *fakeBackend) Authorize(_ context.Context, q broker.AccessRequest) error {
	if q.Kind == "" {
		return nil
	}
	if !b.nonBlocking && !bytes.Contains(debug.Stack(), []byte("parkDuring")) {
		b.t.Errorf("the backend received %+v on the reader goroutine", q)
	}
	b.mu.Lock()
	b.requests++
	revoked, looping := b.revoked, b.delay > 0 && b.requests > 20
	b.mu.Unlock()
	if b.delay > 0 && !looping {
		b.advance(b.delay)
	}
	if q.Permission == "write" && (revoked || q.Name == "amq.fanout" || q.Kind == "topic" && q.Key != "q") {
		return errors.New("refused")
	}
	return nil
}

func (b *fakeBackend) NonBlocking() bool                 { return b.nonBlocking }
func (*fakeBackend) ExpiresAt() time.Time                { return time.Time{} }
func (*fakeBackend) Renew(context.Context, string) error { return nil }
func (*fakeBackend) ClearCache()                         {}
func (*fakeBackend) Close()                              {}

func (b *fakeBackend) revoke() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.revoked = true
}

// takeRequestCount returns the number of authorization requests since the last call.
func (b *fakeBackend) takeRequestCount() (n int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	n, b.requests = b.requests, 0
	return n
}

// advance moves the clock in steps of a second.
func (b *fakeBackend) advance(d time.Duration) {
	for range d / time.Second {
		b.clock.Advance(time.Second)
	}
}

// publishOnFastPath sends a small message after another frame, which selects the fast path. It
// returns the reply code with which the channel is closed, or 0.
func publishOnFastPath(c *client, exchange, key string) uint16 {
	c.t.Helper()
	b := wire.AppendMethod(wire.AppendHeartbeat(nil), 1, &wire.BasicPublish{Exchange: exchange, RoutingKey: key})
	b = wire.AppendBody(wire.AppendHeader(b, 1, 1, []byte{0, 0}), 1, []byte{'x'}, 131072)
	c.write(wire.AppendMethod(b, 1, &wire.BasicQos{}))
	_, m, err := c.receive()
	if err != nil {
		c.t.Fatal(err)
	}
	if closed, ok := m.(*wire.ChannelClose); ok {
		c.send(1, &wire.ChannelCloseOk{})
		c.channel(1)
		return closed.ReplyCode
	}
	return 0
}

func TestFastPathAuthorizesEveryPublish(t *testing.T) {
	for _, nonBlocking := range []bool{false, true} {
		backend := &fakeBackend{t: t, nonBlocking: nonBlocking, clock: testkit.NewManualClock(time.Now())}
		c := dial(t, startServerWith(t, Options{}, backend.install)).open(0).channel(1)
		expect := func(exchange, key string, code message.Code) {
			t.Helper()
			if got := publishOnFastPath(c, exchange, key); got != uint16(code) {
				t.Errorf("nonBlocking=%v: publishing to %s with key %s ends with %d, want %d", nonBlocking, exchange, key, got, code)
			}
		}
		expect("amq.topic", "q", 0)
		expect("amq.topic", "other", message.AccessRefused)
		expect("amq.topic", "q", 0)
		expect("amq.fanout", "q", message.AccessRefused)
		expect("amq.direct", "q", 0)
		backend.revoke()
		backend.advance(3 * time.Second)
		expect("amq.direct", "q", message.AccessRefused)
	}
}

// TestSlowBackendIsAskedOnce uses responses that take longer than the cache's idle time, and longer
// than its lifetime.
func TestSlowBackendIsAskedOnce(t *testing.T) {
	for _, delay := range []time.Duration{3 * time.Second, 2 * time.Minute} {
		backend := &fakeBackend{t: t, clock: testkit.NewManualClock(time.Now()), delay: delay}
		c := dial(t, startServerWith(t, Options{}, backend.install)).open(0).channel(1)
		expect := func(method string, requests int) {
			t.Helper()
			if got := backend.takeRequestCount(); got != requests {
				t.Errorf("%s with %v per response makes %d requests, want %d", method, delay, got, requests)
			}
		}
		c.send(1, &wire.QueueDeclare{Arguments: message.Table{{Name: "x-dead-letter-exchange", Value: "amq.direct"}}})
		want[*wire.QueueDeclareOk](c)
		expect("queue.declare", 3)
		c.send(1, &wire.QueueBind{Exchange: "amq.topic", RoutingKey: "#"})
		want[*wire.QueueBindOk](c)
		expect("queue.bind", 3)
		if code := publishOnFastPath(c, "amq.topic", "q"); code != 0 {
			t.Errorf("basic.publish ends with %d", code)
		}
		expect("basic.publish", 2)
	}
}

// TestPublishStaysAuthorizedAfterCacheExpiry checks that a message stays authorized while its body
// arrives, and that the next message is checked again.
func TestPublishStaysAuthorizedAfterCacheExpiry(t *testing.T) {
	backend := &fakeBackend{t: t, clock: testkit.NewManualClock(time.Now())}
	c := dial(t, startServerWith(t, Options{}, backend.install)).open(0).channel(1).channel(2)
	publishOnFastPath(c, "amq.topic", "q")
	c.send(1, &wire.BasicPublish{Exchange: "amq.topic", RoutingKey: "q"})
	c.send(2, &wire.BasicQos{})
	want[*wire.BasicQosOk](c)
	backend.revoke()
	backend.advance(3 * time.Second)
	c.write(wire.AppendHeader(nil, 1, 0, []byte{0, 0}))
	c.send(1, &wire.BasicQos{})
	want[*wire.BasicQosOk](c)
	if code := publishOnFastPath(c, "amq.topic", "q"); code != uint16(message.AccessRefused) {
		t.Errorf("the next publish ends with %d, want 403", code)
	}
}
