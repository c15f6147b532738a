package queue

import (
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/leveretmq/leveret/internal/quota"
	"github.com/leveretmq/leveret/internal/testkit"
)

// sendOnce publishes a transient message for each sequence in one batch, and returns how many the queue has added.
func (f *fixture) sendOnce(all ...Sequence) uint64 {
	before := f.q.counters.Published
	f.settle(func(b *Batch) {
		for _, s := range all {
			b.PublishOnce(newMessage(fmt.Sprint(s.Number), false), s, []*Queue{f.q})
		}
	})
	return f.q.counters.Published - before
}

// Within the limits, a queue drops exactly the numbers that it has accepted or that are below a floor.
//
//tier:slow
func TestProducersMatchModel(t *testing.T) {
	for seed := range testkit.Seeds[uint64](0, 60, 9) {
		r, kind := rand.New(rand.NewPCG(seed, 17)), []string{"classic", "quorum", "stream"}[seed%3]
		f := newFixture(t, true, table("x-queue-type", kind))
		known, synced := map[Sequence]uint64{}, map[Sequence]uint64{} // the number 0 holds the floor
		for step := range uint64(300) {
			switch k := r.IntN(20); {
			case k < 14:
				batch, want := make([]Sequence, 1+r.IntN(4)), 0
				for i := range batch {
					epoch := Sequence{Producer: r.Uint64N(2), Epoch: r.Uint64N(maxProducerEpochs)}
					s := epoch
					if s.Number = 1 + 13*(step/10+r.Uint64N(12)); known[s] == 0 && s.Number >= known[epoch] {
						want++
					}
					known[s] = 1
					s.Floor = r.Uint64N(2) * r.Uint64N(s.Number+1)
					batch[i], known[epoch] = s, max(known[epoch], s.Floor)
				}
				equal(t, []any{seed, step, f.sendOnce(batch...)}, []any{seed, step, want})
				continue
			case k < 16:
				f.relocateAll()
			case kind == "stream":
				f.restart(false)
			case k == 16:
				f.q.Purge()
			case k == 17:
				f.moveWith(nil)
			default:
				f.log.crash()
				f.restart(false)
				known = synced
			}
			f.log.sync()
			synced = maps.Clone(known)
		}
		_, _, err := f.q.Delete(false, false)
		equal(t, []any{err, f.log.liveRefs(), f.q.opt.Memory.Quotas.Used(quota.MQTTResends, "/")}, "[<nil> 0 0]")
	}
}

func TestSequenceIsAsDurableAsItsMessage(t *testing.T) {
	f, s := newFixture(t, true, nil), Sequence{Number: math.MaxUint64}
	equal(t, f.sendOnce(s), 1)
	equal(t, f.log.appends, 1)
	original := f.log.end
	confirmAt := f.settle(func(b *Batch) { b.PublishOnce(newMessage("again", true), s, []*Queue{f.q}) })
	equal(t, []any{confirmAt >= original, f.q.Stats().Deduplicated}, "[true 1]")
	f.restart(false)
	equal(t, []any{len(f.drain()), f.sendOnce(s)}, "[1 0]")
}

func TestRefusedSequenceIsNotRemembered(t *testing.T) {
	for _, overflow := range []string{"reject-publish", "reject-publish-dlx"} {
		f := newFixture(t, true, table("x-max-length", 1, "x-overflow", overflow, "x-dead-letter-exchange", "dlx"))
		other, b := f.queue(2, true, nil), NewBatch()
		send := func() int {
			b.PublishOnce(newMessage("m", true), Sequence{Number: 1}, []*Queue{f.q, other})
			b.Commit(f.log)
			return len(b.Refused())
		}
		f.publish("full")
		equal(t, []any{send(), f.drain(), send(), send(), f.drain(), other.Stats().Ready}, "[1 [full] 0 0 [m] 1]")
	}
}

func TestSequenceOfDuplicateKeyIsRemembered(t *testing.T) {
	f := newFixture(t, true, table("x-message-deduplication", true))
	f.publishKeyed("first", "k")
	for _, want := range []string{"[first]", "[]"} {
		f.settle(func(b *Batch) { b.PublishOnce(keyedMessage("second", "k"), Sequence{Number: 1}, []*Queue{f.q}) })
		equal(t, f.drain(), want)
	}
}

