package server

import (
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/testkit/memfs"
	"github.com/leveretmq/leveret/queue"
)

// A batch is streamBatch messages of streamSize bytes. Four batches exceed what a stream keeps in
// the log before it archives them.
const (
	streamBatch = 40
	streamSize  = 40_000
)

// startReader starts a stream consumer at the offset stored for its tag, or at the first message.
func (n *node) startReader(s *broker.Session, name, tag string) *testConsumer {
	n.t.Helper()
	k := &testConsumer{t: n.t, credit: 1 << 30}
	c, err := s.Consume(name, queue.ConsumerOptions{Tag: tag, Prefetch: 60_000, Sink: k, Arguments: message.Table{
		{Name: "x-stream-offset", Value: "first"}, {Name: "x-stream-automatic-offset-tracking", Value: tag != ""}}})
	if err != nil {
		n.t.Fatal(err)
	}
	k.c = c
	c.Start()
	synctest.Wait()
	return k
}

// readAll returns the number of messages that a new reader receives.
func (n *node) readAll(s *broker.Session, name, tag string) int {
	n.t.Helper()
	k := n.startReader(s, name, tag)
	_, seen, _ := k.state()
	s.Release(k.c)
	return seen
}

// TestStreamSurvivesPowerCuts cuts the power at many points while a stream is written and archived.
// Every durable message must be recovered exactly once, and a reader must resume no later than its
// last acknowledged offset.
func TestStreamSurvivesPowerCuts(t *testing.T) {
	for cut := 10; cut < 400; cut += testkit.Size(13, 52, 130) {
		t.Run(fmt.Sprint("call ", cut), func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) { checkStreamAfterPowerCut(t, cut) })
		})
	}
}

// checkStreamAfterPowerCut cuts the power at the given file system call and checks recovery.
func checkStreamAfterPowerCut(t *testing.T, cut int) {
	const batches = 14
	n := newNode(t)
	s := n.session()
	n.declare(s, "s", message.Field{Name: "x-queue-type", Value: "stream"},
		message.Field{Name: "x-stream-max-segment-size-bytes", Value: int64(6 << 20)})
	time.Sleep(time.Second)
	firstCall := n.fs.Calls()
	n.fs.SetFault(func(call int, _, _ string) error {
		if call-firstCall == cut {
			return memfs.ErrPowerCut
		}
		return nil
	})
	p := s.NewPublisher(1, discardReturns{})
	published, durable, acked := 0, 0, uint64(0)
	k := n.startReader(s, "s", "tag")
	for range batches {
		for range streamBatch {
			n.publish(p, testMessage{key: "s", size: streamSize})
		}
		p.Flush()
		published += streamBatch
		time.Sleep(time.Second) // wait until everything is on disk
		if n.log.Err() != nil {
			break
		}
		durable = published
		b := queue.NewBatch()
		last, _, _ := k.state()
		b.Settle(k.c, acked+1, last)
		b.Commit(s.Log())
		acked = last
	}
	fs, meta := n.fs.Crash(rand.New(rand.NewPCG(uint64(cut), 11))), n.meta.Clone()
	_ = n.stop()
	n.fs, n.meta = fs, meta
	n.start()
	s = n.session()
	ready := n.ready(s, "s")
	if ready < durable || ready > published {
		t.Fatalf("cut at %d: %d messages, %d were durable, %d published", cut, ready, durable, published)
	}
	if got := n.readAll(s, "s", ""); got != ready {
		t.Fatalf("cut at %d: %d of %d messages can be read", cut, got, ready)
	}
	if got := n.readAll(s, "s", "tag"); got < ready-int(acked) ||
		durable == published && durable > 0 && got > ready-int(acked)+streamBatch {
		t.Fatalf("cut at %d: a reader that was at %d reads %d of %d", cut, acked, got, ready)
	}
	n.audit(fmt.Sprint("the cut at ", cut))
	if err := n.stop(); err != nil {
		t.Fatal(err)
	}
}

