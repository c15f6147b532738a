package link

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/leveretmq/leveret/amqp/client"
	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/clocks"
	"github.com/leveretmq/leveret/internal/hostnet"
	"github.com/leveretmq/leveret/internal/iolock"
	"github.com/leveretmq/leveret/protocol/frontend"
)

const (
	// clusterInterval is how often a cluster node that has links checks for new leaders and failed nodes.
	clusterInterval = 250 * time.Millisecond
	// catchUpTimeout limits how long one attempt of catchUp delays the manager's other work.
	catchUpTimeout = 2 * time.Second
	// planShare limits the manager to about 1/planShare of a core while the metadata changes continuously.
	planShare = 20
)

// Static is a static shovel. Its definition has the keys of a shovel parameter, and may also have src-declarations and
// dest-declarations.
type Static struct {
	Name string
	// Definition is a JSON object with the keys of a dynamic shovel. A static shovel declares only what the keys
	// src-declarations and dest-declarations list, for example
	// [{"method": "queue.declare", "queue": "orders", "durable": true}].
	Definition json.RawMessage
}

// Check returns the reason why NewManager would refuse the definition, or nil. The error holds no password.
func (s Static) Check() error {
	if _, err := parseShovel(s.Name, s.Definition, true); err != nil {
		return errors.New(oneLine(err))
	}
	return nil
}

// Options configures a Manager.
type Options struct {
	Broker  *broker.Broker
	Clients *frontend.Registry // lists the local ends of links; required
	Logger  *slog.Logger
	Plugins Plugins
	Static  []Static
	// Predeclared is the default of a shovel's src-predeclared and dest-predeclared.
	Predeclared bool
	TLS         client.TLSDefaults
	Network     hostnet.Network // nil means the operating system's
}

// Manager runs the links that this node owns.
type Manager struct {
	broker  *broker.Broker
	store   *broker.LinkStore
	clients *frontend.Registry
	logger  *slog.Logger
	static  map[Key]*definition

	predeclared bool // see Options
	tls         client.TLSDefaults

	plugins  atomic.Pointer[Plugins]
	alarm    atomic.Pointer[string] // why publishers are blocked, or empty
	updating atomic.Bool            // see updateRecord
	behind   atomic.Bool            // see catchUp
	wake     signal

	invalidations atomic.Uint64 // counts the calls of Invalidate
	loadedAt      atomic.Uint64 // its value at the start of the last finished load

	wg       sync.WaitGroup  // tracks the manager's goroutine and all runners
	stop     func()          // ends the manager's goroutine, which stops the runners
	abort    context.Context // parent of each runner's abort
	abortNow func()

	// planMu guards planner. It is held while definitions are loaded, so that links never go back to older ones.
	planMu  iolock.Mutex
	planner planner
	records recordKeeper

	mu       sync.Mutex // guards the following fields; taken after planMu
	links    map[Key]*definition
	runners  map[Key]*runner
	stopping map[Key]*runner       // runners that were told to stop, and may not have exited
	idle     map[Key]internalQueue // of the links that no node runs
	// startedStatic lists the static shovels that have run since the node started.
	startedStatic []*definition
	// suspended is broker.LinkDefinitions.Suspended.
	suspended bool
}

// NewManager returns a manager that runs nothing until Start. It fails if a static shovel is invalid.
func NewManager(o Options) (*Manager, error) {
	static, err := parseStatic(o.Static)
	if err != nil {
		return nil, err
	}
	m := &Manager{broker: o.Broker, store: o.Broker.Links, logger: o.Logger, static: static, wake: newSignal(),
		stop: func() {}, runners: map[Key]*runner{}, stopping: map[Key]*runner{}, idle: map[Key]internalQueue{}}
	m.clients, m.predeclared, m.tls = o.Clients, o.Predeclared, o.TLS
	m.planner.accessDigest = m.store.AccessDigest
	m.abort, m.abortNow = context.WithCancel(hostnet.With(context.Background(), o.Network))
	m.SetPlugins(o.Plugins)
	o.Broker.Alarms.OnChange(func(reason string) { m.alarm.Store(&reason) })
	return m, nil
}

