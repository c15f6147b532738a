package quorum_test

import (
	"bytes"
	"fmt"
	"runtime/debug"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/cluster"
	"github.com/leveretmq/leveret/internal/stream"
)

// TestStreams is TestOperations for streams. Their segments and flushes are so small that rolling,
// retention, log cleaning and catch-ups happen in every seed. streams_clients_test.go has the
// workload, and streams_checks_test.go the checks.
func TestStreams(t *testing.T) {
	t.Cleanup(func() {
		if t.Logf("%d batches were sideloaded", sideloaded.Load()); sideloaded.Load() == 0 {
			t.Error("the simulation does not reach sideloading")
		}
	})
	runSeeds(t, newStreamSimulation)
}

// sideloaded counts the records with holes of all simulated processes that have ended.
var sideloaded atomic.Int64

// The streams of the simulation.
const (
	fullStream    = "full"    // has three replicas and no retention
	trimmedStream = "trimmed" // has three replicas and keeps a few segments
	smallStream   = "single"  // begins with one replica, and has an age limit
	oldStream     = "old"     // begins without a Raft group
)

// streamArguments returns nil if name is not that of a stream.
func streamArguments(name string) amqp091.Table {
	args := amqp091.Table{"x-queue-type": "stream", "x-stream-max-segment-size-bytes": 2000}
	switch name {
	case fullStream:
		args["x-stream-max-segment-size-bytes"] = 12_000
	case trimmedStream:
		args["x-max-length-bytes"] = 8000
	case smallStream:
		args["x-initial-cluster-size"], args["x-max-age"], args["x-stream-max-segment-age"] = 1, "8s", "2s"
	case oldStream:
		args["x-max-length-bytes"] = 30_000
	default:
		return nil
	}
	return args
}

// placer places oldStream without replicas, like a stream of a standalone node that has joined.
type placer struct{ *cluster.Node }

func (n placer) Place(q *meta.Queue, p broker.Placement, queues func() map[uint64]int) {
	if q.Name == oldStream {
		p.Replicas = 0
	}
	n.Node.Place(q, p, queues)
}

func newStreamSimulation(seed uint64) *simulation {
	s := newSimulation(seed)
	all := []string{fullStream, trimmedStream, smallStream, oldStream}
	s.queues = queueNames{all: all, work: all, resizable: all[:3], movable: all[2:], small: smallStream}
	s.flushBytes = 512 << s.plan.IntN(5)
	s.workload = &streams{simulation: s, histories: map[uint64]*streamHistory{}}
	return s
}

func (ss *streams) operations() []operation {
	all := slices.DeleteFunc(ss.clients.operations(), func(op operation) bool {
		return op.name == "change the mirroring policy" || op.name == "declare queues while definitions are late"
	})
	for range 2 {
		all = append(all,
			operation{"transfer leaderships", (*simulation).transferLeaderships, false},
			operation{"let a node fall behind", (*simulation).fallBehind, false},
			operation{"replicate an old stream", (*simulation).replicateOldStream, false},
			operation{"fail segment writes", (*simulation).failSegmentWrites, false},
			operation{"damage a segment file", (*simulation).damageSegment, true})
	}
	for i := 0; i < 4 && ss.objects != nil; i++ {
		all = append(all, operation{"fail the object store", (*simulation).failObjectStore, false})
	}
	return append(all, operation{"cut the power of all nodes", (*simulation).blackOut, false})
}

// transferLeaderships moves all leaders to m, and then to random nodes.
func (s *simulation) transferLeaderships(m *machine) {
	for range 3 {
		for _, name := range s.queues.all {
			s.transfer(name, m)
		}
		pause(s.upTo(time.Second))
		m = pick(s, s.machines)
	}
}

func (s *simulation) transfer(queue string, m *machine) {
	to := m.running()
	for _, p := range s.running() {
		if q, known := p.broker.Views.Queue("/", queue); known && to != nil {
			p.member.TransferLeadership(q.ID, to.member.NodeID())
		}
	}
}

// fallBehind keeps m down until it needs snapshots, and usually interrupts its catch-up.
func (s *simulation) fallBehind(m *machine) {
	m.keepOff(true)
	m.crash()
	pause(2*time.Second + s.upTo(8*time.Second))
	if s.random(4) > 0 {
		s.crashAtSegmentChange(m, 1+s.random(60))
	}
	m.keepOff(false)
}

// crashAtSegmentChange cuts the power of m before its nth change to the files of its streams, if that
// happens soon, and restarts it.
func (s *simulation) crashAtSegmentChange(m *machine, n int) {
	var left atomic.Int32
	left.Store(int32(n))
	due := make(chan struct{})
	fault := new(func(string) error {
		if left.Add(-1) == 0 {
			m.crash()
			close(due)
		}
		return nil
	})
	m.segmentFault.Store(fault)
	s.faults.Add(1)
	s.tasks.Go(func() {
		select {
		case <-due:
		case <-time.After(4 * time.Second):
		}
		m.segmentFault.CompareAndSwap(fault, nil)
		pause(time.Millisecond + s.upTo(time.Second))
		m.start()
		s.faults.Add(-1)
	})
}

