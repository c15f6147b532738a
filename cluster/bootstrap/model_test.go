package bootstrap

import (
	"flag"
	"fmt"
	"maps"
	"math/bits"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/leveretmq/leveret/internal/testkit"
)

// world is one state of a model in which nodes form a cluster by this package's rules. The network
// delays and loses messages, and nodes stop, lose their disks and restart.
type world struct {
	nodes    []modelNode
	clusters []uint // member bitmap by cluster ID; index 0 is unused
	now      time.Time
	stops    int  // remaining node stops
	wipes    int  // how many of the remaining stops may lose the disk
	forces   int  // remaining calls of ForceBootstrap
	lossless bool // no message is lost
}

// modelNode is a node of the model.
type modelNode struct {
	seeds       []string
	incarnation uint64
	view        *view    // nil while the node is stopped
	failed      bool     // stopped until an operator intervenes
	cluster     int      // persisted on disk
	hasData     bool     // persisted on disk
	replies     []*reply // in flight to this node, by sender
	asked       uint     // bitmap of nodes polled since the clock last advanced
}

// reply is a response in flight, with the stage that the requester had when it sent the request.
type reply struct {
	announcement
	requesterStage stage
}

var thorough = flag.Bool("thorough", false, "check more scenarios and interleavings; takes minutes")

var nodeNames = []string{"a", "b", "c", "d", "e"}

// newWorld creates one node for each seed list. A list is written as "abc".
func newWorld(lists ...string) *world {
	w := &world{clusters: make([]uint, 1), now: time.Unix(0, 0)}
	for _, list := range lists {
		w.nodes = append(w.nodes, modelNode{seeds: strings.Split(list, ""), replies: make([]*reply, len(lists))})
	}
	return w
}

// clone returns a copy that shares each node's view until mutableNode is called for it.
func (w *world) clone() *world {
	c := *w
	c.nodes, c.clusters = slices.Clone(w.nodes), slices.Clone(w.clusters)
	return &c
}

// mutableNode unshares the state of node i and returns the node.
func (w *world) mutableNode(i int) *modelNode {
	m := &w.nodes[i]
	m.replies = slices.Clone(m.replies)
	if m.view != nil {
		r := *m.view
		r.seeds, r.observed = slices.Clone(r.seeds), maps.Clone(r.observed)
		m.view = &r
	}
	return m
}

// event is a possible state transition.
type event struct {
	kind  string
	node  int
	other int
}

func (e event) String() string {
	return fmt.Sprint(nodeNames[e.node], " ", e.kind, " ", nodeNames[e.other])
}

// events returns all transitions that are enabled in w.
func (w *world) events() (all []event) {
	quiet := true // every node has polled all its seeds, so time may pass without message loss
	for i := range w.nodes {
		m := &w.nodes[i]
		switch {
		case m.failed:
			continue
		case m.view == nil:
			all = append(all, event{"starts", i, i})
			continue
		}
		if w.stops > 0 {
			all = append(all, event{"stops", i, i})
		}
		if w.wipes > 0 && w.stops > 0 {
			all = append(all, event{"loses its disk", i, i})
		}
		if m.view.self.Stage == stageMember {
			continue
		}
		if !m.canOnlyJoin() {
			all = append(all, event{"decides", i, i})
		}
		if m.view.self.Stage == stageBootstrapping {
			continue // it no longer polls
		}
		if w.forces > 0 && m.view.self.Stage < stageForced {
			all = append(all, event{"is forced to bootstrap", i, i})
		}
		for j := range w.nodes {
			switch {
			case j == i || !slices.Contains(m.seeds, nodeNames[j]):
			case m.replies[j] != nil:
				all = append(all, event{"receives the response from", i, j})
				if !w.lossless {
					all = append(all, event{"loses the response from", i, j})
				}
				quiet = false
			case w.nodes[j].view != nil:
				all = append(all, event{"polls", i, j})
				if !w.lossless {
					all = append(all, event{"cannot reach", i, j})
				}
				quiet = quiet && m.asked&(1<<j) != 0
			default:
				all = append(all, event{"cannot reach", i, j})
				quiet = quiet && m.asked&(1<<j) != 0
			}
		}
	}
	if quiet || !w.lossless {
		all = append(all, event{"waits 10 s with", 0, 0})
	}
	return all
}

