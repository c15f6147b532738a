package queue

import (
	"log/slog"
	"strconv"
	"strings"
	"testing"

	"github.com/leveretmq/leveret/internal/quota"
	"github.com/leveretmq/leveret/internal/stream"
)

// newLedger returns a ledger in which a single virtual host can use the given bytes of a kind that gets 1/16.
func newLedger(share int) *quota.Ledger {
	l := &quota.Ledger{}
	l.SetWatermark(int64(max(share, 1)) * 18)
	return l
}

func TestPassedOffsetsGiveWayAtTheNodeTotal(t *testing.T) {
	const room = 100
	f, ledger := newFilesFixture(t), newLedger(room*(offsetOverhead+4))
	var log strings.Builder
	f.q.opt.Memory.Quotas, f.q.opt.Retention.Logger = ledger, slog.New(slog.NewTextHandler(&log, nil))
	s := f.connect()
	s.append("", 1, 2, 3, 4)
	f.log.sync()
	for i := range 2 * room {
		s.StoreOffset(strconv.Itoa(1000+i), uint64(i%2))
	}
	s.StoreOffset("1000", 3)
	offsets := f.q.StoredOffsets()
	equal(t, []any{len(offsets), offsets["1000"]}, []any{room, 3})

	s.Leader.(stream.LocalLeader).DeleteBefore(2, func(uint64, error) {})
	f.log.sync()
	s.StoreOffset("late", 3)
	want := room/2 + 2 // a consumer that has processed offset 1 has missed nothing
	equal(t, []any{len(f.q.StoredOffsets()), ledger.Used(quota.StreamOffsets, "/")},
		[]any{want, want * (offsetOverhead + 4)})
	equal(t, []int{strings.Count(log.String(), "not stored"), strings.Count(log.String(), "dropped")}, []int{1, 1})
	f.q.EndLeadership()
	equal(t, ledger.Used(quota.StreamOffsets, "/"), 0)
	f.restartWith(false, "x-queue-type", "stream")
	equal(t, len(f.q.StoredOffsets()), want)
}

func TestDeletedStreamReturnsItsOffsets(t *testing.T) {
	f := newFilesFixture(t)
	f.connect().StoreOffset("name", 0)
	equal(t, f.used(quota.StreamOffsets), offsetOverhead+4)
	f.q.runPass(func(w *workspace) { f.q.delete(w) })
	equal(t, f.used(quota.StreamOffsets), 0)
}