// replicateOldStream adds a replica to oldStream. If the stream's node restarts meanwhile, the
// conversion ends at startup.
func (s *simulation) replicateOldStream(m *machine) {
	home := slices.IndexFunc(s.machines, func(m *machine) bool { return s.hosts(m, oldStream) })
	if home < 0 {
		return
	}
	if s.machines[home] == m {
		m = pick(s, s.others(m))
	}
	added := make(chan bool)
	go func() { added <- s.addMember(oldStream, m) }()
	if s.random(2) == 0 {
		pause(s.upTo(time.Second))
		s.restart(s.machines[home])
	}
	if <-added && s.random(2) == 0 {
		s.addMember(oldStream, pick(s, s.machines))
	}
}

// failSegmentWrites makes some or all writes to segment files fail on m, or on every node.
func (s *simulation) failSegmentWrites(m *machine) {
	machines, oneIn := []*machine{m}, pick(s, []int{1, 1, 3, 10})
	if s.random(3) == 0 {
		machines = s.machines
	}
	for _, m := range machines {
		s.fault(fmt.Sprintf("1 in %d segment writes fail on %s", oneIn, m.name), time.Second+s.upTo(6*time.Second),
			func(on bool) { m.setSegmentErrors(on, oneIn) })
	}
	pause(s.upTo(3 * time.Second))
}

func (m *machine) setSegmentErrors(on bool, oneIn int) {
	if m.segmentFault.Store(nil); on {
		m.segmentFault.Store(new(func(op string) error {
			if (op == "create" || op == "write" || op == "sync") && m.sim.random(oneIn) == 0 &&
				!bytes.Contains(debug.Stack(), []byte("persistence/stream_open.go")) { // that would stop the node
				return syscall.EIO
			}
			return nil
		}))
	}
}

// blackOut crashes all nodes, the first one in the middle of a change to its segment files.
func (s *simulation) blackOut(m *machine) {
	s.crashAtSegmentChange(m, 1+s.random(10))
	for waited := 0; waited < 2000 && m.running() != nil; waited++ {
		pause(time.Millisecond)
	}
	for _, m := range s.machines {
		m.crash()
	}
	for _, m := range s.machines {
		pause(s.upTo(500 * time.Millisecond))
		m.start()
	}
}

// damageSegment deletes or corrupts a segment file of a stream with three replicas, while m runs or
// is down. It returns when the replica is intact again.
func (s *simulation) damageSegment(m *machine) {
	name := pick(s, []string{fullStream, trimmedStream})
	if pause(s.upTo(3 * time.Second)); !s.mustSettle("before a file is damaged") {
		return
	}
	p := m.running()
	q, _ := p.broker.Views.Queue("/", name)
	if !s.hosts(m, name) || len(q.Replicas) < 3 {
		return
	}
	down, deleted := s.random(2) == 0, s.random(2) == 0
	if down {
		m.keepOff(true)
		pick(s, []func(){m.stop, m.crash})()
	}
	if files := m.segmentFiles(q.ID); len(files) > 0 {
		s.damage(m, pick(s, files), deleted)
	}
	m.keepOff(false)
	s.awaitRepair(m, q.ID)
}

// segmentFiles returns the paths of a stream's files, oldest first.
func (m *machine) segmentFiles(id uint64) (paths []string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	names, _ := m.disk.files.ReadDir("stream") // fails only after a power cut
	for _, name := range names {
		if strings.HasPrefix(name, fmt.Sprintf("%016x-", id)) && strings.HasSuffix(name, ".seg") {
			paths = append(paths, "stream/"+name)
		}
	}
	return paths
}

// damage deletes a file, or overwrites a few of its bytes.
func (s *simulation) damage(m *machine, path string, deleted bool) {
	m.mu.Lock()
	files := m.disk.files
	m.mu.Unlock()
	files.SetFault(nil) // of a process that has ended
	m.damaged.Store(true)
	s.states.discard()
	if deleted {
		s.note("%s is deleted on %s: %v", path, m.name, files.Remove(path))
	} else if f, err := files.OpenFile(path, false); err == nil { // otherwise retention has just deleted it
		size, _ := f.Size()
		at := int64(s.random(max(int(size)-4, 1)))
		_, err = f.WriteAt([]byte("junk"), at)
		s.note("byte %d of %d of %s is overwritten on %s: %v %v", at, size, path, m.name, err, f.Datasync())
	}
	_ = files.SyncDir("stream") // cannot fail without a fault
	if p := m.running(); p != nil {
		files.SetFault(func(_ int, op, name string) error { return p.access(op, name) })
	}
}

// awaitRepair waits until m can read and flush all of a stream, before and after a restart. Some
// damage shows only at startup, and some never does.
func (s *simulation) awaitRepair(m *machine, id uint64) {
	intact := func() string {
		if why := s.unsettled(); why != "" {
			return why
		}
		store := m.running().stores.Find(id)
		if store == nil {
			return "the replica has not started"
		}
		if _, err := readAll(store, func(stream.Page) {}); err != nil {
			return err.Error()
		}
		if err := store.Flush(); err != nil {
			return err.Error()
		}
		return s.unsettled()
	}
	repaired := s.await(healTimeout, intact)
	if m.stop(); repaired {
		m.start()
		repaired = s.await(healTimeout, intact)
	}
	if !repaired && !s.failed() {
		s.violation("the damaged replica on %s is not repaired", m.name)
	}
	m.damaged.Store(false)
}
