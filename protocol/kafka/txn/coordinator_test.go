package txn

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/leveretmq/leveret/internal/quota"
	"github.com/leveretmq/leveret/internal/stream"
	"github.com/leveretmq/leveret/protocol/kafka/group"
)

// rig is a coordinator with its group stream and partitions.
type rig struct {
	*Coordinator
	t       *testing.T
	quotas  quota.Ledger
	mayPack bool

	mu     sync.Mutex // guards the fields below
	values [stream.NumSpaces]map[string][]byte
	// writes is how many more writes and markers succeed before the leadership is lost, or negative for all.
	writes  int
	events  stream.Events
	down    map[uint64]error
	markers map[uint64][]stream.Marker
	deposed bool // the group stream commits nothing, but partitions still accept markers
}

func withRig(t *testing.T, f func(*testing.T, *rig)) {
	synctest.Test(t, func(t *testing.T) {
		r := &rig{t: t, mayPack: true, down: map[uint64]error{}, markers: map[uint64][]stream.Marker{}}
		for i := range r.values {
			r.values[i] = map[string][]byte{}
		}
		r.failOver()
		defer func() { r.Coordinator.Close() }()
		f(t, r)
	})
}

func (r *rig) failOver() {
	if r.Coordinator != nil {
		r.Coordinator.Close()
	}
	r.writes, r.deposed = -1, false
	log := slog.New(slog.DiscardHandler)
	groups, err := group.Open(r.t.Context(), group.Options{Logger: log}, func(e stream.Events) (group.Store, error) {
		r.events = e
		return r, nil
	})
	r.expect(err, nil)
	r.Coordinator, err = Load(r.t.Context(), groups, Options{VHost: "/", Mark: r.markPartition,
		MaxTimeout: DefaultMaxTimeout, MixedCluster: func() bool { return !r.mayPack }, Quotas: &r.quotas, Logger: log})
	r.expect(err, nil)
	synctest.Wait()
}

func (r *rig) commit(f func()) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.writes == 0 {
		r.events.Ended(stream.ErrUnavailable)
		return stream.ErrUnavailable
	}
	r.writes--
	f()
	return nil
}

func (r *rig) SetValues(space stream.Space, values []stream.Value, done func(error)) {
	if r.deposed {
		return
	}
	done(r.commit(func() {
		for _, v := range values {
			if r.values[space][v.Key] = v.Data; len(v.Data) == 0 {
				delete(r.values[space], v.Key)
			}
		}
	}))
}

func (r *rig) Values(space stream.Space, done func([]stream.Value, error)) {
	var all []stream.Value
	for _, key := range slices.Sorted(maps.Keys(r.values[space])) {
		all = append(all, stream.Value{Key: key, Data: r.values[space][key]})
	}
	done(all, nil)
}

func (r *rig) Query(_ stream.Query, done func(stream.Answer, error)) {
	r.SetValues(0, nil, func(err error) { done(stream.Answer{}, err) })
}

func (r *rig) Close() {}

func (r *rig) markPartition(_ context.Context, id uint64, m stream.Marker) (refusal error) {
	err := r.commit(func() {
		if refusal = r.down[id]; refusal == nil {
			r.markers[id] = append(r.markers[id], m)
		}
	})
	return errors.Join(err, refusal)
}

// seen returns the initials of a partition's markers, without repetitions.
func (r *rig) seen(id uint64) (kinds string) {
	synctest.Wait()
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, m := range slices.Compact(slices.Clone(r.markers[id])) {
		kinds += string("BCA"[m.Kind])
	}
	return kinds
}

func (r *rig) expect(got, want any) {
	r.t.Helper()
	if fmt.Sprint(got) != fmt.Sprint(want) {
		r.t.Fatalf("got %v, want %v", got, want)
	}
}

func (r *rig) init(current Producer) Producer {
	r.t.Helper()
	p, err := r.Init(r.t.Context(), "tx", time.Minute, current)
	r.expect(err, nil)
	return p
}

var both = map[uint64]Partition{1: {1, "t", 0}, 2: {2, "t", 1}}

// begin opens a transaction with two partitions and the offset 7.
func (r *rig) begin(p Producer) error {
	if err := r.Add(r.t.Context(), "tx", p, both); err != nil {
		return err
	}
	return r.Stage(r.t.Context(), "tx", p, group.Identity{Group: "g", Generation: -1},
		[]group.Offset{{Stream: 9, Offset: 7}})
}

// offset returns the group's offset, and the number of staged ones.
func (r *rig) offset() string {
	synctest.Wait()
	offsets, unstable, err := r.groups.StableOffsets(r.t.Context(), "g")
	r.expect(err, nil)
	return fmt.Sprint(offsets[9].Offset, "+", len(unstable))
}

func (r *rig) sleep(d time.Duration) { time.Sleep(d) }

func (r *rig) pass(d time.Duration) {
	r.sleep(d)
	r.Expire()
	synctest.Wait()
}

