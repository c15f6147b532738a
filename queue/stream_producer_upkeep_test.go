package queue

import (
	"math/rand/v2"
	"runtime"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/leveretmq/leveret/internal/quota"
	"github.com/leveretmq/leveret/internal/stream"
	"github.com/leveretmq/leveret/internal/testkit"
)

// pass lets time pass in steps, so that the Ticks in between take place.
func (f *fixture) pass(d, step time.Duration) {
	for ; d > 0; d -= step {
		f.sched.advance(step)
	}
}

func (f *fixture) used(kind quota.Kind) int64 { return f.q.opt.Memory.Quotas.Used(kind, "/") }

// addPartition returns a stream of the same node that has no log, and keeps few messages.
func (f *fixture) addPartition(id uint64, vhost string) *testSession {
	a, err := ParseArguments(vhost, "q", table("x-queue-type", "stream", "x-max-length-bytes", 1000, segmentArgument, 1000))
	equal(f.t, err, nil)
	other := &fixture{t: f.t, q: New(Options{ID: id, VHost: vhost, Name: "q", Arguments: a, Clock: f.sched,
		Scheduler: f.sched, Memory: f.q.opt.Memory})}
	return other.connect()
}

// transact runs the first transaction of a producer.
func (s *testSession) transact(id int64, end stream.MarkerKind) (err error) {
	s.Mark(stream.Marker{ProducerID: id, Number: uint64(id), First: true}, func(result error) { err = result })
	if err == nil {
		err = s.send(id, 0, 0, true)
		s.mark(end, id, 0, uint64(id))
	}
	return err
}

func heapInUse() int64 {
	var m runtime.MemStats
	runtime.GC()
	runtime.GC() // empties the pools
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc)
}

// The job has 32 subtasks and a checkpoint every 10 s. Its node has 1 GiB for every 24 partitions.
//
//tier:norace
func TestProducerStateLevelsOffUnderFlink(t *testing.T) {
	f, partitions := newFilesFixture(t), make([]*testSession, testkit.Size(24, 2, 1))
	f.q.opt.Memory.Quotas.SetWatermark(1 << 30 * 4 / 10 / 24 * int64(len(partitions)))
	for i := range partitions {
		partitions[i] = f.addPartition(uint64(2+i), "/")
	}
	before, id, peak := heapInUse(), int64(0), int64(0)
	for hour := range testkit.Size(26, 3, 1) {
		for range 360 {
			for range 32 {
				id++
				for _, s := range partitions {
					if err := s.transact(id, stream.MarkCommit); err != nil {
						t.Fatal(err)
					}
				}
			}
			peak = max(peak, f.used(quota.Producers))
			f.sched.advance(10 * time.Second)
		}
		if heap, limit := heapInUse()-before, int64(len(partitions))*400<<10; max(heap, peak) > limit {
			t.Fatalf("after %d hours, the heap has %d bytes, and up to %d were counted", hour+1, heap, peak)
		}
	}
	f.pass(producerLifetime+5*time.Minute, time.Minute)
	t.Logf("%d producers took at most %d bytes; %d bytes remain", id, peak, heapInUse()-before)
	equal(t, []any{f.used(quota.Producers), len(f.sched.ticks)}, "[0 0]")
	runtime.KeepAlive(partitions)
}

func TestARareProducerContinuesWithoutARefusal(t *testing.T) {
	f := newFilesFixture(t)
	s := f.connect()
	equal(t, s.transact(1, stream.MarkCommit), nil)
	f.pass(time.Hour, time.Minute)
	equal(t, []error{s.mark(stream.MarkBegin, 1, 0, 2), s.send(1, 0, 1, true)}, "[<nil> <nil>]")
}

