package txn

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/leveretmq/leveret/internal/quota"
	"github.com/leveretmq/leveret/internal/stream"
	"github.com/leveretmq/leveret/internal/testkit"
)

// finish commits an empty transaction with a new producer of an ID.
func (r *rig) finish(id string) Producer {
	r.t.Helper()
	p, err := r.Init(r.t.Context(), id, time.Minute, NoProducer)
	r.expect([]error{err, r.Add(r.t.Context(), id, p, nil), r.End(r.t.Context(), id, p, true)}, "[<nil> <nil> <nil>]")
	return p
}

// passInSteps lets the coordinator run for d.
func (r *rig) passInSteps(d time.Duration) {
	for range 50 {
		r.pass(d / 50)
	}
}

func everything(Description) bool { return true }

// TestPackingChangesNothing compares a coordinator that packs, and loses its leadership at any write, with a map.
func TestPackingChangesNothing(t *testing.T) {
	for seed := range uint64(testkit.Size(20, 3, 1)) {
		withRig(t, func(t *testing.T, r *rig) {
			random, want := rand.New(rand.NewPCG(seed, 0)), map[string]Description{}
			for range 25 {
				for range random.IntN(150) {
					n := random.IntN(1000)
					id := fmt.Sprint(n, strings.Repeat("é", n%7*40))
					timeout := time.Duration(1+random.IntN(2)) * time.Minute
					p, err := r.Init(t.Context(), id, timeout, NoProducer)
					if old, ok := want[id]; ok {
						r.expect(p, Producer{old.Producer.ID, old.Producer.Epoch + 1})
					}
					phase := []Phase{Empty, Committed, Aborted}[random.IntN(3)]
					if r.expect(err, nil); phase != Empty {
						r.expect(r.Add(t.Context(), id, p, nil), nil)
						r.expect(r.End(t.Context(), id, p, phase == Committed), nil)
					}
					want[id] = Description{ID: id, Producer: p, Phase: phase, Timeout: timeout, Since: time.Now()}
				}
				r.writes = random.IntN(30)
				r.pass(time.Duration(random.IntN(40)) * time.Minute)
				r.failOver()
				all, err := r.List(t.Context(), everything)
				r.expect([]any{err, len(all)}, []any{nil, len(want)})
				for _, d := range all {
					r.expect(d, want[d.ID])
				}
			}
			r.expect(len(r.pages) > 5, true)
			r.passInSteps(Retention + 3*expirySlack)
			r.expect([]any{len(r.values[stream.SpaceTransactions]), r.cost}, "[0 0]")
		})
	}
}

func TestPackedIDFencesAndContinues(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		old := r.init(NoProducer)
		r.expect(r.begin(old), nil)
		r.byID["tx"].number += uint64(Retention.Microseconds()) // as after a clock that was ahead
		p := r.init(NoProducer)
		r.passInSteps(time.Hour)
		r.failOver()
		_, err := r.Init(t.Context(), "tx", time.Minute, old)
		r.expect([]any{len(r.byID), err, r.begin(old), r.begin(p)}, []any{0, ErrFenced, ErrFenced, nil})
		r.expect([]any{r.seen(1), r.markers[1][2].Number > r.markers[1][1].Number}, "[BAB true]")

		r.pass(time.Minute) // the timeout
		r.passInSteps(time.Hour)
		r.expect([]any{len(r.byID), r.init(p)}, []any{0, Producer{p.ID, p.Epoch + 1}})
		r.passInSteps(time.Hour)
		r.expect([]any{r.AbortHanging(t.Context(), 3, p.ID), r.markers[3][0].Epoch}, []any{nil, p.Epoch + 1})
	})
}

