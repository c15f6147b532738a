package schedule

import (
	"context"
	"log/slog"
	"maps"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/clocks"
)

// Options configures a Manager.
type Options struct {
	Broker *broker.Broker
	Logger *slog.Logger
	Clock  clocks.Clock // the broker's
	Zones  *Zones       // those of broker.Options.CheckSchedule
	// Peers sends a request to the node that its Host names. It is nil on a standalone node.
	Peers http.RoundTripper
}

// testClock is a clock that stops at every timer while it advances.
type testClock interface{ AdvancingTo() time.Time }

// Manager runs the schedules whose tables this node leads, and serves the commands for all schedules. It is safe for
// concurrent use.
type Manager struct {
	b      *broker.Broker
	log    *slog.Logger
	clock  clocks.Clock
	zones  *Zones
	peers  http.RoundTripper
	ctx    context.Context // ends in Close
	cancel context.CancelFunc
	done   sync.WaitGroup // waits for the leaders and the two loops

	tablesChanged, tableWanted signal
	slots                      chan struct{} // holds a value for each flight that counts; see maxFlights
	landed                     atomic.Uint64 // flights
	closing                    atomic.Bool   // no further run begins

	assignMu sync.Mutex // serializes assignLeaders and the end of ctx; taken before the broker's mutex

	mu      sync.Mutex         // guards the fields below
	leaders map[string]*leader // by virtual host
	suspect map[string]bool    // the virtual hosts that may have schedules without a table
	moved   map[string]bool    // the virtual hosts whose tables have changed since assignLeaders
}

// New starts the Manager of a node whose broker has restored its queues. The caller must close it before the broker.
func New(o Options) *Manager {
	m := &Manager{b: o.Broker, log: o.Logger, clock: o.Clock, zones: o.Zones, peers: o.Peers,
		tablesChanged: newSignal(), tableWanted: newSignal(), slots: make(chan struct{}, maxFlights),
		leaders: map[string]*leader{}, suspect: map[string]bool{}, moved: map[string]bool{}}
	m.ctx, m.cancel = context.WithCancel(context.Background())
	m.b.Schedules.OnChange(func(vhost, name string) {
		if l := m.leaderOf(vhost); l != nil {
			l.noteChange(name)
		} else {
			m.suspectTable(vhost)
		}
	})
	m.b.StateQueues.OnTableChange(func(vhost string) {
		m.suspectTable(vhost) // forgetting a node deletes a table that had no other replica
		m.noteMove(vhost)
	}, broker.ScheduleTable)
	for _, t := range m.b.StateQueues.LocalTables(broker.ScheduleTable) {
		m.noteMove(t.VHost)
	}
	for vhost := range m.b.Schedules.Names() {
		m.suspectTable(vhost)
	}
	m.assignLeaders()
	m.done.Go(func() { m.onEach(m.tablesChanged, m.assignLeaders) })
	m.done.Go(func() { m.onEach(m.tableWanted, m.createSuspectTables) })
	return m
}

// Close gives the runs in flight a moment to store their rows, and stops the Manager's goroutines.
func (m *Manager) Close() {
	m.closing.Store(true)
	m.awaitIdle(time.Second)
	m.assignMu.Lock()
	m.cancel()
	m.assignMu.Unlock()
	m.done.Wait()
}

// Settle waits for the runs that are due, for server.Server.Settle. The result grows with the work that is done.
func (m *Manager) Settle() (done uint64) {
	m.assignLeaders()
	m.awaitIdle(time.Minute)
	return m.landed.Load()
}

func (m *Manager) awaitIdle(limit time.Duration) {
	ctx, cancel := context.WithTimeout(m.ctx, limit)
	defer cancel()
	for _, l := range m.localLeaders() {
		l.awaitIdle(ctx)
	}
}

// ZoneVersion returns the version of the node's time zone rules. m may be nil.
func (m *Manager) ZoneVersion() string {
	if m == nil {
		return ""
	}
	return m.zones.Version()
}

func (m *Manager) now() int64 { return m.clock.Now().UnixMilli() }

// advancingTo returns the time at which the current advance of a test clock ends, or 0.
func (m *Manager) advancingTo() int64 {
	if c, ok := m.clock.(testClock); ok {
		return max(c.AdvancingTo().UnixMilli(), 0)
	}
	return 0
}

func (m *Manager) onEach(s signal, f func()) {
	for {
		select {
		case <-s:
			f()
		case <-m.ctx.Done():
			return
		}
	}
}

func (m *Manager) leaderOf(vhost string) *leader {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.leaders[vhost]
}

func (m *Manager) localLeaders() []*leader {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Collect(maps.Values(m.leaders))
}

func (m *Manager) noteMove(vhost string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.moved[vhost] = true
	m.tablesChanged.notify()
}

// assignLeaders gives each changed table a leader if it is local, and stops the leader that it had.
func (m *Manager) assignLeaders() {
	m.assignMu.Lock()
	defer m.assignMu.Unlock()
	if m.ctx.Err() != nil {
		return
	}
	m.mu.Lock()
	moved := m.moved
	m.moved = map[string]bool{}
	m.mu.Unlock()
	for vhost := range moved {
		t, _ := m.b.StateQueues.Table(vhost, broker.ScheduleTable)
		m.mu.Lock()
		if l := m.leaders[vhost]; l != nil && l.table.Local != t.Local {
			l.cancel()
			delete(m.leaders, vhost)
		}
		if t.Local != nil && m.leaders[vhost] == nil {
			m.leaders[vhost] = newLeader(m, t)
			m.done.Go(m.leaders[vhost].run)
		}
		m.mu.Unlock()
	}
}

func (m *Manager) suspectTable(vhost string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.suspect[vhost] = true
	m.tableWanted.notify()
}

// createSuspectTables creates the tables that are missing. Every node does so, because any one may crash first.
func (m *Manager) createSuspectTables() {
	m.mu.Lock()
	suspect := m.suspect
	m.suspect = map[string]bool{}
	m.mu.Unlock()
	for vhost := range suspect {
		isApproved := func(name string) bool {
			s, _ := m.b.Schedules.Get(vhost, name)
			return s.ID != 0
		}
		if m.b.StateQueues.HasTable(vhost, broker.ScheduleTable) ||
			!slices.ContainsFunc(m.b.Schedules.NamesIn(vhost), isApproved) {
			continue
		}
		if err := m.b.StateQueues.CreateTable(m.ctx, vhost, broker.ScheduleTable); err != nil &&
			clocks.Sleep(minRetry, m.ctx.Done()) {
			m.log.Warn("cannot create the state queue of schedules; retrying", "vhost", vhost, "err", err)
			m.suspectTable(vhost)
		}
	}
}
