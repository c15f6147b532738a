package archive

import (
	"context"
	"errors"
	"fmt"
	"path"
	"strconv"
	"strings"

	"github.com/leveretmq/leveret/internal/stream"
	"github.com/leveretmq/leveret/internal/stream/records"
)

// maxObjectBytes exceeds objectBytes plus the largest message.
const maxObjectBytes = 1 << 30

// source reads a store for an operator, without descriptors. It cannot write or delete. Its errors go to that operator
// and not into the store's statistics, where no later request might clear them.
type source struct {
	name  string
	store interface {
		Get(ctx context.Context, key string, offset int64, dst []byte) error
		List(ctx context.Context, prefix string, visit func(key string) error) error
	}
}

func (n *Node) source(store string) (source, error) {
	if b := n.buckets[store]; b != nil {
		return source{store, b.store}, nil
	}
	return source{}, &Error{NotConfigured, fmt.Errorf("this node has no store named %q; check the name, and configure "+
		"archive.NAME.* on every node", store)}
}

// listed is a key in a listing.
type listed struct {
	key  string
	size int64 // 0 if the store has not said
}

// listedObject is what a listing tells about an object.
type listedObject struct {
	listed
	id     string
	first  uint64
	upload uploadID
}

// IsID reports whether id has the form of an archive ID.
func IsID(id string) bool { return len(id) == 32 && strings.Trim(id, "0123456789abcdef") == "" }

func (s source) list(ctx context.Context, prefix string, visit func(listed) error) error {
	ctx, cancel := context.WithTimeout(ctx, listTimeout)
	defer cancel()
	if sized, ok := s.store.(SizeLister); ok {
		return sized.ListSizes(ctx, prefix, func(key string, size int64) error { return visit(listed{key, size}) })
	}
	return s.store.List(ctx, prefix, func(key string) error { return visit(listed{key: key}) })
}

// listObjects ignores the keys that objectKey has not made.
func (s source) listObjects(ctx context.Context, prefix string, visit func(listedObject) error) error {
	return s.list(ctx, prefix, func(l listed) error {
		id := strings.TrimPrefix(path.Dir(l.key), streamsPrefix)
		digits, _, _ := strings.Cut(path.Base(l.key), "-")
		first, err := strconv.ParseUint(digits, 10, 64)
		if upload, ok := uploadOf(l.key); ok && err == nil && IsID(id) {
			return visit(listedObject{l, id, first, upload})
		}
		return nil
	})
}

// CheckExists fails with the cause NotFound if there is no object at l.
func (n *Node) CheckExists(ctx context.Context, l Location) error {
	s, err := n.source(l.Store)
	if err != nil {
		return err
	}
	found := errors.New("found")
	if err = s.listObjects(ctx, l.Prefix(), func(listedObject) error { return found }); errors.Is(err, found) {
		return nil
	} else if err != nil {
		return err
	}
	return &Error{NotFound, fmt.Errorf("the store %q has no archive %s; see leveret streams list_archives", l.Store, l.ID)}
}

func (s source) get(ctx context.Context, key string, offset, size int64) ([]byte, error) {
	if size > maxObjectBytes {
		return nil, &Error{Corrupt, fmt.Errorf("the object %q is larger than any that Leveret writes", key)}
	}
	ctx, cancel := context.WithTimeout(ctx, transferTimeout(int(size)))
	defer cancel()
	data := make([]byte, size)
	return data, s.store.Get(ctx, key, offset, data)
}

// sizeOf bisects with reads of one byte if the listing had no size.
func (s source) sizeOf(ctx context.Context, l listed) (size int64, _ error) {
	if l.size > 0 {
		return l.size, nil
	}
	for step := int64(maxObjectBytes); step > 0; step /= 2 {
		if _, err := s.get(ctx, l.key, size+step-1, 1); err == nil {
			size += step
		} else if CauseOf(err) != Corrupt {
			return 0, err
		}
	}
	return size, nil
}

// read returns the verified chunks of an object, up to the one that reaches the offset end. After an error with the
// cause Corrupt, it returns those before the damage.
func (s source) read(ctx context.Context, o listedObject, end uint64) (chunks []stream.Page, _ error) {
	size, err := s.sizeOf(ctx, o.listed)
	if err != nil {
		return nil, err
	}
	data, err := s.get(ctx, o.key, 0, size)
	if err != nil {
		return nil, err
	}
	for next := o.first; next < end && (len(data) > 0 || len(chunks) == 0); {
		p, ok := cutChunk(data)
		if !ok || p.Offset != next || p.End > MaxOffset || !isReadable(p) {
			return chunks, errCorrupt(o.key, next)
		}
		chunks, next, data = append(chunks, p), p.End, data[chunkHeaderSize+len(p.Data):]
	}
	return chunks, nil
}

// isReadable checks what readers assume about stored batches, because no publisher's check has seen these.
func isReadable(p stream.Page) bool {
	for b := range p.Batches() {
		if b.Format == stream.FormatKafka && len(b.Data) < records.HeaderSize {
			return false
		}
	}
	return p.Valid()
}
