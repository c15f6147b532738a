package queue

import "testing"

func TestSeenToleratesSmallGrowth(t *testing.T) {
	for seen, most := range map[int]int{0: 0, 1: 101, 501: 601, 1000: 1100, 5009: 5509} {
		s := Seen{seen, true}
		if s.Check(0) != nil || s.Check(most) != nil || s.Check(most+1) == nil {
			t.Errorf("%d seen messages do not cover exactly up to %d", seen, most)
		}
	}
	if err := (Seen{}).Check(1 << 30); err != nil {
		t.Error(err)
	}
}
