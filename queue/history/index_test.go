package history

import (
	"errors"
	"flag"
	"fmt"
	"log/slog"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/leveretmq/leveret/internal/stream"
	"github.com/leveretmq/leveret/internal/testkit/memfs"
	"github.com/leveretmq/leveret/persistence"
)

const streamID = 7

// testDirectory counts reads and writes, and can fail.
type testDirectory struct {
	persistence.IndexFiles
	reads  atomic.Int64
	writes atomic.Int64
	full   atomic.Bool
}

func (d *testDirectory) ReadAt(name string, b []byte, offset int64) error {
	d.reads.Add(1)
	return d.IndexFiles.ReadAt(name, b, offset)
}

func (d *testDirectory) Write(name string, data []byte) error {
	if d.full.Load() {
		return errors.New("no space left on device")
	}
	d.writes.Add(1)
	return d.IndexFiles.Write(name, data)
}

// node is a stream with its index.
type node struct {
	t      testing.TB
	dir    *testDirectory
	stores *stream.Stores
	store  *stream.Store
	index  *Index
}

// startNode opens the stream in one file system, and its index in another.
func startNode(t testing.TB, streams, index persistence.FS) *node {
	t.Helper()
	n := &node{t: t, dir: &testDirectory{IndexFiles: persistence.IndexFiles{FS: index}}}
	logger := slog.New(slog.DiscardHandler)
	dir, err := persistence.OpenStreams(streams, false, logger)
	if err != nil {
		t.Fatal(err)
	}
	n.stores = stream.NewStores(stream.Options{Directory: dir, Logger: logger,
		OnChange: func(id uint64, flushed stream.Page) { n.index.StreamChanged(id, flushed) }})
	n.index = NewIndex(n.dir, n.stores, logger)
	t.Cleanup(n.stop)
	if n.store, err = n.stores.Open(streamID, stream.Name{}, false); err != nil {
		t.Fatal(err)
	}
	n.index.Start()
	return n
}

func (n *node) stop() {
	n.index.Close()
	n.stores.Close()
}

// add appends, commits and flushes finished messages. The ID of each is prefix and its offset.
func (n *node) add(prefix string, count int, body []byte) {
	n.t.Helper()
	r := stream.Record{Offset: n.store.Status().End, Count: 1, Route: []byte{0, 0}, Body: body}
	for range count {
		o := Outcome{ID: prefix + strconv.FormatUint(r.Offset, 10)}
		r.Props = o.AppendProperties(r.Props[:0], []byte{0, 0})
		if err := n.store.Append(&r); err != nil {
			n.t.Fatal(err)
		}
		r.Offset++
	}
	n.store.Commit(r.Offset)
	if err := n.store.Flush(); err != nil {
		n.t.Fatal(err)
	}
}

// check searches for the ID of the message at offset.
func (n *node) check(prefix string, offset uint64, found bool, unindexed uint64) {
	n.t.Helper()
	id := fmt.Sprint(prefix, offset)
	r, err := n.index.Find(n.t.Context(), streamID, n.store, Query{Filter: Filter{ID: id}, Limit: 10})
	if err != nil || r.Unindexed != unindexed || (len(r.Matches) == 1 && r.Matches[0].Seq == offset+1) != found {
		n.t.Errorf("%s: got %+v, %v; want found=%t and %d unindexed", id, r, err, found, unindexed)
	}
}

// files returns the first file of each run once the background work is done.
func (n *node) files(want int) []string {
	n.t.Helper()
	synctest.Wait()
	names, err := n.dir.List()
	all := len(names)
	names = slices.DeleteFunc(names, func(name string) bool { return !strings.HasSuffix(name, idsSuffix) })
	if err != nil || len(names) != want || all != 2*want {
		n.t.Fatalf("the index files are %q, %v; want %d", names, err, want)
	}
	return names
}

// withTwoRuns runs f on a stream with two complete runs and ten more messages.
func withTwoRuns(t *testing.T, f func(t *testing.T, n *node, fs persistence.FS)) {
	synctest.Test(t, func(t *testing.T) {
		fs := persistence.OS(t.TempDir())
		n := startNode(t, fs, fs)
		n.store.SetLimits(stream.Limits{SegmentBytes: 1 << 20})
		n.add("a", 2*maxRunOffsets+10, nil)
		n.files(2) // without a search
		f(t, n, fs)
	})
}

func TestWalkSharesReadsBetweenIDs(t *testing.T) {
	withTwoRuns(t, func(t *testing.T, n *node, _ persistence.FS) {
		var ids []string
		for offset := range 1000 {
			ids = append(ids, fmt.Sprint("a", offset))
		}
		found, before := 0, n.dir.reads.Load()
		err := n.index.Walk(t.Context(), streamID, n.store, ids, 0, func(*Entry) bool { found++; return true })
		if reads := n.dir.reads.Load() - before; err != nil || found != len(ids) || reads > 20 {
			t.Errorf("found %d entries with %d reads, error %v", found, reads, err)
		}
	})
}

func TestFindAcrossRestart(t *testing.T) {
	withTwoRuns(t, func(t *testing.T, n *node, fs persistence.FS) {
		for range 2 {
			const run = maxRunOffsets
			for _, offset := range []uint64{0, run - 1, run, 2 * run, 2*run + 9} {
				n.check("a", offset, true, 0)
			}
			n.check("b", 0, false, 0)
			n.stop()
			n = startNode(t, fs, fs)
		}
		if n.files(2); n.dir.writes.Load() != 0 {
			t.Error("the restart rebuilt files")
		}
	})
}