func (w *world) apply(e event) {
	m := w.mutableNode(e.node)
	n := slices.Index(m.seeds, nodeNames[e.other])
	switch e.kind {
	case "starts":
		w.start(e.node)
	case "stops", "loses its disk":
		if w.stops--; e.kind != "stops" {
			w.wipes--
			m.cluster, m.hasData = 0, false
		}
		m.view = nil
		clear(m.replies)
	case "polls":
		other := w.mutableNode(e.other)
		other.view.observe(m.view.self)
		m.replies[e.other] = &reply{other.view.self, m.view.self.Stage}
		m.asked |= 1 << e.other
		if m.canOnlyJoin() {
			w.apply(event{"receives the response from", e.node, e.other})
		}
	case "receives the response from":
		m.view.recordResponse(n, m.replies[e.other].announcement, m.replies[e.other].requesterStage, w.now)
		m.replies[e.other] = nil
		if m.canOnlyJoin() {
			w.decide(e.node)
		}
	case "loses the response from", "cannot reach":
		localStage := m.view.self.Stage
		if m.replies[e.other] != nil {
			localStage = m.replies[e.other].requesterStage
		}
		m.view.recordFailure(n, outcomeUnreachable, nil, localStage, w.now)
		m.replies[e.other] = nil
		m.asked |= 1 << e.other
		if m.canOnlyJoin() {
			w.decide(e.node)
		}
	case "is forced to bootstrap":
		w.forces--
		m.view.force()
	case "waits 10 s with":
		w.now = w.now.Add(gracePeriod)
		for i := range w.nodes {
			w.nodes[i].asked = 0
		}
	case "decides":
		w.decide(e.node)
	}
}

// canOnlyJoin reports whether the node can never bootstrap. The timing of its join matters little,
// so the model lets it act immediately, which reduces the number of states.
func (m *modelNode) canOnlyJoin() bool {
	return m.view.self.Stage == stageEmpty && m.view.seeds[0].outcome != outcomeSelf
}

func (w *world) start(i int) {
	m := &w.nodes[i]
	m.incarnation++
	m.asked = 0
	for j := range w.nodes {
		w.nodes[j].asked &^= 1 << i
	}
	self := announcement{Node: nodeNames[i], Incarnation: m.incarnation, Seeds: m.seeds}
	if m.hasData {
		self.Stage = stageHasData
	}
	m.view = newView(self, w.now)
	if m.cluster != 0 {
		w.addMember(i, m.cluster)
	}
	if n := slices.Index(m.seeds, nodeNames[i]); n >= 0 {
		m.view.recordFailure(n, outcomeSelf, nil, self.Stage, w.now)
	}
}

// addMember makes node i a member of a cluster.
func (w *world) addMember(i, cluster int) {
	m := &w.nodes[i]
	m.cluster = cluster
	w.clusters[cluster] |= 1 << i
	m.view.self.Stage, m.view.self.Cluster = stageMember, fmt.Sprint(cluster)
	clear(m.replies)
}

// decide applies the rules to node i. A node that decides to bootstrap creates the cluster only in
// its next step, so that it can stop in between. A join needs a majority of the members to be
// running.
func (w *world) decide(i int) {
	m := &w.nodes[i]
	if m.view.self.Stage == stageBootstrapping {
		w.clusters = append(w.clusters, 0)
		w.addMember(i, len(w.clusters)-1)
		return
	}
	res := m.view.decide(w.now)
	if res.err != nil {
		m.view, m.failed = nil, true
		clear(m.replies)
		return
	}
	if res.Cluster == "" {
		return
	}
	var cluster int
	fmt.Sscan(res.Cluster, &cluster)
	running := 0
	for j := range w.nodes {
		if w.nodes[j].view != nil && w.nodes[j].cluster == cluster {
			running++
		}
	}
	if 2*running > bits.OnesCount(w.clusters[cluster]) {
		w.addMember(i, cluster)
	}
}

// liveClusters counts the clusters in which a majority of the members still have their disks.
func (w *world) liveClusters() (n int) {
	for cluster, members := range w.clusters {
		intact := 0
		for i := range w.nodes {
			if cluster != 0 && w.nodes[i].cluster == cluster {
				intact++
			}
		}
		if 2*intact > bits.OnesCount(members) {
			n++
		}
	}
	return n
}

