package server

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"go.uber.org/goleak"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/testkit/memfs"
	"github.com/leveretmq/leveret/internal/trial"
	"github.com/leveretmq/leveret/persistence"
)

// startNode starts a node that is shut down when the test ends, if not before.
func startNode(t *testing.T, o Options) *Server {
	t.Helper()
	s, err := Start(t.Context(), o)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = s.Shutdown(context.Background()) }) // tests check the error themselves
	return s
}

// fillDataDir creates a durable queue with 100 messages in a data directory.
func fillDataDir(t *testing.T, dir string) {
	t.Helper()
	s := startNode(t, Options{DataDir: dir})
	n := &node{t: t, b: s.broker}
	c := n.session()
	done := make(chan error, 1)
	c.DeclareQueue(&broker.QueueDeclare{Queue: "q", Durable: true}, func(_ broker.QueueInfo, err error) { done <- err })
	if err := <-done; err != nil {
		t.Fatal(err)
	}
	p := c.NewPublisher(1, discardReturns{})
	for range 100 {
		n.publish(p, testMessage{key: "q", persistent: true, size: 1000})
	}
	p.Flush()
	p.Close()
	c.Close()
	if err := s.Shutdown(t.Context()); err != nil {
		t.Fatal(err)
	}
}

// flipBit flips one bit at the given offset of the first file that matches pattern.
func flipBit(t *testing.T, pattern string, at int64) {
	t.Helper()
	names, err := filepath.Glob(pattern)
	if err != nil || len(names) == 0 {
		t.Fatalf("no file %s, %v", pattern, err)
	}
	b, err := os.ReadFile(names[0])
	if err != nil {
		t.Fatal(err)
	}
	b[at] ^= 0x40
	if err := os.WriteFile(names[0], b, 0o600); err != nil {
		t.Fatal(err)
	}
}

// A failed Start returns the cause and leaks no goroutine, listener or lock.
func TestFailedStartupLeaksNothing(t *testing.T) {
	taken, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer taken.Close()
	for _, k := range []struct {
		name     string
		prepare  func(t *testing.T, o *Options)
		want     string
		recovers bool // the directory starts normally without the bad option
	}{
		{"compatibility", func(_ *testing.T, o *Options) { o.Compatibility = "2.0" },
			`compatibility "2.0": must be 3.10, 3.13 or 4.3`, true},
		{"address in use", func(_ *testing.T, o *Options) { o.AMQP = taken.Addr().String() },
			"address already in use", true},
		{"address of the API in use", func(_ *testing.T, o *Options) { o.HTTP = taken.Addr().String() },
			"address already in use", true},
		{"no address", func(_ *testing.T, o *Options) { o.AMQP = "nonsense" }, "missing port in address", true},
		{"directory is a file", func(t *testing.T, o *Options) {
			o.DataDir = filepath.Join(t.TempDir(), "file")
			if err := os.WriteFile(o.DataDir, nil, 0o600); err != nil {
				t.Fatal(err)
			}
		}, "not a directory", false},
		{"directory in use", func(t *testing.T, o *Options) { startNode(t, Options{DataDir: o.DataDir}) },
			"in use", false},
		{"metadata corrupt", func(t *testing.T, o *Options) {
			if err := os.WriteFile(filepath.Join(o.DataDir, "meta.db"), []byte(strings.Repeat("nonsense", 4096)),
				0o600); err != nil {
				t.Fatal(err)
			}
		}, "meta.db is corrupt: the file has no valid header; restore a backup", false},
		{"metadata missing", func(t *testing.T, o *Options) {
			if err := os.Remove(filepath.Join(o.DataDir, "meta.db")); err != nil {
				t.Fatal(err)
			}
		}, "meta.db is corrupt: the file is missing or empty", false},
		{"metadata empty", func(t *testing.T, o *Options) {
			if err := os.Truncate(filepath.Join(o.DataDir, "meta.db"), 0); err != nil {
				t.Fatal(err)
			}
		}, "meta.db is corrupt: the file is missing or empty", false},
		{"metadata truncated", func(t *testing.T, o *Options) {
			if err := os.Truncate(filepath.Join(o.DataDir, "meta.db"), 12_000); err != nil {
				t.Fatal(err)
			}
		}, "meta.db is corrupt: the file is truncated to 12000 of", false},
		{"log missing", func(t *testing.T, o *Options) {
			if err := os.RemoveAll(filepath.Join(o.DataDir, "log")); err != nil {
				t.Fatal(err)
			}
		}, "log is corrupt: the directory has no segment files", false},
		{"log corrupt", func(t *testing.T, o *Options) { flipBit(t, filepath.Join(o.DataDir, "log", "0*.seg"), 0) },
			"segment header is corrupt", false},
		{"definitions missing", func(_ *testing.T,
			o *Options) {
			o.Definitions = filepath.Join(o.DataDir, "none.json")
		}, "none.json", true},
	} {
		t.Run(k.name, func(t *testing.T) {
			o := Options{DataDir: t.TempDir()}
			fillDataDir(t, o.DataDir)
			dir := o.DataDir
			before := goleak.IgnoreCurrent()
			k.prepare(t, &o)
			if k.name == "directory in use" {
				before = goleak.IgnoreCurrent()
			}
			s, err := Start(t.Context(), o)
			if err == nil {
				_ = s.Shutdown(t.Context())
				t.Fatal("Start succeeded")
			}
			if !strings.Contains(err.Error(), k.want) {
				t.Errorf("%q, want %q in it", err, k.want)
			}
			if err := goleak.Find(before); err != nil {
				t.Error(err)
			}
			if k.recovers {
				startNode(t, Options{DataDir: dir})
			}
		})
	}
}

