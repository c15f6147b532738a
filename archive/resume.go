package archive

import (
	"bytes"
	"cmp"
	"context"
	"crypto/md5"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"path"
	"strings"

	"github.com/leveretmq/leveret/internal/quote"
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
	if err = cmp.Or(a.skipDeleted(), err); err != nil && a.failedTakeovers < maxFailedTakeovers {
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
		_, s := a.snapshot()
		a.n.opt.Logger.Warn("a resumed stream continues under a new prefix, because the old one has unknown objects "+
			"or cannot be listed. Unknown objects stay, and may be the only copy of their messages; the stream also "+
			"needs the old prefix until retention has removed its own objects there", "vhost", a.name.VHost,
			"stream", a.name.Stream, "stores", h.Stores, "old_prefix", Location{ID: h.ID}.Prefix(),
			"new_prefix", Location{ID: id}.Prefix(), "read_unknown_objects_with",
			fmt.Sprintf("leveret streams attach_archive %s %s NEW_STREAM --from-offset %d",
				quote.Shell(h.Stores[len(h.Stores)-1]), quote.Shell(h.ID), s.objects.end()))
	}
	return nil
}

// deletionMarker tells a restored stream which objects of a prefix retention has deleted. Their absence proves
// nothing, because a wrong or half-copied bucket also lacks objects. An outdated marker only proves less.
type deletionMarker struct {
	first uint64 // the first retained offset
	epoch uint64 // of its writer; after a restore, later epochs use the same offsets for other messages
}

const deletionMarkerName = "retention"

func (m deletionMarker) encode() []byte {
	data := binary.LittleEndian.AppendUint64(binary.LittleEndian.AppendUint64(nil, m.first), m.epoch)
	return binary.LittleEndian.AppendUint32(data, crc32.Checksum(data, castagnoli))
}

func (m deletionMarker) covers(d *descriptor) bool {
	upload, _ := uploadOf(d.Key)
	return d.last().End <= m.first && upload.Epoch <= m.epoch
}

func (d *descriptor) location() Location {
	return Location{Store: d.Store, ID: path.Base(path.Dir(d.Key))}
}

// markDeleted writes the markers of objects that are about to be deleted. An age limit needs none, because it
// removes the same objects from a restored stream.
func (a *streamArchive) markDeleted(h header, expired catalog) (err error) {
	if policy, _ := a.snapshot(); policy.Total.MaxBytes == nil {
		return nil
	}
	data, marked := deletionMarker{expired.end(), h.Epoch}.encode(), map[Location]bool{}
	for _, d := range expired {
		if b, at := a.n.buckets[d.Store], d.location(); b != nil && !marked[at] {
			marked[at], err = true, errors.Join(err, b.smallRequest(a.ctx, OpSweep, func(ctx context.Context) error {
				return b.store.Put(ctx, at.Prefix()+deletionMarkerName, data, md5.Sum(data))
			}))
		}
	}
	return err
}

// listWithMarker returns the keys of a location, and its marker, which is zero if it is missing or corrupt.
func (a *streamArchive) listWithMarker(at Location) (keys map[string]bool, m deletionMarker, err error) {
	b, key, data := a.n.buckets[at.Store], at.Prefix()+deletionMarkerName, m.encode()
	if keys = map[string]bool{}; b != nil {
		err = b.list(a.ctx, OpSweep, at.Prefix(), func(key string) { keys[key] = true })
	}
	if err == nil && keys[key] {
		err = b.smallRequest(a.ctx, OpSweep, func(ctx context.Context) error { return b.store.Get(ctx, key, 0, data) })
	}
	stored := deletionMarker{binary.LittleEndian.Uint64(data), binary.LittleEndian.Uint64(data[8:])}
	if bytes.Equal(stored.encode(), data) {
		m = stored
	}
	return keys, m, err
}

// skipDeleted moves the first offset past the oldest objects if they are missing, and a marker proves that the
// retention of another copy has deleted them.
func (a *streamArchive) skipDeleted() (err error) {
	status := a.store.Status()
	_, s := a.snapshot() // before the listings, which then have all its objects that still exist
	first, objects := status.Start, s.objects.from(status.Start)
	var keys map[string]bool
	var marker deletionMarker
	for i, d := range objects {
		if i == 0 || d.location() != objects[i-1].location() {
			if keys, marker, err = a.listWithMarker(d.location()); err != nil {
				return err
			}
		}
		if keys[d.Key] || !marker.covers(d) || d.First > first {
			break
		}
		first = min(d.last().End, status.LocalStart)
	}
	if first == status.Start || a.invalid != nil {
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
