package server

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/cluster"
	"github.com/leveretmq/leveret/internal/datadir"
	"github.com/leveretmq/leveret/internal/upgrade"
	"github.com/leveretmq/leveret/persistence"
)

// salvageMeta rebuilds a corrupt metadata store from its readable records. It never recreates the
// default user, because that would let anyone log in as guest on a node that had other users.
func (s *Server) salvageMeta(path string) error {
	return persistence.SalvageMeta(path, s.opt.Logger, s.repairMeta)
}

// repairMeta selects from the salvaged records those that the node can start with, and adds what is
// missing. complete reports whether no record had to be skipped as invalid.
func (s *Server) repairMeta(found []persistence.Change) (keep []persistence.Change, complete bool) {
	complete = true
	skip := func(key []byte, err error) {
		complete = false
		s.opt.Logger.Error("skipping corrupt metadata", "key", fmt.Sprintf("%q", key), "err", err)
	}
	// IDs and incarnations grow by less than one per millisecond, so the current time in
	// milliseconds exceeds every value that has been used.
	unused := uint64(s.opt.Clock.Now().UnixMilli())
	incarnation := persistence.Change{Key: []byte{incarnationKey}, Value: binary.BigEndian.AppendUint64(nil, unused)}
	var definitions []meta.Change
	for _, c := range found {
		switch {
		case c.Key[0] != incarnationKey:
			definitions = append(definitions, meta.Change{Key: c.Key, Value: upgrade.Value(c.Key, c.Value)})
		case len(c.Key) == 1 && len(c.Value) == 8:
			incarnation = c
		case bytes.Equal(c.Key, logCreatedKey()), bytes.Equal(c.Key, lossKey()), cluster.KeepOnSalvage(c.Key, c.Value):
			keep = append(keep, c)
		case bytes.Equal(c.Key, meta.AppliedIndexKey()):
		// Dropping the applied index makes the node fetch all definitions from its peers.
		default:
			skip(c.Key, errors.New("invalid node record"))
		}
	}
	keep = append(keep, incarnation)
	validate := func(q *meta.Queue) error {
		q, _ = upgrade.Queue(q)
		return broker.ValidateQueue(q)
	}
	for _, c := range meta.Salvage(definitions, cmp.Or(s.opt.FirstBoot.VHost, "/"), unused, validate, skip) {
		keep = append(keep, persistence.Change{Key: c.Key, Value: c.Value})
	}
	return keep, complete
}

// saveLossRecord implements broker.Options.SaveLossRecord.
func (s *Server) saveLossRecord(data []byte) error {
	return s.meta.Commit([]persistence.Change{{Key: lossKey(), Value: data}})
}

// noteDataLoss tells the broker what the data directory lacks. It is called once the message store is open.
func (s *Server) noteDataLoss() {
	_, err := os.Stat(filepath.Join(s.opt.DataDir, "meta.db.bad"))
	mark, markErr := os.Stat(filepath.Join(s.opt.DataDir, persistence.RestoredFile)) // force_boot leaves it empty
	s.broker.Losses.Note(broker.DataLoss{Records: s.log.Stats().Salvaged > 0, Definitions: err == nil,
		Stale: markErr == nil && mark.Size() > 0, Truncated: s.streams.Truncated()})
}

// withSalvageHint adds the recovery options to a startup error that was caused by corrupt data.
func withSalvageHint(err error) error {
	if !datadir.Damaged(err) {
		return err
	}
	return fmt.Errorf("%w; restore a backup into a new directory, or start with --salvage (Options.Salvage), "+
		"which recovers the readable data and deletes nothing", err)
}
