package group

import (
	"strconv"
	"testing"

	"github.com/leveretmq/leveret/internal/quota"
	"github.com/leveretmq/leveret/internal/testkit"
)

func TestGroupsStayWithinTheShareOfTheirVHost(t *testing.T) {
	withRig(t, 0, func(t *testing.T, r *rig) {
		ledger := &quota.Ledger{}
		ledger.SetWatermark(8 << 20)
		r.opt.Quotas, r.opt.VHost = ledger, "a"
		commit := func(group string) error { return r.commitAs(Identity{Group: group, Generation: -1}, 1) }
		expect(t, "commit", commit("g"), nil)
		n := 0
		for commit(strconv.Itoa(n)) == nil {
			n++
		}
		limit := ledger.Limit(quota.KafkaOffsets)
		if used := ledger.Used(quota.KafkaOffsets, "a"); used > limit || used < limit*3/4 {
			t.Fatalf("%d groups use %d of %d bytes", n, used, limit)
		}
		expect(t, "existing offset", commit("0"), nil)
		testkit.Equal(t, "room for another virtual host", ledger.Admits(quota.KafkaOffsets, "b", limit/16), true)
		r.stabilize(r.consumer("member"))
		testkit.Equal(t, "members are counted", ledger.Used(quota.KafkaMembers, "a") > 0, true)

		ledger.Add(quota.KafkaOffsets, "b", limit/3)
		r.giveWay()
		testkit.Equal(t, "recent groups stay", len(r.groups) > n, true)
		r.pass(2 * Retention)
		r.giveWay()
		testkit.Equal(t, "excess", ledger.Excess(quota.KafkaOffsets, "a"), 0)
		testkit.Equal(t, "overdue groups within the share stay", len(r.groups) > n/2, true)
		r.Close()
		testkit.Equal(t, "after Close", ledger.Used(quota.KafkaOffsets, "a")+ledger.Used(quota.KafkaMembers, "a"), 0)
	})
}
