// Package server runs a Leveret node, a RabbitMQ-compatible message broker, inside a Go program. It
// wires together the message store and the metadata store, the broker, the AMQP listeners, the
// management API and, optionally, the stream protocol, Kafka, MQTT, STOMP and clustering. Any number of
// nodes can run in one process.
//
// [Start] starts a node, and [Server.Shutdown] stops it:
//
//	s, err := server.Start(ctx, server.Options{DataDir: "data", AMQP: "127.0.0.1:5672"})
//	if err != nil {
//		return err
//	}
//	defer s.Shutdown(context.Background())
//	// Connect any AMQP 0-9-1 client to s.URL(), and watch s.Err() for fatal errors.
//
// In tests, use package servertest.
//
// # API stability
//
// Leveret's Go API, which later versions keep compatible, consists of:
//
//   - [Start], and the fields of [Options] and of the structs in it that this package names, except Trial
//   - the methods Shutdown, Err, SetAlarm, Drain and Revive of [Server], and those whose names end in Addr or URL
//   - the packages servertest and archive/s3, and the interface archive.ObjectStore
//
// Everything else in this module may change at any time. That includes the other functions of this package, which
// serve the leveret command, and the types that Options takes from other packages without naming them here, such as
// amqp.Options.
package server

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/leveretmq/leveret/amqp"
	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/broker/consumerwait"
	"github.com/leveretmq/leveret/broker/fault"
	"github.com/leveretmq/leveret/broker/login"
	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/cluster"
	"github.com/leveretmq/leveret/internal/certs"
	"github.com/leveretmq/leveret/internal/clocks"
	"github.com/leveretmq/leveret/internal/datadir"
	"github.com/leveretmq/leveret/internal/quota"
	"github.com/leveretmq/leveret/internal/stream"
	"github.com/leveretmq/leveret/internal/trial"
	"github.com/leveretmq/leveret/persistence"
	"github.com/leveretmq/leveret/protocol/frontend"
	"github.com/leveretmq/leveret/protocol/kafka/group"
	"github.com/leveretmq/leveret/protocol/kafka/txn"
	"github.com/leveretmq/leveret/protocol/mqtt/state"
	"github.com/leveretmq/leveret/protocol/mqtt/takeover"
	"github.com/leveretmq/leveret/queue"
	"github.com/leveretmq/leveret/queue/history"
	"github.com/leveretmq/leveret/service/backup"
	"github.com/leveretmq/leveret/service/link"
	"github.com/leveretmq/leveret/service/schedule"
)

// Server is a running node. Create one with [Start], and stop it with [Server.Shutdown].
type Server struct {
	opt Options
	formation
	plugins      atomic.Pointer[[]string] // set by SetPlugins; nil means Options.Web.Plugins
	quotas       quota.Ledger
	lock         io.Closer
	meta         persistence.Meta
	log          *persistence.Log
	streams      *persistence.Streams // nil on an in-memory node
	stores       *stream.Stores       // nil on an in-memory node
	stopScan     func()               // nil unless the segment files are being scanned
	idIndex      *history.Index       // nil without a data directory
	backups      *backup.Service      // nil on an in-memory node
	broker       *broker.Broker
	clusterNode  *cluster.Node // nil on a standalone node
	frontends    frontend.Registry
	amqp         *amqp.Server
	listeners    []net.Listener     // in the order of opt.Listeners
	certs        certs.Reloadable   // shared by the AMQP listeners
	protocols    []*pluginListeners // see listPlugins
	stream       pluginListeners
	kafka        pluginListeners
	groups       *group.Service
	transactions *txn.Service
	mqttState    *state.Store
	logins       *login.Chain // nil without auth backends; the broker closes it
	clientIDs    *takeover.Registry
	mqtt         pluginListeners
	webMQTT      pluginListeners
	stomp        pluginListeners
	webSTOMP     pluginListeners
	links        *link.Manager
	schedules    *schedule.Manager
	zones        *schedule.Zones
	web          webServer
	maintenance  maintenance
	monitor      resourceMonitor
	freeSpace    freeSpace
	waiter       consumerwait.Waiter
	wg           sync.WaitGroup  // tracks the node's background goroutines
	clock        *fault.Clock    // nil unless the clock can be advanced
	failed       chan error      // buffers the error that made the node unusable
	stopped      chan struct{}   // closed when shutdown begins
	ctx          context.Context // of background work; cancelled at shutdown
	cancel       context.CancelFunc
	stop         sync.Once // makes Shutdown run once
	stopErr      error     // the result of Shutdown
}

