package cluster

import (
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"time"
)

var faultsFor = flag.Duration("for", 0, "how long TestFaults goes on; 0: once through all kinds")

// fault is what can happen to the nodes.
type fault struct {
	name string
	do   func(f *faulty)
}

// faulty is a cluster under load, and what happens to it.
type faulty struct {
	t      *testing.T
	nodes  []*node
	apis   []string                   // addresses of the management APIs
	pauses map[string][]time.Duration // by fault: until the last queue had its next confirm
	counts map[string]int
	taken  [][2]time.Time // in which messages may have been taken from who held them
	loads  []*load
}

var faults = []fault{ // read-only
	{"a node is killed", func(f *faulty) {
		n := f.any()
		n.Kill()
		f.goOn("kill")
		n.Start()
	}},
	{"a node is frozen", func(f *faulty) {
		n := f.any()
		n.freeze()
		f.goOn("freeze")
		f.rest(rand.IntN(12))
		n.thaw()
	}},
	{"a node is cut off", func(f *faulty) {
		n := f.any()
		n.cut()
		f.goOn("cut")
		f.rest(rand.IntN(12))
		n.mend()
	}},
	{"a node is not heard for 10 s", func(f *faulty) { f.mute(f.any(), f.nodes, 10) }},
	{"a node is not heard for 30 s", func(f *faulty) { f.mute(f.any(), f.nodes, 30) }},
	{"a node hears nobody", func(f *faulty) {
		deaf := f.any()
		for _, n := range f.nodes {
			defer n.hide(deaf)()
		}
		f.goOn("deaf")
		f.rest(rand.IntN(12))
	}},
	{"two nodes do not reach each other", func(f *faulty) {
		n := f.any()
		other := f.besides(n)
		defer n.hide(other)()
		defer other.hide(n)()
		f.goOn("part")
		f.rest(rand.IntN(12))
	}},
	{"all nodes are killed", func(f *faulty) {
		for _, n := range f.nodes {
			n.Kill()
		}
		for _, n := range f.nodes {
			n.Launch()
		}
		for _, n := range f.nodes {
			n.Await()
		}
	}},
	{"a node restarts", func(f *faulty) { f.any().Restart() }},
	{"a node hands over to a frozen one", func(f *faulty) {
		defer f.take(time.Now()) // who has just started has no session with a frozen node, and may lead
		n := f.any()
		other := f.besides(n)
		other.freeze()
		n.Restart()
		f.goOn("frozen heir")
		other.thaw()
	}},
	{"a disk is full", func(f *faulty) { f.fill(f.any()) }},
	{"all disks are full", func(f *faulty) { f.fill(f.nodes...) }},
}

func (f *faulty) any() *node { return f.nodes[rand.IntN(len(f.nodes))] }

// besides returns another node.
func (f *faulty) besides(n *node) *node {
	return f.nodes[(slices.Index(f.nodes, n)+1+rand.IntN(len(f.nodes)-1))%len(f.nodes)]
}

// rest lets a fault last. What takes longer than a few seconds is for long runs.
func (f *faulty) rest(seconds int) {
	if testing.Short() {
		seconds = min(seconds, 2)
	}
	time.Sleep(time.Duration(seconds) * time.Second)
}

// mute has nothing arrive that a node sends to others.
func (f *faulty) mute(n *node, others []*node, seconds int) {
	for _, other := range others {
		defer n.hide(other)()
	}
	f.goOn("mute")
	f.rest(seconds)
}

// hide has nothing arrive that the node sends to another one, until mend is called.
func (n *node) hide(other *node) (mend func()) {
	if n == other {
		return func() {}
	}
	at := fmt.Sprintf("nsenter -t %d -n ip neigh", n.keeper.Process.Pid)
	n.do(fmt.Sprintf("%s replace %s%d lladdr 02:00:00:00:00:01 dev nodes nud permanent", at, forNodes, other.number))
	return func() { n.do(fmt.Sprintf("%s del %s%d dev nodes", at, forNodes, other.number)) }
}

