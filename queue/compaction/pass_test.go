package compaction

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/leveretmq/leveret/internal/stream"
	"github.com/leveretmq/leveret/internal/stream/entries"
	"github.com/leveretmq/leveret/internal/stream/records"
	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/testkit/memfs"
	"github.com/leveretmq/leveret/queue"
)

// TestRandomHistories mixes all formats with aborts, purges, retention and restarts. The map is smaller than the keys.
//
//tier:slow
func TestRandomHistories(t *testing.T) {
	for seed := range uint64(testkit.Size(200, 20, 10)) {
		synctest.Test(t, func(t *testing.T) {
			t.Log("seed", seed)
			rng, original, r := rand.New(rand.NewPCG(seed, 0)), open(t, nil, 1<<30), open(t, nil, 4000)
			if seed%4 != 0 {
				r = open(t, memfs.New(), 4000)
			}
			var aborts []stream.Outcome
			for range 15 {
				for range 1 + rng.IntN(12) {
					time.Sleep(time.Duration(rng.IntN(3)) * time.Millisecond)
					b, first := randomBatch(rng), r.Status().End
					if end := max(original.add(b), r.add(b)); rng.IntN(8) == 0 {
						aborts = append(aborts,
							stream.Outcome{ProducerID: -1, State: stream.Aborted, First: first, End: end})
					}
				}
				end, purge := r.Status().End, rng.Uint64N(r.Progress().Cleaned+1)
				original.RestoreOutcomes(aborts, end)
				if testkit.Check(t, r.Flush()); r.fs != nil && rng.IntN(3) == 0 {
					r = open(t, r.fs.Crash(rng), 4000)
				}
				original.Trim(rng.Uint64N(end/8 + 1))
				r.RestoreOutcomes(aborts, end)
				r.Trim(original.Status().Start)
				r.ForgetAborts(purge)
				r.SetPurge(purge)
				synctest.Wait()
				r.node.maxSlots = 8 << rng.IntN(4)
				target := end - rng.Uint64N(min(end, 20))
				if r.compact(target); r.Progress().Cleaned < target {
					t.Fatalf("got %+v, want offset %d", r.Progress(), target)
				}
				got := r.verify(original)
				for i, m := range got {
					at, err := r.OffsetAtTime(t.Context(), m.time)
					if err != nil || at > m.offset || i > 0 && got[i-1].time < m.time && at <= got[i-1].offset {
						t.Fatalf("a search for the time of offset %d finds %d: %v", m.offset, at, err)
					}
					if m.isTombstone && m.key != "" && m.offset < purge {
						t.Fatalf("the tombstone at offset %d remains below %d", m.offset, purge)
					}
				}
			}
		})
	}
}

func set(key, value string) stream.Batch { return kafkaBatch(entries.None, update(key, value)) }

func TestOnlyCommittedMessagesSupersede(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := open(t, memfs.New(), 4000)
		r.SetOutcome(stream.Outcome{ProducerID: -1, State: stream.Open, First: 2})
		r.compact(r.add(set("a", "old"), set("a", "committed"), set("a", "open")))
		r.expectOffsets(1)
		r.SetOutcome(stream.Outcome{ProducerID: -1, State: stream.Aborted, First: 2, End: 3})
		r.SetOutcome(stream.Outcome{ProducerID: -1})
		r.compact(3)
		r.ForgetAborts(3)
		r.expectOffsets(1)
	})
}

func TestEmptyBodyIsNoTombstone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := open(t, nil, 4000)
		r.compact(r.add(set("a", ""), amqpMessage(update("b", "")), entriesBatch(1, update("c", ""), update("d", "-")),
			amqpMessage(update("e", "-")), set("f", "-"), set("", "-")))
		r.expectOffsets(0, 1, 2, 3, 4, 5, 6)
		r.SetPurge(7)
		r.compact(0)
		r.expectOffsets(0, 1, 2, 6)
	})
}