func newServer(o Options) *Server {
	s := &Server{opt: o.withDefaults(), failed: make(chan error, 1), stopped: make(chan struct{})}
	s.opt.Logger = slog.New(s.web.logTail.Handler(s.opt.Logger.Handler()))
	s.ctx, s.cancel = context.WithCancel(context.Background())
	s.listPlugins()
	return s
}

// Start starts a node. When it returns without an error, the node has recovered its data and
// accepts connections. ctx bounds only the startup; cancelling it later does not stop the node.
// If a listener cannot open, the error is a [ListenError].
func Start(ctx context.Context, o Options) (*Server, error) {
	for {
		// A node that learns of stale data while it joins resynchronizes in its next attempt.
		if s, err := startOnce(ctx, o); !errors.Is(err, cluster.ErrDataLoss) || ctx.Err() != nil {
			return s, err
		}
	}
}

func startOnce(ctx context.Context, o Options) (*Server, error) {
	s := newServer(o)
	err := withSalvageHint(s.open(ctx))
	if err == nil && s.clusterNode != nil {
		err = s.waitUnlessFailed(ctx, func(ctx context.Context) error { return s.clusterNode.Join(ctx, s.broker) })
	}
	if err == nil {
		s.broker.Losses.Assign()
		s.startArchive(ctx)
		err = s.applyDefinitions(ctx)
	}
	if err == nil { // before the waits below, during which the node copies queues and serves other nodes
		s.startMonitor()
		s.startReplication()
		s.startClientIDs()
		s.startMQTTState()
		s.startSchedules()
		err = s.startBackups()
	}
	if err == nil && s.clusterNode != nil {
		err = s.waitUnlessFailed(ctx, s.clusterNode.AwaitRedundancy)
	}
	s.opt.Cluster.Waiting("")
	if err == nil {
		err = s.listen(ctx)
	}
	if err != nil {
		return nil, errors.Join(err, s.release(ctx))
	}
	s.startBalancing()
	s.links.Start()
	if s.clusterNode != nil && (s.opt.Cluster.PauseMinority || s.opt.Cluster.PauseIfAllDown != nil) {
		s.wg.Go(s.pauseInMinority) // exits at shutdown
	}
	return s, nil
}

// startSchedules runs the recurring schedules of the virtual hosts whose tables this node leads.
func (s *Server) startSchedules() {
	o := schedule.Options{Zones: s.zones, Broker: s.broker, Logger: s.opt.Logger, Clock: s.opt.Clock}
	if s.clock != nil {
		o.Clock = s.clock
	}
	if s.clusterNode != nil {
		o.Peers = s.clusterNode
	}
	if s.schedules = schedule.New(o); s.clusterNode != nil {
		s.clusterNode.Handle(schedule.PeerPath, s.schedules)
	}
}

