package broker

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/leveretmq/leveret/archive"
	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/internal/clocks"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/quota"
	"github.com/leveretmq/leveret/internal/stream"
	"github.com/leveretmq/leveret/internal/upgrade"
	"github.com/leveretmq/leveret/queue"
	"github.com/leveretmq/leveret/queue/compaction"
	"github.com/leveretmq/leveret/queue/history"
)

// Log is the node's shared message log. It extends queue.Log with the methods that the broker
// needs.
type Log interface {
	queue.Log
	// Durable returns the first log position that is not durable yet.
	Durable() uint64
	// TrySyncInline tries to make pos durable on the calling goroutine, and reports whether pos is
	// durable. If it returns false, the caller must wait with Notify.
	TrySyncInline(pos uint64) bool
	// Backlogged reports whether too much data is waiting to be written, or the disk is full.
	Backlogged() bool
	// ThrottleMove is called before a background task moves n bytes of messages. It blocks while
	// too much data is unsynced, because that data would pile up in memory. It returns true if the
	// disk has no space for the messages; the task should then pause.
	ThrottleMove(n int) bool
	// Reserve reserves disk space for a publish of n bytes until Release is called. If there is not
	// enough space, it returns false, and the disk alarm stays raised until there is.
	Reserve(n int) bool
	Release(n int)
	// Admit reports whether the disk has space for n bytes of messages from another node. It does not wait.
	Admit(n int) bool
	// CanFit reports whether a publish of n bytes would fit on the disk if everything else in the
	// log were consumed.
	CanFit(n int) bool
	// Wait blocks until n bytes may be appended and the log is not backlogged. It returns an error
	// if it receives from stop, or if the log has stopped.
	Wait(n int, stop <-chan struct{}) error
}

// Meta is the metadata store.
type Meta interface {
	Load(func(key, value []byte) error) error
	Commit([]meta.Change) error
}

// Options configures a Broker.
type Options struct {
	// Log is nil for a broker that keeps everything in memory. It must be ready for use when
	// FinishRestore is called.
	Log  Log
	Meta Meta
	// Cluster is nil if this node hosts all queues.
	Cluster Cluster
	// MetadataLog is nil on a standalone node.
	MetadataLog MetadataLog
	// Peers makes calls to other nodes. It is nil on a standalone node.
	Peers http.RoundTripper
	// Bootstrap is true if this node bootstraps the cluster, so no other node has its definitions
	// yet.
	Bootstrap bool
	// Placement holds the defaults for choosing the nodes of new queues in a cluster.
	Placement PlacementDefaults
	// Streams is nil if streams keep all their messages in memory.
	Streams *stream.Stores
	// Quotas is shared with the node's replicas. nil means a new one.
	Quotas *quota.Ledger
	// HistoryIndex indexes the history streams among Streams. It must be set if one of them is searched.
	HistoryIndex *history.Index
	// Archive configures the object stores of streams.
	Archive archive.Options
	// Restored is set if the node's data is a copy whose original may still use the archive.
	Restored bool
	// LossRecord is the last argument of SaveLossRecord, which stores it durably on this node; see Losses.
	LossRecord     []byte
	SaveLossRecord func([]byte) error
	// StreamCluster is nil on a standalone node.
	StreamCluster StreamCluster
	Clock         clocks.Clock
	// Rand is the source of generated names and salts.
	Rand   io.Reader
	Logger *slog.Logger
	// Compatibility is the RabbitMQ version whose behaviour clients see: 3.10, 3.13 or 4.3. Empty
	// means 3.13.
	Compatibility string
	// Version is the RabbitMQ version that is reported to clients. Empty means the default version
	// of the compatibility level.
	Version string
	// FrameMax is AMQP's frame_max in bytes, which also limits what arrives as JSON. 0 means 128 KiB.
	FrameMax int
	// ConsumerTimeout is how long a consumer may leave a delivery unacknowledged, unless the queue
	// or the consumer sets its own timeout. 0 means RabbitMQ's default of 30 minutes, and a
	// negative value means no limit.
	ConsumerTimeout time.Duration
	// DeniedFeatures names the deprecated features that clients may no longer use, as
	// deprecated_features.permit in rabbitmq.conf does. Two of them have an
	// effect: transient_nonexcl_queues and global_qos.
	DeniedFeatures []string
	// NodeName is the node's name, e.g. rabbit@host. It is also the default cluster name.
	NodeName string
	// FirstBoot describes the virtual host and users that a node without metadata creates.
	FirstBoot FirstBoot
	// VHosts holds the defaults for new virtual hosts.
	VHosts VHostDefaults
	// LoopbackUsers may log in only from this machine. Nil means the user guest, as in RabbitMQ.
	LoopbackUsers []string
	// PrivateGuest refuses the user guest from public addresses while it has its default password.
	PrivateGuest bool
	// Auth authenticates users. If it is nil, only the users in the metadata can log in.
	Auth AuthProvider
	// Rules holds the restrictions that the operator has configured.
	Rules Rules
	// Limits holds the node-wide resource limits.
	Limits NodeLimits
	// Testing enables fault injection; see package fault.
	Testing bool
	// LinkWarning returns why an imported shovel or federation parameter will not run, or "". It is
	// nil if nothing runs links.
	LinkWarning func(meta.Parameter) string
	// HideSecrets returns the value of a link or a schedule with Mask in place of each secret. It must not call the
	// broker. If it is nil, only the passwords in URIs are hidden.
	HideSecrets func(meta.Parameter) json.RawMessage
	// CheckSchedule validates a schedule. It is nil if nothing runs schedules.
	CheckSchedule func(p meta.Parameter, now time.Time) (CheckedSchedule, error)
	// GroupMayRead, if not nil, reports whether a Kafka consumer group keeps a stream in use. It may block.
	GroupMayRead func(vhost string, id uint64) bool
	// OnError is called once, when the metadata can no longer be stored.
	OnError func(error)
}

