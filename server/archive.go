package server

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/leveretmq/leveret/archive"
	"github.com/leveretmq/leveret/archive/export"
	"github.com/leveretmq/leveret/internal/datadir"
	"github.com/leveretmq/leveret/persistence"
)

// archiveOptions returns the options of the node's archive.
func (s *Server) archiveOptions() archive.Options {
	return archive.Options{Stores: s.opt.Archive, Export: export.JSONLines{}, Logger: s.opt.Logger}
}

func (s *Server) isRestored() bool {
	if s.opt.DataDir == "" {
		return false
	}
	_, err := os.Stat(filepath.Join(s.opt.DataDir, persistence.RestoredFile))
	return !errors.Is(err, fs.ErrNotExist)
}

// suspendLinks suspends the links of a node that was restored from a backup, or forced to start alone. The latter may
// run beside its former cluster, so its schedules stop too. A plain force_boot suspends nothing, because some
// deployments run it at every start.
func (s *Server) suspendLinks(ctx context.Context) error {
	mark, err := os.ReadFile(filepath.Join(s.opt.DataDir, persistence.RestoredFile))
	if err == nil && len(mark) == 0 {
		return nil
	}
	return s.links.Suspend(ctx, err != nil || strings.Contains(string(mark), datadir.AloneMark))
}

// startArchive starts the archive once the node has the cluster's metadata. A restored node first suspends the archive
// and the links.
func (s *Server) startArchive(ctx context.Context) {
	defer s.broker.Archives.Node().Start()
	if !s.isRestored() {
		return
	}
	suspended, err := s.broker.Archives.Suspend(ctx)
	if err = errors.Join(err, s.suspendLinks(ctx)); err == nil {
		err = os.Remove(filepath.Join(s.opt.DataDir, persistence.RestoredFile))
	}
	if err != nil { // the node must start on a full disk
		s.opt.Logger.Warn("cannot record that this node was restored; its next start makes the archive read-only "+
			"and suspends the links again", "err", err)
	}
	if suspended {
		s.opt.Logger.Warn("the archive is read-only because this node's data was restored; " +
			"resume the archive once the original node or cluster is permanently stopped")
	}
}
