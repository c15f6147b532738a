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
	peerChanges uint64 // reveals a node that was down only between two views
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
	v := clusterView{definitions: n.definitionChanges.Load(), peerChanges: n.peerChanges,
		forgotten: len(n.forgottenIDs)}
	for _, p := range n.peersByName {
		one := peerView{id: p.id, name: p.name, up: p.up, suspect: p.suspect, protocol: n.protocols[p.id]}
		v.peers = append(v.peers, one)
	}
	slices.SortFunc(v.peers, func(x, y peerView) int { return cmp.Compare(x.id, y.id) })
	return v
}

func (v clusterView) equal(o clusterView) bool {
	return v.definitions == o.definitions && v.peerChanges == o.peerChanges && v.forgotten == o.forgotten &&
		slices.Equal(v.peers, o.peers)
}

// scanGate tells a loop when to visit all queues. With the zero value, a scan is due.
type scanGate struct {
	view      clusterView // at the last call of isDue
	suspended bool        // the last scan has left nothing to do
	skips     int         // how many more calls of isDue may return false; negative means any number
}

// isDue reports whether the loop must scan now. It keeps returning true until the loop calls suspend or
// suspendFor.
func (g *scanGate) isDue(now clusterView) bool {
	g.suspended = g.suspended && g.skips != 0 && g.view.equal(now)
	g.view, g.skips = now, g.skips-1
	return !g.suspended
}

// suspend stops the scans until the view changes.
func (g *scanGate) suspend() { g.suspendFor(-1) }

// suspendFor is suspend for a loop that also depends on leaders, which can change without a change of the
// view. It skips at most the given number of scans.
func (g *scanGate) suspendFor(skips int) { g.suspended, g.skips = true, skips }
