package archive

import (
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/leveretmq/leveret/internal/stream"
)

const (
	// listInterval is how often a leader searches its stream's prefix for unreferenced objects. It also
	// does so when its leadership begins.
	listInterval = time.Hour
	// maxForgottenPerEntry bounds the entry that removes descriptors.
	maxForgottenPerEntry = 256
)

// sweep is the step that deletes the objects that a stream no longer needs. It lists a store before it
// deletes anything there. A store that fails does not stop the deletions in the others.
func (a *streamArchive) sweep() (time.Duration, error) {
	if err := a.dropStaged(); err != nil {
		return 0, err
	}
	_, s := a.snapshot()
	expired := s.objects[:len(s.objects)-len(s.objects.from(a.store.Status().Start))]
	if attached := expired[:len(expired)-len(expired.from(s.attachment.End))]; len(attached) > 0 && a.invalid == nil {
		return again, a.forget(attached) // see invariant 8
	}
	due, wait := a.dueStores(s.header.Stores)
	switch resumed := a.n.meta.Resumed(); {
	case s.header.mustTakeOver(resumed) && !a.n.writable():
		return untilWritable, nil
	case s.header.mustTakeOver(resumed):
		return again, a.takeOver(resumed)
	case len(s.header.Stores) == 0:
		return untilWoken, nil
	case len(expired) == 0 && len(due) == 0:
		return wait, nil
	case !a.n.writable():
		return untilWritable, nil
	}
	h, err := a.claim()
	if err != nil {
		return 0, err
	}
	if len(due) > 0 {
		var ours bool
		if ours, err = a.search(h, due); !ours {
			return again, err
		}
	}
	// A marker that fails must not stop the deletions, which a full bucket needs.
	return again, errors.Join(err, a.markDeleted(h, expired), a.deleteExpired(h, expired))
}

// dueStores returns the stores that must be listed now, and the time until the next of the others.
func (a *streamArchive) dueStores(stores []string) (due []string, wait time.Duration) {
	wait = listInterval
	for _, name := range stores {
		if left := a.listAt[name].Sub(a.n.clock.Now()); left > 0 {
			wait = min(wait, left)
		} else {
			due = append(due, name)
		}
	}
	return due, wait
}

// search lists stores and deletes their unreferenced objects. If it finds that a copy of the stream is
// using them, it makes the archive read-only instead. Nothing may be deleted unless ours is true.
func (a *streamArchive) search(h header, stores []string) (ours bool, err error) {
	resumed := a.n.meta.Resumed() // before the listing, so an operator has not resumed after seeing less
	if h.mustTakeOver(resumed) {
		return false, nil
	}
	takesOver := resumed != h.Resumed // and the operator has chosen to delete the objects of copies
	var skipErr error
	if takesOver {
		stores, skipErr = h.Stores, a.skipDeleted() // before this stream replaces their marker
	}
	for _, name := range stores {
		delete(a.listAt, name)
	}
	unreferenced, foreign, err := a.listUnreferenced(h.ID, stores)
	if err = errors.Join(err, skipErr); foreign != "" || takesOver {
		// Only a current leader can tell that no later leader has uploaded an object.
		if _, err := a.editHeader(func(*header) {}); err != nil {
			return false, err
		}
	}
	if foreign != "" && !takesOver {
		a.n.opt.Logger.Error("another copy of this node or cluster has written to a stream's archive, or this node's "+
			"data is older than the archive; making the archive read-only. Stop all copies but one permanently, "+
			"then run resume_archive on that one", "vhost", a.name.VHost, "stream", a.name.Stream, "key", foreign)
		return false, a.n.meta.Suspend(a.ctx, resumed)
	}
	if err == nil {
		a.mu.Lock()
		a.writeAt = time.Time{}
		a.mu.Unlock()
		a.Wake()
	}
	kept, deleteErr := a.deleteUnreferenced(unreferenced)
	err = errors.Join(err, deleteErr)
	// The takeover does not wait for every store, or a permanent failure would hide all later copies. A
	// copy's object in a store that is unreachable now makes the archive read-only again.
	if takesOver && len(unreferenced) > 0 && (foreign == "" || err == nil && !kept) {
		_, editErr := a.editHeader(func(h *header) { h.Resumed = resumed })
		err = errors.Join(err, editErr)
	}
	return true, err
}