func TestDirectDeliveryIsRemembered(t *testing.T) {
	f, all := newFixture(t, true, nil), []Sequence{{Number: 2}, {Number: 2}, {Number: 1}, {Number: 3}}
	_, sink := f.consume(ConsumerOptions{NoAck: true})
	sink.capacity = 2
	f.sendOnce(all[:2]...)
	f.sendOnce(all...)
	f.restart(false)
	equal(t, []any{sink.take(), f.sendOnce(all...), f.drain()}, "[[2 1] 0 [3*]]")
}

func TestTransientQueueHandsOverItsProducers(t *testing.T) {
	f, s := newFixture(t, false, nil), Sequence{Number: 1}
	equal(t, []any{f.sendOnce(s), f.drain(), f.sendOnce(s), f.log.liveRefs()}, "[1 [1] 0 0]")
	_, err := f.q.Persist(1)
	f.moveWith(nil)
	equal(t, []any{err, f.sendOnce(s)}, "[<nil> 0]")
}

func TestSplitBatchKeepsSequences(t *testing.T) {
	f := newFixture(t, true, nil)
	f.log = newMemoryLog()
	other, b := f.queue(2, true, nil), NewBatch()
	for _, n := range []uint64{1, 2, 1} {
		b.PublishOnce(newMessage("m", true), Sequence{Number: n}, []*Queue{f.q, other})
	}
	for _, part := range b.SplitByLog(f.log) {
		part.Commit(part.Log())
	}
	equal(t, []any{f.q.Stats().Ready, other.Stats().Ready}, "[2 2]")
}

func TestOldEpochsAreForgotten(t *testing.T) {
	for _, kind := range []string{"classic", "stream"} {
		f := newFixture(t, true, table("x-queue-type", kind))
		in := func(epoch uint64) Sequence { return Sequence{Epoch: epoch, Number: 1} }
		equal(t, f.sendOnce(in(9), in(8), in(7), in(6), in(9), in(5)), 5)
		f.sched.advance(producerLifetime - time.Hour)
		f.restart(false)
		equal(t, []any{f.sendOnce(in(9)), f.sendOnce(in(8))}, "[0 1]")
		f.sched.advance(2 * time.Hour)
		equal(t, []any{f.sendOnce(in(9)), f.sendOnce(in(5))}, "[0 1]")
		f.sched.advance(producerLifetime + time.Minute)
		equal(t, []any{f.q.aux == nil, f.q.opt.Memory.Quotas.Used(quota.MQTTResends, "/")}, "[true 0]")
		f.restart(false)
		equal(t, f.q.aux == nil, true)
	}
}

func TestFullNumberSetForgetsWithoutRaisingItsFloor(t *testing.T) {
	var s numberSet
	for i := range uint64(maxEpochWords + 1) {
		s.add(64*i+2, 1)
	}
	equal(t, []any{len(s.words) == maxEpochWords, s.has(1), s.has(2), s.has(66)}, "[true false false true]")
	s.add(1<<40, 1<<40)
	equal(t, cap(s.words), 1)
}

func TestProducersAreLimited(t *testing.T) {
	for _, limit := range []int{maxQueueProducerBytes, 20 << 10, 0} {
		f := newFixture(t, false, table("x-max-length", 1))
		if limit != maxQueueProducerBytes {
			f.q.opt.Memory.Quotas = newLedger(limit)
		}
		used := func() int64 { return f.q.opt.Memory.Quotas.Used(quota.MQTTResends, "/") }
		all := make([]Sequence, 1+max(limit, minQueueProducerBytes)/(epochOverhead+16))
		for i := range all {
			all[i] = Sequence{Producer: uint64(i), Number: 1}
		}
		equal(t, []any{f.sendOnce(all...), f.sendOnce(all[1]), f.sendOnce(all[0])}, []int{len(all), 0, 1})
		f.q.EndLeadership()
		f.sendOnce(Sequence{Number: 100})
		equal(t, used(), 0)
		_, _, err := f.q.Delete(false, false)
		equal(t, []any{err, used()}, "[<nil> 0]")
	}
}
