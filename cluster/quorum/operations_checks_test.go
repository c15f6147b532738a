package quorum_test

import (
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/cluster/quorum"
	"github.com/leveretmq/leveret/internal/stream"
)

// healTimeout is how much virtual time a cluster without faults may need to recover. Dead letters
// are retried every 30 s.
const healTimeout = 90 * time.Second

// states remembers the state observed at each applied index, to compare it with that of other
// replicas at the same index.
type states struct {
	sim *simulation

	mu        sync.Mutex // guards the fields below
	seen      map[position]state
	small     map[uint64]bool // queues that had at most two voters
	moved     map[uint64]bool // queues for which a move was requested
	discarded bool            // the data of some node was discarded
}

type position struct{ queue, applied uint64 }

type state struct {
	node string
	quorum.Inspection
}

func (s state) String() string {
	return fmt.Sprint("voters ", s.Voters, ", learners ", s.Learners, ", watermarks ", s.Watermarks)
}

// observe compares the replicas of a node with all earlier observations.
func (st *states) observe(p *process) {
	for _, r := range p.replicas.Inspect() {
		// A damaged segment file may have held the payload of an unapplied entry. awaitRepair requires a replacement.
		if r.Fault != nil && !p.crashed.Load() && !(p.damaged.Load() && stream.IsCorrupt(r.Fault)) {
			st.sim.violation("the replica of queue %d on %s has stopped: %v", r.Queue, p.name, r.Fault)
		}
		// A crash can undo the origin of a converted queue before any other replica has it.
		if r.Stopped || r.Applied <= 1 || p.crashed.Load() {
			continue
		}
		at, now := position{r.Queue, r.Applied}, state{p.name, r}
		st.mu.Lock()
		before, known := st.seen[at]
		st.seen[at], st.small[r.Queue] = now, st.small[r.Queue] || len(r.Voters) <= 2
		st.mu.Unlock()
		if known && before.String() != now.String() && !st.mayDiffer(r.Queue) &&
			!st.droppedMoveTarget(before, now) && !st.droppedMoveTarget(now, before) {
			st.sim.violation("at index %d of queue %d, %s had %s, and %s has %s", r.Applied,
				r.Queue, before.node, before, now.node, now)
		}
	}
}

// restarted compares the replicas that a node has recovered with the Raft logs of the running
// nodes. observe alone would rarely find a sample at the same index.
func (st *states) restarted(p *process) {
	st.observe(p)
	for _, r := range p.replicas.Inspect() {
		if st.isAloneAfterMove(r) {
			continue
		}
		for _, other := range st.sim.running() {
			if index := other.replicas.MissedChange(r); index != 0 && !r.Stopped && !st.mayDiffer(r.Queue) {
				st.sim.violation("%s restarts with %+v, without the membership change at index %d", p.name, r, index)
			}
		}
	}
}

// recordMove must be called before a move of the queue is requested.
func (st *states) recordMove(queue uint64) {
	st.mu.Lock()
	defer st.mu.Unlock()
	st.moved[queue] = true
}

// isAloneAfterMove reports whether r may be the source of an aborted move, which removes the target
// without a Raft entry.
func (st *states) isAloneAfterMove(r quorum.Inspection) bool {
	st.mu.Lock()
	defer st.mu.Unlock()
	return st.moved[r.Queue] && slices.Equal(r.Voters, []uint64{r.Replica}) && len(r.Learners) == 0
}

// droppedMoveTarget reports whether alone differs from pair only by the target of an aborted move.
func (st *states) droppedMoveTarget(pair, alone state) bool {
	return st.isAloneAfterMove(alone.Inspection) && len(pair.Voters) == 2 && len(pair.Learners) == 0 &&
		slices.Contains(pair.Voters, alone.Replica) && pair.Watermarks == alone.Watermarks
}

func (st *states) discard() {
	st.mu.Lock()
	defer st.mu.Unlock()
	st.discarded = true
}

// mayDiffer reports whether a queue may legitimately have diverged from its Raft log: the survivor
// of two replicas removes a lost one by force, and an only replica that is restored from a backup
// reuses indexes. The comparison at the end applies to such queues too.
func (st *states) mayDiffer(queue uint64) bool {
	st.mu.Lock()
	defer st.mu.Unlock()
	return st.discarded && st.small[queue]
}

