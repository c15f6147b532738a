package quorum_test

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/leveretmq/leveret/amqp"
	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/cluster"
	"github.com/leveretmq/leveret/cluster/quorum"
	"github.com/leveretmq/leveret/internal/iolock"
	"github.com/leveretmq/leveret/internal/stream"
	"github.com/leveretmq/leveret/internal/testkit/memfs"
	"github.com/leveretmq/leveret/persistence"
	"github.com/leveretmq/leveret/queue"
)

func TestMain(m *testing.M) {
	iolock.Simulate()
	os.Exit(m.Run())
}

// disk is a node's data directory.
type disk struct {
	files *memfs.FS
	meta  *persistence.MemoryMeta
}

func emptyDisk() disk { return disk{memfs.New(), persistence.NewMemoryMeta()} }

// machine is a host with a disk and a clock. A supervisor restarts its node, unless the operator
// keeps it off.
type machine struct {
	sim           *simulation
	name, address string

	syncTime     atomic.Int64 // how long an fsync takes
	stalledUntil atomic.Int64 // no fsync ends before this Unix time in nanoseconds
	full         atomic.Bool
	clockStep    atomic.Int64           // offset of the wall clock
	beforeWrite  atomic.Pointer[func()] // is called before each write to the message store
	// segmentFault is called before each change to a stream's files, and may make it fail. It must
	// not sleep, because the Store holds a mutex.
	segmentFault atomic.Pointer[func(op string) error]
	damaged      atomic.Bool // the simulation has corrupted or deleted a segment file

	mu      sync.Mutex // guards the fields below
	disk    disk
	backup  *disk    // nil if there is no backup
	process *process // nil while the node is down
	off     bool     // the operator keeps the node down
}

// process is a node from one start to its stop or crash. It is assembled as package server does it,
// without HTTP and real sockets.
type process struct {
	*machine
	disk    disk
	ctx     context.Context // ends when the node stops or crashes
	cancel  context.CancelFunc
	ended   chan struct{} // closed when the node has released everything
	ready   atomic.Bool   // it accepts clients; the fields below are set
	crashed atomic.Bool
	drained atomic.Bool
	sockets sockets

	member   *cluster.Node
	broker   *broker.Broker
	replicas *quorum.Node
	log      *persistence.Log
	stores   *stream.Stores
	amqp     *amqp.Server
}

// running returns the node if it accepts clients, else nil.
func (m *machine) running() *process {
	m.mu.Lock()
	defer m.mu.Unlock()
	if p := m.process; p != nil && p.ready.Load() && p.ctx.Err() == nil {
		return p
	}
	return nil
}

// start starts the node in the background, unless it runs or is kept off.
func (m *machine) start() {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.process != nil || m.off {
		return
	}
	m.sim.note("%s starts", m.name)
	p := &process{machine: m, disk: m.disk, ended: make(chan struct{})}
	p.ctx, p.cancel = context.WithCancel(context.Background())
	p.disk.files.SetFault(func(_ int, op, name string) error { return p.access(op, name) })
	p.sockets.listen(m)
	m.process = p
	m.sim.tasks.Go(p.run)
}

// keepOff tells the supervisor not to restart the node, or starts it again.
func (m *machine) keepOff(off bool) {
	m.mu.Lock()
	m.off = off
	m.mu.Unlock()
	m.start()
}

// stop shuts the node down as SIGTERM does.
func (m *machine) stop() {
	m.mu.Lock()
	p := m.process
	m.mu.Unlock()
	if p != nil {
		m.sim.note("%s stops", m.name)
		p.cancel()
		<-p.ended
	}
}

// crash cuts the power.
func (m *machine) crash() {
	m.mu.Lock()
	p := m.process
	m.mu.Unlock()
	if p != nil {
		m.sim.note("%s crashes", m.name)
		p.powerOff()
	}
}

// powerOff isolates the process, and leaves the machine with what a power cut keeps of the disk.
// The process winds down unobserved.
func (p *process) powerOff() {
	m := p.machine
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.process != p {
		return
	}
	p.sockets.close() // first, so that no confirm leaves for an fsync that ends after the copy
	p.crashed.Store(true)
	m.disk, m.process = m.sim.copyOf(p.disk), nil
	p.cancel()
}