func TestIdleProducersAreSmallAndReleaseTheirMemory(t *testing.T) {
	const n = 30_000
	f := newFilesFixture(t)
	s, before := f.addPartition(2, "/"), heapInUse()
	for id := range int64(n) {
		s.produce(id, 0, 0, 1)
	}
	for _, limit := range []int64{500 * n, 20 * n} {
		if heap, used := heapInUse()-before, f.used(quota.Producers); used > limit || heap > used*5/4+200<<10 {
			t.Errorf("%d bytes are counted, and the heap has %d", used, heap)
		}
		f.pass(packAfter+2*time.Minute, time.Second)
	}
	s.local().Producers(func(all []stream.Producer, _ error) { equal(t, len(all), n) })
	for id := range int64(n) {
		equal(t, []string{s.produce(id, 0, 0, 1), s.produce(id, 0, 1, 1)}, []any{strconv.Itoa(int(id)) + "*", n + id})
	}
	f.pass(packAfter+2*time.Minute, time.Second)
	equal(t, f.used(quota.Producers) < 26*n, true)
	f.pass(producerLifetime+time.Hour, time.Minute)
	equal(t, []any{f.used(quota.Producers), heapInUse()-before < 200<<10, len(f.sched.ticks)}, "[0 true 0]")
	runtime.KeepAlive(s)
}

func TestNewProducersAreRefusedAtTheShareOfTheirVHost(t *testing.T) {
	const total = 100_000
	f := newFilesFixture(t)
	f.q.opt.Memory.Quotas.SetWatermark(8 * total)
	s, other, id := f.connect(), f.addPartition(2, "other"), int64(1)
	for ; id < 1000; id++ { // these give way
		equal(t, s.transact(id, stream.MarkCommit), nil)
	}
	first := s.produce(id, 0, 0, 1)
	for s.produce(id+1, 0, 0, 1) != stream.ErrProducerLimit.Error() {
		id++
	}
	equal(t, []any{id > 3000, f.used(quota.Producers) <= total, other.produce(1, 0, 0, 1)}, "[true true 0]")
	equal(t, []any{s.produce(1000, 0, 0, 1), s.produce(1000, 0, 1, 1)}, []any{first + "*", id})
	f.pass(producerLifetime+time.Hour, time.Minute)
	equal(t, s.produce(id+1, 0, 0, 1), id+1)
}

func TestAbortsHaveATotalAndExpireWhileIdle(t *testing.T) {
	f := newFilesFixture(t)
	f.q.opt.Memory.Quotas.SetWatermark(9 * 20 * abortCost)
	s, id := f.connect(), int64(1)
	for ; s.transact(id, stream.MarkAbort) == nil; id++ {
	}
	n := f.aborts()
	equal(t, []any{n > 1000, s.transact(id, stream.MarkAbort)}, []any{true, stream.ErrProducerLimit})
	equal(t, f.addPartition(2, "other").transact(1, stream.MarkAbort), nil)
	f.sched.advance(time.Hour)
	equal(t, f.restartStream().visible(), strings.Repeat("-", n))
	f.connect().deleteBefore(uint64(n))
	f.sched.advance(upkeepInterval)
	equal(t, f.used(quota.Aborts), 0)
}

// A node with 1 GiB keeps a week of a job that aborts 1% of ten transactions per second over 24 partitions.
// The test has a third of one partition.
func TestRetainedAbortsAreSmall(t *testing.T) {
	const n = 20_000
	f := newFilesFixture(t)
	f.q.opt.Memory.Quotas.SetWatermark(1 << 30 * 4 / 10 / 24 / 3)
	s := f.connect()
	for id := range int64(n) {
		if err := s.transact(id+1, stream.MarkAbort); err != nil {
			t.Fatalf("after %d aborts: %v", id, err)
		}
		if id%100 == 0 {
			f.sched.advance(1000 * time.Second)
		}
	}
	f.pass(3*upkeepInterval, upkeepInterval)
	used := f.used(quota.Aborts)
	equal(t, []any{used < 8*n, f.q.stream.store.Aborts(), strings.Trim(s.visible(), "-")}, []any{true, n, ""})
}

