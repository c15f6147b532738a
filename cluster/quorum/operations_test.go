package quorum_test

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/leveretmq/leveret/cluster/quorum"
	"github.com/leveretmq/leveret/cluster/transport/transporttest"
	"github.com/leveretmq/leveret/internal/testkit/archivetest"
)

var keepGoing = flag.Bool("keep-going", false, "in TestOperations and TestStreams, run the remaining seeds after a failure")

// TestOperations operates a cluster of whole nodes in virtual time: broker, metadata Raft group,
// inter-node connections and AMQP, on disks and a network in memory. Each seed chooses some
// operations, and a fault and a crash for each, while clients publish and consume through all
// nodes.
//
// It checks that replicas at the same applied index agree, that every queue serves again after the
// faults, that every confirmed message is delivered unless an operation deleted it, and that the
// Raft logs release their memory.
//
// A seed fixes the distribution of events but not the goroutine schedule, so a failure may need
// several runs to repeat. Read its trace first.
func TestOperations(t *testing.T) { runSeeds(t, newSimulation) }

// runSeeds runs the simulation that create returns for each seed.
func runSeeds(t *testing.T, create func(seed uint64) *simulation) {
	percent := debug.SetGCPercent(400)
	t.Cleanup(func() { debug.SetGCPercent(percent) }) // a deferred call would precede the parallel subtests
	const parallel = 2
	from, count := quorum.Seeds()
	var failed atomic.Bool
	var formed sync.Map // []disk by cluster size, see form
	for i := range uint64(parallel) {
		t.Run(fmt.Sprint(i), func(t *testing.T) {
			t.Parallel()
			for seed := from + i; seed < from+count && (*keepGoing || !failed.Load()); seed += parallel {
				var s *simulation
				synctest.Test(t, func(*testing.T) {
					s = create(seed)
					s.run(&formed)
				})
				if s.failed() {
					failed.Store(true)
					t.Errorf("seed %d:\n%s\ntrace:\n%s", seed, strings.Join(s.violations, "\n"),
						strings.Join(s.trace, "\n"))
				} else if seed < from+3 {
					t.Logf("seed %d: %s", seed, s.workload.summary())
				}
			}
		})
	}
}

// workload is the part in which the simulations of queues and of streams differ.
type workload interface {
	// connect starts the applications of a node that has become ready.
	connect(p *process)
	operations() []operation
	// observe checks the invariants of a running node.
	observe(p *process)
	// checks returns what must hold once the cluster has recovered and confirms publishes.
	checks() []check
	summary() string
}

// queueNames are the queues of a workload, by what the operator does with them.
type queueNames struct {
	all       []string // in reverse order of declaration
	work      []string // those that clients publish to and that the operator redeclares
	resizable []string // those whose replicas the operator adds and removes
	movable   []string // those that begin with a single copy
	small     string   // the resizable one that begins with one replica
}

// simulation is one cluster with its operator and its clients.
type simulation struct {
	machines  []*machine
	network   *transporttest.Net
	bandwidth sync.Map // bytes per second, by route; no entry means unlimited
	workload  workload
	queues    queueNames
	clients   clients
	states    states
	tasks     sync.WaitGroup // all goroutines of the simulation; run waits for them
	faults    atomic.Int32   // how many faults and crashes have not ended
	starts    atomic.Uint64
	replacing atomic.Bool // a node with an empty disk may be refused
	plan      *rand.Rand  // chooses the operations; used only by run, so that a seed always has the same ones

	flushBytes int                // stream.Options.FlushBytes
	objects    *archivetest.Store // nil unless the streams are archived
	lostData   bool               // an operation has discarded data; only the goroutine of run uses it

	mu         sync.Mutex // guards the fields below; taken last
	rng        *rand.Rand
	trace      []string
	violations []string
	instant    time.Time // see countWrite
	writes     int
}

func newSimulation(seed uint64) *simulation {
	s := &simulation{plan: rand.New(rand.NewPCG(seed, 1)), rng: rand.New(rand.NewPCG(seed, 2))}
	s.clients = clients{sim: s, declared: map[uint64]string{}, deleted: map[uint64]bool{}, restoredAt: map[uint64]int{}}
	s.workload, s.queues = &s.clients, queueNames{all: allQueues(), work: workQueues(),
		resizable: []string{quorumQueue, smallQueue, deadLetters}, movable: []string{classicQueue, smallQueue},
		small: smallQueue}
	s.states = states{sim: s, seen: map[position]state{}, small: map[uint64]bool{}, moved: map[uint64]bool{}}
	latency := time.Duration(max(0, s.plan.IntN(4)-1)) * time.Millisecond
	s.network = transporttest.New(func() time.Duration { return latency })
	for i := range []int{3, 3, 3, 3, 3, 4, 4, 5}[s.plan.IntN(8)] {
		host := string(rune('a' + i))
		s.machines = append(s.machines,
			&machine{sim: s, name: "n@" + host, address: host + ":25672", disk: emptyDisk()})
	}
	return s
}