// open opens the metadata store, the broker and the message store. The order matters: recovery of
// the message store passes the stored messages to the queues that the broker has created from the
// metadata.
func (s *Server) open(ctx context.Context) error {
	var log *logAdapter
	state, err := s.openStore()
	if err != nil {
		return err
	}
	store := &metaAdapter{Meta: s.meta, logger: s.opt.Logger, stop: s.stopped, deferred: state.deferred,
		storeTransient: s.opt.Cluster.Listen != ""}
	s.zones = schedule.NewZones(s.opt.ZoneInfo)
	o := broker.Options{Meta: store, Clock: s.brokerClock(), Rand: rand.Reader, Logger: s.opt.Logger,
		Compatibility: s.opt.Compatibility, Version: s.opt.Version, NodeName: s.opt.NodeName,
		FirstBoot: s.opt.FirstBoot, VHosts: s.opt.VHosts, LoopbackUsers: s.opt.LoopbackUsers,
		Limits: s.opt.Limits, Rules: s.opt.Rules, Archive: s.archiveOptions(), Restored: s.isRestored(),
		ConsumerTimeout: s.opt.ConsumerTimeout, DeniedFeatures: s.opt.Refused, OnError: s.fail, Testing: s.opt.Testing,
		PrivateGuest: s.opt.PrivateGuest, FrameMax: int(s.opt.Protocol.FrameMax),
		LinkWarning: s.linkImportWarning, CheckSchedule: s.zones.Check, GroupMayRead: s.groupMayRead,
		HideSecrets: hideSecrets, Quotas: &s.quotas, LossRecord: state.losses, SaveLossRecord: s.saveLossRecord}
	if o.Auth, err = s.openAuth(); err != nil {
		return err
	}
	if s.opt.DataDir != "" {
		log = &logAdapter{}
		if err := s.openStreams(o.Clock); err != nil {
			return err
		}
		o.Log, o.Streams, o.HistoryIndex = log, s.stores, s.idIndex
	}
	if err := s.openCluster(ctx, &o, state.isMember); err != nil {
		return err
	}
	if err := s.checkClaimed(state.claimed); err != nil {
		return err
	}
	if s.broker, err = broker.Open(o); err != nil {
		return err
	}
	if s.clusterNode != nil {
		s.clusterNode.Handle(broker.TasksPeerPath, s.broker.Tasks)
	}
	s.openGroups()
	if err := s.openLinks(); err != nil {
		return err
	}
	if log == nil {
		return nil
	}
	if s.opt.Salvage && len(s.broker.Users.List()) == 0 {
		s.opt.Logger.Error("no users remain after salvage; create one with rabbitmqctl add_user or import definitions")
	}
	if err = s.openLog(&state); err != nil {
		return err
	}
	log.Log = s.log
	if !state.logCreated {
		store.unrecordedLog.Store(s.log)
	}
	if s.clusterNode != nil {
		if err = s.clusterNode.RestoreReplicas(ctx, s.log); err != nil {
			return err
		}
		s.broker.Losses.Note(s.clusterNode.DataLoss())
	}
	s.broker.FinishRestore(s.log.CleanShutdown())
	if s.clusterNode != nil {
		s.clusterNode.Start()
	}
	s.idIndex.Start()
	if rate := cmp.Or(s.opt.Stream.ScanRate, stream.DefaultScanRate); rate > 0 {
		s.stopScan = s.stores.StartScan(rate, persistence.ScanBookmark{FS: s.opt.Trial.FS})
	}
	s.warnAboutOrphans()
	return nil
}

// openStreams lists the segment files of streams, and starts the workers that write them.
func (s *Server) openStreams(clock clocks.Clock) (err error) {
	if s.streams, err = persistence.OpenStreams(s.opt.Trial.FS, s.opt.Salvage, s.opt.Logger); err != nil {
		return err
	}
	s.stores = stream.NewStores(stream.Options{Directory: s.streams, Logger: s.opt.Logger, Clock: clock,
		FlushBytes: s.opt.Trial.StreamFlushBytes, BudgetUnit: stream.DefaultFlushBytes,
		OnBlocked: func(blocked bool) { s.broker.Alarms.SetStreamsBlocked(blocked) },
		OnChange:  func(id uint64, flushed stream.Page) { s.idIndex.StreamChanged(id, flushed) }})
	s.idIndex = history.NewIndex(persistence.IndexFiles{FS: s.opt.Trial.FS}, s.stores, s.opt.Logger)
	return nil
}

