package metalog_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/leveretmq/leveret/cluster/metalog"
	"github.com/leveretmq/leveret/internal/testkit/memfs"
)

// change increments a replicated counter. It carries the value that its proposer computed, so the
// committed changes count 1, 2, 3 and so on, unless two nodes held the lock together or a holder
// had missed an earlier change.
type change struct {
	Count int
	Name  string // unique
}

// world is a simulated cluster: its nodes, their network, and the results observed so far.
type world struct {
	maxLatency   time.Duration // of a frame, apart from rare long delays
	fixedLatency time.Duration // replaces maxLatency
	lossPerMille atomic.Int64  // frames lost per thousand
	maxDiskDelay time.Duration // of a write, apart from rare stalls

	snapshotEntries uint64 // see Options.SnapshotEntries
	forced          bool   // see Options.Forced

	mu         sync.Mutex // guards the fields below
	rng        *rand.Rand
	nodes      []*node
	cut        map[[2]uint64]bool // partitioned directions, as {from, to}
	outcomes   map[string]error   // results reported to the proposers, by change name
	proposed   int
	violations []string
}

func newRandomWorld(seed uint64, nodes int) *world {
	rng := rand.New(rand.NewPCG(seed, 7))
	w := &world{rng: rng, cut: map[[2]uint64]bool{}, outcomes: map[string]error{},
		snapshotEntries: uint64(5 + rng.IntN(40)), maxLatency: time.Duration(rng.IntN(20)) * time.Millisecond,
		maxDiskDelay: time.Duration(rng.IntN(10)) * time.Millisecond}
	w.lossPerMille.Store(int64(max(0, rng.IntN(120)-40)))
	return w.start(nodes)
}

// newReliableWorld returns a world without latency or frame loss.
func newReliableWorld(nodes int) *world {
	w := &world{rng: rand.New(rand.NewPCG(1, 1)), cut: map[[2]uint64]bool{}, outcomes: map[string]error{}}
	return w.start(nodes)
}

func (w *world) start(nodes int) *world {
	for i := range nodes {
		n := &node{w: w, id: uint64(i + 1),
			maxThinkTime: []time.Duration{100 * time.Millisecond, time.Second, 20 * time.Second}[w.rng.IntN(3)]}
		w.nodes = append(w.nodes, n)
		n.boot(memfs.New(), nil)
	}
	for _, n := range w.nodes {
		w.connect(n.id)
	}
	return w
}

func (w *world) random(n int) int {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.rng.IntN(n)
}

// outcome returns the result that was reported to the proposer of a change.
func (w *world) outcome(name string) (reported bool, err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	err, reported = w.outcomes[name]
	return reported, err
}

// proposedCount returns how many changes have been proposed.
func (w *world) proposedCount() int {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.proposed
}

func (w *world) violationf(format string, args ...any) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.violations = append(w.violations, fmt.Sprintf(format, args...))
}

// processOf returns the running process of a node, or nil if its power is off.
func (w *world) processOf(id uint64) *process { return w.nodes[id-1].process.Load() }

// connect updates the senders between one node and all others.
func (w *world) connect(id uint64) {
	for _, n := range w.nodes {
		w.updateSender(id, n.id)
		w.updateSender(n.id, id)
	}
}

// updateSender tells node from whether node to is reachable. Both ends notice a one-way partition.
func (w *world) updateSender(from, to uint64) {
	p := w.processOf(from)
	if p == nil || from == to {
		return
	}
	w.mu.Lock()
	broken := w.cut[[2]uint64{from, to}] || w.cut[[2]uint64{to, from}]
	w.mu.Unlock()
	if broken || w.processOf(to) == nil {
		p.group.SetSender(to, nil)
		return
	}
	p.group.SetSender(to, simSender{w, p, to})
}

// simSender carries frames, which it may drop or reorder.
type simSender struct {
	w    *world
	from *process
	to   uint64
}

