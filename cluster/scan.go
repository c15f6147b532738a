package cluster

import (
	"cmp"
	"slices"
)

// The background loops decide by the replicated queues and the state of the nodes. A visit to all
// queues is expensive, so the loops skip it while neither has changed.

// clusterView identifies the state of the nodes and of the replicated queues' definitions. It does not
// cover leaders.
type clusterView struct {
	definitions uint64 // see Node.definitionChanges
	forgotten   int
	peers       []peerView // sorted by ID
}

type peerView struct {
	id          uint64
	name        string
	up, suspect bool
	protocol    int
}

// view returns the current clusterView. Call it before the scan that it stands for, so that a change
// during the scan causes another one.
func (n *Node) view() clusterView {
	n.mu.Lock()
	defer n.mu.Unlock()
	v := clusterView{definitions: n.definitionChanges.Load(), forgotten: len(n.forgottenIDs)}
	for _, p := range n.peersByName {
		one := peerView{id: p.id, name: p.name, up: p.up, suspect: p.suspect, protocol: n.protocols[p.id]}
		v.peers = append(v.peers, one)
	}
	slices.SortFunc(v.peers, func(x, y peerView) int { return cmp.Compare(x.id, y.id) })
	return v
}

func (v clusterView) equal(o clusterView) bool {
	return v.definitions == o.definitions && v.forgotten == o.forgotten && slices.Equal(v.peers, o.peers)
}

// scanGate tells a loop when to visit all queues. With the zero value, a scan is due.
type scanGate struct {
	view    clusterView // at the last call of isDue
	settled bool        // the last scan has left nothing to do
	skips   int         // how many more calls of isDue may return false; negative means any number
}

// isDue reports whether the loop must scan now. It keeps returning true until the loop calls settle or
// settleFor.
func (g *scanGate) isDue(now clusterView) bool {
	g.settled = g.settled && g.skips != 0 && g.view.equal(now)
	g.view, g.skips = now, g.skips-1
	return !g.settled
}

// settle suspends the scans until the view changes.
func (g *scanGate) settle() { g.settleFor(-1) }

// settleFor is settle for a loop that also depends on leaders, which can change without a change of the
// view. It skips at most the given number of scans.
func (g *scanGate) settleFor(skips int) { g.settled, g.skips = true, skips }