// await polls until obstacle returns "". It notes the last obstacle if that does not happen in time.
func (s *simulation) await(timeout time.Duration, obstacle func() string) bool {
	for deadline := time.Now().Add(timeout); !s.failed(); pause(250 * time.Millisecond) {
		why := obstacle()
		if why == "" {
			return true
		}
		if time.Now().After(deadline) {
			s.note("still after %v: %s", timeout, why)
			break
		}
	}
	return false
}

func (s *simulation) mustSettle(when string) bool {
	settled := s.await(healTimeout, s.unsettled)
	if !settled && !s.failed() {
		s.violation("the cluster does not recover %s: %s", when, s.unsettled())
	}
	return settled
}

// unsettled returns what keeps the cluster from being healthy: all nodes run and vote, and every
// replicated queue has a leader and the voters that its definition lists.
func (s *simulation) unsettled() string {
	nodes := s.running()
	if s.faults.Load() > 0 || len(nodes) < len(s.machines) {
		return fmt.Sprintf("%d faults are active, %d nodes are running", s.faults.Load(), len(nodes))
	}
	defined, voters := nodes[0].broker.Replicas.ReplicatedQueues(), 0
	for _, p := range nodes {
		s.states.observe(p)
		if _, votes := p.broker.Nodes.MetadataRole(); votes {
			voters++
		}
		if len(p.broker.Nodes.List()) != len(nodes) || p.broker.Nodes.Unreachable() > 0 {
			return p.name + " is not a full member of the cluster"
		}
		if own := p.broker.Replicas.ReplicatedQueues(); fmt.Sprint(own) != fmt.Sprint(defined) {
			return fmt.Sprintf("%s has the queues %v, and %s has %v", p.name, own, nodes[0].name, defined)
		}
	}
	if voters < len(nodes)-1+len(nodes)%2 { // the metadata Raft group has an odd number of voters
		return fmt.Sprintf("%d nodes vote on metadata", voters)
	}
	for _, name := range s.queues.work {
		if q, known := nodes[0].broker.Views.Queue("/", name); known && q.Moving() {
			return fmt.Sprintf("queue %s is moving: %+v", name, q.Replicas)
		}
	}
	return unsettledQueue(nodes, defined)
}

func unsettledQueue(nodes []*process, defined []meta.Queue) string {
	replicas := inspect(nodes)
	for _, q := range defined {
		var voters []uint64
		for _, r := range q.Replicas {
			voters = append(voters, r.ID)
		}
		slices.Sort(voters)
		in := replicas[q.ID]
		if len(in) != len(voters) ||
			slices.ContainsFunc(in, func(r inspection) bool {
				return r.Stopped || r.Corrupt || r.CatchingUp || !slices.Equal(r.Voters, voters)
			}) {
			return fmt.Sprintf("queue %s is defined with %+v, and has %+v", q.Name, q.Replicas, in)
		}
		for _, p := range nodes {
			if _, led := p.replicas.Leader(q.ID); !led {
				return fmt.Sprintf("%s knows no leader of queue %s: %+v", p.name, q.Name, in)
			}
		}
	}
	return ""
}

// inspection is a replica with its node.
type inspection struct {
	Node string
	quorum.Inspection
}

// inspect returns the replicas of each queue, without those that were removed from their group and
// not told: they have no effect on it.
func inspect(nodes []*process) map[uint64][]inspection {
	defined := map[uint64]bool{}
	for _, q := range nodes[0].broker.Replicas.ReplicatedQueues() {
		for _, r := range q.Replicas {
			defined[r.ID] = true
		}
	}
	replicas := map[uint64][]inspection{}
	for _, p := range nodes {
		for _, r := range p.replicas.Inspect() {
			if defined[r.Replica] {
				replicas[r.Queue] = append(replicas[r.Queue], inspection{p.name, r})
			}
		}
	}
	return replicas
}

// check is a condition that must eventually hold. obstacle returns why it does not hold yet, or "".
type check struct {
	violation string
	obstacle  func() string
}

