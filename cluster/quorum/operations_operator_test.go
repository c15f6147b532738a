package quorum_test

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"sync"
	"time"

	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/broker/meta"
)

// operation is something that an operator does to the node m, or with it.
type operation struct {
	name string
	run  func(s *simulation, m *machine)
	// destroys is set if the operation discards the node's data. The operator then waits until all
	// replicas are in sync, and the simulation injects no fault except a crash: losing the data of
	// one node is safe only while all other nodes are complete.
	destroys bool
}

func (*clients) operations() []operation {
	return []operation{
		{"add or remove a replica", (*simulation).toggleReplica, false},
		{"remove and add replicas", (*simulation).cycleReplicas, false},
		{"remove and add replicas", (*simulation).cycleReplicas, false}, // twice as often: it changes the most members
		{"grow", (*simulation).grow, false},
		{"shrink and restart", (*simulation).shrink, false},
		{"move a replica and restart", (*simulation).move, false},
		{"move a queue", (*simulation).moveQueue, false},
		{"drain and restart", (*simulation).drain, false},
		{"change the mirroring policy", (*simulation).changePolicy, false},
		{"delete and redeclare a queue", (*simulation).redeclare, false},
		{"declare queues while definitions are late", (*simulation).declareLate, false},
		{"back up", (*simulation).backUp, false},
		{"restore a backup", (*simulation).restore, true},
		{"forget and rejoin", (*simulation).forget, true},
		{"replace the disk", (*simulation).replaceDisk, true},
	}
}

// commandTimeout is how long the operator waits for one command.
const commandTimeout = 15 * time.Second

// command runs a command on some running node, and reports whether it succeeded.
func (s *simulation) command(what string, f func(ctx context.Context, p *process) error) bool {
	nodes := s.running()
	if len(nodes) == 0 {
		return false
	}
	p := pick(s, nodes)
	ctx, cancel := context.WithTimeout(p.ctx, commandTimeout)
	defer cancel()
	err := f(ctx, p)
	s.note("%s on %s: %v", what, p.name, err)
	return err == nil && !p.crashed.Load()
}

// onQueue is command for a command that takes the definition of a queue.
func (s *simulation) onQueue(what, queue string, f func(ctx context.Context, p *process, q *meta.Queue) error) bool {
	return s.command(what, func(ctx context.Context, p *process) error {
		q, known := p.broker.Views.Queue("/", queue)
		if !known {
			return fmt.Errorf("no queue %s", queue)
		}
		return f(ctx, p, &q.Queue)
	})
}

func (s *simulation) addMember(queue string, m *machine) bool {
	return s.onQueue("add_member "+queue+" "+m.name, queue, func(ctx context.Context, p *process, q *meta.Queue) error {
		if streamArguments(queue) != nil {
			return p.broker.Replicas.AddStreamReplica(ctx, q, m.name)
		}
		return p.broker.Replicas.Add(ctx, q, m.name)
	})
}

func (s *simulation) deleteMember(queue string, m *machine) bool {
	return s.onQueue("delete_member "+queue+" "+m.name, queue,
		func(ctx context.Context, p *process, q *meta.Queue) error {
			// An impatient operator interrupts the command.
			if err := p.broker.Replicas.Remove(ctx, q, m.name); err != nil || s.random(2) == 0 {
				return err
			}
			return p.broker.Replicas.AwaitRemoval(ctx, m.name, q.ID)
		})
}

// toggle removes the replica of a queue from m, or adds one if there is none.
func (s *simulation) toggle(queue string, m *machine) {
	if s.hosts(m, queue) {
		s.deleteMember(queue, m)
	} else {
		s.addMember(queue, m)
	}
}

func (s *simulation) toggleReplica(m *machine) { s.toggle(pick(s, s.queues.resizable), m) }

// cycleReplicas changes the members of all resizable queues at the same time, and changes them back.
func (s *simulation) cycleReplicas(m *machine) {
	var commands sync.WaitGroup
	for _, queue := range s.queues.resizable {
		commands.Go(func() {
			s.toggle(queue, m)
			pause(s.upTo(500 * time.Millisecond))
			s.toggle(queue, m)
		})
	}
	commands.Wait()
}

