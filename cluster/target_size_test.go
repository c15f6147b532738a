package cluster

import (
	"slices"
	"testing"
	"time"
)

func TestGrownSize(t *testing.T) {
	type ids = []uint64
	running := ids{0, 1, 2, 3, 4}
	for name, c := range map[string]struct {
		members, available ids
		target, want       int
	}{
		"an odd target":           {ids{0}, running, 3, 3},
		"an even target":          {ids{0}, running, 2, 2},
		"large enough":            {ids{0, 1, 2}, running, 2, 3},
		"even to odd":             {ids{0, 1}, ids{0, 1, 2}, 5, 3},
		"not odd to even":         {ids{0, 1, 2}, ids{0, 1, 2, 3}, 5, 3},
		"a member is not running": {ids{0, 7}, running, 3, 2},
	} {
		if got := grownSize(c.members, c.target, running, c.available); got != c.want {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}

// A run follows each trigger after TriggerInterval, and otherwise the last run after Interval.
func TestMembershipSchedule(t *testing.T) {
	s := membershipSchedule{opt: Reconciliation{Interval: 100 * time.Second, TriggerInterval: 10 * time.Second}}
	running, targets := []uint64{0}, map[uint64]int{}
	var runs []int
	for second := range 300 {
		switch second {
		case 120:
			running = []uint64{0, 1}
		case 140, 145: // a declaration, and then a policy
			targets = map[uint64]int{1: second}
		case 170: // a deletion is no trigger
			targets = map[uint64]int{}
		}
		if now := time.Unix(int64(second), 0); s.isDue(now, running, targets) {
			runs = append(runs, second)
			s.finishRun(now, second == 250)
		}
	}
	if want := []int{10, 110, 130, 150, 250, 260}; !slices.Equal(runs, want) {
		t.Errorf("reconciliation ran after %v seconds, want %v", runs, want)
	}
}
