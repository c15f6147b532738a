package archive

import (
	"errors"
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
)

// sweep is the step that deletes the objects that a stream no longer needs. It lists them first, and makes
// the archive read-only if it finds that a copy of the stream is using them.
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
	if _, err := a.claim(); err != nil {
		return 0, err
	}
	if untilList > 0 {
		return again, a.deleteExpired(expired)
	}
	resumed := a.n.meta.Resumed() // before the listing, so an operator has not resumed after seeing less
	unreferenced, foreign, err := a.listUnreferenced()
	if foreign != "" || resumed != s.header.Resumed {
		// Only a current leader can tell that no later leader has uploaded an object.
		if _, err := a.editHeader(func(*header) {}); err != nil {
			return 0, err
		}
	}
	if foreign != "" && resumed == s.header.Resumed {
		a.n.opt.Logger.Error("another copy of this node or cluster has written to a stream's archive, or this node's "+
			"data is older than the archive; making the archive read-only. Stop all copies but one permanently, "+
			"then run resume_archive on that one", "vhost", a.name.VHost, "stream", a.name.Stream, "key", foreign)
		return again, a.n.meta.Suspend(a.ctx, resumed)
	}
	if err != nil {
		return 0, err
	}
	a.mu.Lock()
	a.writeAt = time.Time{}
	a.mu.Unlock()
	a.Wake()
	if err := a.deleteUnreferenced(unreferenced, resumed); err != nil {
		return 0, err
	}
	a.listAfter(listInterval)
	return again, nil
}

// listUnreferenced returns the objects in each store that no descriptor names, and the key of one that
// this stream has not uploaded, if there is any. It ignores the store in a descriptor, because two names
// may refer to one bucket. After an error, the results are incomplete.
func (a *streamArchive) listUnreferenced() (unreferenced map[*bucket][]string, foreign string, err error) {
	_, s := a.snapshot()
	unreferenced = map[*bucket][]string{}
	for _, name := range s.header.Stores {
		b, found := a.n.buckets[name], map[string]uploadID{}
		if b == nil {
			continue
		}
		err = errors.Join(err, b.list(a.ctx, OpSweep, Location{ID: s.header.ID}.Prefix(), func(key string) {
			if upload, ok := uploadOf(key); ok {
				found[key] = upload
			}
		}))
		a.mu.Lock() // after the listing, so an object of this epoch is either uploading or finished
		now := a.state
		delete(found, a.uploading)
		a.mu.Unlock()
		for _, d := range now.objects {
			delete(found, d.Key)
		}
		for key, upload := range found {
			if unreferenced[b] = append(unreferenced[b], key); !now.header.hasBegun(upload) {
				foreign = key
			}
		}
	}
	return unreferenced, foreign, err
}

// deleteUnreferenced deletes what failed uploads and interrupted sweeps have left, and what the copies
// that an operator has given up have uploaded; see invariant 3.
func (a *streamArchive) deleteUnreferenced(unreferenced map[*bucket][]string, resumed string) error {
	status := a.store.Status() // before the snapshot, which then has all objects below the local start
	_, s := a.snapshot()
	if archived, _ := s.objects.gap(status.Start); archived < status.LocalStart {
		// A salvage has lost a descriptor, so an unreferenced object may be the only copy of its messages.
		a.n.opt.Logger.Warn("the list of a stream's archived objects is incomplete, so unlisted objects are not deleted; "+
			"start consumers after the missing offsets", "vhost", a.name.VHost, "stream", a.name.Stream)
		return nil
	}
	for b, keys := range unreferenced {
		if err := b.delete(a.ctx, keys...); err != nil {
			return err
		}
	}
	if resumed == s.header.Resumed {
		return nil
	}
	_, err := a.editHeader(func(h *header) { h.Resumed = resumed })
	return err
}

func (a *streamArchive) listAfter(d time.Duration) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.listAt = a.n.clock.Now().Add(d)
}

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