func (s *simulation) grow(m *machine) {
	for _, queue := range s.queues.resizable {
		s.addMember(queue, m)
	}
}

func (s *simulation) shrink(m *machine) {
	for _, queue := range s.queues.resizable {
		s.deleteMember(queue, m)
	}
	s.restart(m)
}

// move moves a replica of the small queue to m, and restarts the node that had it. A slow disk stands
// for a long backlog to copy.
func (s *simulation) move(m *machine) {
	if s.random(2) == 0 {
		s.slowDisk(m, 4*time.Second)
	}
	for _, from := range s.machines {
		if from != m && s.hosts(from, s.queues.small) && s.addMember(s.queues.small, m) {
			s.deleteMember(s.queues.small, from)
			s.restart(from)
			return
		}
	}
}

// moveQueue moves a queue with a single copy to m. Meanwhile it may cancel the move, restart a node,
// or keep m down until the source gives up.
func (s *simulation) moveQueue(m *machine) {
	queue := pick(s, s.queues.movable)
	if s.random(2) == 0 {
		s.slowDisk(m, 4*time.Second)
	}
	if !s.onQueue("move "+queue+" "+m.name, queue, func(ctx context.Context, p *process, q *meta.Queue) error {
		s.states.recordMove(q.ID)
		return p.broker.Replicas.StartMove(ctx, q, m.name, "operator")
	}) {
		return
	}
	pause(s.upTo(3 * time.Second))
	switch s.random(4) {
	case 0:
		s.onQueue("cancel_move "+queue, queue, func(ctx context.Context, p *process, q *meta.Queue) error {
			return p.broker.Replicas.CancelMove(ctx, q, "operator")
		})
	case 1:
		s.restart(pick(s, s.machines))
	case 2:
		m.keepOff(true)
		m.crash()
		pause(s.upTo(20 * time.Second))
		m.keepOff(false)
	}
}

// hosts reports whether a queue's definition places it, or one of its replicas, on a running node.
func (s *simulation) hosts(m *machine, queue string) bool {
	p := m.running()
	if p == nil {
		return false
	}
	q, known := p.broker.Views.Queue("/", queue)
	if !known {
		return false
	}
	members, _ := p.broker.Nodes.MembersOf(&q.Queue)
	return slices.Contains(members, m.name)
}

// restart stops a node, or kills it as an impatient supervisor does, and starts it again.
func (s *simulation) restart(m *machine) {
	if s.random(3) == 0 {
		m.crash()
	}
	m.stop()
	pause(s.upTo(time.Second))
	m.start()
}

func (s *simulation) drain(m *machine) {
	if p := m.running(); p != nil {
		p.drained.Store(true)
		p.amqp.CloseConnections("maintenance")
		p.member.SetMaintenance(true)
		pause(s.upTo(time.Second))
	}
	s.restart(m)
}

func (s *simulation) putPolicy(name, pattern, definition string) bool {
	return s.command("set_policy "+name+" "+definition, func(ctx context.Context, p *process) error {
		_, err := p.broker.Policies.Put(ctx,
			meta.Policy{PolicyName: meta.PolicyName{VHost: "/", Name: name}, Pattern: pattern,
				ApplyTo: "queues", Definition: json.RawMessage(definition)})
		return err
	})
}

// changePolicy mirrors classicQueue, or changes or clears its policy, and at times restarts the
// node that hosts it.
func (s *simulation) changePolicy(m *machine) {
	definition := pick(s, []string{`{"ha-mode":"all"}`, `{"ha-mode":"exactly","ha-params":3}`,
		`{"ha-mode":"nodes","ha-params":["` + m.name + `"]}`, ""})
	if definition != "" {
		s.putPolicy(classicQueue, "^"+classicQueue+"$", definition)
	} else {
		s.command("clear_policy", func(ctx context.Context, p *process) error {
			return p.broker.Policies.Delete(ctx, meta.PolicyName{VHost: "/", Name: classicQueue})
		})
	}
	pause(s.upTo(2 * time.Second))
	if home := slices.IndexFunc(s.machines, func(m *machine) bool { return s.hosts(m, classicQueue) }); home >= 0 &&
		s.random(2) == 0 {
		s.restart(s.machines[home])
	}
}