// key appends a fingerprint of the state to b. States with equal keys behave identically: a
// timestamp is reduced to whether gracePeriod has passed, and is included only where the rules use
// it.
func (w *world) key(b []byte) []byte {
	b = append(b, byte(w.stops), byte(w.wipes), byte(w.forces))
	age := func(t time.Time) byte {
		if w.now.Sub(t) >= gracePeriod {
			return 1
		}
		return 0
	}
	appendAnnouncement := func(s *announcement) {
		b = append(b, byte(s.Stage), byte(s.Incarnation))
		b = append(b, s.Cluster...)
	}
	for i := range w.nodes {
		m := &w.nodes[i]
		b = append(b, '|', byte(m.cluster), byte(m.incarnation))
		if m.view == nil {
			if m.failed {
				b = append(b, 'f')
			}
			continue
		}
		appendAnnouncement(&m.view.self)
		if m.view.self.Stage >= stageBootstrapping {
			continue // its observations no longer matter
		}
		if m.canOnlyJoin() {
			for _, c := range m.view.seeds {
				b = append(b, byte(min(c.outcome, 1)), byte(m.view.observed[c.node].Stage))
			}
			continue
		}
		if m.hasData {
			b = append(b, age(m.view.started))
		}
		for _, c := range m.view.seeds {
			b = append(b, byte(c.outcome), byte(c.localStage))
			if c.outcome == outcomeResponded && slices.Equal(m.view.observed[c.node].Seeds, m.seeds) {
				b = append(b, age(c.since))
			}
		}
		for j, name := range nodeNames[:len(w.nodes)] {
			// otherwise any announcement replaces it
			if s := m.view.observed[name]; s.Stage > stageEmpty || s.Incarnation > 1 {
				b = append(b, 'w', byte(j), byte(s.localStage))
				appendAnnouncement(&s.announcement)
			}
			if m.replies[j] != nil {
				b = append(b, 'a', byte(j), byte(m.replies[j].requesterStage))
				appendAnnouncement(&m.replies[j].announcement)
			}
		}
		if w.lossless {
			b = append(b, byte(m.asked))
		}
	}
	return append(append(b, '|'), fmt.Sprint(w.clusters)...)
}

// explore visits every reachable state. It returns the number of states, the number of states with
// a cluster, and a trace to a state with two live clusters if there is one.
func explore(w *world) (states, bootstrapped int, trace []event) {
	type step struct {
		from int
		by   event
	}
	steps, queue, seen := []step{{}}, []*world{w}, map[string]bool{string(w.key(nil)): true}
	var key []byte
	for n := 0; n < len(queue); n++ {
		from := queue[n]
		queue[n] = nil
		if len(from.clusters) > 1 {
			bootstrapped++
		}
		for _, e := range from.events() {
			next := from.clone()
			next.apply(e)
			key = next.key(key[:0])
			if seen[string(key)] {
				continue
			}
			seen[string(key)] = true
			queue, steps = append(queue, next), append(steps, step{n, e})
			if next.liveClusters() > 1 {
				for at := len(steps) - 1; at > 0; at = steps[at].from {
					trace = append(trace, steps[at].by)
				}
				slices.Reverse(trace)
				return len(seen), bootstrapped, trace
			}
		}
	}
	return len(seen), bootstrapped, nil
}

// scenario is an initial configuration and a fault budget.
type scenario struct {
	name                 string
	lists                string
	data                 string // names of the nodes that have data
	stops, wipes, forces int
	noCluster            bool // no cluster is expected in any state
}