// access applies the faults of the disk to one file operation.
func (p *process) access(op, name string) error {
	if isSegment := strings.HasPrefix(name, "stream"); op == "sync" && !isSegment {
		p.awaitSync()
	} else if f := p.segmentFault.Load(); f != nil && isSegment && !p.crashed.Load() {
		if err := (*f)(op); err != nil {
			return err
		}
	}
	if f := p.beforeWrite.Load(); f != nil && op == "write" && strings.HasPrefix(name, "log/") && !p.crashed.Load() {
		(*f)()
	}
	switch {
	case p.crashed.Load():
		return memfs.ErrPowerCut
	// Segments are preallocated.
	case p.full.Load() && (op == "create" || op == "allocate" || op == "write" && strings.HasPrefix(name, "cluster/")):
		return fmt.Errorf("%s %s: %w", op, name, syscall.ENOSPC)
	}
	return nil
}

func (p *process) awaitSync() {
	delay := max(time.Duration(p.syncTime.Load()), time.Until(time.Unix(0, p.stalledUntil.Load())))
	if delay > 0 && !p.crashed.Load() {
		pause(delay)
	}
}

func (p *process) run() {
	defer close(p.ended)
	err := p.open()
	if err == nil {
		p.ready.Store(true)
		p.sim.note("%s is ready", p.name)
		p.sim.workload.connect(p)
		<-p.ctx.Done()
	} else {
		p.failed(err)
	}
	p.release()
	p.powerOff()
}

// failed stops a node that cannot continue. Only a node that has found its data stale may do so;
// its supervisor restarts it.
func (p *process) failed(err error) {
	// The simulation is crashing this node, and restarts it.
	if p.ctx.Err() != nil || errors.Is(err, memfs.ErrPowerCut) {
		return
	}
	p.cancel()
	if p.sim.note("%s exits: %v", p.name, err); !errors.Is(err, cluster.ErrDataLoss) && !p.sim.replacing.Load() {
		p.sim.violation("%s exits: %v", p.name, err)
	}
	p.sim.tasks.Go(func() {
		<-p.ended
		pause(time.Second)
		p.start()
	})
}

func (p *process) open() (err error) {
	logger, store := slog.New(nodeLog{p}), metaStore{p.disk.meta, p}
	if err = p.applyClockStep(); err != nil {
		return err
	}
	segments, err := persistence.OpenStreams(p.disk.files, false, logger)
	if err != nil {
		return err
	}
	p.stores = stream.NewStores(stream.Options{Directory: segments, FlushBytes: p.sim.flushBytes, Logger: logger,
		OnBlocked: func(blocked bool) { p.broker.Alarms.SetStreamsBlocked(blocked) }})
	p.member, err = cluster.Open(cluster.Options{Name: p.name, Address: p.address,
		Listener: &p.sockets, Dial: p.sockets.dial, Seeds: p.sim.seeds(),
		Secret: []byte("secret"), Store: store, FS: p.disk.files, Streams: p.stores, Logger: logger,
		OnWaiting: func(string) {}, OnFailure: p.failed})
	if err != nil {
		return err
	}
	if err = p.member.Discover(p.ctx); err != nil {
		return err
	}
	log := &brokerLog{}
	p.broker, err = broker.Open(broker.Options{Log: log, Meta: brokerMeta{store},
		Streams: p.stores, StreamCluster: p.member, Archive: p.sim.archiveOptions(),
		Cluster: placer{p.member}, MetadataLog: p.member, Bootstrap: p.member.Bootstraps(),
		Placement: broker.PlacementDefaults{ClassicReplicas: 1}, // so that the scenarios can move and convert queues
		Clock:     p.machine, Rand: rand.Reader, Logger: logger, NodeName: p.name,
		LoopbackUsers: []string{}, OnError: p.failed})
	if err != nil {
		return err
	}
	p.replicas = p.member.LogOwner(p.broker).(*quorum.Node)
	p.replicas.KeepEntries(40)
	p.log, err = persistence.Open(persistence.Options{FS: p.disk.files, Owner: p.replicas,
		Locked: true, SegmentSize: 64 << 10, CacheBytes: 64 << 10,
		Sideload:    persistence.SideloadOptions{Streams: segments, Describe: queue.StreamAttribute, Eager: true},
		Incarnation: p.sim.starts.Add(1), Logger: logger,
		OnFull:  func(full bool) { p.broker.Alarms.Set(broker.DiskAlarm, full) },
		OnError: func(err error) { p.failed(err); p.broker.Fail() }})
	if err != nil {
		return err
	}
	log.Log = p.log
	if err = p.member.RestoreReplicas(p.ctx, p.log); err != nil {
		return err
	}
	p.sim.states.restarted(p)
	p.broker.FinishRestore(p.log.CleanShutdown())
	p.member.Start()
	if err = p.member.Join(p.ctx, p.broker); err == nil {
		p.amqp = amqp.New(amqp.Options{Broker: p.broker, Logger: logger, Heartbeat: -1})
	}
	return err
}

