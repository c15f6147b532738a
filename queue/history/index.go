package history

import (
	"bytes"
	"context"
	"io"
	"log/slog"
	"sync"

	"github.com/leveretmq/leveret/internal/stream"
)

// Directory holds the index files of a node. Its methods block on disk I/O, and may be called
// concurrently. Nothing has to be durable.
type Directory interface {
	// List returns the names of the files in ascending order.
	List() ([]string, error)
	// Write creates or replaces a file.
	Write(name string, data []byte) error
	// ReadAt fills buf, or fails.
	ReadAt(name string, buf []byte, at int64) error
	// Remove deletes a file, if it exists.
	Remove(name string) error
}

// Index is the ID index of the history streams on one node. It learns of a stream when the stream
// flushes a finished message with an ID or a key, or is searched. It is safe for concurrent use.
type Index struct {
	dir    Directory
	find   func(id uint64) *stream.Store // returns nil for a deleted stream
	logger *slog.Logger
	ctx    context.Context // cancelled by Close, with mu held
	cancel context.CancelFunc
	wg     sync.WaitGroup // counts the goroutines of runUpdates

	mu      sync.Mutex // guards the fields below, and parts of each streamIndex
	streams map[uint64]*streamIndex
	started bool
}

// NewIndex returns the index of the streams in stores. The caller must pass it the calls of
// stream.Options.OnChange.
func NewIndex(dir Directory, stores *stream.Stores, logger *slog.Logger) *Index {
	return newIndex(dir, stores.Find, logger)
}

// NewMemoryIndex returns the index of one stream that has no disk. It is updated when it is searched, and needs
// neither Start nor Close.
func NewMemoryIndex(store *stream.Store, logger *slog.Logger) *Index {
	return newIndex(new(memoryDirectory), func(uint64) *stream.Store { return store }, logger)
}

// memoryDirectory is a Directory that starts empty, so that nothing has to be listed.
type memoryDirectory struct{ files sync.Map }

func (d *memoryDirectory) List() ([]string, error) { return nil, nil }

func (d *memoryDirectory) Write(name string, data []byte) error {
	d.files.Store(name, data)
	return nil
}

func (d *memoryDirectory) ReadAt(name string, buf []byte, at int64) error {
	file, _ := d.files.Load(name)
	data, _ := file.([]byte)
	_, err := io.ReadFull(io.NewSectionReader(bytes.NewReader(data), at, int64(len(buf))), buf)
	return err
}

func (d *memoryDirectory) Remove(name string) error {
	d.files.Delete(name)
	return nil
}

func newIndex(dir Directory, find func(uint64) *stream.Store, logger *slog.Logger) *Index {
	x := &Index{dir: dir, find: find, logger: logger, streams: map[uint64]*streamIndex{}}
	x.ctx, x.cancel = context.WithCancel(context.Background())
	return x
}

// Start updates the existing files in the background, and deletes those of deleted streams. The node
// must have recovered its streams, because their retained offsets are unknown until then.
func (x *Index) Start() {
	names, err := x.dir.List()
	if err != nil {
		x.logger.Warn("cannot list the index files of history streams; check the data directory", "err", err)
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	x.started = true
	for _, name := range names {
		if id, _, ok := parseFileName(name); ok && x.streams[id] == nil {
			x.requestUpdateLocked(id)
		}
	}
}

// StreamChanged implements stream.Options.OnChange.
func (x *Index) StreamChanged(id uint64, flushed stream.Page) {
	isHistory := false
	for b := range flushed.Batches() { // one message is enough, and costs other streams next to nothing
		h := headOf(propertiesOf(b))
		isHistory = h.id != nil || h.key != nil
		break
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.started && (isHistory || x.streams[id] != nil) {
		x.requestUpdateLocked(id)
	}
}

// requestUpdateLocked returns the index of a stream, and a channel that is closed after an update that
// starts after this call.
func (x *Index) requestUpdateLocked(id uint64) (*streamIndex, <-chan struct{}) {
	s := x.streams[id]
	if s == nil {
		s = &streamIndex{x: x, id: id}
		x.streams[id] = s
	}
	if s.requested == nil {
		s.requested = make(chan struct{})
	}
	if !s.updating && x.ctx.Err() == nil {
		s.updating = true
		x.wg.Go(func() { x.runUpdates(s) })
	}
	return s, s.requested
}

// runUpdates updates s until no update is requested. It forgets a deleted stream.
func (x *Index) runUpdates(s *streamIndex) {
	x.mu.Lock()
	defer x.mu.Unlock()
	for s.requested != nil {
		done := s.requested
		s.requested = nil
		x.mu.Unlock()
		s.report(s.update())
		x.mu.Lock()
		close(done)
	}
	if s.updating = false; s.store == nil {
		delete(x.streams, s.id)
	}
}

// Close stops the updates and waits for them.
func (x *Index) Close() {
	x.mu.Lock()
	x.cancel()
	x.mu.Unlock()
	x.wg.Wait()
}