func TestCrashAfterEveryWrite(t *testing.T) {
	for _, commit := range []bool{true, false} {
		for writes, crashed := 0, true; crashed; writes++ {
			withRig(t, func(t *testing.T, r *rig) {
				p := r.init(NoProducer)
				r.writes = writes
				err := r.begin(p)
				if err == nil {
					err = r.End(t.Context(), "tx", p, commit)
				}
				synctest.Wait()
				crashed = r.writes == 0
				r.failOver()
				r.pass(time.Minute)
				committed := r.byID["tx"].phase == Committed
				allowed, offset := []string{"", "A", "BA"}, "0+0"
				if committed {
					allowed, offset = []string{"BC"}, "7+0"
				}
				if committed != commit && (err == nil || !commit) || r.offset() != offset ||
					!slices.Contains(allowed, r.seen(1)) || !slices.Contains(allowed, r.seen(2)) {
					t.Errorf("commit=%t, after %d writes and the error %v: %v with the markers %q and %q and the offset %s",
						commit, writes, err, r.byID["tx"].phase, r.seen(1), r.seen(2), r.offset())
				}
				r.expect([]int{len(r.values[stream.SpaceTransactions]), r.partitions, len(r.Active())}, "[1 0 0]")
			})
		}
	}
}

func TestDeposedCoordinatorHasNoEffect(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		p := r.init(NoProducer)
		r.expect(r.begin(p), nil)
		r.deposed = true
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		r.expect(r.End(ctx, "tx", Producer{p.ID, 5}, true), context.DeadlineExceeded)
		r.expect(r.Add(ctx, "tx", p, map[uint64]Partition{3: {Stream: 3}}), context.DeadlineExceeded)
		r.pass(time.Minute)
		r.expect([]string{r.seen(1), r.seen(3)}, "[B ]")
	})
}

func TestEpochsFenceEarlierProducers(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		old := r.init(NoProducer)
		r.expect([]any{old.Epoch, r.End(t.Context(), "tx", old, true), r.begin(old)}, []any{0, ErrState, nil})
		p := r.init(NoProducer)
		r.failOver()
		_, err := r.Init(t.Context(), "tx", time.Minute, old)
		r.expect([]error{err, r.begin(old), r.End(t.Context(), "tx", old, true)},
			[]error{ErrFenced, ErrFenced, ErrFenced})
		r.expect([]any{r.seen(1), r.markers[1][1].Epoch, r.offset()}, "[BA 1 0+0]")

		r.expect(r.begin(p), nil)
		r.pass(time.Minute - time.Second)
		r.failOver() // does not restart the timeout
		r.expect([]any{r.offset(), r.groups.Delete(t.Context(), "g")}, []any{"0+1", group.ErrNotEmpty})
		r.pass(time.Second)
		r.expect([]any{r.seen(1), r.begin(p)}, []any{"BABA", ErrFenced})
		next := r.init(p) // no other instance has replaced it
		r.expect([]any{r.init(p), r.begin(next), r.Abort(t.Context(), "tx"), r.begin(next)},
			[]any{next, nil, nil, ErrFenced})
	})
}

func TestExhaustedEpochsGiveANewProducerID(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		r.init(NoProducer)
		r.byID["tx"].producer.Epoch = lastEpoch - 1
		last := r.init(NoProducer)
		r.expect(r.begin(last), nil)
		next := r.init(last)
		r.expect([]any{next.Epoch, next.ID == last.ID, r.init(last), r.seen(1)}, []any{0, false, next, "BA"})
	})
}

func TestCommitWaitsForAnUnavailablePartition(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		p := r.init(NoProducer)
		r.expect(r.begin(p), nil)
		r.down[2] = stream.ErrUnavailable
		r.expect(r.End(t.Context(), "tx", p, true), nil)
		r.pass(2 * time.Minute)
		_, err := r.Init(t.Context(), "tx", time.Minute, NoProducer)
		r.expect([]any{err, r.begin(p), r.Abort(t.Context(), "tx"), r.AbortHanging(t.Context(), 2, p.ID), r.seen(1),
			r.offset()},
			[]any{ErrBusy, ErrBusy, ErrState, ErrCoordinated, "BC", "0+1"})
		r.expect(r.commit(func() { r.down[2] = stream.ErrDeleted }), nil)
		r.pass(time.Second)
		r.expect([]any{r.offset(), r.End(t.Context(), "tx", p, true), r.End(t.Context(), "tx", p, false)},
			[]any{"7+0", nil, ErrState})
	})
}

func TestCommitKeepsALaterOffset(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		p := r.init(NoProducer)
		r.expect(r.begin(p), nil)
		r.expect(r.groups.Commit(t.Context(), group.Identity{Group: "g", Generation: -1},
			[]group.Offset{{Stream: 9, Offset: 8}}), nil)
		r.failOver()
		r.expect([]any{r.End(t.Context(), "tx", p, true), r.offset()}, "[<nil> 8+0]")
		r.expect([]any{r.begin(p), r.End(t.Context(), "tx", p, true), r.offset()}, "[<nil> <nil> 7+0]")
	})
}

func TestLimitsOfATransaction(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		_, err := r.Init(t.Context(), "tx", DefaultMaxTimeout+1, NoProducer)
		r.expect(err, ErrTimeout)
		p, many := r.init(NoProducer), map[uint64]Partition{}
		for id := range uint64(MaxPartitions + 1) {
			many[id] = Partition{Stream: id}
		}
		r.expect(r.Add(t.Context(), "tx", p, many), ErrOpenLimit)
	})
}