// openLog opens the message store, which replays its records into the queues.
func (s *Server) openLog(state *startupState) (err error) {
	owner := persistence.Owner(s.broker.Recovery)
	if s.clusterNode != nil {
		owner = s.clusterNode.LogOwner(s.broker)
	}
	deleted := map[uint64]bool{}
	for _, id := range s.orphanedStreams() {
		deleted[id] = false
	}
	s.log, err = persistence.Open(persistence.Options{FS: s.opt.Trial.FS, Owner: owner, Locked: true,
		SegmentSize: s.opt.Trial.LogSegmentSize, CacheBytes: s.opt.Trial.LogSegmentSize,
		SmallChunks: s.opt.Trial.LogSegmentSize > 0,
		Incarnation: state.incarnation, MustExist: state.logCreated, Salvage: s.opt.Salvage, OnError: s.logFailed,
		OnFull: func(full bool) { s.broker.Alarms.Set(broker.DiskAlarm, full) }, Logger: s.opt.Logger,
		Tombstoned: deleted, Sideload: persistence.SideloadOptions{Streams: s.streams,
			Describe: queue.StreamAttribute, Eager: s.opt.Trial.StreamFlushBytes > 0}})
	if err != nil {
		return fmt.Errorf("open message store in %s: %w", s.opt.DataDir, err)
	}
	s.noteDataLoss()
	s.removeDeletedStreams(deleted)
	if err = s.meta.AddChecksums(); persistence.IsNoSpace(err) {
		s.opt.Logger.Warn("the disk is too full to add checksums to meta.db; the next start tries again", "err", err)
	} else if err != nil {
		return fmt.Errorf("add checksums to meta.db in %s: %w", s.opt.DataDir, err)
	}
	return nil
}

// orphanedStreams returns the IDs of the streams that have files, but neither a queue nor a replica on
// this node.
func (s *Server) orphanedStreams() []uint64 {
	return slices.DeleteFunc(s.streams.Unopened(), func(id uint64) bool {
		return s.broker.Recovery.HasQueueID(id) || s.broker.Replicas.HasLocalReplica(id)
	})
}

// removeDeletedStreams removes the files that a crash has left of deleted streams and replicas. Only
// a tombstone proves the deletion, because a definition can also be missing after a data loss.
func (s *Server) removeDeletedStreams(deleted map[uint64]bool) {
	for id, tombstoned := range deleted {
		if !tombstoned {
			continue
		}
		if err := s.streams.Remove(id); err != nil {
			s.opt.Logger.Warn("cannot remove the segment files of a deleted stream; delete them to free disk space",
				"files", persistence.StreamFiles(s.opt.DataDir, id), "err", err)
		}
	}
}

// warnAboutOrphans logs a warning for stored data that belongs to no existing queue.
func (s *Server) warnAboutOrphans() {
	for _, id := range s.orphanedStreams() {
		s.opt.Logger.Warn("keeping the orphaned files of a stream that does not exist on this node; "+
			"if the stream was deleted or moved, delete the files to free disk space",
			"files", persistence.StreamFiles(s.opt.DataDir, id))
	}
	if n := s.log.Stats().Orphans; n > 0 {
		s.opt.Logger.Warn("keeping orphaned message store records of queues that do not exist", "records", n)
	}
}

// SetAlarm raises or clears an alarm manually, to test how clients behave during one. While an
// alarm is raised, publishers are blocked and receive connection.blocked, but consumers continue.
func (s *Server) SetAlarm(a Alarm, raised bool) { s.broker.Alarms.Force(a, raised) }

