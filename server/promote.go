package server

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/internal/datadir"
	"github.com/leveretmq/leveret/persistence"
)

// promotedFile is an empty file in the data directory that records a call of Promote. The promotion
// changes stored data in several steps, so after a crash the node must complete it instead of
// starting standalone. Reset deletes the file.
const promotedFile = "cluster/first"

// Clustered reports whether the node is a member of a cluster, possibly the only one.
func (s *Server) Clustered() bool { return s.clusterNode != nil }

// Promote shuts a standalone node down so that its next [Start] makes it the first node of a new
// cluster. That start should set Cluster.Promoted. Unlike Shutdown, Promote keeps transient queues,
// exchanges and messages. If the error matches [ErrNotPromoted], the node is still running.
func (s *Server) Promote(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, promoteTimeout)
	defer cancel()
	if err := s.CheckPromote(); err != nil {
		return err
	}
	err := s.broker.PersistTransientMessages(ctx.Done()) // while clients are still being served
	if err == nil {
		err = s.markPromoted()
	}
	if err != nil {
		return fmt.Errorf("%w: %w", ErrNotPromoted, err)
	}
	// A cancellation must not lose messages from here on.
	s.disconnectClients(context.WithoutCancel(ctx))
	stopping, done := context.WithTimeout(context.WithoutCancel(ctx), promoteStopTimeout)
	defer done()
	// Clients may have declared more queues during the first pass.
	if err := s.broker.PersistTransientMessages(stopping.Done()); err != nil {
		s.opt.Logger.Error("transient messages are lost while the node becomes the first node of a cluster", "err", err)
	}
	if err := s.Shutdown(stopping); err != nil {
		return err
	}
	_, err = datadir.WithMeta(s.opt.DataDir, func(store persistence.Meta) (struct{}, error) {
		adapter := &metaAdapter{Meta: store, logger: s.opt.Logger, stop: stopping.Done(), storeTransient: true}
		return struct{}{}, adapter.Commit(s.broker.TransientDefinitions())
	})
	return err
}

// disconnectClients closes the connections of all protocols, and aborts those that do not finish in
// time. A stalled client must not make the shutdown fail, because the node has to start again.
func (s *Server) disconnectClients(ctx context.Context) {
	s.cancel() // first, because web.close waits for a running backup request
	for _, shutdown := range []func(context.Context) error{s.web.close, s.frontends.Shutdown} {
		grace, done := context.WithTimeout(ctx, promoteClientGrace)
		_ = shutdown(grace) // an error means that connections were aborted
		done()
	}
}

const (
	promoteTimeout     = 2 * time.Minute  // for writing transient messages while the node is running
	promoteClientGrace = 3 * time.Second  // for the clients of each protocol to disconnect
	promoteStopTimeout = 30 * time.Second // for the shutdown that follows
)

// ErrNotPromoted is the error of [Server.Promote] for a node that remains standalone.
var ErrNotPromoted = errors.New("the node cannot start a cluster")

// CheckPromote returns the reason why [Server.Promote] would refuse now, or nil. It changes nothing.
func (s *Server) CheckPromote() error {
	var reason string
	switch {
	case s.clusterNode != nil || s.opt.DataDir == "":
		reason = "it is not a standalone node with a data directory"
	case s.maintenance.draining.Load():
		reason = "it is in maintenance mode; run rabbitmq-upgrade revive on it"
	case s.maintenance.isSuspended(): // a restart reopens them
		reason = "its listeners are suspended; run resume_listeners on it"
	case s.log.Full():
		reason = "its disk is full; free disk space on it"
	default:
		return nil
	}
	return fmt.Errorf("%w: %s", ErrNotPromoted, reason)
}

func (s *Server) markPromoted() error {
	name, fsys := filepath.Join(s.opt.DataDir, promotedFile), persistence.OS(s.opt.DataDir)
	if err := os.MkdirAll(filepath.Dir(name), 0o700); err != nil {
		return err
	}
	err := errors.Join(os.WriteFile(name, nil, 0o600), fsys.SyncDir("cluster"), fsys.SyncDir("."))
	if err != nil {
		_ = os.Remove(name) // the file may not exist
	}
	return err
}

// wasPromoted reports whether Promote was called for the data directory.
func (s *Server) wasPromoted() (bool, error) {
	_, err := os.Stat(filepath.Join(s.opt.DataDir, promotedFile))
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	return err == nil, err
}

// DefinitionsDigest returns a hash of the stored definitions of the running node. Equal hashes mean
// that no user, queue or other definition has changed.
func (s *Server) DefinitionsDigest() ([sha256.Size]byte, error) {
	cs, err := s.broker.Definitions()
	return sha256.Sum256(meta.AppendChanges(nil, cs)), err
}
