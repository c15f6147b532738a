package backup

import (
	"bytes"
	"cmp"
	"context"
	"crypto/md5"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/leveretmq/leveret/archive"
	"github.com/leveretmq/leveret/internal/clocks"
)

// maxRetryDelay ends the repetitions of a request after about half of stallTimeout.
const maxRetryDelay = 16 * time.Second

// retry repeats a request to a store while the cause of its failure may be temporary.
func retry(ctx context.Context, request func() error) error {
	temporary := []archive.Cause{archive.Throttled, archive.Unreachable, archive.Other}
	for delay := time.Second / 4; ; delay *= 2 {
		err := request()
		if err == nil || !slices.Contains(temporary, archive.CauseOf(err)) && !archive.IsTransient(err) ||
			delay > maxRetryDelay || !clocks.Sleep(delay, ctx.Done()) {
			return err
		}
	}
}

func put(ctx context.Context, store archive.ObjectStore, key string, data []byte) error {
	sum := md5.Sum(data)
	return retry(ctx, func() error { return store.Put(ctx, key, data, sum) })
}

// completeInStore uploads the manifest if the store has all its parts. A member may have used another bucket.
func completeInStore(ctx context.Context, store archive.ObjectStore, m *Manifest, encoded []byte) error {
	objects, err := listObjects(ctx, store, objectKey(m.ID, ""))
	if err != nil {
		return err
	}
	if member, index := m.missingPart(objects); member != "" {
		return memberError(member, fmt.Errorf("the store lacks its upload %s; configure the same bucket and prefix "+
			"on all nodes", partName(member, index)))
	}
	return put(ctx, store, objectKey(m.ID, manifestName), encoded)
}

// missingPart returns a part that is not among the objects, or an empty name.
func (m *Manifest) missingPart(objects map[string]int64) (member string, index int) {
	for _, member := range m.Members {
		for i := range member.Parts {
			if _, ok := objects[objectKey(m.ID, partName(member.Name, i))]; !ok {
				return member.Name, i
			}
		}
	}
	return "", 0
}

// listObjects returns the sizes of the objects below prefix by key. They are 0 if the store lists no sizes.
func listObjects(ctx context.Context, store archive.ObjectStore, prefix string) (map[string]int64, error) {
	objects := map[string]int64{}
	add := func(key string, size int64) error {
		objects[key] = size
		return nil
	}
	return objects, retry(ctx, func() error {
		if sized, ok := store.(Store); ok {
			return sized.ListSizes(ctx, prefix, add)
		}
		return store.List(ctx, prefix, func(key string) error { return add(key, 0) })
	})
}

// Store is an object store from which backups can be read.
type Store interface {
	archive.ObjectStore
	archive.SizeLister
}

// fetchManifest returns the manifest of a backup, or why it has none.
func fetchManifest(ctx context.Context, s Store, id string, objects map[string]int64) (m *Manifest, fault, err error) {
	key := objectKey(id, manifestName)
	size, ok := objects[key]
	switch {
	case !ok:
		return nil, fmt.Errorf("invalid backup: it has no %s, so it has failed or is still running", manifestName), nil
	case size < 0 || size > maxManifestBytes:
		return nil, errCorruptManifest, nil
	}
	data := make([]byte, size)
	if err := retry(ctx, func() error { return s.Get(ctx, key, 0, data) }); err != nil {
		return nil, nil, err
	}
	if m, fault = parseManifest(data); fault == nil && m.ID != id {
		return nil, fmt.Errorf("invalid backup: its %s belongs to the backup %s", manifestName, m.ID), nil
	}
	return m, fault, nil
}

// OpenStore reads the manifest of a backup in a store. ctx also applies to Read.
func OpenStore(ctx context.Context, s Store, id string) (_ *Reader, err error) {
	var objects map[string]int64
	if isID(id) {
		if objects, err = listObjects(ctx, s, objectKey(id, "")); err != nil {
			return nil, err
		}
	}
	if len(objects) == 0 {
		return nil, fmt.Errorf("the store has no backup %.64q; list_backups shows the IDs", id)
	}
	m, fault, err := fetchManifest(ctx, s, id, objects)
	if m == nil {
		return nil, cmp.Or(fault, err)
	}
	return &Reader{Manifest: m, walk: func(members []string, visit func(string, int, io.Reader) error) error {
		var data []byte
		for _, name := range members {
			for i, p := range m.member(name).Parts {
				key := objectKey(id, partName(name, i))
				if size, ok := objects[key]; !ok {
					return invalidPart(name, i, "is missing")
				} else if size != p.Size {
					return invalidPart(name, i, wrongChecksum)
				}
				data = slices.Grow(data[:0], int(p.Size))[:p.Size]
				if err := retry(ctx, func() error { return s.Get(ctx, key, 0, data) }); err != nil {
					return err
				}
				if err := visit(name, i, bytes.NewReader(data)); err != nil {
					return err
				}
			}
		}
		return nil
	}}, nil
}

// Listed is a backup in a store.
type Listed struct {
	ID       string
	Bytes    int64     // of its objects
	Manifest *Manifest // nil if it is missing or unreadable
	Fault    error     // why the backup is incomplete, a *CorruptError, or nil
}

// List returns the backups in a store, oldest first. It checks that their parts exist, but does not read them.
func List(ctx context.Context, s Store) (all []Listed, err error) {
	objects, err := listObjects(ctx, s, storePrefix)
	if err != nil {
		return nil, err
	}
	sizes := map[string]int64{}
	for key, size := range objects {
		if id, _, ok := strings.Cut(strings.TrimPrefix(key, storePrefix), "/"); ok && isID(id) {
			sizes[id] += size
		}
	}
	for _, id := range slices.Sorted(maps.Keys(sizes)) {
		l := Listed{ID: id, Bytes: sizes[id]}
		l.Manifest, l.Fault, err = fetchManifest(ctx, s, id, objects)
		switch {
		case err != nil && (archive.CauseOf(err) == archive.ColdStorage || archive.CauseOf(err) == archive.NotFound):
			l.Fault = err // a lifecycle rule has moved or deleted it
		case err != nil:
			return nil, err
		case l.Manifest != nil:
			l.Fault = l.Manifest.Corruption()
			if member, index := l.Manifest.missingPart(objects); member != "" {
				l.Fault = invalidPart(member, index, "is missing")
			}
		}
		all = append(all, l)
	}
	return all, nil
}
