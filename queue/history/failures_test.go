package history

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/stream"
	"github.com/leveretmq/leveret/internal/testkit/memfs"
	"github.com/leveretmq/leveret/persistence"
)

// addOutcomes appends, commits and flushes count entries.
func (n *node) addOutcomes(count int, props []byte, outcome func(offset uint64) Outcome) {
	n.t.Helper()
	r := stream.Record{Offset: n.store.Status().End, Count: 1, Route: []byte{0, 0}}
	for range count {
		o := outcome(r.Offset)
		r.Props = o.AppendProperties(r.Props[:0], props)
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

func (n *node) record(all ...Outcome) {
	first := n.store.Status().End
	n.addOutcomes(len(all), []byte{0, 0}, func(offset uint64) Outcome { return all[offset-first] })
}

// unresolved returns the Seq of all unresolved failures, page by page.
func (n *node) unresolved(f Filter) (seqs []uint64) {
	n.t.Helper()
	for q := (FailureQuery{Filter: f, Limit: 700}); ; {
		page, err := n.index.Failures(n.t.Context(), streamID, n.store, q)
		if err != nil || page.Unindexed > 0 {
			n.t.Fatalf("%d unindexed, %v", page.Unindexed, err)
		}
		for _, t := range page.Items {
			seqs = append(seqs, t.Seq)
		}
		if q.Before = page.NextBefore; q.Before == 0 {
			return seqs
		}
	}
}

func (n *node) summary(queue string) Summary {
	n.t.Helper()
	s, err := n.index.Summarize(n.t.Context(), streamID, n.store, queue, 10)
	if err != nil {
		n.t.Fatal(err)
	}
	return s
}

// The failures must be those of a plain map from each task to its latest entry, wherever the runs end, and whatever
// happens to the files.
func TestUnresolvedFailuresFollowTheLatestOutcome(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fs, random := memfs.New(), rand.New(rand.NewPCG(1, 2))
		n := startNode(t, fs, fs)
		n.store.SetLimits(stream.Limits{SegmentBytes: 1 << 20})
		failed := map[[2]string]uint64{}
		add := func(count int) {
			n.addOutcomes(count, []byte{0, 0}, func(offset uint64) Outcome {
				o := Outcome{Queue: []string{"a", "b"}[random.IntN(2)], ID: strconv.Itoa(random.IntN(60_000)),
					Result: Acked}
				if random.IntN(20) == 0 {
					o.Result = results[random.IntN(len(results))]
				}
				if task := [2]string{o.Queue, o.ID}; o.Failed() {
					failed[task] = offset + 1
				} else if o.Decides() {
					delete(failed, task)
				}
				return o
			})
		}
		check := func(when string) {
			t.Helper()
			var want []uint64
			inA := 0
			for task, seq := range failed {
				if seq > n.store.Status().Start {
					if want = append(want, seq); task[0] == "a" {
						inA++
					}
				}
			}
			slices.SortFunc(want, func(a, b uint64) int { return int(b) - int(a) })
			got, s := n.unresolved(Filter{}), n.summary("")
			if len(want) == 0 || !slices.Equal(got, want) || s.Total != len(want) || s.OfQueue("a") != inA {
				t.Fatalf("%s: listed %d, counted %d and %d in a; want %d and %d", when, len(got), s.Total, s.OfQueue("a"),
					len(want), inA)
			}
		}
		add(1000)
		check("within the first run")
		add(2*maxRunOffsets + 20_000)
		check("with two runs")
		first := span{0, maxRunOffsets}
		if err := n.dir.Write(failuresName(streamID, first), []byte("corrupt, but as long as the header")); err != nil {
			t.Fatal(err)
		}
		check("with a corrupt file")
		n.stop()
		err := errors.Join(n.dir.Remove(failuresName(streamID, first)),
			n.dir.Remove(failuresName(streamID, span{maxRunOffsets, 2 * maxRunOffsets})))
		if n = startNode(t, fs, fs); err != nil {
			t.Fatal(err)
		}
		n.files(2)
		check("with the files of the previous release")
		n.store.Trim(maxRunOffsets / 2)
		check("after retention")
	})
}

func TestFailureGroups(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fs := memfs.New()
		n := startNode(t, fs, fs)
		raised := func(queue, id, err string) Outcome {
			return Outcome{Queue: queue, ID: id, Result: Raised, Attempt: Attempt{Error: err}}
		}
		n.record(raised("q", "1", "KeyError('price')"), raised("q", "2", "ValueError('order 4711')"),
			raised("q", "3", "ValueError('order 12')\nmore"), raised("other", "4", "KeyError('price')"),
			Outcome{Queue: "q", ID: "5", Result: "expired"}, Outcome{Queue: "q", Result: "rejected"})
		s := n.summary("q")
		var got []string
		for _, g := range s.Groups {
			got = append(got, fmt.Sprint(g.Count, " ", g.Newest.Cause(), " ", g.Oldest.ID, "-", g.Newest.ID))
		}
		want := []string{"2 ValueError('order #') 2-3", "1 expired 5-5", "1 KeyError('price') 1-1"}
		if !slices.Equal(got, want) || s.Total != 4 || s.WithoutID != 1 || s.Other != 0 {
			t.Fatalf("got %q and %+v", got, s)
		}
		group, ok := ParseGroup(s.Groups[0].Newest.Group.String())
		if seqs := n.unresolved(Filter{Group: group}); !ok || !slices.Equal(seqs, []uint64{3, 2}) {
			t.Errorf("the largest group has %v", seqs)
		}
		if seqs := n.unresolved(Filter{ID: "2"}); !slices.Equal(seqs, []uint64{2}) {
			t.Errorf("task 2 has the failures %v", seqs)
		}
	})
}

