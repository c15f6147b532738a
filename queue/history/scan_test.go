package history

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/stream"
	"github.com/leveretmq/leveret/persistence"
	"github.com/leveretmq/leveret/queue"
)

// scanAll pages through a stream in which every entry matches, and checks that it sees each once, in order.
func scanAll(t *testing.T, store *stream.Store, limit int, each func()) (pages []uint64) {
	t.Helper()
	next := store.Status().End
	for q := (ScanQuery{}); ; {
		n := 0
		c, err := Scan(t.Context(), store, q, func(task *Task) bool {
			if task.Seq != next || task.ID != fmt.Sprint("a", next-1) {
				t.Fatalf("got %+v, want seq %d", task, next)
			}
			each()
			next, n = next-1, n+1
			return n != limit
		})
		if err != nil || n == 0 {
			t.Fatalf("a page has %d entries: %v", n, err)
		}
		if pages, q.Before = append(pages, c.Scanned), c.NextBefore; q.Before == 0 {
			return pages
		}
	}
}

//tier:slow
func TestScanBudgets(t *testing.T) {
	for name, c := range map[string]struct {
		large, small, limit int
		delay               time.Duration
		want                string
	}{
		"limit":   {small: 300, limit: 100, want: "[100 100 100]"},
		"entries": {small: maxScanEntries + 7, want: "[100000 7]"},
		"bytes":   {large: 66, small: 73, want: "[73 64 2]"}, // the first scan discards a window of large entries
		"time":    {small: 3, delay: 2 * maxScanTime, want: "[1 1 1]"},
	} {
		synctest.Test(t, func(t *testing.T) {
			fs := persistence.OS(t.TempDir())
			n := startNode(t, fs, fs)
			n.add("a", c.large, make([]byte, 1<<20))
			n.add("a", c.small, nil)
			if got := fmt.Sprint(scanAll(t, n.store, c.limit, func() { time.Sleep(c.delay) })); got != c.want {
				t.Errorf("%s: the pages have %s entries, want %s", name, got, c.want)
			}
		})
	}
}

func TestScanPeriod(t *testing.T) {
	const hour = 3_600_000
	store := stream.NewMemoryStore()
	// One entry is stored every hour. The third is from a fast clock, the fifth is late, and the last is no copy.
	for i, finished := range []int64{hour, 2 * hour, 3*hour + 9, 4 * hour, 2 * hour, 0} {
		r := stream.Record{Offset: uint64(i), Count: 1, Time: int64(i+1) * hour,
			Route: []byte{0, 0}, Props: []byte{0, 0}}
		if finished > 0 {
			r.Props = (&Outcome{FinishedAt: finished}).AppendProperties(nil, r.Props)
		}
		if err := store.Append(&r); err != nil {
			t.Fatal(err)
		}
	}
	store.Commit(6)
	for f, want := range map[Filter]string{
		{}:                  fmt.Sprint([]int{5, 4, 3, 2, 1}, Coverage{Scanned: 6, From: hour, To: 6 * hour}),
		{Since: 3*hour + 5}: fmt.Sprint([]int{4, 3}, Coverage{Scanned: 4, From: 3*hour + 5, To: 6 * hour}),
		{Until: 3 * hour}:   fmt.Sprint([]int{5, 2, 1}, Coverage{Scanned: 6, From: hour, To: 3 * hour}),
		{Since: 7 * hour}:   fmt.Sprint([]int{}, Coverage{}),
	} {
		var seqs []uint64
		c, err := Scan(t.Context(), store, ScanQuery{Filter: f}, func(task *Task) bool {
			seqs = append(seqs, task.Seq)
			return true
		})
		if got := fmt.Sprint(seqs, c); got != want || err != nil {
			t.Errorf("%+v: got %s, %v; want %s", f, got, err, want)
		}
	}
}

func TestListedNameWorksAsFilter(t *testing.T) {
	long := strings.Repeat("x", MaxNameBytes-1)
	for header, want := range map[string]string{"a\xffb": "a\uFFFDb", long + "ü": long, "": "key"} {
		props := message.AppendTable([]byte{message.FlagHeaders >> 8, 0}, message.Table{{Name: "task", Value: header}})
		c := queue.Content{Route: []byte("\x00\x03key"), Props: new(Outcome).AppendProperties(nil, props)}
		if _, ok := (&Filter{Name: want}).Match(&c); !ok || Name(&c, "") != want {
			t.Errorf("the name is %q, want %q", Name(&c, ""), want)
		}
	}
}

func TestTypeOfAConvertedBodyIsNoName(t *testing.T) {
	for typ, want := range map[string]string{"resize": "resize", "amqp-1.0": "key"} {
		p := message.Properties{Flags: message.FlagType, Type: typ}
		if got := Name(&queue.Content{Route: []byte("\x00\x03key"), Props: p.Append(nil)}, ""); got != want {
			t.Errorf("the name is %q, want %q", got, want)
		}
	}
}

func TestTotals(t *testing.T) {
	var totals Totals
	for i := range MaxNames + 2 {
		totals.Add(&Task{Name: fmt.Sprint(i), Outcome: Outcome{Result: "acked"}})
	}
	for i, result := range append(Results(), "unknown") {
		totals.Add(&Task{Name: "7", Outcome: Outcome{Result: result, Attempt: Attempt{DeliveredAt: 1},
			FinishedAt: 1 + 1<<i}})
	}
	want := Total{Name: "7", Count: 13, Failed: 6, Results: [...]int{2, 1, 1, 1, 1, 1, 1, 1, 1, 1, 1}, Timed: 6,
		ProcessingSum: 1 + 2 + 16 + 64 + 128 + 256, ProcessingMax: 256}
	if all := totals.ByName(); len(all) != MaxNames || *all[0] != want || totals.Other.Count != 2 {
		t.Errorf("got %d names, the first %+v, and the others %+v", len(all), all[0], totals.Other)
	}
}

// BenchmarkScan reads the first page and the first totals of a growing stream with 200-byte bodies, after a restart.
// It needs 3 GB of disk space.
func BenchmarkScan(b *testing.B) {
	fs := persistence.OS(b.TempDir())
	n := startNode(b, fs, fs)
	for _, entries := range []uint64{1_000_000, 10_000_000} {
		for n.store.Status().End < entries {
			n.add("task-", 50_000, make([]byte, 200))
		}
		n.stop()
		n = startNode(b, fs, fs)
		for _, limit := range []uint64{100, maxScanEntries} {
			b.Run(fmt.Sprintf("%d-of-%d", limit, entries), func(b *testing.B) {
				for b.Loop() {
					c, err := Scan(b.Context(), n.store, ScanQuery{},
						func(t *Task) bool { return t.Seq-1 > entries-limit })
					if err != nil || c.Scanned != limit {
						b.Fatal(c, err)
					}
				}
			})
		}
	}
}
