package server

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"path/filepath"
	"strings"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/cluster"
	"github.com/leveretmq/leveret/internal/datadir"
)

// Cluster configures a node as a member of a cluster, which clients see as one broker. The zero
// value configures a standalone node. A cluster node needs Options.DataDir and a Secret.
type Cluster struct {
	// Listen is the address for inter-node connections. Empty means a standalone node, unless the
	// data directory already belongs to a cluster or there are Seeds or Find; the node then uses
	// DefaultListen.
	Listen string
	// DefaultListen is the inter-node address of a node without Listen. Empty means port 25672 on
	// all interfaces. A member of a cluster uses only its host, and keeps the port with which it
	// joined.
	DefaultListen string
	// Port, if not nil, keeps the inter-node port open for a standalone node that has a Secret, and
	// after Shutdown.
	Port *Port
	// Refusal, if not nil, keeps the inter-node port closed. A cluster node then fails to start with this error, and a
	// standalone node cannot join a cluster.
	Refusal error
	// Promoted is set for the start that follows [Server.Promote]. That start does not import the
	// configured definitions again, because it would revert the changes made since the last import.
	Promoted bool
	// Seeds lists the inter-node addresses of the nodes that form the cluster, including this one.
	// All of these nodes must have the same list. With no seeds, this node bootstraps a cluster
	// that other nodes can join.
	Seeds []string
	// Find performs peer discovery. If it is not nil, Seeds is empty and the node does not belong
	// to a cluster yet or has just been restored by `leveret ctl restore`, Start calls it and uses the result as Seeds.
	Find func(context.Context) ([]string, error)
	// Waiting, if not nil, reports startup progress. When Start has to wait for other nodes, it
	// calls Waiting with a description of what it is waiting for. It calls Waiting with "" before
	// the node starts listening for clients.
	Waiting func(why string)
	// Secret is the shared secret with which nodes authenticate each other, like the Erlang cookie.
	// All nodes must accept it. It also authenticates the TLS that encrypts their traffic.
	Secret []byte
	// AcceptedSecret is a second secret that other nodes may use, so that Secret can change without an outage.
	AcceptedSecret []byte
	// TLS configures both incoming and outgoing inter-node connections, so that nodes also need a
	// certificate. If it is nil, they use TLS 1.3 without certificates to manage.
	TLS *tls.Config
	// Placement holds the defaults for placing new queues and their replicas on nodes. Its
	// MemberPlacementTag names one of Web.API.NodeTags.
	Placement broker.PlacementDefaults
	// PauseMinority closes the AMQP listeners and connections while the node cannot reach a majority
	// of the cluster, so that clients move to the majority.
	PauseMinority bool
	// Balancing configures how the cluster spreads queue leaders and replicas.
	Balancing Balancing
	// PauseIfAllDown pauses the node like PauseMinority, but while it can reach none of the named
	// nodes. Names that are not members of the cluster do not count.
	PauseIfAllDown []string
}

// waitUnlessFailed runs a wait of the startup, and ends it if the node fails. It watches s.failed itself, because the
// caller cannot read Err before Start returns, and a failed node may never get what it waits for.
func (s *Server) waitUnlessFailed(ctx context.Context, wait func(context.Context) error) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	done := make(chan error, 1)
	go func() { done <- wait(ctx) }() // exits before waitUnlessFailed returns
	select {
	case err := <-done:
		return err
	case err := <-s.failed:
		cancel()
		<-done
		return err
	}
}

// applyDefinitions imports the configured definitions, stores the cluster name and enables the
// event and log exchanges.
//
// If a cluster node cannot write metadata yet, the work is done in the background once it can. The
// node serves clients in the meantime, because it may be the first node to come back after the
// whole cluster was stopped.
func (s *Server) applyDefinitions(ctx context.Context) error {
	apply := func(ctx context.Context) error {
		var err error
		if !s.opt.Cluster.Promoted {
			err = s.importAtStartup(ctx)
		}
		if err == nil {
			err = s.storeClusterName(ctx)
		}
		if err == nil {
			s.enablePublishing()
		}
		return err
	}
	if s.clusterNode == nil {
		return apply(ctx)
	}
	select {
	case <-s.clusterNode.MetadataWritable():
		return apply(ctx)
	default:
	}
	s.wg.Go(func() { // exits when the definitions are applied, or at shutdown
		select {
		case <-s.clusterNode.MetadataWritable():
		case <-s.stopped:
			return
		}
		if err := apply(s.ctx); err != nil {
			s.opt.Logger.Error("cannot apply the configured definitions or cluster name", "err", err)
		}
	})
	return nil
}