// TestStreamFiles checks that deleting a stream deletes its files, at the latest on the next startup,
// and that orphaned files without a tombstone are kept and logged.
func TestStreamFiles(t *testing.T) {
	dir := t.TempDir()
	log := new(testkit.Log)
	start := func() *Server {
		s, err := Start(t.Context(), Options{DataDir: dir, Logger: slog.New(slog.NewTextHandler(log, nil))})
		if err != nil {
			t.Fatal(err)
		}
		return s
	}
	files := func() []string {
		names, err := filepath.Glob(filepath.Join(dir, "stream", "*"))
		if err != nil {
			t.Fatal(err)
		}
		return names
	}
	s := start()
	fillStream(t, s, "gone")
	fillStream(t, s, "kept")
	awaitFiles(t, files, 2)
	ctx := context.Background()
	if err := s.Shutdown(ctx); err != nil {
		t.Fatal(err)
	}
	names := files()
	orphan := filepath.Join(dir, "stream", "00000000000000ff-0000000000000001.seg")
	b, err := os.ReadFile(names[0])
	if err == nil {
		err = os.WriteFile(orphan, b, 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
	s = start()
	if text := log.String(); !strings.Contains(text, "files of a stream that does not exist") ||
		!strings.Contains(text, "00000000000000ff-*.seg") {
		t.Errorf("the orphaned file was not logged: %s", text)
	}
	u, err := s.broker.Auth.Login(context.Background(),
		broker.LoginAttempt{User: "guest", Password: "guest", Loopback: true})
	if err != nil {
		t.Fatal(err)
	}
	session, err := s.broker.OpenSession(broker.SessionOptions{User: u, VHost: "/"})
	if err != nil {
		t.Fatal(err)
	}
	done := make(chan error, 1)
	session.DeleteQueue(&broker.QueueDelete{Queue: "gone"}, func(_ int, err error) { done <- err })
	if err := <-done; err != nil {
		t.Fatal(err)
	}
	session.Close()
	awaitFiles(t, files, 2)
	if err := s.Shutdown(ctx); err != nil {
		t.Fatal(err)
	}
	if got := files(); len(got) != 2 || got[0] != names[1] && got[1] != names[1] {
		t.Errorf("%v are left", got)
	}
	if err := os.WriteFile(names[0], b, 0o600); err != nil { // as if a crash had preceded its removal
		t.Fatal(err)
	}
	if err := start().Shutdown(ctx); err != nil {
		t.Fatal(err)
	}
	if got := files(); !slices.Equal(got, []string{names[1], orphan}) {
		t.Errorf("%v are left after a restart", got)
	}
}

// fillStream declares a stream and publishes enough to make it flush messages.
func fillStream(t *testing.T, s *Server, name string) {
	t.Helper()
	u, err := s.broker.Auth.Login(context.Background(),
		broker.LoginAttempt{User: "guest", Password: "guest", Loopback: true})
	if err != nil {
		t.Fatal(err)
	}
	session, err := s.broker.OpenSession(broker.SessionOptions{User: u, VHost: "/"})
	if err != nil {
		t.Fatal(err)
	}
	defer session.Close()
	done := make(chan error, 1)
	session.DeclareQueue(&broker.QueueDeclare{Queue: name, Durable: true,
		Arguments: message.Table{{Name: "x-queue-type", Value: "stream"}}},
		func(_ broker.QueueInfo, err error) { done <- err })
	if err := <-done; err != nil {
		t.Fatal(err)
	}
	n := &node{t: t}
	p := session.NewPublisher(1, discardReturns{})
	for range 4 * streamBatch {
		n.publish(p, testMessage{key: name, size: streamSize})
		p.Flush()
	}
}

// awaitFiles waits until files returns want names.
func awaitFiles(t *testing.T, files func() []string, want int) {
	t.Helper()
	testkit.Await(t, fmt.Sprint(want, " files"), files, func(got []string) bool { return len(got) == want })
}
