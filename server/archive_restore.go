package server

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/leveretmq/leveret/persistence"
)

// markRestored makes the next start of the node in dir turn on the read-only mode of the archive.
func markRestored(dir string) error {
	f, err := os.OpenFile(filepath.Join(dir, persistence.RestoredFile), os.O_WRONLY|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	return errors.Join(f.Sync(), f.Close(), persistence.OS(dir).SyncDir("."))
}

func (s *Server) isRestored() bool {
	if s.opt.DataDir == "" {
		return false
	}
	_, err := os.Stat(filepath.Join(s.opt.DataDir, persistence.RestoredFile))
	return !errors.Is(err, fs.ErrNotExist)
}

// startArchive starts the archive once the node has the cluster's metadata.
func (s *Server) startArchive(ctx context.Context) {
	defer s.broker.Archive().Start()
	if !s.isRestored() {
		return
	}
	suspended, err := s.broker.SuspendArchive(ctx)
	if err == nil {
		err = os.Remove(filepath.Join(s.opt.DataDir, persistence.RestoredFile))
	}
	if err != nil { // the node must start on a full disk
		s.opt.Logger.Warn("cannot record that this node was restored; its next start makes the archive read-only again",
			"err", err)
	}
	if suspended {
		s.opt.Logger.Warn("the archive is read-only because this node's data was restored; " +
			"resume the archive once the original node or cluster is permanently stopped")
	}
}