// checkCluster returns an error if the options enable clustering but lack something that it needs.
func (o *Options) checkCluster() error {
	switch {
	case o.Cluster.Listen == "":
		return nil
	case o.DataDir == "":
		return errors.New("a cluster node needs a data directory")
	case len(o.Cluster.Secret) == 0:
		return errors.New("a cluster node needs a shared secret; set cluster.secret to the same value on all nodes")
	}
	return nil
}

// openCluster opens the inter-node listener, discovers the cluster and sets the cluster fields of
// o. It does nothing for a standalone node. isMember reports whether the data directory already
// belongs to a cluster.
func (s *Server) openCluster(ctx context.Context, o *broker.Options, isMember bool) error {
	c := s.opt.Cluster
	switch err := s.opt.checkCluster(); {
	case err != nil && isMember:
		return fmt.Errorf("%s belongs to a cluster node; restore its cluster.secret setting, "+
			"or start with an empty data directory: %w", s.opt.DataDir, err)
	case err != nil:
		return err
	case c.Listen == "":
		s.openStandby(ctx)
		return nil
	}
	nodeOpts, err := s.listenForPeers(ctx, true)
	if err != nil {
		return err
	}
	if len(c.Seeds) == 0 && c.Find != nil && (!isMember || cluster.LacksAddresses(nodeOpts)) {
		c.Waiting("the addresses of the other nodes")
		nodeOpts.Seeds, err = c.Find(ctx)
	}
	if err == nil {
		nodeOpts.Streams = s.stores
		nodeOpts.Tags, nodeOpts.PlacementTag = s.opt.Web.API.NodeTags, c.Placement.MemberPlacementTag
		s.clusterNode, err = cluster.Open(nodeOpts)
	}
	if err != nil {
		return errors.Join(err, nodeOpts.Listener.Close())
	}
	o.Cluster, o.MetadataLog, o.Placement = s.clusterNode, s.clusterNode, c.Placement
	o.StreamCluster, o.Peers = s.clusterNode, s.clusterNode
	if err = s.clusterNode.Discover(ctx); err == nil {
		c.Waiting("its stored data to be loaded")
	}
	o.Bootstrap = s.clusterNode.Bootstraps()
	return err
}

// listenForPeers opens the inter-node listener and returns the options of the cluster node that
// will use it. A stopped node passes false for accept.
func (s *Server) listenForPeers(ctx context.Context, accept bool) (o cluster.Options, err error) {
	c := s.opt.Cluster
	dir, err := filepath.Abs(s.opt.DataDir)
	if err != nil {
		return o, err
	}
	o = cluster.Options{Name: s.opt.NodeName, Seeds: c.Seeds, Secret: c.Secret, AcceptedSecret: c.AcceptedSecret,
		TLS: c.TLS, Store: s.meta, PauseMinority: c.PauseMinority, Quotas: &s.quotas,
		FS: s.opt.Trial.FS, Dir: dir, Logger: s.opt.Logger, OnWaiting: c.Waiting, OnFailure: s.fail,
		Promoted: s.promoted, AvoidLocalPlacement: s.opt.Trial.Shun,
		SnapshotEntries: s.opt.Trial.MetadataSnapshotEntries}
	if err = s.openPort(ctx, &o, accept); err != nil {
		return o, err
	}
	_, port, _ := net.SplitHostPort(o.Listener.Addr().String()) // cannot fail: it is a TCP address
	_, host, _ := strings.Cut(s.opt.NodeName, "@")
	o.Address = net.JoinHostPort(cmp.Or(host, "localhost"), port)
	return o, nil
}

// protocolClustering is RabbitMQ's name for the inter-node protocol.
const protocolClustering = "clustering"

// defaultClusterAddr uses RabbitMQ's inter-node port.
const defaultClusterAddr = "[::]:25672"