// TestAllInterleavings tries every order in which two or three nodes can start, exchange or lose
// messages, wait, stop, lose a disk, and be forced to bootstrap. There must never be two live
// clusters.
func TestAllInterleavings(t *testing.T) {
	agreeing := testkit.Size("abc abc abc", "ab ab", "ab ab")
	scenarios := []scenario{
		{name: "one stops and may lose its disk", lists: agreeing, stops: 1, wipes: 1},
		{name: "another one has data", lists: agreeing, data: "b"},
		{name: "two that disagree", lists: "ab ba", stops: 1, wipes: 1, noCluster: true},
		{name: "two are forced to bootstrap", lists: "ab ab", forces: 2},
		{name: "two with data are forced to bootstrap", lists: "ab ab", data: "ab", forces: 2},
	}
	if *thorough {
		scenarios = append(scenarios, []scenario{
			{name: "the first has data", lists: "abc abc abc", data: "a"},
			{name: "one has a different seed order", lists: "abc bac abc"},
			{name: "all have different seed orders", lists: "abc bca cab", noCluster: true},
			{name: "one has a different seed order, and one stops", lists: "abc bac abc", stops: 1, wipes: 1},
			{name: "two stop", lists: "abc abc abc", stops: 2, wipes: 1},
			{name: "two have data", lists: "abc abc abc", data: "bc"},
			{name: "forced bootstrap", lists: "abc abc abc", forces: 1},
		}...)
	}
	for _, p := range scenarios {
		t.Run(p.name, func(t *testing.T) {
			w := newWorld(strings.Fields(p.lists)...)
			w.stops, w.wipes, w.forces = p.stops, p.wipes, p.forces
			w.lossless = p.data != "" || p.forces > 0 // bootstrapping without a majority needs message delivery
			for i := range w.nodes {
				w.nodes[i].hasData = strings.Contains(p.data, nodeNames[i])
			}
			states, bootstrapped, trace := explore(w)
			t.Logf("%d states, %d with a cluster", states, bootstrapped)
			if trace != nil {
				t.Errorf("two live clusters after this trace:\n%v", trace)
			}
			if p.noCluster != (bootstrapped == 0) {
				t.Errorf("there is a cluster in %d states", bootstrapped)
			}
		})
	}
}

// TestFiveNodes takes random walks through the states of five nodes. A walk has either partitions
// and a node that stops and may lose its disk, or a lossless network with data and forced
// bootstraps.
func TestFiveNodes(t *testing.T) {
	walks, bootstrapped := testkit.Size(100, 20, 10), 0
	if *thorough {
		walks = 40_000
	}
	for seed := range walks {
		r := rand.New(rand.NewPCG(uint64(seed), 0))
		lists := []string{"abcde", "abcde", "abcde", "abcde", "abcde"}
		for range r.IntN(3) {
			list := []byte(lists[0])
			r.Shuffle(len(list), func(i, j int) { list[i], list[j] = list[j], list[i] })
			lists[r.IntN(len(lists))] = string(list)
		}
		w := newWorld(lists...)
		if w.lossless = seed%4 == 0; w.lossless {
			w.forces = r.IntN(3)
			w.nodes[r.IntN(5)].hasData = true
		}
		if trace := w.randomWalk(r); trace != nil {
			t.Fatalf("seed %d, lists %v: two live clusters after this trace:\n%v", seed, lists, trace)
		}
		if len(w.clusters) > 1 {
			bootstrapped++
		}
	}
	if t.Logf("a cluster in %d of %d walks", bootstrapped, walks); bootstrapped < walks/2 {
		t.Error("most walks never formed a cluster, so the test proves little")
	}
}

// randomWalk applies random events, and returns them if they lead to two live clusters. It isolates
// two of the five nodes first and then the next two, while the fifth may lose its disk. If the
// fifth node had bootstrapped a cluster with one pair, it then reaches only nodes that do not know
// that cluster.
func (w *world) randomWalk(r *rand.Rand) (trace []event) {
	order := r.Perm(len(w.nodes))
	for phase := range 4 {
		isolated := uint(0) // bitmap of the nodes on the far side of the partition
		if !w.lossless {
			isolated = 1<<order[phase%2*2] | 1<<order[phase%2*2+r.IntN(2)]
			w.stops, w.wipes = phase%2, 1
		}
		for range 200 {
			all := w.events()
			e := all[r.IntN(len(all))]
			apart := isolated>>e.node&1 != isolated>>e.other&1
			switch e.kind {
			case "polls":
				if apart {
					e.kind = "cannot reach"
				}
			case "cannot reach", "loses the response from":
				if !apart && w.nodes[e.other].view != nil && r.IntN(50) > 0 {
					continue // keep losses rare, or no node would ever reach a majority
				}
			case "stops", "loses its disk":
				if e.node != order[4] {
					continue
				}
			}
			trace = append(trace, e)
			if w.apply(e); w.liveClusters() > 1 {
				return trace
			}
		}
	}
	return nil
}
