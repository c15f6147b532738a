package cluster

import (
	"errors"
	"slices"
	"testing"
	"time"
)

// faults are the failures of nodes, links, disks and clocks.
var faults = []fault{ // read-only
	{name: "kill", do: func(f *faultRun) {
		n := f.randomNode()
		n.Kill()
		f.awaitAvailable(n)
		n.Start()
	}},
	{name: "kill-all", do: func(f *faultRun) { f.killAndStart(f.nodes...) }},
	{name: "restart", do: func(f *faultRun) { f.randomNode().Restart() }},
	{name: "freeze", do: func(f *faultRun) {
		n := f.randomNode()
		n.Freeze()
		defer n.Thaw()
		f.awaitAvailable(n)
		f.holdFault(15)
	}},
	{name: "frozen-successor", do: func(f *faultRun) { // a stopping leader may hand over to the frozen node
		// The restarted node has no connection to the frozen node, and may become the leader.
		defer f.allowRequeueSince(time.Now())
		n := f.randomNode()
		other := f.randomNodeExcept(n)
		other.Freeze()
		defer other.Thaw()
		n.Restart()
		f.awaitAvailable(other)
	}},
	{name: "partition", do: func(f *faultRun) {
		n := f.randomNode()
		n.Partition()
		defer n.Heal()
		f.awaitAvailable(n)
		f.holdFault(30)
	}},
	{name: "one-way", do: func(f *faultRun) {
		n, outgoing := f.randomNode(), f.random.IntN(2) == 0
		f.note("drop outgoing packets (else incoming): %v", outgoing)
		for _, other := range f.nodes {
			if outgoing {
				defer n.dropPacketsTo(other)()
			} else {
				defer other.dropPacketsTo(n)()
			}
		}
		f.awaitAvailable(n)
		f.holdFault(30)
	}},
	{name: "partial", do: func(f *faultRun) { // two nodes cannot reach each other, and both reach the rest
		n := f.randomNode()
		other := f.randomNodeExcept(n)
		defer n.dropPacketsTo(other)()
		defer other.dropPacketsTo(n)()
		f.awaitAvailable(n, other)
		f.holdFault(15)
	}},
	{name: "slow-link", connected: true, do: func(f *faultRun) {
		n, rate := f.randomNode(), []int{20, 50, 100}[f.random.IntN(3)]
		f.note("receives at most %d Mbit/s", rate)
		defer n.LimitBandwidth(rate)()
		f.awaitAvailable(n)
		f.holdFault(20)
	}},
	{name: "slow-disk", connected: true, do: func(f *faultRun) {
		n := f.randomNode()
		defer f.delaySyncs(n, time.Duration(50+f.random.IntN(950))*time.Millisecond)()
		f.awaitAvailable(n)
		f.holdFault(10)
	}},
	{name: "stalled-disk", do: func(f *faultRun) {
		n := f.randomNode()
		defer f.delaySyncs(n, 10*time.Minute)()
		f.awaitAvailable(n)
		f.holdFault(15)
	}},
	{name: "slow-voter", do: (*faultRun).electWithSlowVoter},
	{name: "full-disk", do: func(f *faultRun) { f.fillDisks(f.randomNode()) }},
	{name: "full-disks", do: func(f *faultRun) { f.fillDisks(f.nodes...) }},
	{name: "clock-step", do: (*faultRun).stepClock},
	{name: "clock-ahead", do: (*faultRun).correctClock},
	{name: "clock-restore", do: (*faultRun).restoreWithEarlierClock},
}

// electWithSlowVoter kills the metadata leader, and so many other nodes that the election needs a voter whose fsyncs
// outlast the election timeout.
func (f *faultRun) electWithSlowVoter() {
	down := []*node{f.awaitMetadataLeader(f.nodes[0])}
	for len(down) < (len(f.nodes)-1)/2 {
		down = append(down, f.randomNodeExcept(down...))
	}
	slow := f.randomNodeExcept(down...)
	restore := f.delaySyncs(slow, time.Duration(2500+f.random.IntN(3000))*time.Millisecond)
	for _, n := range down {
		n.Kill()
	}
	f.awaitMetadataLeader(f.randomNodeExcept(append(down, slow)...), down...)
	restore()
	f.startAll(down...)
}

// awaitMetadataLeader returns the leader of the metadata Raft group as n sees it, once that is none of the given nodes.
func (f *faultRun) awaitMetadataLeader(n *node, except ...*node) (leader *node) {
	f.t.Helper()
	f.await("the metadata has a leader", func() error {
		var all []struct {
			Name  string
			State string `json:"raft_state"`
		}
		err := f.query(n, "nodes?columns=name,raft_state", &all)
		for _, seen := range all {
			i := slices.IndexFunc(f.nodes, func(n *node) bool { return f.nameOf(n) == seen.Name })
			if seen.State == "leader" && i >= 0 && !slices.Contains(except, f.nodes[i]) {
				leader = f.nodes[i]
				return nil
			}
		}
		return errors.Join(err, errors.New("no leader"))
	})
	return leader
}

// randomNode picks any node.
func (f *faultRun) randomNode() *node {
	f.t.Helper()
	return f.pick(f.nodes)
}

// randomNodeExcept picks a node other than the given ones.
func (f *faultRun) randomNodeExcept(taken ...*node) *node {
	f.t.Helper()
	return f.pick(slices.DeleteFunc(slices.Clone(f.nodes), func(n *node) bool { return slices.Contains(taken, n) }))
}

func (f *faultRun) pick(nodes []*node) *node {
	f.t.Helper()
	n := nodes[f.random.Uint32()%uint32(len(nodes))]
	f.note("picked %s", f.nameOf(n))
	return n
}

// holdFault lets a fault last for a random time of up to maxSeconds. With -short it lasts one
// second.
func (f *faultRun) holdFault(maxSeconds int) {
	f.t.Helper()
	seconds := 1 + f.random.IntN(maxSeconds)
	if testing.Short() {
		seconds = 1
	}
	f.note("lasts another %d s", seconds)
	time.Sleep(time.Duration(seconds) * time.Second)
}

// killAndStart kills the nodes together and starts them again.
func (f *faultRun) killAndStart(nodes ...*node) {
	for _, n := range nodes {
		n.Kill()
	}
	f.startAll(nodes...)
}

func (f *faultRun) startAll(nodes ...*node) {
	for _, n := range nodes {
		n.Launch()
	}
	for _, n := range nodes {
		n.Await()
	}
}

// dropPacketsTo drops all packets from the node to another node until heal is called.
func (n *node) dropPacketsTo(other *node) (heal func()) {
	if n == other {
		return func() {}
	}
	return n.DropPacketsTo(other.NodeIP())
}

// fillDisks keeps the nodes' small disks full for a while. It repeatedly claims the space that a
// node releases.
func (f *faultRun) fillDisks(nodes ...*node) {
	for range 3 {
		for _, n := range nodes {
			n.FillDisk()
		}
		f.holdFault(3)
	}
	for _, n := range nodes {
		n.FreeDisk()
	}
}

// delaySyncs delays each fsync and fdatasync of a node until restore is called.
func (f *faultRun) delaySyncs(n *node, delay time.Duration) (restore func()) {
	f.t.Helper()
	f.note("each fsync of %s takes %v", f.nameOf(n), delay)
	return n.DelaySyncs(n.Process(), delay)
}