func (c *Cluster) defaultListen() string { return cmp.Or(c.DefaultListen, defaultClusterAddr) }

// formation holds what decideClustering has found.
type formation struct {
	configuredListen string // Cluster.Listen as the caller passed it
	promoted         bool   // see promotedFile
}

// decideClustering sets Cluster.Listen if the node must run as a cluster node although no address
// is configured.
func (s *Server) decideClustering(isMember bool) (err error) {
	c := &s.opt.Cluster
	s.configuredListen = c.Listen
	if s.promoted, err = s.wasPromoted(); isMember || s.promoted || len(c.Seeds) > 0 || c.Find != nil {
		c.Listen = cmp.Or(c.Listen, c.defaultListen())
	}
	return err
}

// openOffline opens the metadata and the inter-node listener of a stopped node, so that the node
// can send requests to cluster members. The caller must call the returned function to release the
// data directory.
func openOffline(ctx context.Context, o Options) (cluster.Options, func() error, error) {
	s := newServer(o)
	o.Cluster.Listen = cmp.Or(o.Cluster.Listen, defaultClusterAddr)
	if err := o.checkCluster(); err != nil {
		return cluster.Options{}, nil, err
	}
	cleanup := func() error { return s.release(ctx) }
	_, err := s.openStore()
	if err == nil {
		var nodeOpts cluster.Options
		if nodeOpts, err = s.listenForPeers(ctx, false); err == nil {
			return nodeOpts, cleanup, nil
		}
	}
	return cluster.Options{}, nil, errors.Join(err, cleanup())
}

// JoinNode makes the stopped node that o describes a member of the cluster of t. The node receives the cluster's state
// at its next start. It must have no data, unless discard is true: its data is then deleted once the cluster has
// accepted the node.
func JoinNode(ctx context.Context, o Options, t cluster.Target, discard bool) error {
	nodeOpts, cleanup, err := openOffline(ctx, o)
	if err != nil {
		return err
	}
	m, err := cluster.JoinOffline(ctx, nodeOpts, t, func(definitions *meta.State) bool {
		return discard || broker.IsFirstBootState(definitions, o.withDefaults().FirstBoot)
	})
	if err != nil || m == nil {
		return errors.Join(err, cleanup())
	}
	if !m.NeedsReset {
		return errors.Join(m.Store(nodeOpts.Store), cleanup())
	}
	// After a crash from here on, the next join replaces the member that never started.
	if err = cleanup(); err == nil {
		err = datadir.Reset(o.DataDir)
	}
	if err != nil {
		return err
	}
	s := newServer(o)
	if _, err = s.openStore(); err == nil {
		err = m.Store(s.meta)
	}
	return errors.Join(err, s.release(ctx))
}

// LeaveCluster asks the other members to remove the stopped node that o describes from their
// cluster. This deletes the queues that exist only on that node; [ResetLosses] lists them. Call
// datadir.Reset afterwards. LeaveCluster does nothing for a node that belongs to no cluster.
func LeaveCluster(ctx context.Context, o Options) error {
	if member, err := datadir.WithMeta(o.DataDir, cluster.IsMember); err == nil && !member {
		return nil // and needs no free port
	}
	nodeOpts, cleanup, err := openOffline(ctx, o)
	if err != nil {
		return err
	}
	return errors.Join(cluster.LeaveOffline(ctx, nodeOpts), cleanup())
}

// ForgetNode removes the named node, which must not be running, from the cluster. This deletes the
// queues that exist only on that node; [Server.ForgetNodeLosses] lists them. It corresponds to
// rabbitmqctl forget_cluster_node.
func (s *Server) ForgetNode(ctx context.Context, name string) error {
	if s.clusterNode == nil {
		return broker.ErrNoNode
	}
	return s.clusterNode.Forget(ctx, name)
}

// MissingRedundancy describes what must still happen before the cluster survives the loss of any one node, such as
// the copying of a queue. It returns "" if nothing must, or if too few nodes run to achieve it. [Start] waits for that
// result only for a limited time.
func (s *Server) MissingRedundancy(ctx context.Context) string {
	if s.clusterNode == nil {
		return ""
	}
	return s.clusterNode.MissingRedundancy(ctx)
}