func TestPackedAbortsHideExactlyTheirBatches(t *testing.T) {
	for seed := range uint64(testkit.Size(30, 3, 2)) {
		f, random := newFilesFixture(t), rand.New(rand.NewPCG(seed, 0))
		s, start := f.connect(), 0
		var want []byte
		var open [9][]int // the offsets of each producer's transaction
		var sequences [9]int32
		var numbers [9]uint64
		end := func(id int, kind stream.MarkerKind) {
			equal(t, s.mark(kind, int64(id), 0, numbers[id]), nil)
			for _, offset := range open[id] {
				if kind == stream.MarkAbort {
					want[offset] = '-'
				}
			}
			open[id] = nil
		}
		for step := range 8000 {
			switch id, k := random.IntN(1+random.IntN(9)), random.IntN(1000); {
			case k < 500:
				if open[id] == nil {
					numbers[id] = uint64(step + 1)
					s.Mark(stream.Marker{ProducerID: int64(id), Number: numbers[id], Floor: f.floor()}, func(error) {})
				}
				if err := s.send(int64(id), 0, sequences[id], true); err != nil {
					equal(t, s.send(int64(id), 0, sequences[id], true), nil)
				}
				open[id], want = append(open[id], len(want)), append(want, byte('0'+id))
				sequences[id]++
			case k < 980 && open[id] != nil:
				end(id, stream.MarkCommit+stream.MarkerKind(k%2))
			case k == 998:
				s = f.restartStream()
			case k == 999 && seed%2 == 0:
				start += random.IntN(len(want) - start + 1)
				s.deleteBefore(uint64(start))
			case k >= 980 && seed%3 > 0:
				f.sched.advance(upkeepInterval)
			}
		}
		for id := range open {
			end(id, stream.MarkCommit)
		}
		f.pass(3*upkeepInterval, upkeepInterval)
		kept := string(want[start:])
		equal(t, []string{s.visible(), f.restartStream().visible()}, []string{kept, kept})
		f.connect().deleteBefore(uint64(len(want)))
		f.pass(2*upkeepInterval, upkeepInterval)
		equal(t, []any{f.used(quota.Aborts), f.q.stream.store.Aborts()}, "[0 0]")
	}
}

func (f *fixture) floor() uint64 {
	floor, _ := f.q.stream.table.get(forgottenKey)
	return floor
}

func TestAWrongClockNeitherKeepsNorExpiresProducers(t *testing.T) {
	const month = 30 * 24 * time.Hour
	f := newFilesFixture(t)
	f.connect().produce(1, 0, 0, 1)
	f.sched.now = f.sched.now.Add(month)
	s := f.restartStream()
	f.pass(restoreGrace-time.Minute, time.Minute)
	equal(t, []string{s.produce(1, 0, 0, 1), s.produce(2, 0, 0, 1)}, "[0* 1]")
	f.pass(2*packAfter, time.Minute)
	f.sched.now = f.sched.now.Add(-month)
	f.restartStream().produce(3, 0, 0, 1)
	for range 3 {
		f.pass(9*time.Hour, time.Minute)
		f.restartStream()
	}
	f.pass(time.Hour, time.Minute)
	equal(t, f.q.stream.table.producers == nil, true)
}

func TestAMixedClusterKeepsTheOldRecords(t *testing.T) {
	f := newFilesFixture(t)
	f.q.opt.MixedCluster = func() bool { return true }
	s := f.connect()
	equal(t, []any{s.transact(1, stream.MarkAbort), s.produce(2, 0, 0, 1)}, "[<nil> 1]")
	f.pass(producerLifetime-time.Hour, time.Minute)
	equal(t, []int{f.q.stream.table.producers.transactional, len(f.q.stream.table.producers.packs)}, "[1 0]")
	equal(t, f.q.stream.table.producers.packedAborts, 0)
	f.pass(2*time.Hour, time.Minute)
	equal(t, []any{f.used(quota.Producers), f.q.stream.table.byKey[forgottenKey] == nil}, "[0 true]")
}

func TestNamedPublishersAreKeptAsLongAsPossible(t *testing.T) {
	const n = 2 * keptNamed
	f := newFilesFixture(t)
	s := f.connect()
	for i := range n {
		s.append(strconv.Itoa(i), 1)
	}
	f.pass(2*namedLifetime, time.Hour)
	equal(t, len(f.q.Producers()), n) // the stream has their messages
	s.append("0", 2)
	s.deleteBefore(n + 1)
	s = f.restartStream()
	f.pass(2*time.Hour, time.Hour)
	equal(t, []any{len(f.q.Producers()), f.q.Producers()["0"]}, []any{keptNamed, 2})

	f.q.opt.Memory.Quotas.SetWatermark(9 * n * stateRecordCost)
	added := 0
	for ; s.local().(*streamSession).err == nil; added++ {
		s.append("new"+strconv.Itoa(added), 1)
	}
	equal(t, []any{added > keptNamed, len(f.q.Producers()), f.q.Producers()["0"]}, []any{true, added, 2})
	f.pass(producerLifetime, time.Hour)
	f.connect().append("last", 1)
	equal(t, f.q.Producers()["last"], 1)
}