// Broker is the core of one node. Its own methods create and delete queues, exchanges and bindings, and move messages
// between them. Most other subjects belong to a part. No released function returns a Broker, so all of this is
// internal and may change.
type Broker struct {
	// The parts, which never change after Open. A part refers only to parts that precede it, and never to the Broker.
	Compat       Compat
	Budgets      *MemoryBudgets
	events       *events
	Redrives     *Redrives
	Alarms       *Alarms
	Limits       *Limits
	Faults       *Faults
	Recovery     *Recovery
	commits      *committer
	updates      *updater
	Version      *ClusterVersion
	Transactions *Switch // of Kafka
	compacts     *Switch
	Users        *Users
	Auth         *Auth
	Nodes        *Nodes
	Placer       *Placer
	Replicas     *Replicas
	StateQueues  *StateQueues
	Archives     *Archives
	Losses       *Losses
	Compaction   *compaction.Node
	Links        *LinkStore
	Schedules    *ScheduleStore
	Policies     *Policies
	VHosts       *VHosts
	Parameters   *Parameters
	Views        *Views

	opt          Options
	mixedCluster func() bool // for queue.Options, shared by all queues
	memory       queue.MemoryPool
	scheduler    *scheduler
	Tasks        *Tasks // no part, because it moves messages
	limitGate    *limitGate

	topology
	migrated upgrade.Pending // guarded by mu
	// deletionMu is read-locked while a queue whose contents are deleted is still in the topology.
	// It is taken before mu.
	deletionMu sync.RWMutex

	maxMessageSize atomic.Uint64 // limit for one body, in bytes

	totals             totals
	replies            directReplies
	random             random
	droppedDeadLetters atomic.Uint64 // dead letters that no queue accepted
	catchUpWait        catchUpWait
	closing            chan struct{} // closed by Close
}