// TestFailureAtEveryFileOperation checks invariant 5, in a pass that also drops tombstones as a new replica's does.
//
//tier:slow
func TestFailureAtEveryFileOperation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		rng := rand.New(rand.NewPCG(1, 0))
		original, base := open(t, nil, 1<<30), open(t, memfs.New(), 2000)
		for range 25 {
			b := randomBatch(rng)
			original.add(b)
			base.add(b)
		}
		testkit.Check(t, base.Flush())
		end := base.Status().End
		finish := func(r *replica) {
			segments, _ := r.Layout()
			for i, g := range segments[1:] {
				if g.Start != segments[i].End {
					t.Fatalf("the segments are not consecutive: %+v", segments)
				}
			}
			r.verify(original)
			r.SetPurge(end)
			r.compact(end)
			names, _ := r.fs.ReadDir("stream")
			names = slices.DeleteFunc(names, func(name string) bool { return name == "reserve.compacting" })
			if got := r.verify(original); len(got) != len(table(got)) || len(names) != r.Status().Segments {
				t.Fatalf("%d messages remain for %d keys, in the files %v", len(got), len(table(got)), names)
			}
		}
		for _, fault := range []error{memfs.ErrPowerCut, syscall.ENOSPC} {
			for at, failed := 1, true; failed; at++ {
				r := open(t, base.fs.Crash(rng), 2000)
				failing := r.fs.Calls() + at
				r.fs.SetFault(func(call int, _, _ string) error {
					if call == failing {
						return fault
					}
					return nil
				})
				r.SetPurge(end)
				r.compact(end)
				failed = r.fs.Calls() >= failing
				r.fs.SetFault(nil)
				for range 3 {
					restarted := open(t, r.fs.Crash(rng), 2000)
					if got, promised := restarted.Progress().Cleaned, r.Progress().Cleaned; got < promised {
						t.Fatalf("operation %d: compacted below %d after a report of %d", at, got, promised)
					}
					finish(restarted)
				}
				if !errors.Is(fault, memfs.ErrPowerCut) {
					time.Sleep(retryInterval)
					finish(r)
				}
				r.Stores().Close()
			}
		}
	})
}

func TestCorruptChunkIsNotRewritten(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := open(t, memfs.New(), 1)
		r.add(set("a", "1"), set("a", "2"), set("a", "3"))
		testkit.Check(t, r.Flush())
		names, _ := r.fs.ReadDir("stream")
		file, err := r.fs.OpenFile("stream/"+names[0], false)
		testkit.Check(t, err)
		_, err = file.WriteAt([]byte("garbage"), 100)
		testkit.Check(t, errors.Join(err, file.Close()))
		if r.compact(3); !strings.Contains(r.Progress().Failure, names[0]) || r.node.Stats().Failures != 1 {
			t.Fatalf("got %+v, want a failure that names the file", r.Progress())
		}
		r.Trim(1)
		time.Sleep(retryInterval)
		r.compact(3)
		r.expectOffsets(2)
	})
}

// TestCatchUpFromChangingLeaders copies one batch at a time, from replicas that are compacted differently.
func TestCatchUpFromChangingLeaders(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		rng := rand.New(rand.NewPCG(2, 0))
		original, leader := open(t, nil, 1<<30), open(t, memfs.New(), 4000)
		for range 100 {
			time.Sleep(time.Millisecond)
			b := randomBatch(rng)
			original.add(b)
			leader.add(b)
		}
		end := leader.Status().End
		for round := range uint64(10) {
			leader.compact(end * (round + 1) / 10)
			follower := open(t, nil, 3000)
			for next := uint64(0); next < end; next = follower.Status().End {
				from := []*replica{original, leader}[rng.IntN(2)]
				for _, offset := range []uint64{max(next, 1) - 1, next} {
					page, err := from.ReadLocal(offset, new([]byte))
					testkit.Check(t, errors.Join(err, follower.AppendPage(page.Before(offset+1))))
				}
			}
			follower.verify(original)
		}
	})
}

func TestMergedSegmentsStillExpire(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := open(t, nil, 0)
		r.SetLimits(stream.Limits{SegmentBytes: 1 << 20, Compacted: true, MergeSpan: time.Hour})
		for i := range 6 {
			r.compact(r.add(set(fmt.Sprint(i), "")))
			time.Sleep(30 * time.Minute)
		}
		if start, _ := r.Expired(stream.Retention{MaxAge: 2 * time.Hour}.At(time.Now())); start != 2 {
			t.Fatalf("retention starts the stream at offset %d, want 2", start)
		}
	})
}

func TestSizeLimitRemovesOnlyAPartOfMergedSegments(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, limit := open(t, nil, 0), int64(8000)
		r.SetLimits((&queue.Settings{Compaction: &stream.CompactionPolicy{}, MaxLengthBytes: &limit}).StreamLimits())
		for i := 0; r.Status().Bytes <= limit; i++ {
			r.compact(r.add(set(fmt.Sprint(i), "")))
		}
		end := r.add(set("last", ""))
		if start, _ := r.Expired(stream.Retention{MaxBytes: &limit}.At(time.Now())); start == 0 || start > end/4 {
			t.Fatalf("retention removes %d of %d messages", start, end)
		}
	})
}

// The start offset of an unreplicated stream is durable only as far as its files are deleted.
func TestValueBelowTheStartDoesNotOutliveItsTombstone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := open(t, memfs.New(), 1000)
		r.compact(r.add(set("a", "old"), set("b", strings.Repeat("x", 600))))
		r.Trim(1)
		testkit.Check(t, r.Flush())
		r.compact(r.add(set("a", "-")))
		r = open(t, r.fs, 1000)
		r.SetPurge(3)
		r.compact(0)
		r.expectOffsets(1)
	})
}