func parseStatic(all []Static) (map[Key]*definition, error) {
	links := map[Key]*definition{}
	for _, s := range all {
		d := &definition{Key: Key{Kind: StaticShovel, Name: s.Name}}
		parsed, err := parseShovel(s.Name, s.Definition, true)
		if err != nil {
			return nil, fmt.Errorf("static shovel '%s' is invalid: %s", s.Name, oneLine(err))
		}
		if s.Name == "" || links[d.Key] != nil {
			return nil, fmt.Errorf("static shovel '%s' needs a name of its own", s.Name)
		}
		d.setShovel(parsed)
		links[d.Key] = d
	}
	return links, nil
}

// Plugins returns the plugins that are enabled on this node.
func (m *Manager) Plugins() Plugins { return *m.plugins.Load() }

// SetPlugins enables or disables the plugins. Links that stop for that reason keep their queues on other brokers.
func (m *Manager) SetPlugins(p Plugins) {
	m.plugins.Store(&p)
	m.store.SetFederation(p.Federation)
	m.wake.notify()
}

// Start starts the manager's goroutine.
func (m *Manager) Start() {
	ctx, stop := context.WithCancel(context.Background())
	m.stop = stop
	m.wg.Go(func() { m.run(ctx) })
}

// Close stops all links and waits for them. They wait for their outstanding confirms, unless ctx ends.
func (m *Manager) Close(ctx context.Context) {
	m.stop()
	defer m.abortNow()
	defer context.AfterFunc(ctx, m.abortNow)()
	m.wg.Wait()
}

func (m *Manager) run(ctx context.Context) {
	defer m.stopAll()
	stale := !m.load(ctx)
	for {
		m.catchUp(ctx)
		var next <-chan time.Time
		if m.reconcile(ctx) || stale {
			next = time.After(clusterInterval)
		}
		select {
		case <-ctx.Done():
			return
		case <-m.store.Changed():
			stale = true
		case <-m.wake:
		case <-next:
		}
		if stale {
			started := time.Now()
			stale = !m.load(ctx)
			m.reconcile(ctx)
			clocks.Sleep(min(time.Since(started)*planShare, clusterInterval), ctx.Done())
		}
	}
}

// catchUp loads the changes that this node has missed while it had no majority. Until then the node counts as having
// none, or it would start hashed links that were deleted or have moved to another node.
func (m *Manager) catchUp(ctx context.Context) {
	if !m.behind.Load() || !m.broker.Nodes.HasMetadataQuorum() {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, catchUpTimeout)
	defer cancel()
	if m.store.CatchUp(ctx) == nil && m.load(ctx) {
		m.behind.Store(false)
	}
}

// load derives the links from the current metadata. It returns false if the metadata is not committed in time.
func (m *Manager) load(ctx context.Context) bool {
	m.planMu.Lock()
	defer m.planMu.Unlock()
	defer m.loadedAt.Store(m.invalidations.Load()) // also after a failure, which the manager's goroutine retries
	ctx, cancel := context.WithTimeout(ctx, clusterInterval)
	defer cancel()
	d, err := m.store.Definitions(ctx)
	if err != nil {
		return false
	}
	links := m.planner.plan(d)
	maps.Copy(links, m.static)
	m.store.SetPausedSources(m.pausedSources(links))
	m.mu.Lock()
	defer m.mu.Unlock()
	m.links, m.suspended = links, d.Suspended
	for key, r := range m.runners {
		if d := links[key]; d != nil && d.Kind == FederatedExchange && d.invalid == "" {
			r.setBindings(d.bindings)
		}
	}
	return true
}

// view returns this node's view of the cluster, and the members with their stored records.
func (m *Manager) view() (v *clusterView, stored []broker.LinkNode) {
	plugins, majority := m.Plugins(), m.broker.Nodes.HasMetadataQuorum()
	if !majority && plugins != (Plugins{}) {
		m.behind.Store(true)
	}
	majority = majority && !m.behind.Load() // first, so that the records are at least as recent
	stored = m.store.Nodes()
	v = &clusterView{self: m.broker.NodeName(), nodes: slices.Clone(stored), majority: majority}
	i := slices.IndexFunc(v.nodes, func(n broker.LinkNode) bool { return n.Name == v.self })
	if i < 0 { // a standalone node
		i, v.nodes = len(v.nodes), append(v.nodes, broker.LinkNode{Name: v.self, Online: true})
	}
	v.nodes[i].Shovel, v.nodes[i].Federation = plugins.Shovel, plugins.Federation
	return v, stored
}