func (cs *clients) observe(p *process) { cs.sim.states.observe(p) }

func (cs *clients) checks() []check {
	return []check{{"replicas differ", cs.sim.differences}, {"confirmed messages are lost", cs.sim.undelivered}}
}

// verify runs the checks on a cluster whose faults and workload have ended.
func (s *simulation) verify() {
	checks := slices.Concat([]check{
		{"the cluster does not recover", s.unsettled},
		{"a queue cannot be declared", s.undeclared},
		{"a queue does not confirm", s.unconfirmed},
	}, s.workload.checks(), []check{
		{"Raft log memory is not released", s.retained},
		{"the archive has stopped", s.suspended},
	})
	for _, c := range checks {
		last := ""
		if !s.await(healTimeout, func() string { last = c.obstacle(); return last }) {
			if !s.failed() {
				s.violation("%s: %s", c.violation, last)
			}
			return
		}
	}
}

func (s *simulation) undeclared() string {
	if !s.declareMissing() {
		return "see the trace"
	}
	return s.unsettled()
}

// unconfirmed publishes to every queue through every node.
func (s *simulation) unconfirmed() string {
	for _, p := range s.running() {
		c := dial(p, commandTimeout)
		if c == nil || c.Confirm(false) != nil {
			return p.name + " accepts no client"
		}
		defer c.close()
		for _, queue := range s.queues.all {
			if confirmation := s.clients.publishTo(c, queue, 10); confirmation == nil || !confirmation.Wait() {
				return "queue " + queue + " through " + p.name
			}
		}
	}
	return ""
}

// differences compares members and messages, once all replicas of a queue have applied the same index.
func (s *simulation) differences() string {
	nodes := s.running()
	for id, replicas := range inspect(nodes) {
		first := ""
		for i, r := range replicas {
			p := nodes[slices.IndexFunc(nodes, func(p *process) bool { return p.name == r.Node })]
			contents, err := p.replicas.Contents(id)
			if err != nil {
				return fmt.Sprintf("%s cannot read queue %d: %v", p.name, id, err)
			}
			own := fmt.Sprint(r.Applied, r.Voters, r.Learners, r.Watermarks, contents)
			if i == 0 {
				first = own
			} else if own != first {
				return fmt.Sprintf("queue %d has %s on %s, and %s on %s", id, first, replicas[0].Node, own, r.Node)
			}
		}
	}
	return ""
}

// undelivered consumes all queues through some node until they report that they are empty, and
// returns the messages that are still owed.
func (s *simulation) undelivered() string {
	p := pick(s, s.running())
	c := dial(p, commandTimeout)
	if c == nil {
		return p.name + " accepts no client"
	}
	defer c.close()
	var exists []uint64
	for _, defined := range s.clients.queues(p) {
		queue := defined.Name
		q, err := c.QueueDeclarePassive(queue, true, false, false, false, nil)
		if err != nil {
			return fmt.Sprintf("queue %s through %s: %v", queue, p.name, err)
		}
		deliveries, err := c.Consume(queue, queue, false, false, false, false, nil)
		for range q.Messages {
			d, ok := next(deliveries, commandTimeout)
			if !ok {
				return fmt.Sprintf("queue %s has %d messages, and does not deliver through %s: %v",
					queue, q.Messages, p.name, err)
			}
			s.clients.receive(p, d.Body, false)
			_ = d.Ack(false) // the next call reports a broken connection
		}
		exists = append(exists, defined.ID)
	}
	if err := c.Close(); err != nil { // the acknowledgements have arrived when it returns
		return err.Error()
	}
	if owed := s.clients.owed(exists); len(owed) > 0 {
		return fmt.Sprintf("%d messages, the first is %s", len(owed), owed[0])
	}
	return ""
}

// idleLogBytes is the most that the Raft log of an idle, empty queue may keep in memory.
const idleLogBytes = 16 << 10

func (s *simulation) retained() string {
	for _, p := range s.running() {
		for _, r := range p.replicas.Inspect() {
			if r.LogBytes > idleLogBytes {
				return fmt.Sprintf("queue %d keeps %d bytes on %s", r.Queue, r.LogBytes, p.name)
			}
		}
	}
	return ""
}
