package backup

import "context"

// partBuffers is the number of parts that a member has in memory.
const partBuffers = 2

// partWriter divides a stream into parts. Each full part gets a goroutine, which hashes and uploads it, and reports it
// after its predecessor. finish waits for them.
type partWriter struct {
	ctx    context.Context // ends at the first error
	fail   context.CancelCauseFunc
	upload func(ctx context.Context, index int, data []byte) error
	report func(p Part, data []byte) error

	free     chan []byte
	capacity int
	current  []byte // nil between parts
	count    int
	previous chan struct{} // closed when the goroutines of all parts so far have finished
}

// newPartWriter returns a writer for about size bytes.
func newPartWriter(
	ctx context.Context, size int64, upload func(context.Context, int, []byte) error, report func(Part, []byte) error,
) *partWriter {
	w := &partWriter{upload: upload, report: report, free: make(chan []byte, partBuffers),
		capacity: int(min(2*size, partSize)), previous: make(chan struct{})}
	w.ctx, w.fail = context.WithCancelCause(ctx)
	close(w.previous)
	for range partBuffers {
		w.free <- nil
	}
	return w
}

// Write implements io.Writer.
func (w *partWriter) Write(p []byte) (written int, err error) {
	for written < len(p) {
		if w.current == nil {
			select {
			case w.current = <-w.free:
			case <-w.ctx.Done():
				return written, context.Cause(w.ctx)
			}
		}
		if w.current == nil {
			w.current = make([]byte, 0, w.capacity)
		}
		n := min(len(p)-written, partSize-len(w.current))
		w.current = append(w.current, p[written:written+n]...)
		if written += n; len(w.current) == partSize {
			w.flush()
		}
	}
	return written, nil
}

func (w *partWriter) flush() {
	index, data, previous, done := w.count, w.current, w.previous, make(chan struct{})
	w.count, w.current, w.previous = index+1, nil, done
	go func() {
		defer close(done)
		p := Part{int64(len(data)), checksum(data)}
		w.check(w.upload(w.ctx, index, data))
		if <-previous; w.ctx.Err() == nil {
			w.check(w.report(p, data))
		}
		w.free <- data[:0]
	}()
}

func (w *partWriter) check(err error) {
	if err != nil {
		w.fail(err)
	}
}

// finish completes the last part unless the stream has ended with err, and returns the first error.
func (w *partWriter) finish(err error) error {
	defer w.fail(nil)
	if w.check(err); err == nil && len(w.current) > 0 {
		w.flush()
	}
	<-w.previous
	return context.Cause(w.ctx)
}