// Open loads the metadata and creates the exchanges and queues that it describes. If there is a
// log, the caller must then replay its records (see restore.go) and call FinishRestore. The queues
// deliver nothing until then.
func Open(o Options) (*Broker, error) {
	b := &Broker{opt: o, closing: make(chan struct{})}
	b.topology = topology{meta: meta.New(), vhosts: map[string]*vhost{}, usageByUser: map[string]*userUsage{},
		queuesByID: map[uint64]*queue.Queue{}, exchangesByID: map[uint64]*exchangeRef{},
		streams: map[uint64]*streamIdentity{}, parking: &b.memory.Parking}
	b.parking.SetLimits(o.Limits.ParkedQueueBytes, o.Limits.ParkedNodeBytes)
	b.assemble()
	b.meta.Clustered, b.replies.cluster = o.MetadataLog != nil, o.Cluster
	var err error
	if b.Compat, err = parseCompatLevel(o.Compatibility); err != nil {
		return nil, err
	}
	b.Compat.denied = o.DeniedFeatures
	b.SetMaxMessageSize(b.Compat.defaults.MaxMessageSize)
	if err := checkQueueType(o.VHosts.QueueType); err != nil {
		return nil, err
	}
	if o.LoopbackUsers == nil {
		b.opt.LoopbackUsers = []string{"guest"}
	}
	if o.Version != "" {
		b.Compat.reportedVersion = o.Version
	}
	if err := b.random.seed(o.Rand); err != nil {
		return nil, err
	}
	if err := b.opt.Rules.prepare(); err != nil {
		return nil, err
	}
	if err := b.VHosts.prepareDefaults(); err != nil {
		return nil, err
	}
	if b.migrated, err = upgrade.Load(b.meta, o.Meta.Load); err != nil {
		return nil, err
	}
	if b.opt.ConsumerTimeout == 0 {
		b.opt.ConsumerTimeout = DefaultConsumerTimeout
	}
	for name := range b.meta.GlobalParameters {
		b.noteCommitted(name)
	}
	b.Losses.load()
	b.commits.start()
	b.scheduler = newScheduler(b)
	b.Archives.node = archive.New(o.Archive, archiveMetadata{b.Archives}, o.Clock)
	b.Archives.restored.Store(o.Restored)
	b.Compaction = compaction.New(compaction.Options{Now: o.Clock.Now, Logger: o.Logger,
		DiskAlarm: func() bool { return slices.Contains(b.Alarms.Raised(), DiskAlarm) },
		Enabled:   b.compacts.IsOn})
	o.Streams.SetCompactor(b.Compaction)
	b.meta.OnChange = func(old, now any) {
		if isHidden(old) || isHidden(now) {
			b.Archives.node.MetadataChanged()
		} else {
			b.events.definitionChanged(old, now)
		}
	}
	if err := b.buildTopology(); err != nil {
		b.Close()
		return nil, err
	}
	if len(b.replicas) > 0 {
		b.mu.Lock()
		b.updates.runCommitHooks()
		b.updates.unlockAndNotify()
	}
	if o.Log == nil {
		b.scheduler.start()
	}
	if o.MetadataLog != nil {
		return b, nil // InitCluster does the rest
	}
	if len(b.meta.VHosts)+len(b.meta.Users)+len(b.meta.Permissions) == 0 {
		return b, b.firstBoot(context.Background())
	}
	return b, b.repairMetadata(context.Background())
}