//tier:slow
func TestLostFilesAreRebuilt(t *testing.T) {
	withTwoRuns(t, func(t *testing.T, n *node, fs persistence.FS) {
		names := n.files(2)
		header, _ := readHeader(n.dir, names[0])
		zeroed := append(header, make([]byte, 8*maxRunOffsets)...)
		if err := errors.Join(n.dir.Write(names[0], zeroed), n.dir.Remove(names[1])); err != nil {
			t.Fatal(err)
		}
		n.check("a", 5, true, 0)
		n.check("a", maxRunOffsets+5, true, 0)

		n.dir.full.Store(true)
		if err := n.dir.Remove(names[0]); err != nil {
			t.Fatal(err)
		}
		n.check("a", 5, false, maxRunOffsets)
		n.dir.full.Store(false)
		n.check("a", 5, true, 0)
		n.files(2)
	})
}

func TestIndexFollowsRetentionAndDeletion(t *testing.T) {
	withTwoRuns(t, func(t *testing.T, n *node, _ persistence.FS) {
		n.store.Trim(maxRunOffsets + 100)
		n.files(1)
		n.check("a", maxRunOffsets+99, false, 0)
		n.check("a", maxRunOffsets+100, true, 0)
		n.store.Delete()
		if n.files(0); len(n.index.streams) != 0 {
			t.Error("the index remembers a deleted stream")
		}
	})
}

func TestArchivedMessages(t *testing.T) {
	withTwoRuns(t, func(t *testing.T, n *node, _ persistence.FS) {
		n.store.SetFirst(0)
		n.store.Trim(2 * maxRunOffsets)
		names := n.files(2)
		_, err := n.index.Find(t.Context(), streamID, n.store, Query{Filter: Filter{ID: "a5"}, Limit: 1})
		if !errors.Is(err, stream.ErrUnavailable) { // this store has no archive to read the match from
			t.Errorf("got %v for an archived match", err)
		}
		if err := n.dir.Remove(names[0]); err != nil {
			t.Fatal(err)
		}
		n.check("a", 5, false, maxRunOffsets)
	})
}

// TestStaleFilesAreReplaced gives a node the index of other messages, as a forced recovery can.
//
//tier:slow
func TestStaleFilesAreReplaced(t *testing.T) {
	withTwoRuns(t, func(t *testing.T, old *node, index persistence.FS) {
		old.stop()
		streams := persistence.OS(t.TempDir())
		n := startNode(t, streams, memfs.New())
		n.add("b", maxRunOffsets+10, nil)
		n.stop()
		n = startNode(t, streams, index)
		n.check("b", 5, true, 0)
		n.files(1)

		n.stop()
		n.stores = stream.NewStores(stream.Options{}) // a node without the stream
		n.index = NewIndex(n.dir, n.stores, n.index.logger)
		n.index.Start()
		n.files(0)
	})
}

func TestFindReturnsNewestMatches(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fs := memfs.New()
		n := startNode(t, fs, fs)
		inMemory := stream.NewMemoryStore()
		for store, index := range map[*stream.Store]*Index{n.store: n.index,
			inMemory: NewMemoryIndex(inMemory, n.index.logger)} {
			for i := range uint64(8) {
				o := Outcome{ID: "7", Queue: fmt.Sprint("q", i%2)}
				err := store.Append(&stream.Record{Offset: i, Count: 1, Route: []byte{0, 0},
					Props: o.AppendProperties(nil, []byte{0, 0}), Body: fmt.Append(nil, i, " and more")})
				if err != nil {
					t.Fatal(err)
				}
			}
			store.Commit(7)
			for limit, want := range map[int]string{2: "[3 5] true", 3: "[1 3 5] false"} {
				query := Query{Filter: Filter{ID: "7", Queue: "q1"}, Limit: limit, Truncate: 1}
				r, err := index.Find(t.Context(), streamID, store, query)
				var bodies []string
				for _, m := range r.Matches {
					bodies = append(bodies, string(m.Body))
				}
				if got := fmt.Sprint(bodies, r.Truncated); got != want || err != nil {
					t.Errorf("limit %d: got %s, %v; want %s", limit, got, err, want)
				}
			}
		}
	})
}

func TestOtherStreamsAreNotIndexed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fs := memfs.New()
		n := startNode(t, fs, fs)
		err := n.store.Append(&stream.Record{Count: 1, Route: []byte{0, 0}, Props: []byte{0, 0}})
		n.store.Commit(1)
		if err = errors.Join(err, n.store.Flush()); err != nil {
			t.Fatal(err)
		}
		if n.files(0); len(n.index.streams) != 0 {
			t.Error("the index tracks a stream without outcomes")
		}
	})
}

var finished = flag.Int("finished", 1_000_000, "number of messages for BenchmarkFind")

// BenchmarkFind searches a stream of messages with 200-byte bodies, after a restart.
func BenchmarkFind(b *testing.B) {
	fs := persistence.OS(b.TempDir())
	n := startNode(b, fs, fs)
	for left := *finished; left > 0; left -= 50_000 {
		n.add("task-", min(left, 50_000), make([]byte, 200))
	}
	n.check("task-", 0, true, 0)
	n.stop()
	n = startNode(b, fs, fs)
	var times []time.Duration
	for offset := uint64(0); b.Loop(); offset = (offset + 7_654_321) % uint64(*finished) {
		started := time.Now()
		n.check("task-", offset, true, 0)
		times = append(times, time.Since(started))
	}
	b.ReportMetric(times[0].Seconds()*1000, "first-ms")
	b.ReportMetric(slices.Max(times[min(1, len(times)-1):]).Seconds()*1000, "max-ms")
}
