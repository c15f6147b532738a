package group

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/leveretmq/leveret/internal/stream"
	"github.com/leveretmq/leveret/internal/testkit"
)

func TestMembersSurviveFailovers(t *testing.T) {
	withRig(t, time.Second, func(t *testing.T, r *rig) {
		a, b := r.consumer("a", "range", "sticky"), r.static("b")
		a.request.Host, a.request.Protocols[0].Metadata = "host", make([]byte, 3*stream.MaxValueBytes)
		failOver := func() {
			t.Helper()
			snapshot := func() string {
				d, err := r.Describe("g")
				return fmt.Sprint(d, err, r.memberBytes, r.storedMemberBytes, r.stream.size())
			}
			before := snapshot()
			r.failOver(time.Hour)
			testkit.Equal(t, "the group is unchanged", snapshot() == before, true)
		}
		r.stabilize(a, b)
		failOver()
		r.keepAlive(2*rebalance, a, b)
		expect(t, "commit", r.commitAs(a.id(), 1), nil)
		b.sync().expectDone(t, nil)
		testkit.Equal(t, "assignment", b.assignment, "b")

		joining := a.join()
		failOver()
		joining.expectDone(t, ErrNotCoordinator)
		expect(t, "heartbeat during the rebalance", r.heartbeat(b.id()), ErrRebalancing)
		expect(t, "commit during the rebalance", r.commitAs(b.id(), 2), nil)
		joining = a.join()
		b.join().expectDone(t, nil)
		joining.expectDone(t, nil)
		failOver()
		a.sync().expectDone(t, nil)
		b.sync().expectDone(t, nil)

		failOver()
		r.keepAlive(session, a)
		failOver()
		expect(t, "commit of an evicted member", r.commitAs(b.id(), 3), ErrUnknownMember)
		expect(t, "leave", r.Leave(a.id()), nil)
		failOver()
		testkit.Equal(t, "stored values", r.stream.size(), 2)
		testkit.Equal(t, "size of members", r.memberBytes+r.storedMemberBytes, 0)
	})
}

// A large group's writes can be split anywhere, so a coordinator starts from every prefix of the values.
func TestFailoverAfterEveryValue(t *testing.T) {
	withRig(t, time.Second, func(t *testing.T, r *rig) {
		large := func(c *consumer) *consumer {
			c.request.Protocols = subscription(strings.Repeat("t", 2*partBytes))
			return c
		}
		a, b, c, newB := large(r.consumer("a")), large(r.static("b")), large(r.consumer("c")), large(r.static("b"))
		r.stabilize(a, b)
		formed := len(r.stream.history)
		r.stabilize(c, a, b)
		newB.join().expectDone(t, nil)
		replaced := len(r.stream.history)
		expect(t, "leave", r.Leave(c.id()), nil)
		left := len(r.stream.history)
		r.stabilize(a, newB)

		history := r.stream.history
		for n := range len(history) + 1 {
			r.stream = &memoryStream{values: map[string][]byte{}, events: r.stream.events}
			r.stream.SetValues(stream.SpaceGroups, history[:n], func(error) {})
			r.failOver(0)
			d, _ := r.Describe("g")
			has := func(c *consumer) bool {
				return slices.ContainsFunc(d.Members, func(m Member) bool { return m.ID == c.result.MemberID })
			}
			if n >= formed && (!has(a) || has(b) == has(newB)) || n >= replaced && has(b) || n >= left && has(c) {
				t.Fatalf("after %d values, the members are a: %t, b: %t, new b: %t, c: %t", n, has(a), has(b), has(newB), has(c))
			}
			testkit.Equal(t, "stored values", r.stream.size(), len(r.groups)+3*len(d.Members))
			for _, m := range d.Members {
				if d.State == Stable {
					testkit.Equal(t, "assignment", string(m.Assignment), m.ClientID)
				}
				if d.State != CompletingRebalance {
					expect(t, "commit", r.commitAs(Identity{"g", m.ID, m.InstanceID, d.Generation}, 1), nil)
				}
			}
		}
	})
}

func TestMembershipResponsesWaitForTheStore(t *testing.T) {
	withRig(t, 0, func(t *testing.T, r *rig) {
		a := r.static("a")
		beat := func() call { return start(func() error { return r.heartbeat(a.id()) }) }
		lose := func(calls ...call) {
			t.Helper()
			for _, c := range calls {
				c.expectWaiting(t)
			}
			r.failOver(0)
			for _, c := range calls {
				c.expectDone(t, ErrNotCoordinator)
			}
			beat().expectDone(t, nil)
		}
		a.join().expectDone(t, nil)
		r.stream.pause()
		lose(a.sync())
		a.sync().expectDone(t, nil)
		r.stream.pause()
		lose(r.static("a").join(), beat())
		r.stream.pause()
		r.pass(2 * session)
		lose(beat(), a.join(), a.sync(), start(func() error { return r.commitAs(a.id(), 1) }))
	})
}

func TestGroupWithoutRoomContinuesInMemory(t *testing.T) {
	withRig(t, time.Second, func(t *testing.T, r *rig) {
		a, b := r.static("a"), r.consumer("b")
		r.stabilize(a, b)
		r.storedMemberBytes += maxStoredMemberBytes
		r.static("a").join().expectDone(t, nil)
		expect(t, "heartbeat", r.heartbeat(b.id()), nil)
		testkit.Equal(t, "stored values", r.stream.size(), 1)
		r.failOver(0)
		expect(t, "replaced member", r.heartbeat(a.id()), ErrUnknownMember)
		r.stabilize(r.static("a"), r.consumer("b"))
		r.failOver(0)
		r.expectState(Stable, 2)
	})
}

func TestStaticLeaderSkipsTheAssignment(t *testing.T) {
	withRig(t, time.Second, func(t *testing.T, r *rig) {
		r.stabilize(r.static("a"), r.static("b"))
		for name, want := range map[string]string{"a": "true true 2", "b": "false false 0"} {
			c := r.static(name)
			c.request.CanSkipAssignment = true
			c.join().expectDone(t, nil)
			testkit.Equal(t, name, fmt.Sprint(c.result.SkipAssignment, c.result.Leader == c.result.MemberID,
				len(c.result.Members)), want)
		}
		r.expectState(Stable, 2)
	})
}