// assemble creates the parts. One that must call upward gets a function or a small interface.
func (b *Broker) assemble() {
	top, o := &b.topology, &b.opt
	b.commits, b.events, b.Redrives = newCommitter(*o), &events{}, &Redrives{}
	b.Budgets = &MemoryBudgets{Quotas: cmp.Or(o.Quotas, &quota.Ledger{})}
	b.memory.Quotas, b.meta.OnSize = b.Budgets.Quotas, b.Budgets.countDefinition
	b.meta.OnParameter = b.Budgets.countSchedule
	b.events.init(top, o)
	b.Redrives.idle.L = &b.Redrives.mu
	b.Alarms = &Alarms{opt: o, events: b.events, onDiskAlarm: b.logIdleBacklogs, raised: map[Alarm]alarmSources{}}
	b.limitGate = &limitGate{opt: o}
	b.Limits = &Limits{topology: top, opt: o}
	b.Faults = &Faults{topology: top, opt: o}
	b.Recovery = &Recovery{topology: top, opt: o, recoverDelayed: b.recoverDelayed}
	up := &updater{topology: top, opt: o, commits: b.commits, events: b.events,
		undo: func(old []meta.Change) error { return b.applyChanges(old, fromRollback) }}
	b.updates, b.Version = up, &ClusterVersion{topology: top, opt: o, updates: up}
	b.Transactions = &Switch{topology: top, updates: up, parameter: transactionsParameter}
	b.compacts = &Switch{topology: top, updates: up, parameter: compactionParameter}
	b.mixedCluster = b.Version.MixedCluster
	top.version = b.Version
	b.Users = &Users{topology: top, opt: o, updates: up}
	b.Auth = &Auth{topology: top, opt: o, updates: up, events: b.events, users: b.Users}
	b.Nodes = &Nodes{topology: top, opt: o, updates: up}
	b.Placer = &Placer{topology: top, opt: o, nodes: b.Nodes}
	b.Replicas = &Replicas{topology: top, opt: o, updates: up, nodes: b.Nodes, placer: b.Placer, closing: b.closing}
	b.StateQueues = &StateQueues{topology: top, opt: o, updates: up, nodes: b.Nodes,
		placer: b.Placer, queues: b, tableWatchers: map[stateKey]func(string){}}
	b.Archives = &Archives{topology: top, opt: o, updates: up, nodes: b.Nodes}
	b.Losses = &Losses{topology: top, opt: o, transactions: b.Transactions}
	b.Links = &LinkStore{topology: top, opt: o, updates: up, limits: b.Limits, auth: b.Auth, nodes: b.Nodes,
		addRoute: b.addRoute, changed: make(chan struct{}, 1)}
	b.Schedules = &ScheduleStore{quotas: b.Budgets.Quotas,
		topology: top, opt: o, updates: up, limits: b.Limits, nodes: b.Nodes,
		states: b.StateQueues}
	b.Policies = &Policies{topology: top, opt: o, compat: &b.Compat, updates: up, compacts: b.compacts,
		limits: b.Limits, nodes: b.Nodes, replication: b.Replicas, links: b.Links, users: b.Users,
		delayByPolicy: b.delayByPolicy}
	b.VHosts = &VHosts{topology: top, opt: o, updates: up, limits: b.Limits, faults: b.Faults,
		users: b.Users, policies: b.Policies, states: b.StateQueues, totals: &b.totals, contents: b}
	b.Parameters = &Parameters{topology: top, opt: o, updates: up, limits: b.Limits, faults: b.Faults, links: b.Links,
		schedules: b.Schedules, policies: b.Policies, hosts: b.VHosts}
	b.Views = &Views{topology: top, opt: o, totals: &b.totals, nodes: b.Nodes, placer: b.Placer,
		replication: b.Replicas, asStream: b.asStream}
	b.Tasks = &Tasks{b: b, deciding: map[uint64]chan struct{}{}, events: eventInbox{userBytes: map[string]int{}}}
	up.changed, up.afterCommand = b.Links.topologyChanged, b.StateQueues.createWanted
}

// DefaultConsumerTimeout is RabbitMQ's default for how long a delivery may stay unacknowledged.
const DefaultConsumerTimeout = 30 * time.Minute