func (p *process) release() {
	if p.amqp != nil {
		ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
		_ = p.amqp.Shutdown(ctx) // clients that are blocked do not answer
		cancel()
	}
	if p.member != nil {
		_ = p.member.Close() // fails after a crash
	}
	if p.broker != nil {
		p.broker.Close()
	}
	if p.stores != nil {
		p.stores.Close()
	}
	if p.log != nil {
		_ = p.log.Close() // fails after a crash
		sideloaded.Add(p.log.Stats().Sideloaded)
	}
}

// applyClockStep stores the incarnation that the node would choose if its clock were ahead. A
// synctest bubble has only one time.Now.
func (p *process) applyClockStep() error {
	if p.clockStep.Load() <= 0 {
		return nil
	}
	return p.disk.meta.Commit([]persistence.Change{{Key: []byte{0, 'i'},
		Value: binary.BigEndian.AppendUint64(nil, uint64(p.Now().UnixMilli())<<20)}})
}

// Now implements clocks.Clock.
func (m *machine) Now() time.Time { return time.Now().Add(time.Duration(m.clockStep.Load())) }

// AfterFunc implements clocks.Clock.
func (m *machine) AfterFunc(d time.Duration, f func()) func() bool { return time.AfterFunc(d, f).Stop }

// metaStore is meta.db on the machine's disk.
type metaStore struct {
	*persistence.MemoryMeta
	p *process
}

func (s metaStore) Commit(changes []persistence.Change) error {
	if err := s.p.access("sync", "meta.db"); err != nil {
		return err
	}
	return s.MemoryMeta.Commit(changes)
}

// brokerMeta hides the keys of package cluster from the broker.
type brokerMeta struct{ store metaStore }

func (m brokerMeta) Load(visit func(key, value []byte) error) error {
	return m.store.Load(func(key, value []byte) error {
		if key[0] == 0 {
			return nil
		}
		return visit(key, value)
	})
}

func (m brokerMeta) Commit(cs []meta.Change) error {
	changes := make([]persistence.Change, len(cs))
	for i, c := range cs {
		changes[i] = persistence.Change{Key: c.Key, Value: c.Value}
	}
	return m.store.Commit(changes)
}

type brokerLog struct{ *persistence.Log }

func (l *brokerLog) Begin() queue.Append { return l.Log.Begin() }

// nodeLog copies a node's warnings and errors to the trace.
type nodeLog struct{ p *process }

func (l nodeLog) Enabled(_ context.Context, level slog.Level) bool {
	return level >= slog.LevelWarn && !l.p.crashed.Load()
}
func (l nodeLog) WithAttrs([]slog.Attr) slog.Handler { return l }
func (l nodeLog) WithGroup(string) slog.Handler      { return l }
func (l nodeLog) Handle(_ context.Context, r slog.Record) error {
	text, id, repaired := r.Message, uint64(0), false
	r.Attrs(func(a slog.Attr) bool {
		text += " " + a.String()
		repaired = repaired || a.Key == "voters_before"
		if a.Key == "queue" && a.Value.Kind() == slog.KindUint64 {
			id = a.Value.Uint64()
		}
		return true
	})
	if !strings.Contains(r.Message, " connection <") && r.Message != "gossip" { // clients and gossip report every fault
		l.p.sim.note("%s logs: %s", l.p.name, text)
	}
	if strings.Contains(r.Message, "corrupt") && strings.Contains(r.Message, "stream") && !l.p.damaged.Load() {
		l.p.sim.violation("%s reports intact data as corrupt: %s", l.p.name, text)
	}
	// The repair is meant for data of earlier versions, and must not hide a new fault.
	if repaired && !l.p.sim.states.mayDiffer(id) {
		l.p.sim.violation("%s had different members from its leader: %s", l.p.name, text)
	}
	return nil
}
