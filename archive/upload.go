package archive

import (
	"bytes"
	"errors"
	"time"

	"github.com/leveretmq/leveret/internal/stream"
)

var errTooManyObjects = errors.New("the stream has the maximum number of archived objects; lower its total retention")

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
	to, wait := a.decided(a.due(policy.SegmentAge)) // first, so that an attachment cannot come between from and to
	from, nextObject := s.objects.gap(a.store.Status().LocalStart)
	if from >= to {
		return wait, nil
	}
	if wait, ok := a.mayWrite(); !ok {
		return wait, nil
	}
	if a.maxObjects > 0 && len(s.objects) >= a.maxObjects { // each attempt would leave an unreferenced object
		return 0, &storeError{b.name, errTooManyObjects}
	}
	var upload uploadID
	h, err := a.editHeader(func(h *header) { upload = h.beginUpload(b.name) })
	if err != nil {
		return 0, err
	}
	at := Location{Store: b.name, ID: h.ID}
	if !a.registered[at] {
		if err := a.n.meta.Register(a.ctx, a.id, at); err != nil {
			return 0, err
		}
		a.registered[at] = true
	}
	d := &descriptor{Store: b.name}
	err = b.write(a.ctx, func(buf *bytes.Buffer) error {
		if err := a.buildObject(d, buf, from, to, nextObject); err != nil || buf.Len() == 0 {
			return err
		}
		d.Key = objectKey(at, d.First, upload)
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
	if a.finishUpload(d, err); errors.Is(err, stream.ErrValueLimit) {
		a.maxObjects, err = len(s.objects), &storeError{b.name, errTooManyObjects}
	}
	return again, err
}

// retains reports whether any offset from from to to, exclusive, is still retained. A job that holds a
// writer must ask before each read, because a read of an emptied stream waits for the next message.
func (a *streamArchive) retains(from, to uint64) bool { return max(from, a.store.Status().Start) < to }

// buildObject reads the messages from the offset from on, until it reaches to or the object is full. Its
// last page may extend beyond to, but not beyond nextObject.
func (a *streamArchive) buildObject(d *descriptor, buf *bytes.Buffer, from, to, nextObject uint64) error {
	var scratch []byte
	for a.retains(from, min(to, nextObject)) && buf.Len() < objectBytes {
		p, err := a.store.NextWithLost(a.ctx, from, &scratch)
		if err != nil {
			return err
		}
		if buf.Len() > 0 && p.Offset != from || p.Offset >= nextObject { // total retention has overtaken the upload
			break
		}
		if buf.Len() > 0 && isBefore(p, d.last().Newest) { // the index of an object needs ascending times
			break
		}
		p = p.Before(nextObject)
		if buf.Len()+len(p.Data) > blockBytes { // avoids repeated doubling
			buf.Grow(max(objectBytes+1<<20-buf.Len(), 0))
		}
		d.addChunk(buf, p)
		from = p.End
	}
	return nil
}

// isBefore reports whether the first message of p that has a time is earlier than ms.
func isBefore(p stream.Page, ms int64) bool {
	for b := range p.Batches() {
		if b.Time != 0 {
			return b.Time < ms
		}
	}
	return false
}

// finishUpload records the result of an upload. Only here does local retention learn of an object.
func (a *streamArchive) finishUpload(d *descriptor, err error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	_, notStored := errors.AsType[*storeError](err)
	switch {
	case err == nil:
		a.objects, a.uploading = a.objects.with(d), ""
		a.Wake()
	case notStored || errors.Is(err, stream.ErrValueLimit):
		a.uploading = "" // the object may exist, but no descriptor will ever name it
	default: // the descriptor may be committed, so no sweep of this leadership may delete the object
	}
}
