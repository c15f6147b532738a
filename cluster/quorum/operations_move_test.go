package quorum_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/cluster"
	"github.com/leveretmq/leveret/cluster/transport/transporttest"
)

// runScenario runs f on a cluster of three nodes, and then the checks of TestOperations.
func runScenario(t *testing.T, name string, formed *sync.Map, f func(s *simulation)) {
	runScenarioOf(t, name, formed, newSimulation, f)
}

// runScenarioOf is runScenario for the simulation that create returns.
func runScenarioOf(t *testing.T, name string, formed *sync.Map, create func(uint64) *simulation, f func(*simulation)) {
	t.Run(name, func(t *testing.T) {
		var s *simulation
		synctest.Test(t, func(*testing.T) {
			s = create(0)
			s.machines = s.machines[:3]
			s.network = transporttest.New(func() time.Duration { return 2 * time.Millisecond }) // separates the steps
			s.form(formed)
			f(s)
			s.finish()
		})
		if s.failed() {
			t.Errorf("%s\ntrace:\n%s", strings.Join(s.violations, "\n"), strings.Join(s.trace, "\n"))
		}
	})
}

// scenarioMove is the move of one queue in a scenario.
type scenarioMove struct {
	*simulation
	queue                 string
	id                    uint64
	source, target, third *machine
}

func (s *simulation) planMove(queue string) *scenarioMove {
	pause(time.Second)
	source := s.machines[slices.IndexFunc(s.machines, func(m *machine) bool { return s.hosts(m, queue) })]
	q, _ := source.running().broker.Views.Queue("/", queue)
	return &scenarioMove{s, queue, q.ID, source, s.others(source)[0], s.others(source)[1]}
}

// startUntil starts the move, and returns as soon as it has reached a state.
func (m *scenarioMove) startUntil(reached func(*scenarioMove) bool) {
	m.onQueue("move", m.queue, func(ctx context.Context, p *process, q *meta.Queue) error {
		m.states.recordMove(q.ID)
		return p.broker.Replicas.StartMove(ctx, q, m.target.name, "operator")
	})
	for deadline := time.Now().Add(healTimeout); !reached(m); pause(time.Millisecond) {
		if time.Now().After(deadline) {
			m.violation("the move makes no progress")
			return
		}
	}
}

func (m *scenarioMove) targetIsListed() bool { return m.hosts(m.target, m.queue) }

func (m *scenarioMove) targetVotes() bool { return len(m.target.running().replicas.Voters(m.id)) == 2 }

func (m *scenarioMove) targetLeads() bool {
	p := m.target.running()
	leader, led := p.replicas.Leader(m.id)
	return led && leader == p.member.NodeID()
}

func (m *scenarioMove) hasEnded() bool { return m.targetIsListed() && !m.hosts(m.source, m.queue) }

func (m *scenarioMove) cancel() {
	if !m.await(healTimeout, func() string {
		if m.onQueue("cancel_move", m.queue, func(ctx context.Context, p *process, q *meta.Queue) error {
			return p.broker.Replicas.CancelMove(ctx, q, "operator")
		}) {
			return ""
		}
		return "see the trace"
	}) {
		m.violation("the move cannot be cancelled")
	}
}

// expectOn waits until the queue has its only replica on a node, and that replica leads.
func (m *scenarioMove) expectOn(node *machine, within time.Duration) {
	if !m.await(within, func() string {
		p := node.running()
		if p == nil {
			return "the node is down"
		}
		q, _ := p.broker.Views.Queue("/", m.queue)
		if _, leads := p.broker.LedQueue(m.id); len(q.Replicas) != 1 || !leads {
			return fmt.Sprintf("the replicas are %+v", q.Replicas)
		}
		return ""
	}) {
		m.violation("the queue does not continue alone on %s", node.name)
	}
}

// TestMoveLosesTarget takes the target of a move away when the queue needs its vote. The source must
// continue alone with every confirmed message, even if the target still runs and has clients.
//
//tier:slow
func TestMoveLosesTarget(t *testing.T) {
	var formed sync.Map
	faults := map[string]func(m *scenarioMove, on bool){
		"crashes": func(m *scenarioMove, on bool) {
			if m.target.keepOff(on); on {
				m.target.crash()
			}
		},
		"is partitioned": func(m *scenarioMove, on bool) {
			for _, other := range m.others(m.target) {
				m.network.Partition(m.target.address, other.address, on)
				m.network.Partition(other.address, m.target.address, on)
			}
		},
		"is cancelled": func(m *scenarioMove, on bool) {
			if on {
				m.stallDisk(m.target, 2*time.Second)
				b := m.source.running().broker
				q, _ := b.Views.Queue("/", m.queue)
				if err := b.Replicas.CancelMove(context.Background(), &q.Queue, "operator"); err != nil {
					m.violation("cancel_move: %v", err)
				}
			}
		},
	}
	for role, reached := range map[string]func(*scenarioMove) bool{
		"voter": (*scenarioMove).targetVotes, "leader": (*scenarioMove).targetLeads,
	} {
		for name, fault := range faults {
			runScenario(t, role+" "+name, &formed, func(s *simulation) {
				s.declareMissing()
				m := s.planMove(classicQueue)
				m.startUntil(reached)
				fault(m, true)
				m.expectOn(m.source, 25*time.Second) // publishers get nacks after 30 s without a leader
				fault(m, false)
			})
		}
	}
}

