package server

import (
	"context"
	"errors"
	"io"

	"github.com/leveretmq/leveret/persistence"
	"github.com/leveretmq/leveret/service/backup"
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

// Backup writes an online backup of the node's data to w, as a tar archive that `leveret ctl restore` accepts.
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