func (m *Manager) hostOf(d *definition) broker.QueueHost {
	if d.follows.Name == "" || d.Kind == StaticShovel {
		return broker.QueueHost{}
	}
	return m.store.QueueHost(d.follows)
}

// reconcile starts and stops runners so that this node runs the links that it owns. It reports whether the result may
// change without a change of the metadata.
func (m *Manager) reconcile(ctx context.Context) (again bool) {
	v, stored := m.view()
	m.mu.Lock()
	defer m.mu.Unlock()
	v.suspended = m.suspended
	for key, r := range m.runners {
		if m.links[key] == nil {
			m.stopLocked(r, true)
		}
	}
	m.forgetIdleLocked()
	hasHashedLinks := false
	for key, d := range m.links {
		host := m.hostOf(d)
		a := v.assign(d, host)
		hasHashedLinks = hasHashedLinks || a.hashed
		if _, known := m.idle[key]; a.node != "" {
			delete(m.idle, key)
		} else if !known {
			m.idle[key] = m.internalQueue(d)
		}
		if d.Kind != FederatedQueue {
			host.Local = nil
		}
		owned := a.node == v.self && (d.Kind != FederatedQueue || host.Local != nil)
		if r := m.runners[key]; r != nil && (!owned || r.def.version != d.version || r.queue != host.Local) {
			m.stopLocked(r, r.def.replacesResources(d))
		}
		if owned && m.runners[key] == nil {
			m.runners[key] = m.startRunner(d, host.Local, m.stopping[key])
		}
	}
	maps.DeleteFunc(m.stopping, func(_ Key, r *runner) bool { return r.hasExited() })
	u, outdated := m.records.next(v, stored, m.Plugins(), hasHashedLinks || !v.majority, time.Now())
	if outdated {
		m.updateRecord(ctx, u)
	}
	return stored != nil && (len(m.links) > 0 && m.Plugins() != Plugins{} || outdated || !v.majority)
}

// stopLocked tells a runner to stop. If removed is true, the runner also retires its internal queue.
func (m *Manager) stopLocked(r *runner, removed bool) {
	r.removed.Store(removed)
	r.stop()
	delete(m.runners, r.def.Key)
	m.stopping[r.def.Key] = r
}

func (m *Manager) stopAll() {
	m.mu.Lock()
	defer m.mu.Unlock()
	for key, r := range m.runners {
		m.stopLocked(r, m.links[key] == nil)
	}
}

func (r *runner) hasExited() bool {
	select {
	case <-r.done:
		return true
	default:
		return false
	}
}

// Local returns the status of the links that this node runs, in no particular order.
func (m *Manager) Local() []Status {
	m.refreshIfInvalid()
	m.mu.Lock()
	defer m.mu.Unlock()
	all := make([]Status, 0, len(m.runners))
	for key, r := range m.runners {
		if m.links[key] != nil {
			all = append(all, r.status.get())
		}
	}
	return all
}

// Complete takes the results of Local from the nodes that responded. It drops the links that no longer exist, adds
// those that no node has reported, and sorts the result.
func (m *Manager) Complete(reported []Status) []Status {
	m.refreshIfInvalid()
	v, _ := m.view()
	m.mu.Lock()
	links := m.links
	v.suspended = m.suspended
	m.mu.Unlock()
	seen := map[Key]bool{}
	all := slices.DeleteFunc(slices.Clone(reported), func(s Status) bool {
		seen[s.Key] = seen[s.Key] || s.Kind != StaticShovel || s.Node == v.self
		return s.Kind != StaticShovel && links[s.Key] == nil
	})
	for key, d := range links {
		if !seen[key] {
			a := v.assign(d, m.hostOf(d))
			all = append(all, d.status(a.node, cmp.Or(a.state, Starting), a.reason))
		}
	}
	slices.SortFunc(all, func(a, b Status) int { return cmp.Or(a.compare(b.Key), cmp.Compare(a.Node, b.Node)) })
	return all
}
