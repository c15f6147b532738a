package balance

import "time"

const (
	// relapseDelays is how long a node's trouble is remembered, as a multiple of Gate.Delay.
	relapseDelays = 20
	// maxDoublings limits the wait for a node that keeps failing to 32 times Gate.Delay.
	maxDoublings = 5
)

// Gate decides when a cluster has been stable for long enough to move leaders. It opens Delay after
// the last trouble of any node. The wait doubles each time that the same node has trouble again
// soon after the gate would have opened, so leaders do not keep returning to a node that keeps
// restarting or whose disk keeps stalling. A rolling restart, which affects each node once, causes
// no longer wait.
//
// A Gate is not safe for concurrent use.
type Gate struct {
	Delay time.Duration
	nodes map[uint64]trouble
}

// trouble is the recent history of one node.
type trouble struct {
	until     time.Time // the gate is closed before this time
	doublings int
}

// Disturb records that a node has trouble at the time now. The caller repeats the call for as long
// as the trouble lasts.
func (g *Gate) Disturb(node uint64, now time.Time) {
	t, known := g.nodes[node]
	switch calm := now.Sub(t.until); {
	case !known || calm/relapseDelays > g.Delay:
		t.doublings = 0
	case calm > 0:
		t.doublings = min(t.doublings+1, maxDoublings)
	}
	t.until = now.Add(g.Delay << t.doublings)
	if g.nodes == nil {
		g.nodes = map[uint64]trouble{}
	}
	g.nodes[node] = t
}

// IsOpen reports whether leaders may move at the time now.
func (g *Gate) IsOpen(now time.Time) bool {
	for _, t := range g.nodes {
		if now.Before(t.until) {
			return false
		}
	}
	return true
}