func (s *simulation) arguments(queue string) amqp091.Table {
	if args := streamArguments(queue); args != nil {
		return args
	}
	args := amqp091.Table{"x-dead-letter-exchange": "", "x-dead-letter-routing-key": deadLetters}
	switch queue {
	case deadLetters:
		return amqp091.Table{"x-queue-type": "quorum"}
	case smallQueue:
		args["x-queue-type"], args["x-quorum-initial-group-size"] = "quorum", 1
	case quorumQueue:
		args["x-queue-type"] = "quorum"
	default:
		args["x-queue-master-locator"] = "random"
	}
	return args
}

// declare declares a queue and immediately publishes to it through the same node, as applications
// do.
func (s *simulation) declare(p *process, queue string) bool {
	c := dial(p, commandTimeout)
	if c == nil {
		return false
	}
	_, err := c.QueueDeclare(queue, true, false, false, false, s.arguments(queue))
	s.note("declare %s on %s: %v", queue, p.name, err)
	q, known := p.broker.Views.Queue("/", queue)
	if err != nil || !known || c.Confirm(false) != nil {
		c.close()
		return false
	}
	s.clients.record(func() { s.clients.declared[q.ID] = queue })
	s.clients.publishTo(c, queue, 10)
	return true // the connection stays open for the confirm
}

// declareMissing declares the queues that an operation has deleted, or whose declaration was not
// acknowledged.
func (s *simulation) declareMissing() (complete bool) {
	nodes := s.running()
	if len(nodes) == 0 {
		return false
	}
	p := pick(s, nodes)
	for _, queue := range slices.Backward(s.queues.all) {
		q, known := p.broker.Views.Queue("/", queue)
		s.clients.record(func() { known = known && s.clients.declared[q.ID] != "" })
		if !known && !s.declare(p, queue) {
			return false
		}
	}
	return true
}

// declareLate declares classic queues while the disk of another node is stalled, so that a queue
// can be placed on a node that does not know it yet.
func (s *simulation) declareLate(m *machine) {
	p := m.running()
	if p == nil {
		return
	}
	s.stallDisk(pick(s, s.others(m)), 2*time.Second+s.upTo(3*time.Second))
	var declarations sync.WaitGroup
	for i := range 3 {
		declarations.Go(func() { s.declare(p, fmt.Sprint("late-", time.Now().UnixMilli(), "-", i)) })
	}
	declarations.Wait()
}

func (s *simulation) redeclare(m *machine) {
	p, queue := m.running(), pick(s, s.queues.work)
	if p == nil {
		return
	}
	c := dial(p, commandTimeout)
	if c == nil {
		return
	}
	defer c.close()
	s.clients.record(func() {
		for id, name := range s.clients.declared { // a node with stale definitions may delete a newer queue
			s.clients.deleted[id] = s.clients.deleted[id] || name == queue
		}
	})
	_, err := c.QueueDelete(queue, false, false, false)
	if s.note("delete %s on %s: %v", queue, p.name, err); err == nil {
		s.declare(p, queue)
	}
}

// backUp takes a snapshot of a disk, and waits until the other nodes have heard of a later state.
// Until then no node can detect that it is stale.
func (s *simulation) backUp(m *machine) {
	m.mu.Lock()
	backup := s.copyOf(m.disk)
	m.mu.Unlock()
	if !s.putPolicy("backup", "^$", fmt.Sprintf(`{"max-length":%d}`, time.Now().UnixMilli())) ||
		!s.await(healTimeout, s.unsettled) {
		return
	}
	p := m.running()
	if pause(2500 * time.Millisecond); p != nil && p == m.running() && s.faults.Load() == 0 {
		m.mu.Lock()
		m.backup = &backup
		m.mu.Unlock()
	}
}