// Settle waits until the broker is idle. It is meant for tests that control Options.Clock, and has
// nothing to do with settling (acknowledging) deliveries.
//
// When Settle returns, the broker has finished the work that is due at the clock's current time,
// has processed what clients have sent, and has completed every operation of which a client may
// have seen a part. If clients keep the broker busy, Settle gives up after a bounded number of
// rounds.
func (s *Server) Settle() {
	done := uint64(0)
	for range maxSettleRounds {
		before := done
		done = s.frontends.Settle() + s.schedules.Settle() + s.broker.Settle()
		if done == before {
			return
		}
	}
}

// maxSettleRounds makes Settle return even if clients keep the broker busy.
const maxSettleRounds = 30

// openStore locks the data directory, opens the metadata store and increments the incarnation.
func (s *Server) openStore() (state startupState, err error) {
	dir := s.opt.DataDir
	if dir == "" {
		s.meta = persistence.NewMemoryMeta()
		return startupState{incarnation: 1}, nil
	}
	if err := os.MkdirAll(dir, 0o750); err != nil {
		return state, err
	}
	if s.lock, err = persistence.LockFS(s.disk()); err != nil {
		return state, err
	}
	if err := datadir.FinishReset(dir, s.opt.Salvage, s.opt.Logger); err != nil {
		return state, err
	}
	state, err = s.openMeta()
	// The node must start on a full disk, or consumers could never free space.
	if persistence.IsNoSpace(err) {
		s.opt.Logger.Warn("the disk is full; deleting the message store's spare files", "err", err)
		if err = persistence.DropSpares(s.opt.Trial.FS); err == nil {
			state, err = s.openMeta()
		}
	}
	if err == nil {
		err = s.decideClustering(state.isMember)
	}
	return state, err
}

// disk returns the disk of the data directory.
func (s *Server) disk() trial.Disk {
	if d := s.opt.Trial.Disk; d != nil {
		return d
	}
	return systemDisk{persistence.OS(s.opt.DataDir)}
}

type systemDisk struct{ persistence.FS }

func (systemDisk) OpenMeta(file string) (persistence.Meta, error) { return persistence.OpenMeta(file) }

// openMeta opens the metadata store and increments the incarnation. It may be called again after an
// error.
func (s *Server) openMeta() (state startupState, err error) {
	path := filepath.Join(s.opt.DataDir, "meta.db")
	if s.meta == nil {
		s.meta = s.opt.Trial.Meta
	}
	if s.meta == nil && s.opt.Salvage {
		err = s.salvageMeta(path)
	}
	if s.meta == nil && err == nil {
		s.meta, err = s.disk().OpenMeta(path)
	}
	if err != nil {
		return state, err
	}
	hasLog, err := persistence.IsInitialized(s.opt.Trial.FS)
	if err != nil {
		return state, err
	}
	return nextIncarnation(s.meta, hasLog)
}

// fail reports a fatal error through Err. While one error is waiting to be received, later ones are
// dropped without being logged.
func (s *Server) fail(err error) {
	select {
	case s.failed <- err:
		s.opt.Logger.Error("node failed", "err", err)
	default:
	}
}

// logFailed handles a write error of the message store. It calls fail first, so that Err delivers
// the root cause and not a follow-up error.
func (s *Server) logFailed(err error) {
	s.fail(err)
	s.broker.Fail()
}

// Err returns a channel that receives an error if the node fails and cannot continue, for example
// after a disk write error. The caller should then call [Server.Shutdown]. A cluster node that has lost part
// of its data resynchronizes at its next [Start].
func (s *Server) Err() <-chan error { return s.failed }

// Addr returns the address of the first AMQP listener, or "" if there is none.
func (s *Server) Addr() string {
	if len(s.listeners) == 0 {
		return ""
	}
	return s.listeners[0].Addr().String()
}

