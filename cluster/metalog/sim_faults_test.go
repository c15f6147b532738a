package metalog_test

import (
	"errors"
	"flag"
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/leveretmq/leveret/cluster/metalog"
	"github.com/leveretmq/leveret/internal/testkit"
)

var (
	firstSeed = flag.Int("first", 1, "first seed of the simulations")
	seeds     = flag.Int("seeds", 0, "number of seeds to simulate; the default depends on -short")
)

// addAllVoters makes every node a voter.
func (w *world) addAllVoters() {
	for id := uint64(2); id <= uint64(len(w.nodes)); id++ {
		w.addLearner(id)
		w.changeMembers(id, (*metalog.Group).Promote, func(s metalog.Status) bool {
			return slices.Contains(s.Voters, id)
		})
	}
}

// addLearner adds a node as a learner. The leader may already have promoted it when addLearner returns.
func (w *world) addLearner(id uint64) {
	w.changeMembers(id, (*metalog.Group).AddLearner, func(s metalog.Status) bool {
		return slices.Contains(s.Learners, id) || slices.Contains(s.Voters, id)
	})
}

// changeMembers retries a membership change on the current leader until done reports true.
func (w *world) changeMembers(id uint64, change func(*metalog.Group, uint64, func(error)),
	done func(metalog.Status) bool) {
	for start := time.Now(); time.Since(start) < 10*time.Minute; {
		for _, n := range w.nodes {
			p := n.process.Load()
			if p == nil || p.group.Status().Leader != n.id {
				continue
			}
			if done(p.group.Status()) {
				return
			}
			result := make(chan error, 1)
			change(p.group, id, func(err error) { result <- err })
			<-result
		}
		time.Sleep(50 * time.Millisecond)
	}
	w.violationf("the membership change for node %d did not complete", id)
}

// startClients starts one client per node, which proposes changes until stop is closed.
func (w *world) startClients(stop chan struct{}) *sync.WaitGroup {
	var clients sync.WaitGroup
	for _, n := range w.nodes {
		clients.Go(func() {
			for {
				select {
				case <-stop:
					return
				case <-time.After(time.Duration(w.random(int(n.maxThinkTime)))):
				}
				if p := n.process.Load(); p != nil {
					p.proposeChanges(1 + w.random(4))
				}
			}
		})
	}
	return &clients
}

// injectFault partitions the network or cuts the power of some nodes, and then repairs the fault.
func (w *world) injectFault() {
	time.Sleep(time.Duration(w.random(3000)) * time.Millisecond)
	if w.random(2) == 0 {
		w.partition()
		return
	}
	type machine struct {
		n *node
		p *process
	}
	var down []machine
	for _, n := range w.nodes {
		if w.random(len(w.nodes)) < 2 {
			down = append(down, machine{n, n.process.Load()})
		}
	}
	brief := w.random(2) == 0
	for _, m := range down {
		left := m.p.powerCut()
		if brief { // restart before the other nodes notice
			m.n.boot(left, m.p)
			w.connect(m.n.id)
			continue
		}
		w.connect(m.n.id)
		time.Sleep(time.Duration(w.random(1500)) * time.Millisecond)
		defer func() {
			m.n.boot(left, m.p)
			w.connect(m.n.id)
		}()
	}
	if !brief {
		time.Sleep(time.Duration(w.random(16000)) * time.Millisecond)
	}
}

// partition drops all frames in some directions. The nodes notice after 2 s.
func (w *world) partition() {
	w.mu.Lock()
	for _, a := range w.nodes {
		for _, b := range w.nodes {
			if a != b && w.rng.IntN(3) == 0 {
				w.cut[[2]uint64{a.id, b.id}] = true
			}
		}
	}
	w.mu.Unlock()
	time.Sleep(2 * time.Second)
	for _, n := range w.nodes {
		w.connect(n.id)
	}
	time.Sleep(time.Duration(w.random(15000)) * time.Millisecond)
	w.mu.Lock()
	clear(w.cut)
	w.mu.Unlock()
	for _, n := range w.nodes {
		w.connect(n.id)
	}
}

// check verifies that all nodes ended with identical changes, and that these agree with the
// outcomes reported to the proposers.
func (w *world) check(processes []*process) (committed int) {
	all := processes[0].committed
	for _, p := range processes {
		if !slices.Equal(all, p.committed) {
			w.violationf("the %[2]d changes of node %[1]d differ from the %[3]d changes of node 1", p.id, len(p.committed), len(all))
		}
	}
	occurrences := map[string]int{}
	for _, c := range all {
		occurrences[c.Name]++
	}
	for name, err := range w.outcomes {
		switch n := occurrences[name]; {
		case err == nil && n != 1:
			w.violationf("%s was reported as committed, but is in the log %d times", name, n)
		case errors.Is(err, metalog.ErrAborted) && n != 0:
			w.violationf("%s was reported as aborted, but is in the log", name)
		case n > 1:
			w.violationf("%s is in the log %d times", name, n)
		}
	}
	if len(w.outcomes) != w.proposed {
		w.violationf("%d changes were proposed, but %d outcomes were reported", w.proposed, len(w.outcomes))
	}
	return len(all)
}

// simulate runs the simulation for one seed and returns the violations that it found.
func simulate(seed uint64, nodes int) (violations []string, summary string) {
	w := newRandomWorld(seed, nodes)
	stop := make(chan struct{})
	clients := w.startClients(stop)
	w.addAllVoters()
	for range 12 {
		w.injectFault()
	}
	w.lossPerMille.Store(0)
	time.Sleep(20 * time.Second)
	close(stop)
	clients.Wait()
	time.Sleep(20 * time.Second)
	before := w.proposedCount()
	for _, n := range w.nodes {
		n.process.Load().proposeChanges(1)
	}
	time.Sleep(5 * time.Second)
	var processes []*process
	for _, n := range w.nodes {
		processes = append(processes, n.process.Load())
		processes[len(processes)-1].powerCut()
	}
	committed := w.check(processes)
	aborted, unknown := 0, 0
	for _, err := range w.outcomes {
		if errors.Is(err, metalog.ErrAborted) {
			aborted++
		} else if err != nil {
			unknown++
		}
	}
	if w.proposed != before+len(w.nodes) {
		w.violationf("only %d nodes could acquire the lock after the faults", w.proposed-before)
	}
	return w.violations, fmt.Sprintf("%d changes committed, %d aborted, %d with unknown outcome", committed, aborted, unknown)
}

//tier:slow
func TestSimulation(t *testing.T) {
	for _, nodes := range []int{3, 5} {
		for seed := *firstSeed; seed < *firstSeed+testkit.Seeds(*seeds, 2, 1); seed++ {
			synctest.Test(t, func(t *testing.T) {
				violations, sum := simulate(uint64(seed), nodes)
				t.Logf("%d nodes, seed %d: %s", nodes, seed, sum)
				for _, f := range violations[:min(len(violations), 5)] {
					t.Error(f)
				}
			})
		}
	}
}