func (s *simulation) restore(m *machine) {
	m.mu.Lock()
	backup := m.backup
	m.mu.Unlock()
	if backup == nil {
		s.backUp(m)
		for range s.random(3) { // each restart raises the term of a queue that has its only replica here
			s.restart(m)
			s.await(healTimeout, s.unsettled)
		}
		m.mu.Lock()
		backup = m.backup
		m.mu.Unlock()
	}
	if backup == nil {
		return
	}
	only, ok := s.takeDown(m)
	if !ok {
		return
	}
	s.swapDisk(m, s.copyOf(*backup))
	m.clockStep.Store(0)
	m.keepOff(false)
	s.mustSettle("after the restore")
	s.clients.record(func() { // backup-and-recovery.md: queues that are only on this node are as old as the backup
		for _, id := range only {
			s.clients.restoredAt[id] = len(s.clients.messages)
		}
	})
}

// takeDown crashes a node when all replicas are in sync, and keeps it off. It returns the queues
// that have their only copy there.
func (s *simulation) takeDown(m *machine) (only []uint64, ok bool) {
	if !s.mustSettle("before data is discarded") {
		return nil, false
	}
	p := m.running()
	if p == nil {
		return nil, false
	}
	for _, q := range s.clients.queues(p) {
		if members, _ := p.broker.Nodes.MembersOf(&q); slices.Equal(members, []string{m.name}) {
			only = append(only, q.ID)
		}
	}
	m.keepOff(true)
	m.crash()
	s.clients.record(func() { s.clients.rewound = append(s.clients.rewound, only...) })
	if s.random(2) == 0 {
		s.crashSoon(pick(s, s.others(m)))
	}
	return only, true
}

func (s *simulation) swapDisk(m *machine, d disk) {
	if s.objects != nil { // an old disk names objects that retention has deleted since
		s.objects.Undelete()
	}
	s.note("%s gets another disk", m.name)
	s.states.discard()
	m.mu.Lock()
	defer m.mu.Unlock()
	m.disk, m.backup = d, nil
}

func (s *simulation) forget(m *machine) {
	if only, ok := s.takeDown(m); ok {
		s.swapDisk(m, emptyDisk())
		s.forgetAndRejoin(m, only)
	}
}

// replaceDisk starts a node with an empty disk. The cluster refuses it if a queue may depend on its
// data; the operator then forgets it.
func (s *simulation) replaceDisk(m *machine) {
	only, ok := s.takeDown(m)
	if !ok {
		return
	}
	s.swapDisk(m, emptyDisk())
	s.replacing.Store(true)
	m.keepOff(false)
	for waited := 0; waited < 8 && m.running() == nil; waited++ {
		pause(time.Second)
	}
	if m.running() == nil {
		m.keepOff(true)
		m.stop()
		s.swapDisk(m, emptyDisk())
		s.forgetAndRejoin(m, only)
	}
	s.mustSettle("after the disk was replaced")
	s.replacing.Store(false)
}

// forgetAndRejoin removes a node that is down, which deletes the queues that are only there, and
// lets it join with its empty disk.
func (s *simulation) forgetAndRejoin(m *machine, only []uint64) {
	s.clients.record(func() {
		for _, id := range only {
			s.clients.deleted[id] = true
		}
	})
	if !s.await(healTimeout, func() string {
		s.command("forget_cluster_node "+m.name, func(ctx context.Context, p *process) error {
			return p.member.Forget(ctx, m.name)
		})
		pause(200 * time.Millisecond)
		for _, other := range s.others(m) {
			if p := other.running(); p == nil ||
				slices.ContainsFunc(p.broker.Nodes.List(), func(n meta.Node) bool { return n.Name == m.name }) {
				return "it is still a member"
			}
		}
		return ""
	}) {
		s.violation("%s cannot be forgotten", m.name)
	}
	m.keepOff(false)
}