// buildTopology creates the exchanges, queues and routes that the loaded metadata describes.
func (b *Broker) buildTopology() error {
	for name, def := range b.meta.VHosts {
		b.vhosts[name] = newVHost(name)
		if def.Tracing { // as in RabbitMQ, a restart turns tracing off
			untraced := *def
			untraced.Tracing = false
			b.meta.PutVHost(&untraced) // not stored, because the next startup resets it again
		}
	}
	b.Policies.loadPolicies()
	b.Faults.load()
	if err := b.Replicas.convertAtStartup(); err != nil {
		return err
	}
	for _, def := range b.meta.Exchanges {
		if b.vhosts[def.VHost] == nil {
			return fmt.Errorf("metadata: exchange %q is in virtual host %q, which does not exist", def.Name, def.VHost)
		}
		b.addExchange(def)
	}
	for _, def := range b.meta.Queues {
		if b.vhosts[def.VHost] == nil {
			return fmt.Errorf("metadata: queue %q is in virtual host %q, which does not exist", def.Name, def.VHost)
		}
		if _, err := b.addQueue(def, nil); err != nil {
			return &meta.CorruptionError{What: fmt.Sprintf("queue %q", def.Name), Err: err}
		}
	}
	for n := range b.meta.Exchanges {
		for _, bd := range b.meta.BindingsFrom(n) {
			b.addRoute(bd)
		}
	}
	return nil
}

// Now returns the time of the broker's clock, which is also used for message ages.
func (b *Broker) Now() time.Time { return b.opt.Clock.Now() }

// ServerProperties returns the server properties of connection.start, without the capabilities.
func (b *Broker) ServerProperties() message.Table {
	t := message.Table{
		{Name: "cluster_name", Value: b.Nodes.ClusterName()},
		{Name: "copyright", Value: "Copyright (c) the Leveret authors."},
		{Name: "information", Value: "Licensed under the Apache License 2.0."},
		{Name: "platform", Value: "Leveret " + Version},
		{Name: "product", Value: "RabbitMQ"},
		{Name: "version", Value: b.Compat.reportedVersion},
	}
	if b.Compat.reportsLeveretVersion {
		t = append(t, message.Field{Name: "leveret_version", Value: Version})
	}
	return t
}

// log returns Options.Log as a queue.Log, or nil for an in-memory broker.
func (b *Broker) log() queue.Log {
	if b.opt.Log == nil {
		return nil
	}
	return b.opt.Log
}

// Version is the version of Leveret.
const Version = "0.1.0"

// DroppedDeadLetters returns the number of dead letters and due delayed messages that no queue
// accepted. These messages are lost, as with RabbitMQ's at-most-once dead-lettering.
func (b *Broker) DroppedDeadLetters() uint64 {
	return b.droppedDeadLetters.Load() + b.parking.Evicted()
}

// Fail tells the broker that the log has failed. Calls that are waiting for the log return an
// error, and the broker stops storing metadata.
func (b *Broker) Fail() { b.commits.fail() }

// Close stops the broker's goroutines. If the queues were restored, they write the state that a
// clean shutdown preserves. The caller must close all sessions first.
func (b *Broker) Close() {
	b.Tasks.Close()
	b.Archives.node.Close()
	b.Compaction.Close()
	close(b.closing)
	b.Redrives.close()
	b.mu.RLock()
	led := b.leaderQueues()
	b.mu.RUnlock()
	for _, q := range led { // they use the Raft log, so they write no shutdown state
		leaderSchedulerOf(q).end(q)
	}
	restored := b.scheduler.close()
	b.events.summarize(true)
	b.events.close()
	b.mu.RLock()
	for id, q := range b.queuesByID {
		if restored && b.exchangesByID[id] == nil { // backing queues have no shutdown state
			q.Close()
		}
	}
	for _, x := range b.exchangesByID {
		for _, s := range x.stateful() {
			s.close()
		}
	}
	b.mu.RUnlock()
	b.commits.close()
	if b.opt.Auth != nil {
		b.opt.Auth.Close()
	}
}

// NodeName returns the node's name, e.g. leveret@host.
func (b *Broker) NodeName() string { return b.opt.NodeName }

// AfterFunc calls f after d has passed on the clock of Now, unless stop is called first.
func (b *Broker) AfterFunc(d time.Duration, f func()) (stop func() bool) {
	return b.opt.Clock.AfterFunc(d, f)
}