func (s simSender) Send(kind byte, encode func([]byte) []byte) error {
	body := encode(nil)
	deliver := func() {
		s.w.mu.Lock()
		lost := s.w.cut[[2]uint64{s.from.id, s.to}]
		s.w.mu.Unlock()
		if p := s.w.processOf(s.to); p != nil && !lost {
			if err := p.group.Handle(s.from.id, kind, body); err != nil {
				s.w.violationf("node %d: %v", s.to, err)
			}
		}
	}
	switch {
	case s.from.dead.Load(), int64(s.w.random(1000)) < s.w.lossPerMille.Load():
	case s.w.fixedLatency > 0:
		time.AfterFunc(s.w.fixedLatency, deliver)
	case s.w.maxLatency == 0:
		deliver()
	default:
		limit := s.w.maxLatency
		if s.w.random(50) == 0 {
			limit = 3 * time.Second // long enough for the sender to restart
		}
		time.AfterFunc(time.Duration(s.w.random(int(limit))), deliver)
	}
	return nil
}

// node is a simulated machine.
type node struct {
	w            *world
	id           uint64
	maxThinkTime time.Duration // longest pause between two lock requests of its client
	process      atomic.Pointer[process]
}

// process is one incarnation of a node, from boot to power failure. It implements
// metalog.StateMachine.
type process struct {
	*node
	fs    *memfs.FS
	wal   *metalog.WAL
	disk  *slowDisk
	group *metalog.Group
	dead  atomic.Bool

	mu        sync.Mutex // guards the fields below
	committed []change
	pending   []change // proposed, without an outcome yet
	history   []checkpoint
	lagging   bool
	failed    error
}

// checkpoint is a state from which the state machine can restart.
type checkpoint struct {
	index uint64
	count int // number of committed changes
}

// slowDisk delays the writes to a WAL.
type slowDisk struct {
	*metalog.WAL
	w     *world
	tasks chan func()
	delay atomic.Int64 // added to the fsync of every append, in nanoseconds
	done  chan struct{}
}

func (d *slowDisk) Append(record []byte, synced func(error)) {
	d.tasks <- func() {
		if synced != nil {
			<-time.After(time.Duration(d.delay.Load()))
		}
		d.WAL.Append(record, synced)
	}
}

func (d *slowDisk) Compact(records [][]byte, synced func(error)) {
	d.tasks <- func() { d.WAL.Compact(records, synced) }
}

func (d *slowDisk) run() {
	defer close(d.done)
	for f := range d.tasks {
		if d.w.maxDiskDelay > 0 && len(d.tasks) < 100 {
			limit := d.w.maxDiskDelay
			if d.w.random(300) == 0 {
				limit = 3 * time.Second
			}
			<-time.After(time.Duration(d.w.random(int(limit))))
		}
		f()
	}
}

