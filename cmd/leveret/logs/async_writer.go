package logs

import (
	"bytes"
	"errors"
	"io"
	"os"
	"sync"
	"time"

	"github.com/leveretmq/leveret/cmd/leveret/config"
)

// asyncWriter writes to an output that may be slow, stalled or closed, such as an unread pipe or a
// hung disk. Callers never block. Lines that do not fit the buffer or fail to be written are
// counted, and a notice replaces them as soon as the output accepts data again.
type asyncWriter struct {
	w             io.Writer
	closer        io.Closer                             // closes w; nil if w stays open
	droppedNotice func(lines int, reason string) []byte // formats the notice

	mu      sync.Mutex // guards the fields below
	wake    sync.Cond  // signalled when pending or dropped grows
	pending []entry
	size    int    // buffered bytes, including those being written
	dropped int    // lines dropped since the last entry
	written uint64 // number of completed entries
	closed  bool
	scratch []byte // reused to format each record
	spare   []byte // recycled buffer for the next entry's text
}

// entry is a batch of consecutive records, or a function to run between two batches.
type entry struct {
	dropped int // lines dropped before this entry
	text    []byte
	call    func() // may be nil
	last    bool
}

// Limits of an asyncWriter.
const (
	maxBufferedBytes = 4 << 20 // capacity of the buffer
	maxEntryBytes    = 4 << 10 // size of one write (PIPE_BUF), unless a single record is larger
	stallTimeout     = time.Second
	flushTimeout     = 5 * stallTimeout
)

// newAsyncWriter starts the goroutine that writes to w. The goroutine exits after an entry with
// last set; see flushThen.
func newAsyncWriter(w io.Writer, droppedNotice func(lines int, reason string) []byte) *asyncWriter {
	if f, ok := w.(*os.File); ok {
		w = newStdio(f)
	}
	a := &asyncWriter{w: w, droppedNotice: droppedNotice}
	a.wake.L = &a.mu
	go a.run()
	return a
}

// Write buffers text as one record. It never fails.
func (a *asyncWriter) Write(text []byte) (int, error) {
	a.enqueue(func(b []byte) []byte { return append(b, text...) })
	return len(text), nil
}

// enqueue buffers the record that appendRecord produces. Once a record is dropped, later ones are
// dropped too until the buffer is half empty, so that the log has few long gaps instead of many
// short ones.
func (a *asyncWriter) enqueue(appendRecord func([]byte) []byte) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.scratch = appendRecord(a.scratch[:0])
	limit := maxBufferedBytes
	if a.dropped > 0 {
		limit /= 2
	}
	if a.closed || a.size+len(a.scratch) > limit {
		a.dropped += countLines(a.scratch)
		a.wake.Signal()
		return
	}
	a.size += len(a.scratch)
	if n := len(a.pending); n > 0 && a.dropped == 0 {
		if e := &a.pending[n-1]; e.call == nil && len(e.text)+len(a.scratch) <= maxEntryBytes {
			e.text = append(e.text, a.scratch...)
			return
		}
	}
	a.addLocked(entry{text: append(a.spare[:0], a.scratch...)})
	a.spare = nil
}

// addLocked appends e to the pending entries. a.mu must be held.
func (a *asyncWriter) addLocked(e entry) {
	e.dropped, a.dropped = a.dropped, 0
	a.pending = append(a.pending, e)
	a.wake.Signal()
}

// takePending blocks until there is work, then removes and returns all pending entries.
func (a *asyncWriter) takePending() []entry {
	a.mu.Lock()
	defer a.mu.Unlock()
	for len(a.pending) == 0 && a.dropped == 0 {
		a.wake.Wait()
	}
	if a.dropped > 0 {
		a.addLocked(entry{})
	}
	work := a.pending
	a.pending = nil
	return work
}

// run writes entries until it has handled the last one.
func (a *asyncWriter) run() {
	d := drainer{asyncWriter: a}
	for {
		for _, e := range a.takePending() {
			if e.dropped > 0 {
				d.recordDropped(e.dropped, "the output was too slow")
			}
			d.print(e.text)
			if e.call != nil {
				e.call()
			}
			a.mu.Lock()
			a.size -= len(e.text)
			a.written++
			a.spare = e.text
			a.mu.Unlock()
			if e.last {
				return
			}
		}
	}
}

// drainer holds the state that only the writer goroutine uses.
type drainer struct {
	*asyncWriter
	unreported  int    // dropped lines that no notice has reported yet
	dropReason  string // why the most recent lines were dropped
	partialLine bool   // the last write ended in the middle of a line
}

func (d *drainer) recordDropped(lines int, reason string) {
	d.unreported += lines
	d.dropReason = reason
}

// print writes text, preceded by a notice if lines were dropped.
func (d *drainer) print(text []byte) {
	if d.unreported > 0 {
		if _, err := d.write(d.droppedNotice(d.unreported, d.dropReason)); err == nil {
			d.unreported = 0
		}
	}
	if len(text) == 0 {
		return
	}
	if n, err := d.write(text); err != nil {
		d.recordDropped(countLines(text[n:]), err.Error())
	}
}

// write terminates any partial line, writes text, and returns the number of bytes of text written.
func (d *drainer) write(text []byte) (int, error) {
	if d.partialLine {
		if _, err := d.w.Write([]byte("\n")); err != nil {
			return 0, err
		}
	}
	n, err := d.w.Write(text)
	d.partialLine = n > 0 && text[n-1] != '\n'
	return n, err
}

func countLines(text []byte) int { return bytes.Count(text, []byte("\n")) }

// errStalled is returned when an output accepts no data or is too slow.
var errStalled = errors.New("log output is stalled: its reader or disk is not accepting data")

// flushThen runs do on the writer goroutine after all buffered lines are written, and returns its
// result. It returns errStalled after stallTimeout without progress or flushTimeout in total; do
// may still run later. If last is set, the writer is closed and discards further writes.
func (a *asyncWriter) flushThen(do func() error, last bool) error {
	result := make(chan error, 1)
	a.mu.Lock()
	if a.closed {
		a.mu.Unlock()
		return nil
	}
	a.closed = last
	a.addLocked(entry{call: func() { result <- do() }, last: last})
	a.mu.Unlock()
	for start := time.Now(); time.Since(start) < flushTimeout; {
		before := a.progress()
		select {
		case err := <-result:
			return err
		case <-time.After(stallTimeout):
		}
		if a.progress() == before {
			break
		}
	}
	return errStalled
}

func (a *asyncWriter) progress() uint64 {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.written
}

// Print writes text to w and gives up if w is stalled. Use it for messages before the log is opened
// or after it is closed.
func Print(w io.Writer, text string) {
	a := newAsyncWriter(w, newFormatter(config.Output{}).droppedNotice)
	_, _ = io.WriteString(a, text)                     // never fails
	_ = a.flushThen(func() error { return nil }, true) // there is nowhere to report an error
}
