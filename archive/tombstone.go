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
	// unconfiguredWait is how long a tombstone waits for a store that the configuration lacks. An operator
	// may have removed the store permanently.
	unconfiguredWait = 24 * time.Hour
)

// MetadataChanged tells the Node that Metadata.Tombstones or Metadata.Resumed may have changed. It does not block.
func (n *Node) MetadataChanged() { signal(n.changed) }

// tombstone is a deleted stream whose objects this node deletes.
type tombstone struct {
	locations []Location
	since     time.Time // when this node became responsible for it
	swept     bool      // nothing is left to do before the end of tombstoneGrace
	failing   bool
}

// watchMetadata does the work of Start, until the Node is closed.
func (n *Node) watchMetadata() {
	var resumed Resumption
	for known := map[uint64]*tombstone{}; n.ctx.Err() == nil; pause(n.ctx, tombstoneInterval, n.changed) {
		if now := n.meta.Resumed(); now != resumed {
			resumed = now
			for _, a := range n.openStreams() {
				a.Wake()
			}
		}
		ids, responsible := n.meta.Tombstones()
		previous := known
		if known = map[uint64]*tombstone{}; !responsible || len(ids) == 0 || !n.writable() {
			continue
		}
		for _, id := range ids {
			t := cmp.Or(previous[id], &tombstone{since: time.Now()})
			err := n.sweepTombstone(id, t)
			if err != nil && !t.failing && !errors.Is(err, errReadOnly) && n.ctx.Err() == nil {
				n.opt.Logger.Warn("cannot delete the archived objects of a deleted stream; the node retries every minute",
					"locations", t.locations, "cause", CauseOf(err), "err", err)
			}
			known[id], t.failing = t, err != nil
		}
	}
}

func (n *Node) sweepTombstone(id uint64, t *tombstone) (err error) {
	mayDrop := time.Since(t.since) > tombstoneGrace
	if t.swept && !mayDrop {
		return nil
	}
	if t.locations == nil {
		if t.locations, err = n.meta.ConfirmTombstone(n.ctx, id); err != nil {
			return err
		}
	}
	var abandoned []Location
	for _, l := range t.locations {
		if n.buckets[l.Store] == nil && time.Since(t.since) > unconfiguredWait {
			abandoned = append(abandoned, l)
		} else {
			err = errors.Join(err, n.deleteAll(l))
		}
	}
	if err != nil {
		return err
	}
	for _, l := range abandoned {
		n.opt.Logger.Warn("a deleted stream has used an object store that is no longer configured; "+
			"delete any objects that remain there", "store", l.Store, "prefix", l.Prefix())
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
	deleteBelow := func(op Operation, prefix string) error {
		var keys []string
		if err := b.list(n.ctx, op, prefix, func(key string) { keys = append(keys, key) }); err != nil {
			return err
		}
		return n.delete(n.ctx, b, keys...)
	}
	if err = deleteBelow(OpSweep, l.Prefix()); err != nil {
		return err
	}
	if err = deleteBelow(OpManifest, l.manifestPrefix()); err != nil && CauseOf(err) == Denied {
		return nil // such credentials could not write a manifest either
	}
	return err
}
