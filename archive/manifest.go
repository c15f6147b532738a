package archive

import (
	"context"
	"crypto/md5"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"
	"time"
)

const (
	manifestsPrefix = "manifests/"
	// manifestInterval is how often an idle stream checks whether its manifest has changed.
	manifestInterval = time.Minute
	maxManifestBytes = 1 << 20
)

// Manifest tells an operator who has only the bucket which stream has written an archive. Nothing else depends on it.
type Manifest struct {
	Cluster     string          `json:"cluster"`
	VHost       string          `json:"vhost"`
	Stream      string          `json:"stream"`
	Arguments   json.RawMessage `json:"arguments"`
	SuperStream string          `json:"super_stream,omitempty"` // or Kafka topic
	Partition   *int64          `json:"partition,omitempty"`
	Attached    []Range         `json:"attached,omitempty"`
}

// Range is a part of an archive.
type Range struct {
	Location
	First uint64 `json:"first_offset"`
	End   uint64 `json:"end_offset"`
}

func (l Location) manifestPrefix() string { return manifestsPrefix + l.ID + "/" }

// writeManifests is the step that updates the manifest in each store that has objects below the stream's prefix. Such
// a location is registered, so the stream's tombstone deletes its manifests too.
func (a *streamArchive) writeManifests() (_ time.Duration, err error) {
	_, s := a.snapshot()
	if len(s.header.Stores) == 0 || a.invalid != nil {
		return untilWoken, nil
	}
	m, ok := a.n.meta.Describe(a.id)
	if !ok {
		return manifestInterval, nil
	}
	if s.attachment.End > 0 {
		m.Attached = []Range{s.attachment.Range}
	}
	data, err := json.Marshal(m)
	if err != nil {
		return 0, err
	}
	digest := fmt.Sprintf("%x", md5.Sum(append([]byte(s.header.ID), data...)))
	for _, store := range s.header.Stores {
		b, isThere := a.n.buckets[store], func(d *descriptor) bool { return d.Store == store && !s.header.hasLeft(d) }
		if b == nil || s.header.Manifests[store] == digest || !slices.ContainsFunc(s.objects, isThere) {
			continue
		}
		if wait, ok := a.mayWrite(); !ok {
			return wait, nil
		}
		err = errors.Join(err, a.writeManifest(b, data, digest))
	}
	return manifestInterval, err
}

func (a *streamArchive) writeManifest(b *bucket, data []byte, digest string) error {
	h, err := a.claim()
	if err != nil {
		return err
	}
	a.manifests++
	key := fmt.Sprintf("%s%d-%d.json", Location{ID: h.ID}.manifestPrefix(), h.Epoch, a.manifests)
	if err := b.smallRequest(a.ctx, OpManifest, func(ctx context.Context) error {
		return b.store.Put(ctx, key, data, md5.Sum(data))
	}); err != nil {
		return err
	}
	_, err = a.editHeader(func(h *header) {
		digests := map[string]string{}
		maps.Copy(digests, h.Manifests)
		digests[b.name], h.Manifests = digest, digests
	})
	return err
}

// newestManifests returns the key of each archive ID.
func (s source) newestManifests(ctx context.Context) (map[string]listed, error) {
	keys, newest := map[string]listed{}, map[string]uploadID{}
	return keys, s.list(ctx, manifestsPrefix, func(l listed) error {
		var u uploadID
		id := strings.TrimPrefix(path.Dir(l.key), manifestsPrefix)
		_, err := fmt.Sscanf(path.Base(l.key), "%d-%d.json", &u.Epoch, &u.Number)
		if err == nil && u.compare(newest[id]) > 0 {
			keys[id], newest[id] = l, u
		}
		return nil
	})
}

func (s source) readManifest(ctx context.Context, l listed) (*Manifest, error) {
	size, err := s.sizeOf(ctx, l)
	if err != nil {
		return nil, err
	}
	data, err := s.get(ctx, l.key, 0, min(size, maxManifestBytes))
	if err != nil {
		return nil, err
	}
	var m Manifest
	if json.Unmarshal(data, &m) != nil || m.Stream == "" {
		return nil, fmt.Errorf("the manifest %q is invalid or too large; attaching does not need it", l.key)
	}
	return &m, nil
}
