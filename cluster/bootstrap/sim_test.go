package bootstrap_test

import (
	"flag"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/leveretmq/leveret/internal/testkit"
)

var (
	seeds = flag.Int("seeds", 0, "how many simulations TestSim runs; the default depends on -short")
	seed  = flag.Uint64("seed", 0, "the first seed of TestSim")
)

// TestSim starts three or five nodes at random times on a network with delays and partitions, and
// expects them to form one cluster. Then one node, usually the first, loses its disk and must
// rejoin that cluster.
func TestSim(t *testing.T) {
	for n := *seed; n < *seed+uint64(testkit.Seeds(*seeds, 20, 6)); n++ {
		synctest.Test(t, func(t *testing.T) {
			s := &simulation{testEnv: newTestEnv(t), r: rand.New(rand.NewPCG(n, 0))}
			s.run()
			if t.Failed() {
				t.Fatalf("seed %d:\n%s", n, s.logged())
			}
		})
	}
}

type simulation struct {
	*testEnv
	r     *rand.Rand
	names []string
	lists map[string]string
	nodes map[string]*node
}

func (s *simulation) run() {
	s.names = strings.Fields([]string{"a b c", "a b c d e"}[s.r.IntN(2)])
	s.lists, s.nodes = map[string]string{}, map[string]*node{}
	for _, name := range s.names {
		s.lists[name] = strings.Join(s.names, " ")
	}
	if odd := s.names[s.r.IntN(len(s.names))]; odd != "a" { // a must stay first in its own list
		list := slices.Clone(s.names)
		s.r.Shuffle(len(list), func(i, j int) { list[i], list[j] = list[j], list[i] })
		s.lists[odd] = strings.Join(list, " ")
	}
	for _, i := range s.r.Perm(len(s.names)) {
		s.injectFaults(time.Duration(s.r.IntN(20)) * time.Second)
		s.startNode(s.names[i])
	}
	s.injectFaults(30 * time.Second)
	s.expectOneCluster()
	wiped := "a"
	if s.r.IntN(4) == 0 {
		wiped = s.names[s.r.IntN(len(s.names))]
	}
	s.nodes[wiped].close()
	s.mu.Lock()
	delete(s.outcomes, wiped)
	s.mu.Unlock()
	s.injectFaults(time.Duration(s.r.IntN(20)) * time.Second)
	s.startNode(wiped)
	s.injectFaults(30 * time.Second)
	s.expectOneCluster()
	for _, n := range s.nodes {
		n.close()
	}
}

func (s *simulation) startNode(name string) { s.nodes[name] = s.start(name, s.lists[name], "", false) }

// injectFaults randomly partitions nodes and resets their connections for the duration d.
func (s *simulation) injectFaults(d time.Duration) {
	for end := time.Now().Add(d); time.Now().Before(end); {
		from, to := s.names[s.r.IntN(len(s.names))]+":1", s.names[s.r.IntN(len(s.names))]+":1"
		if from != to {
			s.network.Partition(from, to, s.r.IntN(2) == 0)
			s.network.Reset(from, to)
		}
		time.Sleep(time.Duration(s.r.IntN(int(4 * time.Second))))
	}
}

// expectOneCluster heals the network and checks that exactly one cluster exists and contains all
// nodes.
func (s *simulation) expectOneCluster() {
	s.t.Helper()
	for _, from := range s.names {
		for _, to := range s.names {
			s.network.Partition(from+":1", to+":1", false)
		}
	}
	time.Sleep(time.Minute)
	synctest.Wait()
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, name := range s.names {
		if len(s.clusters) != 1 || s.outcomes[name] != s.clusters[0] {
			s.t.Errorf("want one cluster with all nodes, got clusters %v and outcomes %v", s.clusters, s.outcomes)
			return
		}
	}
}
