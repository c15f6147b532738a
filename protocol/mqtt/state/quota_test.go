package state

import (
	"errors"
	"strconv"
	"testing"

	"github.com/leveretmq/leveret/internal/quota"
)

func TestRetainedMessagesStayWithinTheShareOfTheirVHost(t *testing.T) {
	f := newFixture(t, Options{})
	ledger := f.b.Budgets.Quotas
	ledger.SetWatermark(64 << 10)
	f.check(f.retain("first", "old"))
	f.stats() // the index is loaded
	for i := range 1000 {
		if err := f.retain(strconv.Itoa(i), "m"); !errors.Is(err, ErrLimit) {
			f.check(err)
		}
	}
	used, limit := ledger.Used(quota.MQTTRetained, "/"), ledger.Limit(quota.MQTTRetained)
	if used > limit || used < limit*3/4 {
		t.Fatalf("%d of %d bytes are used", used, limit)
	}
	f.check(f.retain("first", "a longer payload"))
	f.reopen()
	f.stats()
	equal(t, "after a reload", []int64{ledger.Used(quota.MQTTRetained, "/")}, used)
	f.check(f.retain("first", ""))
	f.check(f.retain("next", "m"))
	f.Close()
	equal(t, "after Close", []int64{ledger.Used(quota.MQTTRetained, "/")}, 0)
}