func TestCause(t *testing.T) {
	for text, want := range map[string]string{
		"":                                   "rejected",
		"S3Error('no key a1b2-c3 in größe')": "S3Error('no key # in größe')",
		"amqp:internal-error: 3 of 7":        "amqp:internal-error: # of #",
		"\xff → 9":                           "\uFFFD → #",
	} {
		if got := (&Outcome{Result: "rejected", Attempt: Attempt{Error: text}}).Cause(); got != want {
			t.Errorf("%q: got %q, want %q", text, got, want)
		}
	}
}

func TestFindByKeyAndTrace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fs := memfs.New()
		n := startNode(t, fs, fs)
		const trace = "4bf92f3577b34da6a3ce929d0e0e4736"
		p := message.Properties{Flags: message.FlagHeaders,
			Headers: message.Table{{Name: "traceparent", Value: "00-" + trace + "-00f067aa0ba902b7-01"}}}
		n.addOutcomes(1, p.Append(nil), func(uint64) Outcome { return Outcome{ID: "a", Key: "4711", Result: Acked} })
		n.record(Outcome{Key: "4711", Result: Acked}, Outcome{ID: "4711", Key: "4711", Result: Acked})
		for range 2 {
			for term, want := range map[string]int{"a": 1, trace: 1, "4711": 3, "471": 0} {
				r, err := n.index.Find(t.Context(), streamID, n.store, Query{Filter: Filter{Term: term}, Limit: 10})
				if err != nil || len(r.Matches) != want {
					t.Errorf("%s: got %d matches, %v; want %d", term, len(r.Matches), err, want)
				}
			}
			n.add("b", maxRunOffsets/2+1, nil)
			n.add("b", maxRunOffsets/2, nil)
		}
	})
}

// A replay would run a task again if Walk missed its success.
func TestWalkRefusesAnIncompleteIndex(t *testing.T) {
	withTwoRuns(t, func(t *testing.T, n *node, _ persistence.FS) {
		var seqs []uint64
		walk := func() error {
			return n.index.Walk(t.Context(), streamID, n.store, []string{"a5", "a200000", "a1", "x"}, 2, func(e *Entry) bool {
				seqs = append(seqs, e.Seq)
				return true
			})
		}
		n.dir.full.Store(true)
		if err := n.dir.Remove(n.files(2)[1]); err != nil {
			t.Fatal(err)
		}
		for range 2 {
			if err := walk(); !errors.Is(err, ErrIndexing) || len(seqs) > 0 {
				t.Fatalf("got %v, %v without a file", seqs, err)
			}
		}
		n.dir.full.Store(false)
		if err := walk(); err != nil || !slices.Equal(seqs, []uint64{200_001, 6}) {
			t.Errorf("got %v, %v", seqs, err)
		}
	})
}

// BenchmarkFailures reads the first page and the groups of unresolved failures. Every tenth task fails. A replay has
// resolved all of them but the first thousand, so the page is at the far end of the stream.
func BenchmarkFailures(b *testing.B) {
	fs, total := persistence.OS(b.TempDir()), uint64(*finished)
	n := startNode(b, fs, fs)
	for left := *finished; left > 0; left -= 50_000 {
		n.addOutcomes(min(left, 50_000), []byte{0, 0}, func(offset uint64) Outcome {
			o := Outcome{Queue: "tasks", ID: fmt.Sprint("task-", offset), Key: fmt.Sprint(offset / 3), Result: Acked}
			if replayed := total / 11 * 10; offset >= replayed {
				o.ID = fmt.Sprint("task-", (offset-replayed+1000)*10)
			} else if offset%10 == 0 {
				o.Result = "rejected"
			}
			return o
		})
	}
	for n.summary("").Unindexed > 0 {
		time.Sleep(time.Second)
	}
	b.Run("page", func(b *testing.B) {
		for b.Loop() {
			page, err := n.index.Failures(b.Context(), streamID, n.store, FailureQuery{Limit: 100})
			if len(page.Items) != 100 {
				b.Fatal(len(page.Items), err)
			}
		}
	})
	b.Run("groups", func(b *testing.B) {
		for b.Loop() {
			n.summary("")
		}
	})
	b.Run("key", func(b *testing.B) {
		for b.Loop() {
			r, err := n.index.Find(b.Context(), streamID, n.store, Query{Filter: Filter{Term: "4711"}, Limit: 100})
			if len(r.Matches) != 3 {
				b.Fatal(len(r.Matches), err)
			}
		}
	})
}
