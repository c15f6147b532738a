package server

import (
	"context"
	"errors"
	"io"

	"github.com/leveretmq/leveret/backup"
	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/persistence"
)

// startBackups lets a node with a data directory take backups, and take part in those of its cluster.
func (s *Server) startBackups() (err error) {
	if s.opt.DataDir == "" {
		return nil
	}
	o := backup.Options{Node: s.opt.NodeName, Broker: s.broker, Stores: s.opt.Archive, Logger: s.opt.Logger,
		Streams: s.stores,
		Data:    persistence.Store{Meta: s.meta, Log: s.log, Streams: s.streams}, StepDelay: s.opt.Trial.BackupDelay}
	if s.clusterNode != nil {
		o.Cluster = s.clusterNode
	}
	if s.backups, err = backup.New(s.ctx, o); s.clusterNode != nil {
		s.clusterNode.Handle(backup.PeerPath, s.backups)
	}
	return err
}

// Backup writes an online backup of the node's data to w, as a tar archive that [Restore] accepts.
// The backup contains every message that was confirmed before the call, and no message whose
// acknowledgement had been synced to disk before the call.
//
// If the node's data is corrupt, Backup still writes all of it, and then returns an error that names the queues.
//
// Only one backup can run at a time; a concurrent call returns persistence.ErrBackupInProgress. The
// message store cannot reclaim disk space while a backup runs. An in-memory node cannot be backed
// up.
func (s *Server) Backup(ctx context.Context, w io.Writer) error {
	if s.opt.DataDir == "" {
		return errors.New("cannot back up an in-memory node: it has no data directory")
	}
	return s.backups.BackUpNode(ctx, w)
}

// Restore creates the data directory dir from an archive that [Server.Backup] wrote. The directory
// must be empty or missing. If Restore fails, for example because the archive is corrupt, it changes
// nothing.
//
// The node that the backup came from may still be running. The restored node therefore only reads the
// object stores of Options.Archive, until an operator resumes the archive.
func Restore(dir string, backup io.Reader) error { return persistence.Restore(dir, backup) }

// Damaged reports whether an error from [Start] or [Inspect] was caused by corrupt or missing data.
// A node starts on such data only with Options.Salvage.
func Damaged(err error) bool {
	return errors.As(err, new(*persistence.CorruptionError)) || errors.As(err, new(*meta.CorruptionError))
}

// Inspect checks a data directory without starting a node on it. If a running process has locked
// the directory, held is true and nothing is checked. Otherwise err is the reason why a node could
// not start there, or nil if it could.
func Inspect(dir string) (held bool, err error) {
	err = persistence.Inspect(dir)
	if errors.Is(err, persistence.ErrLocked) {
		return true, nil
	}
	if _, unfinished := findReset(dir); unfinished && Damaged(err) { // the next start deletes what is left
		return false, nil
	}
	return false, err
}