func TestTimestampIsNoKey(t *testing.T) {
	const timestamp, long = 0x83, 0x81
	synctest.Test(t, func(t *testing.T) {
		r := open(t, nil, 1000)
		for i, typ := range []byte{timestamp, timestamp, long, long, long} {
			m := append([]byte("\x00\x53\x72\xc1\x17\x02\xa3\x0bx-kafka-key"), typ)
			m = append(binary.BigEndian.AppendUint64(m, uint64(5000+i%2)), "\x00\x53\x75\xa0\x01v"...)
			r.compact(r.add(stream.Batch{Format: stream.FormatEntries, Count: 1, Entries: 1,
				Data: append(binary.BigEndian.AppendUint32(nil, uint32(len(m))), m...)}))
		}
		r.expectOffsets(0, 1, 3, 4)
	})
}

// fill adds count updates that cycle through the given number of keys, and calls each after every batch.
func (r *replica) fill(count, keys int, value string, each func()) {
	batch := slices.Repeat([]records.Record{update("", value)}, 100)
	for i := 0; i < count; each() {
		for j := range batch {
			batch[j].Key = fmt.Append(batch[j].Key[:0], int64(i)*7919%int64(keys))
			i++
		}
		r.add(kafkaBatch(entries.None, batch...))
	}
}

//tier:slow
func TestSizeFollowsTheLiveData(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const keys, valueBytes = 10_000, 1000
		updates, segmentBytes := testkit.Size(1_000_000, 80_000, 80_000), testkit.Size(64<<20, 2<<20, 2<<20)
		r := open(t, memfs.New(), int64(segmentBytes))
		r.lead(stream.CompactionPolicy{DirtyPercent: 50})
		r.fill(updates, keys, strings.Repeat("v", valueBytes), func() {
			if time.Sleep(100 * time.Millisecond); r.Status().Bytes >= int64(3*keys*valueBytes+2*segmentBytes) {
				t.Fatalf("the stream has grown to %+v", r.Status())
			}
		})
	})
}

func TestManyKeysNeedSeveralPasses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		keys, r := testkit.Size(10_000_000, 30_000, 30_000), open(t, memfs.New(), 16<<20)
		r.node.maxSlots = testkit.Size(maxSlots, 1<<13, 1<<13)
		r.fill(keys+1000, keys, "", func() {})
		r.compact(r.Status().End)
		left := 0
		for next, buf := uint64(0), new([]byte); next < r.Status().End; {
			page, err := r.Read(next, buf)
			testkit.Check(t, err)
			for b := range page.Batches() {
				if next = b.End(); b.Format == stream.FormatKafka {
					left += records.Batch(b.Data).Count()
				}
			}
		}
		if passes := r.node.Stats().Passes; left != keys || passes < 5 {
			t.Fatalf("%d records remain for %d keys after %d passes", left, keys, passes)
		}
	})
}

func TestSparseBatchKeepsItsCodec(t *testing.T) {
	for codec := range entries.Zstd + 1 {
		r, value := open(t, nil, 1), strings.Repeat("v", 100_000)
		r.Compact(r.add(kafkaBatch(codec, update("a", "latest timestamp"), update("b", value), update("a", value))))
		r.node.pausedAt = time.Now()
		testkit.Check(t, r.node.runPass(r.Store))
		r.expectOffsets(1, 2)
		page, err := r.Read(0, new([]byte))
		testkit.Check(t, err)
		for b := range page.Batches() {
			if got := records.Batch(b.Data); got.Codec() != codec || got.MaxTimestamp() > b.Time-int64(len(value)) {
				t.Errorf("a batch with %v has %v and the timestamp %d", codec, got.Codec(), got.MaxTimestamp())
			}
		}
	}
}

func TestJumpBelowTheStartStaysSmall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := open(t, memfs.New(), 1000)
		j := stream.JumpFrom(r.add(set("a", "old")), time.Now())
		r.SetOutcome(stream.Outcome{State: stream.Jumped, First: j.First, End: j.End})
		r.add(stream.JumpBatch(j, 0), set("a", "new"), set("b", "new"))
		r.Trim(j.End + 1)
		testkit.Check(t, r.Flush())
		r.compact(j.End + 2)
		r.expectOffsets(j.End + 1)
		if p, size := r.Progress(), r.Status().Bytes; p.Cleaned != j.End+2 || size > 1000 {
			t.Errorf("the stream has %d bytes after %+v", size, p)
		}
	})
}
