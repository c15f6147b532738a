package archive

import (
	"cmp"
	"errors"
	"time"
)

const (
	// tombstoneInterval is how often a node looks for tombstones, besides when it learns of one.
	tombstoneInterval = time.Minute
	// tombstoneGrace is how long a tombstone stays, because an upload that was cancelled by the deletion
	// may still complete.
	tombstoneGrace = 10 * time.Minute
)

// NoteTombstone tells the Node that Metadata.Tombstones may have changed. It does not block.
func (n *Node) NoteTombstone() { signal(n.deletion) }

// tombstone is a deleted stream whose objects this node deletes.
type tombstone struct {
	locations []Location
	dropAt    time.Time // the end of tombstoneGrace
	swept     bool      // nothing is left to do before dropAt
	failing   bool
}

// sweepTombstones deletes the objects of deleted streams, until the Node is closed.
func (n *Node) sweepTombstones() {
	for known := map[uint64]*tombstone{}; n.ctx.Err() == nil; pause(n.ctx, tombstoneInterval, n.deletion) {
		ids, responsible := n.meta.Tombstones()
		previous := known
		if known = map[uint64]*tombstone{}; !responsible || len(ids) == 0 || !n.writable() {
			continue
		}
		for _, id := range ids {
			t := cmp.Or(previous[id], &tombstone{dropAt: time.Now().Add(tombstoneGrace)})
			err := n.sweepTombstone(id, t)
			if err != nil && !t.failing && n.ctx.Err() == nil {
				n.opt.Logger.Warn("cannot delete the archived objects of a deleted stream; the node retries every minute",
					"locations", t.locations, "cause", CauseOf(err), "err", err)
			}
			known[id], t.failing = t, err != nil
		}
	}
}

func (n *Node) sweepTombstone(id uint64, t *tombstone) (err error) {
	mayDrop := time.Now().After(t.dropAt)
	if t.swept && !mayDrop {
		return nil
	}
	if t.locations == nil {
		if t.locations, err = n.meta.ConfirmTombstone(n.ctx, id); err != nil {
			return err
		}
	}
	for _, l := range t.locations {
		err = errors.Join(err, n.deleteAll(l))
	}
	if err != nil {
		return err
	}
	if t.swept = true; mayDrop {
		return n.meta.DropTombstone(n.ctx, id)
	}
	return nil
}

func (n *Node) deleteAll(l Location) error {
	b, err := n.bucket(l.Store)
	if err != nil {
		return err
	}
	var keys []string
	if err := b.list(n.ctx, OpSweep, l.Prefix(), func(key string) { keys = append(keys, key) }); err != nil {
		return err
	}
	return b.delete(n.ctx, keys...)
}
