package broker

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/queue"
)

// memoryMeta is an in-memory metadata store that survives restarts of the broker.
type memoryMeta struct {
	mu sync.Mutex // guards kv
	kv map[string][]byte
}

func (m *memoryMeta) Load(visit func(key, value []byte) error) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, k := range slices.SortedFunc(maps.Keys(m.kv), func(a, b string) int {
		return bytes.Compare([]byte(a), []byte(b))
	}) {
		if err := visit([]byte(k), m.kv[k]); err != nil {
			return err
		}
	}
	return nil
}

func (m *memoryMeta) Commit(cs []meta.Change) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, c := range cs {
		if c.Value == nil {
			delete(m.kv, string(c.Key))
		} else {
			m.kv[string(c.Key)] = c.Value
		}
	}
	return nil
}

// clockStart is the time at which a manual clock starts.
var clockStart = time.UnixMilli(1_000_000_000_000)

// node is a broker together with a store that outlives it.
type node struct {
	*Broker
	t     *testing.T
	store *memoryMeta
	opt   Options
}

func newNode(t *testing.T, change ...func(*Options)) *node {
	t.Helper()
	n := &node{t: t, store: &memoryMeta{kv: map[string][]byte{}}}
	n.opt = Options{
		Meta: n.store, Clock: testkit.SystemClock{}, Rand: rand.Reader, Logger: slog.New(slog.DiscardHandler),
		NodeName: "leveret@test",
	}
	for _, f := range change {
		f(&n.opt)
	}
	n.open()
	t.Cleanup(func() { n.Close() }) // closes the broker of the last restart
	return n
}

func (n *node) open() {
	n.t.Helper()
	var err error
	if n.Broker, err = Open(n.opt); err != nil {
		n.t.Fatal(err)
	}
}

// restart closes the broker and opens a new one on the same store.
func (n *node) restart() {
	n.t.Helper()
	n.Close()
	n.open()
}

// user creates a user with all permissions in the given virtual hosts.
func (n *node) user(name string, vhosts ...string) {
	n.t.Helper()
	password := "secret"
	_, err := n.Users.Put(n.t.Context(), UserOptions{Name: name, Password: &password})
	n.must(err)
	for _, v := range vhosts {
		_, err := n.Users.PutPermission(n.t.Context(), meta.Permission{
			User: name, VHost: v, Configure: ".*", Write: ".*", Read: ".*",
		})
		n.must(err)
	}
}

func (n *node) vhost(name string) {
	n.t.Helper()
	_, err := n.VHosts.Put(n.t.Context(), VHostOptions{Name: name})
	n.must(err)
}

func (n *node) must(err error) {
	n.t.Helper()
	if err != nil {
		n.t.Fatal(err)
	}
}

// client is a session. closed receives the error with which the broker closes it.
type client struct {
	*Session
	t      *testing.T
	closed chan *message.Error
}

func (n *node) client(user, vhost string) *client {
	n.t.Helper()
	c, err := n.dial(user, vhost)
	n.must(err)
	return c
}

func (n *node) dial(user, vhost string) (*client, error) {
	n.t.Helper()
	password := "secret"
	if user == "guest" {
		password = "guest"
	}
	u, err := n.Auth.Login(context.Background(), LoginAttempt{User: user, Password: password, Loopback: true})
	if err != nil {
		return nil, err
	}
	c := &client{t: n.t, closed: make(chan *message.Error, 1)}
	c.Session, err = n.OpenSession(SessionOptions{
		User: u, VHost: vhost, Close: func(e *message.Error) { c.closed <- e },
	})
	return c, err
}

// closedWith checks the error with which the broker closed the session; "" means that it is still
// open.
func (c *client) closedWith(want string) {
	c.t.Helper()
	got := ""
	select {
	case e := <-c.closed:
		got = e.Error()
	default:
	}
	if got != want {
		c.t.Fatalf("closed with %q, want %q", got, want)
	}
}

func (c *client) declare(m QueueDeclare) error {
	return wait(func(reply func(error)) { c.DeclareQueue(&m, func(_ QueueInfo, err error) { reply(err) }) })
}

