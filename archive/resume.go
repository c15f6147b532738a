package archive

import (
	"cmp"
	"crypto/rand"
	"path"
	"strings"
)

// After a restore, a stream's descriptors are older than its prefix: the original has uploaded objects that
// the stream does not know, and has deleted some that it does know.

// Resumption identifies one end of the read-only mode.
type Resumption string

const keepPrefix = "keep-"

// NewResumption returns a unique Resumption. Unless deleteUnknown is set, the change that stores it must drop
// all registered locations, so that no tombstone deletes a prefix before its stream has examined it.
func NewResumption(deleteUnknown bool) Resumption {
	if deleteUnknown {
		return Resumption(rand.Text())
	}
	return Resumption(keepPrefix + rand.Text())
}

// mustTakeOver reports whether the stream may neither write nor delete before takeOver has succeeded.
func (h *header) mustTakeOver(r Resumption) bool {
	return h.ID != "" && h.Resumed != r && strings.HasPrefix(string(r), keepPrefix)
}

// maxFailedTakeovers lets a takeover wait about a minute for a store, which must not stop the others.
const maxFailedTakeovers = 6

// takeOver continues a resumed archive without deleting unknown objects. The stream keeps its ID only if
// all its stores show that it has no such objects, so no prefix gets two histories.
func (a *streamArchive) takeOver(resumed Resumption) error {
	h, err := a.claim()
	if err != nil {
		return err
	}
	listed, foreign, err := a.listUnreferenced(h.ID, h.Stores)
	if err = cmp.Or(a.skipDeleted(false), err); err != nil && a.failedTakeovers < maxFailedTakeovers {
		a.failedTakeovers++
		return err
	}
	id := h.ID
	// Without a store, the stream cannot know where a copy has made its first upload.
	if foreign != "" || err != nil || len(listed) < max(len(h.Stores), 1) {
		id = randomHex(16)
	}
	for _, store := range h.Stores {
		if err := a.n.meta.Register(a.ctx, a.id, Location{Store: store, ID: id}); err != nil {
			return err
		}
	}
	if _, err := a.editHeader(func(h *header) { h.ID, h.Resumed = id, resumed }); err != nil {
		return err
	}
	if a.failedTakeovers = 0; id != h.ID && len(h.Stores) > 0 {
		a.n.opt.Logger.Warn("a resumed stream continues under a new prefix, because the old one has unknown objects "+
			"or cannot be listed. Unknown objects stay, and may be the only copy of their messages; the stream also "+
			"needs the old prefix until retention has removed its own objects there", "vhost", a.name.VHost,
			"stream", a.name.Stream, "stores", h.Stores, "old_prefix", Location{ID: h.ID}.Prefix(),
			"new_prefix", Location{ID: id}.Prefix())
	}
	return nil
}

// skipDeleted moves the first offset past the oldest objects if the retention of another copy has deleted them.
// A wrong or half-copied bucket also lacks objects, so it requires all signs of such retention: a size limit (an
// age limit needs no help), an upload of the copy, and no missing object after one that exists.
//
// A bucket that is still being copied can show these signs for a moment. So unless an operator has resumed the
// archive, two calls in a row must agree.
func (a *streamArchive) skipDeleted(twice bool) error {
	previous := a.missingBefore
	a.missingBefore = 0
	status := a.store.Status()
	policy, s := a.snapshot() // before the listings, which then have all its objects that still exist
	if policy.Total.MaxBytes == nil || a.invalid != nil {
		return nil
	}
	first, listings := status.Start, map[Location]map[string]bool{}
	objects := s.objects.from(first)
	var copyHasGrown, olderExists bool
	for _, d := range objects {
		b, at := a.n.buckets[d.Store], Location{Store: d.Store, ID: path.Base(path.Dir(d.Key))}
		if b != nil && listings[at] == nil {
			listings[at] = map[string]bool{}
			if err := b.list(a.ctx, OpSweep, at.Prefix(), func(key string) {
				upload, ok := uploadOf(key)
				listings[at][key], copyHasGrown = true, copyHasGrown || ok && !s.header.hasBegun(upload)
			}); err != nil {
				return err
			}
		}
		switch {
		case listings[at][d.Key]:
			olderExists = true
		case olderExists || len(listings[at]) == 0:
			return nil
		case d.First <= first:
			first = min(d.last().End, status.LocalStart)
		}
	}
	if first == status.Start || !copyHasGrown {
		return nil
	}
	if a.missingBefore = first; twice && first != previous {
		return nil
	}
	a.n.opt.Logger.Warn("the oldest objects of a restored stream were deleted after its backup; consumers continue "+
		"at the oldest message that still exists", "vhost", a.name.VHost, "stream", a.name.Stream,
		"messages", first-status.Start, "first_offset", first)
	if err := a.call(func(done func(error)) { a.leader.Retain(first, first, done) }); err != nil {
		return err
	}
	// If the objects arrive after all, no sweep may take them for expired.
	return a.forget(objects[:len(objects)-len(objects.from(first))])
}
