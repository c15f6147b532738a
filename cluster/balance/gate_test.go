package balance

import (
	"slices"
	"testing"
	"time"
)

// outage disturbs a node for ten seconds, and returns how long the gate stays closed afterwards. It
// advances now to the time at which the gate opens.
func outage(g *Gate, node uint64, now *time.Time) (wait time.Duration) {
	for range 10 {
		*now = now.Add(time.Second)
		g.Disturb(node, *now)
	}
	for ; !g.IsOpen(*now); wait += time.Second {
		*now = now.Add(time.Second)
	}
	return wait
}

func TestGateBacksOffForRepeatedTrouble(t *testing.T) {
	g, now := &Gate{Delay: 30 * time.Second}, time.Unix(0, 0)
	var waits []int
	for range 7 {
		waits = append(waits, int(outage(g, 1, &now).Seconds()))
	}
	now = now.Add(11 * time.Minute)
	waits = append(waits, int(outage(g, 1, &now).Seconds()))
	if want := []int{30, 60, 120, 240, 480, 960, 960, 30}; !slices.Equal(waits, want) {
		t.Errorf("the gate waited %v seconds, want %v", waits, want)
	}
}

func TestGateDoesNotBackOffForARollingRestart(t *testing.T) {
	g, now := &Gate{Delay: 30 * time.Second}, time.Unix(0, 0)
	for node := range uint64(5) {
		if wait := outage(g, node, &now); wait != g.Delay {
			t.Errorf("the gate waited %v after the restart of node %d, want %v", wait, node, g.Delay)
		}
	}
}
