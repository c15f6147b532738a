package state

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"maps"
	"math/rand/v2"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/broker/login"
	"github.com/leveretmq/leveret/protocol/mqtt/record"
	"github.com/leveretmq/leveret/protocol/mqtt/takeover"
	"github.com/leveretmq/leveret/queue"
)

// The defaults of Options.
const (
	DefaultMaxMessages = 1_000_000
	DefaultMaxBytes    = 1 << 30 // also of Options.MaxSessionBytes
)

// Errors of a Store.
var (
	// ErrLimit means that a limit has refused a retained message or a will.
	ErrLimit = errors.New("the limit on retained messages or delayed wills is reached: mqtt.max_retained_messages, " +
		"mqtt.max_retained_bytes, or the virtual host's share of the node's memory")
	// ErrUnavailable means that the state has no leader. A change may or may not take effect.
	ErrUnavailable = broker.ErrTableUnavailable
	// ErrClosed means that the node is stopping. A change may or may not have taken effect.
	ErrClosed = errors.New("the node is stopping")
)

// Options configures a Store. Broker, Logger and ClientIDs are required.
type Options struct {
	Broker    *broker.Broker
	Logger    *slog.Logger
	ClientIDs *takeover.Registry
	Logins    *login.Chain // nil without auth backends
	// Peers sends a request to the node that its Host names, where the Store must be served at PeerPath. It is
	// nil on a standalone node.
	Peers http.RoundTripper
	// MaxMessages and MaxBytes limit the retained messages of each virtual host, and separately its delayed wills.
	// The values of the leader's node apply. 0 selects the default.
	MaxMessages int
	MaxBytes    int64
	// MaxSessionBytes limits the session records of each virtual host in the same way.
	MaxSessionBytes int64
}

// tableID names a table.
type tableID struct {
	VHost string
	Kind  broker.TableKind
}

// Store is the retained messages and session records as one node sees them. Every node needs one, even without
// MQTT listeners, because it may lead a table. It is safe for concurrent use.
type Store struct {
	opt    Options
	b      *broker.Broker
	ctx    context.Context // ends in Close
	cancel context.CancelFunc
	// lanesDone waits for the lanes, and leadersDone for the leaders, watch and sendHeartbeats.
	lanesDone, leadersDone sync.WaitGroup
	self                   record.Owner

	ownersMu sync.Mutex           // guards the next fields, and some of each Handle; taken before mu
	owners   map[string]*holdings // by virtual host

	mu        sync.Mutex // guards the fields below, and those of each lane
	lanes     map[tableID]*lane
	leaders   map[*queue.Queue]*leader
	lastStamp int64
	closed    bool
}

// New returns the Store of a node whose broker has restored its queues. The caller must close it before the broker.
func New(o Options) *Store {
	o.MaxMessages, o.MaxBytes = cmp.Or(o.MaxMessages, DefaultMaxMessages), cmp.Or(o.MaxBytes, DefaultMaxBytes)
	o.MaxSessionBytes = cmp.Or(o.MaxSessionBytes, DefaultMaxBytes)
	st := &Store{opt: o, b: o.Broker, lanes: map[tableID]*lane{}, leaders: map[*queue.Queue]*leader{}}
	st.ctx, st.cancel = context.WithCancel(context.Background())
	st.owners = map[string]*holdings{}
	// The random part tells two runs apart on a machine whose clock always starts at the same time.
	st.self = record.Owner{Node: st.b.NodeName(), Started: time.Now().UnixNano() + rand.Int64N(1e6)}
	st.leadersDone.Go(st.watch)
	if o.Peers != nil {
		st.leadersDone.Go(st.sendHeartbeats)
	}
	return st
}

func (st *Store) hasAlarm() bool { return len(st.b.Alarms.Raised()) > 0 }

// flushTimeout is how long Close waits for the operations that have been accepted.
const flushTimeout = 2 * time.Second

// Close completes the pending operations if it can, and stops the Store's goroutines.
func (st *Store) Close() {
	st.mu.Lock()
	st.closed = true
	st.mu.Unlock()
	giveUp := time.AfterFunc(flushTimeout, st.cancel)
	st.lanesDone.Wait()
	giveUp.Stop()
	st.mu.Lock() // no leader starts from here on
	st.cancel()
	st.mu.Unlock()
	st.leadersDone.Wait()
}

// watch runs a leader for each table that this node hosts or leads, until Close.
func (st *Store) watch() {
	changed := make(chan struct{}, 1)
	st.b.StateQueues.OnTableChange(func(string) {
		select {
		case changed <- struct{}{}:
		default:
		}
	}, broker.RetainedTable, broker.WillTable)
	for {
		// A leader that starts after this copy is not mistaken for one whose table has gone.
		st.mu.Lock()
		ended := maps.Clone(st.leaders)
		st.mu.Unlock()
		for _, t := range st.b.StateQueues.LocalTables(broker.RetainedTable, broker.WillTable) {
			st.leaderOf(t)
			delete(ended, t.Local)
		}
		for _, l := range ended {
			l.cancel()
		}
		select {
		case <-changed:
		case <-st.ctx.Done():
			return
		}
	}
}

// leaderOf returns the leader of a local table, which it starts if necessary, or nil after Close.
func (st *Store) leaderOf(t broker.Table) *leader {
	st.mu.Lock()
	defer st.mu.Unlock()
	l := st.leaders[t.Local]
	if l == nil && st.ctx.Err() == nil {
		l = newLeader(st, t)
		st.leaders[t.Local] = l
		st.leadersDone.Go(func() {
			l.run()
			st.mu.Lock()
			defer st.mu.Unlock()
			delete(st.leaders, t.Local)
		})
	}
	return l
}

// Usage describes the rows of one table.
type Usage struct {
	Count int
	Bytes int64 // with topics and properties, as Options.MaxBytes counts them
	// Refused counts the messages that a limit has refused since the table's leader started.
	Refused uint64
}

// Stats describes the state of one virtual host.
type Stats struct {
	Retained Usage
	Wills    Usage // of closed connections
	Sessions Usage // as Options.MaxSessionBytes counts them
}

func (s *Stats) set(kind broker.TableKind, a answer) {
	if kind == broker.WillTable {
		s.Wills, s.Sessions = a.Usage, a.Sessions
	} else {
		s.Retained = a.Usage
	}
}

// Stats asks the leaders for the state of a virtual host.
func (st *Store) Stats(ctx context.Context, vhost string) (s Stats, err error) {
	for _, kind := range [...]broker.TableKind{broker.RetainedTable, broker.WillTable} {
		a, err := st.call(ctx, tableID{vhost, kind}, call{})
		if err != nil {
			return s, err
		}
		s.set(kind, a)
	}
	return s, nil
}

// LocalStats returns, by virtual host, the state of the tables that this node hosts or leads. The sum over all
// nodes is that of the cluster.
func (st *Store) LocalStats() map[string]Stats {
	st.mu.Lock()
	leaders := slices.Collect(maps.Values(st.leaders))
	st.mu.Unlock()
	all := map[string]Stats{}
	for _, l := range leaders {
		if u, err := l.usage(); err == nil && l.ctx.Err() == nil {
			s := all[l.table.VHost]
			s.set(l.table.Kind, u)
			all[l.table.VHost] = s
		}
	}
	return all
}

// Limits returns Options.MaxMessages and Options.MaxBytes, with their defaults.
func (st *Store) Limits() (messages int, bytes int64) { return st.opt.MaxMessages, st.opt.MaxBytes }
