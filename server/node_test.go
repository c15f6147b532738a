package server

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/leveretmq/leveret/archive"
	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/clocks"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/stream"
	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/testkit/memfs"
	"github.com/leveretmq/leveret/persistence"
	"github.com/leveretmq/leveret/queue"
)

// node is a broker on the real log, with an in-memory file system and no network.
type node struct {
	stores      *stream.Stores
	archive     archive.Options
	t           *testing.T
	fs          *memfs.FS
	meta        *persistence.MemoryMeta
	log         *persistence.Log
	b           *broker.Broker
	incarnation uint64
	open        bool
	errors      *testkit.Log
	// throttled makes ThrottleMove return true regardless of the log's real state.
	throttled atomic.Bool
}

// throttledLog is a node's log, with throttling that the test can force.
type throttledLog struct {
	*logAdapter
	n *node
}

// ThrottleMove implements broker.Log.
func (l throttledLog) ThrottleMove(n int) bool {
	return l.n.throttled.Load() || l.logAdapter.ThrottleMove(n)
}

func newNode(t *testing.T) *node {
	n := &node{t: t, fs: memfs.New(), meta: persistence.NewMemoryMeta()}
	n.start()
	t.Cleanup(func() {
		if n.open { // the test has failed
			_ = n.stop()
		}
	})
	return n
}

// start opens the broker as Server.open does.
func (n *node) start() {
	n.t.Helper()
	n.incarnation++
	n.errors = new(testkit.Log)
	logger := slog.New(slog.NewTextHandler(n.errors, &slog.HandlerOptions{Level: slog.LevelError}))
	adapter := &logAdapter{}
	streams, err := persistence.OpenStreams(n.fs, false, slog.New(slog.DiscardHandler))
	if err != nil {
		n.t.Fatalf("open streams: %v", err)
	}
	n.stores = stream.NewStores(stream.Options{Directory: streams, Logger: slog.New(slog.DiscardHandler)})
	n.b, err = broker.Open(broker.Options{Log: throttledLog{adapter, n}, Streams: n.stores, Archive: n.archive,
		Meta: &metaAdapter{Meta: n.meta}, Clock: clocks.System{}, Rand: rand.Reader, Logger: logger})
	if err != nil {
		n.t.Fatalf("open broker: %v", err)
	}
	n.log, err = persistence.Open(persistence.Options{FS: n.fs, Owner: n.b.Recovery, Incarnation: n.incarnation,
		SegmentSize: 32 << 10, CacheBytes: 64 << 10,
		OnError: func(error) { n.b.Fail() }, Logger: logger})
	if err != nil {
		n.t.Fatalf("open log: %v", err)
	}
	adapter.Log = n.log
	n.open = true
	n.b.FinishRestore(n.log.CleanShutdown())
}

// stop closes the broker and the log. It returns the log's error if the log has failed.
func (n *node) stop() error {
	n.open = false
	n.b.Close()
	n.stores.Close()
	return n.log.Close()
}

// audit waits until the node is idle, and checks the log's reference counts against the contents of
// the queues.
func (n *node) audit(after string) {
	n.t.Helper()
	synctest.Wait()
	if n.log.Err() != nil || n.isPoweredOff() { // the counts of a failed log are meaningless
		return
	}
	if err := n.log.Audit(); err != nil {
		n.t.Fatalf("after %s: %v", after, err)
	}
	if text := n.errors.String(); text != "" {
		n.t.Fatalf("after %s: %s", after, text)
	}
}

// isPoweredOff reports whether the simulated power cut has happened. The log notices it only at its
// next write; until then the broker logs read errors.
func (n *node) isPoweredOff() bool {
	_, err := n.fs.OpenFile("format", false)
	return errors.Is(err, memfs.ErrPowerCut)
}

func (n *node) session() *broker.Session {
	n.t.Helper()
	u, err := n.b.Auth.Login(context.Background(), broker.LoginAttempt{User: "guest", Password: "guest", Loopback: true})
	if err != nil {
		n.t.Fatal(err)
	}
	s, err := n.b.OpenSession(broker.SessionOptions{User: u, VHost: "/"})
	if err != nil {
		n.t.Fatal(err)
	}
	return s
}

// discardReturns ignores returned (unroutable) messages.
type discardReturns struct{}

func (discardReturns) Return(message.Code, string, queue.Content) {}

// testMessage describes a message to publish.
type testMessage struct {
	exchange, key string
	persistent    bool
	expiration    string
	headers       message.Table
	size          int
}

func (n *node) publish(p *broker.Publisher, m testMessage) {
	n.t.Helper()
	x := message.Properties{Flags: message.FlagDeliveryMode, DeliveryMode: 1, Expiration: m.expiration,
		Headers: m.headers}
	if m.persistent {
		x.DeliveryMode = 2
	}
	if m.expiration != "" {
		x.Flags |= message.FlagExpiration
	}
	if m.headers != nil {
		x.Flags |= message.FlagHeaders
	}
	props := x.Append(nil)
	v, err := message.ScanProperties(props)
	if err != nil {
		n.t.Fatal(err)
	}
	route := message.AppendRoute(nil, m.exchange, m.key)
	pub := message.Publish{Route: route}
	pub.Exchange, pub.RoutingKey = message.SplitRoute(route)
	if err := p.Publish(&pub, props, &v, makeBody(m.size), nil); err != nil {
		n.t.Fatalf("publish to %q %q: %v", m.exchange, m.key, err)
	}
}

// makeBody returns a body that encodes its own size, so that isIntact can detect corruption.
func makeBody(size int) []byte {
	head := fmt.Appendf(nil, "%d:", size)
	return append(head, bytes.Repeat([]byte{byte(size)}, size)...)
}

func isIntact(b []byte) bool {
	var size int
	_, err := fmt.Sscanf(string(b[:min(len(b), 20)]), "%d:", &size)
	return err == nil && bytes.Equal(b, makeBody(size))
}

// testConsumer is a consumer, or a basic.get client, that accepts as many messages as it has credit
// for.
type testConsumer struct {
	t *testing.T
	c *queue.Consumer

	mu        sync.Mutex // guards the fields below
	credit    int
	last      uint64 // the ID of the last delivery accepted
	seen      int    // the number of deliveries accepted
	cancelled bool
}

func (k *testConsumer) take(ds []queue.Delivery) int {
	k.mu.Lock()
	defer k.mu.Unlock()
	n := min(k.credit, len(ds))
	for _, d := range ds[:n] {
		if !isIntact(d.Body) {
			k.t.Errorf("corrupt body: %.40q", d.Body)
		}
		k.last = d.ID
	}
	k.credit -= n
	k.seen += n
	return n
}

// Deliver implements queue.Sink.
func (k *testConsumer) Deliver(ds []queue.Delivery) int { return k.take(ds) }

// Cancelled implements queue.Sink.
func (k *testConsumer) Cancelled() {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.cancelled = true
}

// Admit implements queue.Sink.
func (k *testConsumer) Admit() bool { return true }

// addCredit adds credit and resumes delivery.
func (k *testConsumer) addCredit(n int) {
	k.mu.Lock()
	k.credit += n
	k.mu.Unlock()
	k.c.Resume()
}

func (k *testConsumer) state() (last uint64, seen int, ended bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.last, k.seen, k.cancelled
}