func TestOldestIDsGiveWay(t *testing.T) {
	for _, mayPack := range []bool{true, false} {
		withRig(t, func(t *testing.T, r *rig) {
			r.mayPack = mayPack
			r.quotas.SetWatermark(256 << 10)
			limit := r.quotas.Limit(quota.TransactionalIDs)
			fenced, all := r.init(NoProducer), []Producer{}
			r.init(NoProducer)
			for i := range 8000 {
				all = append(all, r.finish(fmt.Sprint("sink-", i)))
				r.sleep(time.Second)
				r.expect(r.cost <= limit, true)
			}
			r.failOver()
			r.expect([]any{len(r.pages) > 0, r.quotas.Used(quota.TransactionalIDs, "/")}, []any{mayPack, r.cost})
			kept := 0
			for i, p := range all {
				if err := r.End(t.Context(), fmt.Sprint("sink-", i), p, true); err == nil {
					kept++
				} else if kept > 0 || err != ErrProducerID {
					t.Fatalf("ID %d after %d that are kept: %v", i, kept, err)
				}
			}
			r.expect([]bool{kept > 50, kept > 2000, kept < len(all)}, []bool{true, mayPack, true})
			_, err := r.Init(t.Context(), "tx", time.Minute, fenced)
			r.expect([]error{err, r.begin(fenced)}, []error{ErrFenced, ErrProducerID})

			r.quotas.Add(quota.TransactionalIDs, "other", limit/3) // without further requests here
			r.pass(time.Second)
			r.expect(r.cost <= limit*2/3 && r.cost > limit/3, true)

			r.passInSteps(Retention + 5*expirySlack)
			r.expect(len(r.values[stream.SpaceTransactions]), 0)
			r.init(fenced) // as after any expiry
		})
	}
}

func TestOpenTransactionsDoNotGiveWay(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		r.quotas.SetWatermark(256 << 10)
		first := r.init(NoProducer)
		r.expect(r.begin(first), nil)
		var err error
		for i := 0; err == nil && i < 1000; i++ {
			var p Producer
			if p, err = r.Init(t.Context(), fmt.Sprint(i), time.Minute, NoProducer); err == nil {
				err = r.Add(t.Context(), fmt.Sprint(i), p, both)
			}
		}
		r.expect([]error{err, r.End(t.Context(), "tx", first, true)}, []error{ErrOpenLimit, nil})
		r.pass(time.Minute)
		r.finish("later")
	})
}

// TestClockFarAheadExpiresLittle stores an ID that looks a month old, which is how a wrong clock sees a recent one.
func TestClockFarAheadExpiresLittle(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		r.finish("old")
		r.sleep(24 * time.Hour)
		p := r.finish("recent")
		r.sleep(30 * 24 * time.Hour)
		r.failOver()
		r.passInSteps(3 * time.Hour)
		r.expect(r.End(t.Context(), "recent", p, true), nil)
		r.passInSteps(5 * time.Hour)
		r.expect(r.End(t.Context(), "recent", p, true), ErrProducerID)
	})
}

func TestTimeoutRunsAfterAClockWasAhead(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		r.expect(r.begin(r.init(NoProducer)), nil)
		r.byID["tx"].since = time.Now().Add(Retention)
		r.save(r.byID["tx"].value())
		r.failOver()
		r.pass(time.Minute)
		r.expect(r.seen(1), "BA")
	})
}

func TestListKeepsActiveAndRecentIDs(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		r.expect(r.begin(r.init(NoProducer)), nil)
		var packed []packedID
		for i := range int64(2 * MaxListed) {
			packed = append(packed, packedID{id: fmt.Appendf(nil, "%06d", i), used: time.Now().Unix() + i})
		}
		r.pages = r.pages.merged(packed, 0)
		all, err := r.List(t.Context(), everything)
		r.expect([]any{err, len(all), all[0].ID, all[MaxListed].ID}, []any{nil, MaxListed + 1, MaxListed, "tx"})
		all, err = r.List(t.Context(), func(d Description) bool { return d.ID == "000007" })
		r.expect([]any{err, len(all)}, "[<nil> 1]")
	})
}

func FuzzPage(f *testing.F) {
	f.Add(pages{}.merged([]packedID{{id: []byte("a-1"), ahead: 1}, {id: []byte("a-2"), timeout: 5}}, 0)[0].data)
	f.Fuzz(func(t *testing.T, data []byte) {
		if pg, err := loadPage("a", data); err == nil {
			for p := range pg.all() {
				if p.used < pg.oldest || p.used > pg.newest || p.phase.IsActive() {
					t.Fatalf("%+v in %+v", p, pg)
				}
			}
		}
	})
}