// URL returns an AMQP URL for the first listener, with the credentials guest:guest, for clients on
// this machine. It returns "" if there is no AMQP listener.
func (s *Server) URL() string {
	if len(s.listeners) == 0 {
		return ""
	}
	scheme := "amqp"
	if s.opt.Listeners[0].TLS {
		scheme = "amqps"
	}
	return scheme + "://guest:guest@" + s.Addr() + "/"
}

// storeClusterName stores Options.ClusterName and Options.ClusterTags in the metadata, if they are set.
func (s *Server) storeClusterName(ctx context.Context) error {
	store := func(name string, v any) error {
		value, err := json.Marshal(v)
		if err == nil {
			_, err = s.broker.Parameters.PutGlobal(ctx, meta.GlobalParameter{Name: name, Value: value})
		}
		return err
	}
	var err error
	if s.opt.ClusterName != "" {
		err = store("cluster_name", s.opt.ClusterName)
	}
	if err == nil && s.opt.ClusterTags != nil {
		err = store("cluster_tags", s.opt.ClusterTags)
	}
	return err
}

// enablePublishing enables the event exchange and the log exchange if they are configured. An
// error, such as a missing virtual host, is only logged, because the node works without them.
func (s *Server) enablePublishing() {
	s.publishEvents(s.opt.Events)
	if s.opt.LogExchange != nil {
		if err := s.broker.PublishLog(s.opt.LogExchange, cmp.Or(s.opt.FirstBoot.VHost, "/")); err != nil {
			s.opt.Logger.Warn("cannot publish the log to amq.rabbitmq.log", "err", err)
		}
	}
}

// Shutdown stops the node gracefully. It closes all connections with 320 CONNECTION_FORCED, syncs
// the message store, and returns when all of the node's goroutines have exited. Further calls
// return the result of the first.
func (s *Server) Shutdown(ctx context.Context) error {
	s.stop.Do(func() { s.stopErr = s.release(ctx) })
	return s.stopErr
}

// release stops the components that were started, in reverse order.
func (s *Server) release(ctx context.Context) error {
	close(s.stopped)
	if p := s.opt.Cluster.Port; p != nil {
		p.SetStandalone(nil)
	}
	s.cancel() // first, because web.close waits for a running backup request
	errs := []error{s.web.close(ctx)}
	if s.links != nil { // before the front ends, to which links may be connected
		s.links.Close(ctx)
	}
	if s.schedules != nil {
		s.schedules.Close()
	}
	errs = append(errs, s.frontends.Shutdown(ctx))
	for _, l := range s.listeners {
		_ = l.Close() // amqp.Shutdown has closed only those that were served
	}
	for _, p := range s.protocols {
		p.stop()
	}
	s.wg.Wait()
	s.freeSpace.reads.Close() // after the front ends, so that a disk that hangs keeps no client connected
	if s.web.mgmt != nil {
		s.web.mgmt.Wait()
	}
	if s.transactions != nil {
		s.transactions.Close() // and the groups
	}
	if s.mqttState != nil {
		s.mqttState.Close()
	}
	if s.clientIDs != nil {
		s.clientIDs.Close()
	}
	if s.backups != nil {
		s.backups.Wait()
	}
	if s.broker != nil { // before the cluster, on which its changes wait
		s.broker.Tasks.Close()
		s.broker.Archives.Node().Close()
	}
	if s.stopScan != nil {
		s.stopScan()
	}
	if s.idIndex != nil { // before the streams that it reads
		s.idIndex.Close()
	}
	if s.clusterNode != nil {
		errs = append(errs, s.clusterNode.Close())
	}
	if s.broker != nil {
		s.broker.Close()
	}
	if s.stores != nil { // before the log, because a flush releases records
		s.stores.Close()
	}
	if s.log != nil {
		errs = append(errs, s.log.Close())
	}
	if s.meta != nil {
		errs = append(errs, s.meta.Close())
	}
	if s.lock != nil {
		errs = append(errs, s.lock.Close())
	}
	return errors.Join(errs...)
}
