package server

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/leveretmq/leveret/persistence"
)

// promotedFile is an empty file in the data directory that records a call of Promote. The promotion
// changes stored data in several steps, so after a crash the node must complete it instead of
// starting standalone. Reset deletes the file.
const promotedFile = "cluster/first"

// Clustered reports whether the node is a member of a cluster, possibly the only one.
func (s *Server) Clustered() bool { return s.clusterNode != nil }

// Promote shuts a standalone node down so that its next [Start] makes it the first node of a new
// cluster, with all its data. That start should set Cluster.Promoted. If Promote returns an error
// that matches [ErrNotPromoted], the node is unchanged and still running.
func (s *Server) Promote(ctx context.Context) error {
	if err := s.markPromoted(); err != nil {
		return fmt.Errorf("%w: %w", ErrNotPromoted, err)
	}
	return s.Shutdown(ctx)
}

// ErrNotPromoted is the error of [Server.Promote] for a node that remains standalone.
var ErrNotPromoted = errors.New("the node cannot start a cluster")

func (s *Server) markPromoted() error {
	switch {
	case s.clusterNode != nil || s.opt.DataDir == "":
		return errors.New("it is not a standalone node with a data directory")
	case s.maintenance.draining.Load():
		return errors.New("it is in maintenance mode; run rabbitmq-upgrade revive on it")
	case s.log.Full():
		return errors.New("its disk is full; free disk space on it")
	}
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