func (c *client) declareExchange(m ExchangeDeclare) error {
	return wait(func(reply func(error)) { c.DeclareExchange(&m, reply) })
}

func (c *client) bind(queue, exchange, key string) error {
	m := &QueueBind{Queue: queue, Exchange: exchange, RoutingKey: key}
	return wait(func(reply func(error)) { c.BindQueue(m, reply) })
}

// expectAMQPError checks the code and text of an AMQP error.
func expectAMQPError(t *testing.T, err error, code message.Code, text string) {
	t.Helper()
	var e *message.Error
	if !errors.As(err, &e) || e.Code != code || e.Text != text {
		t.Fatalf("got %v, want %d %s", err, code, text)
	}
}

// kindOf returns the kind of an *Error, or 0 for nil.
func kindOf(t *testing.T, err error) ErrorKind {
	t.Helper()
	var e *Error
	if err != nil && !errors.As(err, &e) {
		t.Fatalf("%v is not an *Error", err)
	}
	if e == nil {
		return 0
	}
	return e.Kind
}

// wait runs an asynchronous call and returns its reply.
func wait(call func(reply func(error))) error {
	done := make(chan error, 1)
	call(func(err error) { done <- err })
	return <-done
}

func declare(t *testing.T, s *Session, name, kind string, args message.Table) {
	t.Helper()
	m := &ExchangeDeclare{Exchange: name, Type: kind, Arguments: args}
	if err := wait(func(reply func(error)) { s.DeclareExchange(m, reply) }); err != nil {
		t.Fatal(err)
	}
}

func declareQueue(t *testing.T, s *Session, name string) {
	t.Helper()
	m := &QueueDeclare{Queue: name}
	if err := wait(func(reply func(error)) {
		s.DeclareQueue(m, func(_ QueueInfo, err error) { reply(err) })
	}); err != nil {
		t.Fatal(err)
	}
}

func bind(t *testing.T, s *Session, source, queue, key string) {
	t.Helper()
	m := &QueueBind{Exchange: source, Queue: queue, RoutingKey: key}
	if err := wait(func(reply func(error)) { s.BindQueue(m, reply) }); err != nil {
		t.Fatal(err)
	}
}

// publish publishes m as a channel does, with the exchange and key of its route.
func publish(t *testing.T, p *Publisher, m queue.Message) {
	t.Helper()
	view, err := message.ScanProperties(m.Props)
	if err != nil {
		t.Fatal(err)
	}
	exchange, key := message.SplitRoute(m.Route)
	pub := message.Publish{Exchange: exchange, RoutingKey: key, Route: m.Route}
	if err := p.Publish(&pub, m.Props, &view, m.Body, m.Shared); err != nil {
		t.Fatal(err)
	}
}

// readyCount counts the ready messages of a queue.
func readyCount(t *testing.T, s *Session, name string) int {
	t.Helper()
	q, err := s.Queue(name, Read)
	if err != nil {
		t.Fatal(err)
	}
	n, _, _ := q.Counts()
	return n
}

// noMeta is a metadata store that discards all changes.
type noMeta struct{}

func (noMeta) Load(func(key, value []byte) error) error { return nil }
func (noMeta) Commit([]meta.Change) error               { return nil }

// blockedSink is a consumer whose socket accepts no deliveries.
type blockedSink struct{}

func (blockedSink) Deliver([]queue.Delivery) int { return 0 }
func (blockedSink) Cancelled()                   {}
func (blockedSink) Admit() bool                  { return true }

// guestSession returns a session of the user guest on a new broker.
func guestSession(t *testing.T) *Session {
	t.Helper()
	return newNode(t).client("guest", "/").Session
}

// evidence returns a table from alternating names and values.
func evidence(kv ...any) (t message.Table) {
	for i := 0; i < len(kv); i += 2 {
		v := kv[i+1]
		if n, ok := v.(int); ok {
			v = int64(n)
		}
		t = append(t, message.Field{Name: kv[i].(string), Value: v})
	}
	return t
}
