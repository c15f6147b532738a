package archive

import (
	"cmp"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/leveretmq/leveret/stream"
)

const (
	// listInterval is how often a leader searches its stream's prefix for unreferenced objects. It also
	// does so when its leadership begins.
	listInterval = time.Hour
	// maxForgottenPerEntry bounds the entry that removes descriptors.
	maxForgottenPerEntry = 256
	// tombstoneInterval is how often a node looks for tombstones, besides when it learns of one.
	tombstoneInterval = time.Minute
	// tombstoneGrace is how long a tombstone stays, because an upload that was cancelled by the deletion
	// may still complete.
	tombstoneGrace = 10 * time.Minute
)

// sweep is the step that deletes the objects that a stream no longer needs.
func (a *streamArchive) sweep() (time.Duration, error) {
	a.mu.Lock()
	s, untilList := a.state, a.listAt.Sub(a.n.clock.Now())
	a.mu.Unlock()
	expired := s.objects[:len(s.objects)-len(s.objects.from(a.store.Status().Start))]
	switch {
	case len(s.header.Stores) == 0:
		return untilWoken, nil
	case len(expired) == 0 && untilList > 0:
		return untilList, nil
	case !a.n.writable():
		return untilWritable, nil
	}
	h, err := a.claim("")
	if err != nil {
		return 0, err
	}
	if len(expired) > 0 {
		return again, a.deleteExpired(expired)
	}
	status := a.store.Status() // before the snapshot, which then has all objects below the local start
	if _, s = a.snapshot(); !s.objects.covers(status.Start, status.LocalStart) {
		// A salvage has lost a descriptor, so an unreferenced object may be the only copy of its messages.
		a.n.opt.Logger.Warn("the list of a stream's archived objects is incomplete, so unlisted objects are not deleted; "+
			"start consumers after the missing offsets", "vhost", a.name.VHost, "stream", a.name.Stream)
		a.listAfter(listInterval)
		return again, nil
	}
	for _, name := range h.Stores {
		if b := a.n.buckets[name]; b != nil {
			if err := a.deleteUnreferenced(b, h); err != nil {
				return 0, err
			}
		}
	}
	a.listAfter(listInterval)
	return again, nil
}

func (a *streamArchive) listAfter(d time.Duration) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.listAt = a.n.clock.Now().Add(d)
}

// forget removes descriptors, newest first, so that an interruption leaves no gap before a retained one.
func (a *streamArchive) forget(objects catalog) error {
	if _, err := a.claim(""); err != nil {
		return err
	}
	for len(objects) > 0 {
		split := max(len(objects)-maxForgottenPerEntry, 0)
		gone, values := map[*descriptor]bool{}, []stream.Value(nil)
		for _, d := range objects[split:] {
			gone[d], values = true, append(values, stream.Value{Key: d.valueKey()})
		}
		if err := a.commit(values...); err != nil {
			return err
		}
		a.mu.Lock()
		a.objects = slices.DeleteFunc(slices.Clone(a.objects), func(d *descriptor) bool { return gone[d] })
		a.mu.Unlock()
		objects = objects[:split]
	}
	return nil
}

// deleteExpired removes the descriptors of the oldest objects, and then the objects. Those that remain
// after an error are unreferenced.
func (a *streamArchive) deleteExpired(expired catalog) error {
	if err := a.forget(expired); err != nil {
		return err
	}
	for _, d := range expired {
		if b := a.n.buckets[d.Store]; b != nil {
			if err := b.delete(a.ctx, d.Key); err != nil {
				a.listAfter(0)
				return err
			}
		}
	}
	return nil
}

// deleteUnreferenced deletes what failed uploads and interrupted sweeps have left; see invariant 3. It
// ignores the store in a descriptor, because two names may refer to one bucket.
func (a *streamArchive) deleteUnreferenced(b *bucket, h header) error {
	unreferenced := map[string]bool{}
	err := b.list(a.ctx, OpSweep, Location{ID: h.ID}.prefix(), func(key string) {
		if epoch, ok := epochOf(key); ok && epoch <= h.Epoch {
			unreferenced[key] = true
		}
	})
	if err != nil {
		return err
	}
	a.mu.Lock() // after the listing, so an object of this epoch is either uploading or finished
	objects := a.objects
	delete(unreferenced, a.uploading)
	a.mu.Unlock()
	for _, d := range objects {
		delete(unreferenced, d.Key)
	}
	return b.delete(a.ctx, slices.Sorted(maps.Keys(unreferenced))...)
}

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
	if err := b.list(n.ctx, OpSweep, l.prefix(), func(key string) { keys = append(keys, key) }); err != nil {
		return err
	}
	return b.delete(n.ctx, keys...)
}
