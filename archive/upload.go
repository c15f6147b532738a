package archive

import (
	"bytes"
	"errors"
	"time"

	"github.com/leveretmq/leveret/stream"
)

// upload is the step that archives the next messages, if any are due.
func (a *streamArchive) upload() (time.Duration, error) {
	policy, s := a.snapshot()
	if policy.Archive == "" {
		return untilWoken, nil
	}
	b, err := a.n.bucket(policy.Archive)
	if err != nil {
		return 0, err
	}
	if !a.isVerified() {
		return a.verify()
	}
	from := max(s.objects.end(), a.store.Status().LocalStart)
	to, wait := a.due(policy.SegmentAge)
	switch {
	case from >= to:
		return wait, nil
	case !a.n.writable():
		return untilWritable, nil
	}
	h, err := a.claim(b.name)
	if err != nil {
		return 0, err
	}
	at := Location{Store: b.name, ID: h.ID}
	if !a.registered[b.name] {
		if err := a.n.meta.Register(a.ctx, a.id, at); err != nil {
			return 0, err
		}
		a.registered[b.name] = true
	}
	d := &descriptor{Store: b.name}
	err = b.write(a.ctx, func(buf *bytes.Buffer) error {
		if err := a.buildObject(d, buf, from, to); err != nil || buf.Len() == 0 {
			return err
		}
		d.Key = objectKey(at, d.First, h.Epoch)
		a.mu.Lock()
		a.uploading = d.Key
		a.mu.Unlock()
		return b.put(a.ctx, OpUpload, d.Key, buf.Bytes())
	})
	if err == nil && len(d.Blocks) == 0 {
		return again, nil
	}
	if err == nil {
		err = a.commit(encodeValue(d.valueKey(), d))
	}
	a.finishUpload(d, err)
	return again, err
}

func (a *streamArchive) isVerified() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.verified
}

// verify checks that the objects exist whose messages are still on the local disk. They may be gone, for
// example if a deleted stream was restored from a backup. From the first missing object on, the descriptors
// are then removed, so that the messages are uploaded again. Local retention waits for this check.
func (a *streamArchive) verify() (time.Duration, error) {
	_, s := a.snapshot()
	localStart := a.store.Status().LocalStart
	local := s.objects.from(localStart)
	if len(local) > 0 && local[0].First < localStart { // it cannot be uploaded again
		local = local[1:]
	}
	if len(local) > 0 && !a.n.writable() {
		return untilWritable, nil
	}
	exists, listed := map[string]bool{}, map[string]bool{}
	for i, d := range local {
		b := a.n.buckets[d.Store]
		if b != nil && !listed[d.Store] {
			listed[d.Store] = true
			prefix := Location{ID: s.header.ID}.prefix()
			if err := b.list(a.ctx, OpUpload, prefix, func(key string) { exists[key] = true }); err != nil {
				return 0, err
			}
		}
		if !exists[d.Key] {
			a.n.opt.Logger.Warn("an object of a stream's archive is missing; uploading the stream's local messages again",
				"vhost", a.name.VHost, "stream", a.name.Stream, "store", d.Store, "key", d.Key)
			if err := a.forget(local[i:]); err != nil {
				return 0, err
			}
			break
		}
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.verified = true
	a.Wake()
	return again, nil
}

// retains reports whether any offset from from to to, exclusive, is still retained. A job that holds a
// writer must ask before each read, because a read of an emptied stream waits for the next message.
func (a *streamArchive) retains(from, to uint64) bool { return max(from, a.store.Status().Start) < to }

// buildObject reads the messages from the offset from on, until it reaches to or the object is full.
func (a *streamArchive) buildObject(d *descriptor, buf *bytes.Buffer, from, to uint64) error {
	var scratch []byte
	for a.retains(from, to) && buf.Len() < objectBytes {
		p, err := a.store.Next(a.ctx, from, &scratch)
		if err != nil {
			return err
		}
		if buf.Len() > 0 && p.Offset != from { // total retention has overtaken the upload
			break
		}
		if buf.Len()+len(p.Data) > blockBytes { // avoids repeated doubling
			buf.Grow(max(objectBytes+1<<20-buf.Len(), 0))
		}
		d.addChunk(buf, p)
		from = p.End
	}
	return nil
}

// finishUpload records the result of an upload. Only here does local retention learn of an object.
func (a *streamArchive) finishUpload(d *descriptor, err error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	_, notStored := errors.AsType[*storeError](err)
	switch {
	case err == nil:
		a.objects, a.uploading = append(a.objects, d), ""
		a.Wake()
	case notStored || errors.Is(err, stream.ErrValueLimit):
		a.uploading = "" // the object may exist, but no descriptor will ever name it
	default: // the descriptor may be committed, so no sweep of this leadership may delete the object
	}
}