// listUnreferenced returns the objects that no descriptor names in each store that it can list, and the
// key of one that this stream has not uploaded, if there is any. It ignores the store in a descriptor,
// because two names may refer to one bucket.
func (a *streamArchive) listUnreferenced(id string, stores []string) (unreferenced map[*bucket][]string,
	foreign string, err error) {
	unreferenced = map[*bucket][]string{}
	for _, name := range stores {
		b, found := a.n.buckets[name], map[string]uploadID{}
		if b == nil {
			a.markListed(name)
			continue
		}
		listErr := b.list(a.ctx, OpSweep, Location{ID: id}.Prefix(), func(key string) {
			if upload, ok := uploadOf(key); ok {
				found[key] = upload
			}
		})
		a.mu.Lock() // after the listing, so an object of this epoch is either uploading or finished
		now := a.state
		delete(found, a.uploading)
		a.mu.Unlock()
		for _, d := range now.objects {
			delete(found, d.Key)
		}
		for key, upload := range found {
			if !now.header.hasBegun(upload) {
				foreign = key
			}
		}
		if err = errors.Join(err, listErr); listErr == nil {
			unreferenced[b] = slices.Collect(maps.Keys(found))
		}
	}
	return unreferenced, foreign, err
}

// deleteUnreferenced deletes what failed uploads and interrupted sweeps have left, and what the copies
// that an operator has given up have uploaded; see invariant 3. It reports whether it has
// deliberately kept any.
func (a *streamArchive) deleteUnreferenced(unreferenced map[*bucket][]string) (kept bool, err error) {
	status := a.store.Status() // before the snapshot, which then has all objects below the local start
	_, s := a.snapshot()
	archived, _ := s.objects.gap(status.Start)
	for b, keys := range unreferenced {
		if len(keys) > 0 && archived < status.LocalStart {
			// A salvage has lost a descriptor, so an unreferenced object may be the only copy of its messages.
			a.n.opt.Logger.Warn("the list of a stream's archived objects is incomplete, so unlisted objects are not "+
				"deleted; start consumers after the missing offsets", "vhost", a.name.VHost, "stream", a.name.Stream)
			kept = true
		} else if deleteErr := a.n.delete(a.ctx, b, keys...); deleteErr != nil {
			err = errors.Join(err, deleteErr)
			continue
		}
		a.markListed(b.name)
	}
	return kept, err
}

func (a *streamArchive) markListed(store string) { a.listAt[store] = a.n.clock.Now().Add(listInterval) }

// forget removes descriptors, newest first, so that an interruption leaves no gap before a retained one.
func (a *streamArchive) forget(objects catalog) error {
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

// deleteExpired removes the descriptors of the oldest objects, and then the objects. It leaves those in a
// store that is not listed or that fails, where the next listing finds them unreferenced.
//
// No listing finds an object below a former prefix, so its descriptor stays until the object is deleted.
func (a *streamArchive) deleteExpired(h header, expired catalog) (err error) {
	failed := map[*bucket]error{}
	expired = slices.DeleteFunc(slices.Clone(expired), func(d *descriptor) (stays bool) {
		b := a.n.buckets[d.Store]
		if b == nil || !h.hasLeft(d) {
			return false
		}
		if failed[b] == nil {
			failed[b] = a.n.delete(a.ctx, b, d.Key)
			err = errors.Join(err, failed[b])
		}
		return failed[b] != nil
	})
	if err := a.forget(expired); err != nil {
		return err
	}
	for _, d := range expired {
		if b := a.n.buckets[d.Store]; b != nil && !h.hasLeft(d) && !a.listAt[d.Store].IsZero() {
			if deleteErr := a.n.delete(a.ctx, b, d.Key); deleteErr != nil {
				delete(a.listAt, d.Store)
				err = errors.Join(err, deleteErr)
			}
		}
	}
	return err
}