// A log without metadata is opened only with Salvage. Its records are kept and reported in the
// node's log.
func TestSalvageWithoutMetadata(t *testing.T) {
	dir := t.TempDir()
	fillDataDir(t, dir)
	if err := os.Remove(filepath.Join(dir, "meta.db")); err != nil {
		t.Fatal(err)
	}
	logged := new(testkit.Log)
	s := startNode(t, Options{DataDir: dir, Salvage: true, Logger: slog.New(slog.NewTextHandler(logged, nil))})
	if n := s.log.Stats().Orphans; n != 100 {
		t.Errorf("%d records are kept, want 100", n)
	}
	if users := s.broker.Users.List(); len(users) > 0 {
		t.Errorf("salvage created the users %v", users)
	}
	if text := logged.String(); !strings.Contains(text, "records=100") {
		t.Errorf("the orphaned records were not logged: %s", text)
	}
}

// The first write error fails the node: Err reports it, pending operations fail, and Shutdown
// returns.
func TestWriteErrorFailsTheNode(t *testing.T) {
	fs := memfs.New()
	s := startNode(t, Options{DataDir: t.TempDir(), Trial: trial.Options{FS: fs}})
	n := &node{t: t, b: s.broker}
	c := n.session()
	declared := make(chan error, 1)
	c.DeclareQueue(&broker.QueueDeclare{Queue: "q", Durable: true},
		func(_ broker.QueueInfo, err error) { declared <- err })
	if err := <-declared; err != nil {
		t.Fatal(err)
	}
	broken := errors.New("input/output error")
	fs.SetFault(func(_ int, op, _ string) error {
		if op == "write" || op == "sync" {
			return broken
		}
		return nil
	})
	deleted := make(chan error, 1)
	c.DeleteQueue(&broker.QueueDelete{Queue: "q"}, func(_ int, err error) { deleted <- err })
	wait := func(what string, ch <-chan error, want error) {
		t.Helper()
		if err := <-ch; err == nil || want != nil && !errors.Is(err, want) {
			t.Fatalf("%s: %v, want %v", what, err, want)
		}
	}
	wait("Err", s.Err(), broken)
	wait("the deletion that waits for the log", deleted, nil)
	ended := make(chan error, 1)
	go func() { ended <- s.Shutdown(context.Background()) }()
	wait("Shutdown", ended, broken)
	if err := s.Shutdown(t.Context()); !errors.Is(err, broken) {
		t.Fatalf("second Shutdown: %v, want the first call's error", err)
	}
}

// Each start has a new incarnation, which invalidates the transient messages that earlier ones
// spilled to the log.
func TestIncarnations(t *testing.T) {
	m := persistence.NewMemoryMeta()
	for want := uint64(1); want < 4; want++ {
		r, err := nextIncarnation(m, false)
		if err == nil {
			err = m.Commit(r.deferred)
		}
		if err != nil || r.incarnation != want {
			t.Fatalf("%d, %v; want %d", r.incarnation, err, want)
		}
	}
	err := (&metaAdapter{Meta: m}).Load(func(key, _ []byte) error {
		t.Errorf("Load passed the broker the key %q", key)
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	if err := m.Commit([]persistence.Change{{Key: []byte{incarnationKey}, Value: []byte("odd")}}); err != nil {
		t.Fatal(err)
	}
	if _, err := nextIncarnation(m, false); err == nil ||
		err.Error() != "metadata: incarnation counter: got 3 bytes, want 8" {
		t.Fatalf("corrupt incarnation: %v", err)
	}
	full := errors.New("disk full")
	m = persistence.NewMemoryMeta()
	m.SetFault(func([]persistence.Change) error { return full })
	if _, err := nextIncarnation(m, true); !errors.Is(err, full) {
		t.Fatalf("storing the incarnation on a full disk: %v", err)
	}
}

func TestNodesInOneProcessAreIndependent(t *testing.T) {
	a, b := startNode(t, Options{}), startNode(t, Options{})
	n, m := &node{t: t, b: a.broker}, &node{t: t, b: b.broker}
	done := make(chan error, 2)
	n.session().DeclareQueue(&broker.QueueDeclare{Queue: "q"}, func(_ broker.QueueInfo, err error) { done <- err })
	m.session().DeclareQueue(&broker.QueueDeclare{Queue: "q", Passive: true},
		func(_ broker.QueueInfo, err error) { done <- err })
	if err := <-done; err != nil {
		t.Fatal(err)
	}
	var e *message.Error
	if err := <-done; !errors.As(err, &e) || e.Code != message.NotFound {
		t.Fatalf("the other node's queue: %v, want 404", err)
	}
	if a.URL() == b.URL() {
		t.Fatal("both nodes have the same address")
	}
}