// boot starts a node from its disk and from a checkpoint of its previous process, if any.
func (n *node) boot(fs *memfs.FS, before *process) {
	p := &process{node: n, fs: fs}
	if before != nil { // the stored state machine may lag behind the commit index
		if i := len(before.history) - 1 - n.w.random(5); i >= 0 {
			p.history = slices.Clone(before.history[:i+1])
			p.committed = slices.Clone(before.committed[:p.history[i].count])
		}
	}
	applied := uint64(0)
	if len(p.history) > 0 {
		applied = p.history[len(p.history)-1].index
	}
	var err error
	if p.wal, err = metalog.OpenWAL(fs, "metalog"); err != nil {
		n.w.violationf("node %d: %v", n.id, err)
		return
	}
	p.disk = &slowDisk{WAL: p.wal, w: n.w, tasks: make(chan func(), 1<<16), done: make(chan struct{})}
	go p.disk.run()
	p.group, err = metalog.Open(metalog.Options{ID: n.id, Bootstrap: n.id == 1, Storage: p.disk,
		StateMachine: p, Applied: applied, SnapshotEntries: n.w.snapshotEntries, Forced: n.w.forced,
		Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		n.w.violationf("node %d: %v", n.id, err)
		return
	}
	n.process.Store(p)
}

// powerCut stops the process and returns what survives on its disk.
func (p *process) powerCut() *memfs.FS {
	p.dead.Store(true)
	p.fs.SetFault(func(int, string, string) error { return memfs.ErrPowerCut })
	_ = p.fs.Remove("none") // this call triggers the power cut
	p.node.process.Store(nil)
	p.group.Close()
	close(p.disk.tasks)
	<-p.disk.done
	_ = p.wal.Close()
	p.w.mu.Lock()
	defer p.w.mu.Unlock()
	return p.fs.Crash(p.w.rng)
}

func (p *process) recordCommit(index uint64, c change) {
	if c.Count != len(p.committed)+1 {
		p.w.violationf("node %d has %d changes, but applies %+v at index %d", p.id, len(p.committed), c, index)
	}
	p.committed = append(p.committed, c)
	p.history = append(p.history, checkpoint{index, len(p.committed)})
}

func (p *process) Apply(index uint64, changes []byte) {
	p.mu.Lock()
	defer p.mu.Unlock()
	var c change
	if err := json.Unmarshal(changes, &c); err != nil {
		p.w.violationf("%v", err)
	}
	if len(p.pending) > 0 {
		p.w.violationf("node %d applies %+v while its own changes are pending", p.id, c)
	}
	p.recordCommit(index, c)
}

func (p *process) Snapshot() []byte {
	p.mu.Lock()
	defer p.mu.Unlock()
	b, err := json.Marshal(p.committed)
	if err != nil {
		p.w.violationf("%v", err)
	}
	return b
}

func (p *process) Restore(index uint64, snapshot []byte) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.committed = nil
	if err := json.Unmarshal(snapshot, &p.committed); err != nil {
		p.w.violationf("%v", err)
	}
	p.history = []checkpoint{{index, len(p.committed)}}
}

func (p *process) SetLagging(lagging bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.lagging = lagging
}

func (p *process) Failed(err error) {
	p.mu.Lock()
	p.failed = err
	p.mu.Unlock()
	if !p.dead.Load() {
		p.w.violationf("node %d: %v", p.id, err)
	}
}

// proposeChanges proposes several changes under one lock request. It returns once they are proposed
// or the request has failed.
func (p *process) proposeChanges(changes int) {
	acquired := make(chan struct{})
	start := time.Now()
	p.group.WithWriteLock(func(err error) {
		defer close(acquired)
		if err != nil {
			if errors.Is(err, metalog.ErrNoMajority) && time.Since(start) > 10*time.Second+100*time.Millisecond {
				p.w.violationf("node %d waited %v for ErrNoMajority", p.id, time.Since(start))
			}
			return
		}
		for range changes {
			p.propose(func(uint64, error) {})
		}
	})
	<-acquired
}

func (p *process) propose(done func(index uint64, err error)) {
	p.w.mu.Lock()
	p.w.proposed++
	name := fmt.Sprint("change ", p.w.proposed)
	p.w.mu.Unlock()
	p.mu.Lock()
	c := change{len(p.committed) + len(p.pending) + 1, name}
	p.pending = append(p.pending, c)
	p.mu.Unlock()
	b, err := json.Marshal(c)
	if err != nil {
		p.w.violationf("%v", err)
	}
	p.group.Propose(b, func(index uint64, err error) {
		defer done(index, err)
		p.w.mu.Lock()
		if before, done := p.w.outcomes[name]; done {
			p.w.violations = append(p.w.violations, fmt.Sprint(name, " has two outcomes: ", before, ", ", err))
		}
		p.w.outcomes[name] = err
		p.w.mu.Unlock()
		p.mu.Lock()
		defer p.mu.Unlock()
		if len(p.pending) == 0 || p.pending[0] != c {
			p.w.violationf("node %d got an outcome for %+v, but its pending changes are %v", p.id, c, p.pending)
			return
		}
		p.pending = p.pending[1:]
		if err == nil {
			p.recordCommit(index, c)
		}
	})
}
