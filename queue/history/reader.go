package history

import (
	"github.com/leveretmq/leveret/internal/stream"
	"github.com/leveretmq/leveret/queue"
)

// lookBehindBytes is how much a Reader that moves backwards reads before the message that it needs.
const lookBehindBytes = 64 << 10

// Reader reads single messages of a stream. Neighbours share one read of the store, in either direction. It is not
// safe for concurrent use.
type Reader struct {
	store    *stream.Store
	page     stream.Page // the last one that was read
	buf      []byte      // holds page
	lastSize int         // of the last message, by which the Reader judges its neighbours
}

// NewReader returns a Reader of store.
func NewReader(store *stream.Store) *Reader { return &Reader{store: store} }

// Read returns the message at offset, which is valid until the next Read, and when the stream stored it. It has no
// properties if retention has removed it. Read blocks on disk I/O and on the archive.
func (r *Reader) Read(offset uint64) (c queue.Content, storedAt int64, err error) {
	if !r.has(offset) {
		r.lookBehind(offset)
	}
	if !r.has(offset) {
		if r.page, err = r.store.Read(offset, &r.buf); err != nil {
			return c, 0, err
		}
	}
	for b := range r.page.Batches() { // the page has offset, unless retention has removed it
		if b.Offset == offset && b.Format == stream.FormatMessage {
			r.lastSize = len(b.Data)
			return queue.MessageContent(b), b.Time, nil
		} else if b.Offset >= offset {
			break
		}
	}
	return c, 0, nil
}

func (r *Reader) has(offset uint64) bool { return r.page.Offset <= offset && offset < r.page.End }

// lookBehind tries to read a page that also has the messages before offset, if offset is just before the last page.
// A page only extends forwards, and each costs the read and the checksum of a whole chunk.
func (r *Reader) lookBehind(offset uint64) {
	n := uint64(lookBehindBytes / max(r.lastSize, 1))
	if offset >= r.page.Offset || r.page.Offset-offset > n {
		return
	}
	from := offset - min(n, offset)
	if local := r.store.Status().LocalStart; offset >= local { // only an archived message may need the archive
		from = max(from, local)
	}
	for range 2 { // the first page may end with its chunk
		page, err := r.store.Read(from, &r.buf)
		if err != nil { // the damage of an earlier message must not fail this one
			page = stream.Page{}
		}
		if r.page, from = page, page.End; page.Empty() || page.End > offset {
			return
		}
	}
}