// steps is how many operations a seed has.
const steps = 3

// form starts the cluster. New nodes need 10 s to become voters, a quarter of the cost of a seed.
// So the first seed of each size saves its disks, and the others start from them, as after a power
// cut.
func (s *simulation) form(formed *sync.Map) {
	saved, resumes := formed.Load(len(s.machines))
	if resumes {
		pause(time.Hour) // each bubble starts at the same time, and the saved disks are newer
		for i, m := range s.machines {
			m.disk = s.copyOf(saved.([]disk)[i])
		}
	}
	for _, m := range s.machines {
		m.start()
	}
	if !s.mustSettle("at its first start") || resumes {
		return
	}
	s.putPolicy(mirroredQueue, "^"+mirroredQueue+"$", `{"ha-mode":"exactly","ha-params":3}`)
	s.putArchivePolicy()
	synctest.Wait()
	var disks []disk
	for _, m := range s.machines {
		disks = append(disks, s.copyOf(m.disk))
	}
	formed.Store(len(s.machines), disks)
}

func (s *simulation) run(formed *sync.Map) {
	s.form(formed)
	for i := 0; i < steps && !s.failed(); i++ {
		s.step()
	}
	s.finish()
}

// finish checks the cluster once its faults have ended, and stops it.
func (s *simulation) finish() {
	s.await(healTimeout, func() string { return strings.Repeat("a fault is active", int(s.faults.Load())) })
	s.clients.stopped.Store(true)
	s.verify()
	for _, m := range s.machines {
		m.keepOff(true)
		m.crash()
	}
	s.tasks.Wait()
	pause(time.Minute) // the gossip library ends some goroutines by timers
}

// step runs one operation, often with a fault and a crash. Faults may last into the next step.
func (s *simulation) step() {
	all := s.workload.operations()
	op, m := all[s.plan.IntN(len(all))], s.machines[s.plan.IntN(len(s.machines))]
	faulty, crashes := s.plan.IntN(2) == 0, s.plan.IntN(3) > 0
	s.declareMissing()
	pause(s.upTo(time.Second))
	s.note("--- %s: %s", op.name, m.name)
	if faulty && !op.destroys {
		s.inject(pick(s, s.machines))
	}
	if crashes && !op.destroys {
		s.crashSoon(pick(s, s.machines))
	}
	s.lostData = s.lostData || op.destroys
	op.run(s, m)
	for range 4 {
		pause(s.upTo(time.Second))
		for _, p := range s.running() {
			s.workload.observe(p)
		}
	}
}

func (s *simulation) seeds() (addresses []string) {
	for _, m := range s.machines {
		addresses = append(addresses, m.address)
	}
	return addresses
}

func (s *simulation) others(m *machine) []*machine {
	return slices.DeleteFunc(slices.Clone(s.machines), func(other *machine) bool { return other == m })
}

// running returns the nodes that accept clients.
func (s *simulation) running() (nodes []*process) {
	for _, m := range s.machines {
		if p := m.running(); p != nil {
			nodes = append(nodes, p)
		}
	}
	return nodes
}

// copyOf returns what a power cut would leave of a disk.
func (s *simulation) copyOf(d disk) disk {
	return disk{d.files.Crash(rand.New(rand.NewPCG(uint64(s.random(1<<30)), 0))), d.meta.Clone()}
}

func (s *simulation) random(n int) int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.rng.IntN(n)
}

// upTo returns a random duration below limit, in whole milliseconds.
func (s *simulation) upTo(limit time.Duration) time.Duration {
	return time.Duration(s.random(int(limit.Milliseconds()))) * time.Millisecond
}

func pick[T any](s *simulation, from []T) T { return from[s.random(len(from))] }

func (s *simulation) note(format string, args ...any) {
	s.mu.Lock()
	defer s.mu.Unlock()
	text := fmt.Sprintf(format, args...)
	if n := len(s.trace); n == 0 || !strings.HasSuffix(s.trace[n-1], text) {
		s.trace = append(s.trace, time.Now().Format("04:05.000 ")+text)
	}
}

func (s *simulation) violation(format string, args ...any) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.violations) < 10 {
		s.violations = append(s.violations, time.Now().Format("04:05.000 ")+fmt.Sprintf(format, args...))
	}
}

// countWrite detects nodes that keep each other busy without waiting. Virtual time would stand
// still, and the seed would never end.
func (s *simulation) countWrite() {
	s.mu.Lock()
	if now := time.Now(); !now.Equal(s.instant) {
		s.instant, s.writes = now, 0
	}
	s.writes++
	busy := s.writes > 20_000
	s.mu.Unlock()
	if busy {
		s.violation("nodes exchange frames in a busy loop")
		pause(time.Second)
	}
}

func (s *simulation) failed() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.violations) > 0
}

// pause passes virtual time.
func pause(d time.Duration) { time.Sleep(d) }