// backUpBeforeMove declares a queue with one message, and returns snapshots of all disks.
func (s *simulation) backUpBeforeMove() (*scenarioMove, map[*machine]disk) {
	s.clients.stopped.Store(true)
	s.declare(s.machines[0].running(), "idle")
	m, backups := s.planMove("idle"), map[*machine]disk{}
	for _, node := range s.machines {
		backups[node] = s.copyOf(node.disk)
	}
	s.putPolicy("backup", "^$", `{"max-length":1}`) // the other nodes hear of newer data
	pause(3 * time.Second)
	return m, backups
}

func (m *scenarioMove) restoreNode(node *machine, backup disk) {
	node.keepOff(true)
	node.crash()
	m.swapDisk(node, backup)
	node.keepOff(false)
}

func (m *scenarioMove) expectLogged(node *machine, parts ...string) {
	m.mu.Lock()
	logged := slices.ContainsFunc(m.trace, func(line string) bool {
		return strings.Contains(line, node.name+" logs") &&
			!slices.ContainsFunc(parts, func(part string) bool { return !strings.Contains(line, part) })
	})
	m.mu.Unlock()
	if !logged {
		m.violation("%s has not logged %q", node.name, parts)
	}
}

// TestRestoreFromBeforeMove restores backups in which a queue is still unreplicated. Its message must
// survive if the queue has stayed on its node, or if all nodes are restored.
func TestRestoreFromBeforeMove(t *testing.T) {
	var formed sync.Map
	for name, sourceIsDown := range map[string]bool{"cancelled": false, "cancelled without the source": true} {
		runScenario(t, name, &formed, func(s *simulation) {
			m, backups := s.backUpBeforeMove()
			m.startUntil((*scenarioMove).targetIsListed)
			if m.source.keepOff(sourceIsDown); sourceIsDown {
				m.source.crash()
			}
			m.cancel()
			pause(5 * time.Second)
			m.restoreNode(m.source, backups[m.source])
			if m.expectOn(m.source, healTimeout); sourceIsDown {
				m.restart(m.source)
			}
		})
	}
	runScenario(t, "all nodes, with a newer backup of a third node", &formed, func(s *simulation) {
		m, backups := s.backUpBeforeMove()
		m.startUntil((*scenarioMove).hasEnded)
		pause(time.Second)
		backups[m.third] = s.copyOf(m.third.disk)
		for node, d := range backups {
			node.keepOff(true)
			node.crash()
			force, err := d.files.OpenFile(cluster.ForceFile, true)
			if err != nil || force.Close() != nil || d.files.Remove("cluster/changes") != nil {
				s.violation("cannot prepare the backup of %s", node.name)
			}
		}
		for node, d := range backups {
			m.restoreNode(node, d)
		}
		m.expectOn(m.source, healTimeout)
		m.expectLogged(m.third, "continues from its newest copy", "queue=idle")
	})
}

// TestIdleMoveLosesTarget aborts the move of an idle queue. The source then changes its voters
// without a Raft entry, so it has two configurations at one applied index.
func TestIdleMoveLosesTarget(t *testing.T) {
	runScenario(t, "crashes", &sync.Map{}, func(s *simulation) {
		m, _ := s.backUpBeforeMove()
		source := m.source.running()
		m.startUntil(func(*scenarioMove) bool { return len(source.replicas.Voters(m.id)) == 2 })
		m.target.keepOff(true)
		m.target.crash()
		s.states.observe(source)
		m.cancel()
		m.stallDisk(m.source, time.Second) // delays the next entry, so that observe sees the same index
		for deadline := time.Now().Add(healTimeout); len(source.replicas.Voters(m.id)) == 2 &&
			time.Now().Before(deadline); {
			pause(time.Millisecond)
		}
		s.states.observe(source)
		m.expectOn(m.source, 25*time.Second)
		m.expectLogged(m.source, "has every committed message")
		m.target.keepOff(false)
	})
}