// fill leaves no room on disks for a while. Publishers have to wait, and nothing is lost.
func (f *faulty) fill(nodes ...*node) {
	for _, n := range nodes {
		ballast := n.Dir() + "/ballast"
		n.do(fmt.Sprintf("dd if=/dev/zero of=%s bs=1M 2>/dev/null || true", ballast))
		defer n.do("rm " + ballast)
	}
	f.rest(3)
}

// small gives the node a small disk.
func (n *node) small() {
	n.do(fmt.Sprintf("mkdir -p %s; mount -t tmpfs -o size=256m tmpfs %s", n.Dir(), n.Dir()))
	n.t.Cleanup(func() { n.do("umount -l " + n.Dir()) })
}

// goOn waits until each queue has confirmed another message, and notes how long that took.
func (f *faulty) goOn(kind string) {
	began := time.Now()
	for _, l := range f.loads {
		l.goesOn()
	}
	f.pauses[kind] = append(f.pauses[kind], time.Since(began))
}

// count notes a fault that is over.
func (f *faulty) count(name string, began time.Time) {
	if f.counts[name]++; time.Since(began) > 8*time.Second { // the sessions of nodes have ended
		f.take(began)
	}
}

// take notes that messages may have been taken from who held them, since some time.
func (f *faulty) take(since time.Time) {
	f.taken = append(f.taken, [2]time.Time{since, time.Now().Add(5 * time.Second)})
}

// excused says whether messages may have been taken from who held them in that time.
func (f *faulty) excused(from, to time.Time) bool {
	return slices.ContainsFunc(f.taken, func(s [2]time.Time) bool { return from.Before(s[1]) && to.After(s[0]) })
}

// TestFaults: nodes are killed, frozen and cut off, and their disks are full, while clients publish to replicated queues and
// consume. What must not happen then is said at load.
func TestFaults(t *testing.T) {
	if *others != "" {
		faultsOfOthers(t)
		return
	}
	nodes := prepared(t, 90, 3, "disk_free_limit.absolute = 10MB\n")
	var urls []string
	for _, n := range nodes {
		n.small()
		urls = append(urls, n.URL())
	}
	launch(t, nodes)
	f := &faulty{t: t, nodes: nodes, pauses: map[string][]time.Duration{}, counts: map[string]int{}}
	for _, n := range nodes {
		f.apis = append(f.apis, n.api())
	}
	for i := range 4 {
		f.loads = append(f.loads, newLoad(t, fmt.Sprint("load", i), urls))
	}
	time.Sleep(11 * time.Second) // by now all nodes vote about definitions, so that they can lose any one
	end := time.Now().Add(*faultsFor)
	all := slices.Clone(faults)
	for i := 0; i < len(all) || time.Now().Before(end); i++ {
		if i > 0 && i%len(all) == 0 { // each time in another order
			rand.Shuffle(len(all), func(i, k int) { all[i], all[k] = all[k], all[i] })
		}
		one := all[i%len(all)]
		f.goOn("between")
		began := time.Now()
		t.Log(began.Format(clock), one.name)
		one.do(f)
		f.count(one.name, began)
	}
	f.goOn("between")
	f.report()
}

// report ends the loads and says what there was.
func (f *faulty) report() {
	var confirmed int
	for _, l := range f.loads { // all, so that none keeps the others' consumers busy
		l.stop.Store(true)
	}
	for _, l := range f.loads {
		confirmed += l.end(f.apis, f.excused)
	}
	f.t.Logf("%d messages were confirmed", confirmed)
	for _, name := range slices.Sorted(maps.Keys(f.counts)) {
		f.t.Logf("%4d times: %s", f.counts[name], name)
	}
	for _, kind := range slices.Sorted(maps.Keys(f.pauses)) {
		p := slices.Sorted(slices.Values(f.pauses[kind]))
		f.t.Logf("%s: the next confirm of all queues came after %v, at most %v", kind, p[len(p)/2], p[len(p)-1])
	}
}
