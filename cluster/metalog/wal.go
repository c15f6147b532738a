package metalog

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"math"
	"path"
	"sync"
	"sync/atomic"
	"time"

	"github.com/leveretmq/leveret/internal/clocks"
	"github.com/leveretmq/leveret/persistence"
)

// A WAL record is this header, followed by the payload:
//
//	magic   4 bytes  recordMagic
//	CRC     4        CRC-32C of the rest of the record
//	length  4        length of the payload
//	synced  8        position up to which the WAL was fsynced when the record was written
//
// Positions continue to count when a new file replaces the old one, so they never decrease. In the
// first record of a file, synced is the position at which the file starts.
//
// Integers are little-endian. A power failure can corrupt only data that was not fsynced. An
// unreadable record therefore marks the end of the log, unless a later record shows that it had
// been fsynced. Zeros may follow the last record.
const (
	recordMagic      = "turn"
	recordHeaderSize = 20
	newSuffix        = ".new" // marks the file that is about to replace the WAL
)

// ErrCorrupt is returned by OpenWAL if a record that had been fsynced is unreadable.
var ErrCorrupt = errors.New("the metadata Raft log is corrupt")

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// WAL is a write-ahead log in a single file. It implements Storage. One goroutine writes the file,
// and shares each fsync among all callers that wait for one.
type WAL struct {
	fsys    persistence.FS
	name    string
	wakeup  chan struct{}
	closing chan struct{} // closed by Close; ends the wait for disk space
	wg      sync.WaitGroup

	// These fields are owned by the run goroutine.
	file         persistence.File
	base         uint64 // position of the start of the file
	end          int64  // file offset after the last record
	preallocated int64  // file offset up to which zeros have been written
	allocated    int64  // size of the file, if it has headroom
	synced       int64  // file offset up to which the records are durable
	err          error  // the first write error; nothing is written after it
	// dirty holds the bytes from synced to end. A failed sync may drop them from the page cache, so a
	// retry writes all of them again.
	dirty []byte

	durable atomic.Uint64 // see Synced

	mu      sync.Mutex // guards the fields below
	records [][]byte   // read by OpenWAL, until Records returns them
	queue   []writeRequest
	closed  bool
}

// writeRequest is one call of Append, Replace or Compact.
type writeRequest struct {
	records  [][]byte
	replace  bool
	optional bool // see Compact
	synced   func(error)
}

// OpenWAL opens the named WAL, creating it if necessary.
func OpenWAL(fsys persistence.FS, name string) (*WAL, error) {
	if err := fsys.Remove(name + newSuffix); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	f, err := fsys.OpenFile(name, true)
	if err != nil {
		return nil, err
	}
	w := &WAL{fsys: fsys, name: name, file: f, wakeup: make(chan struct{}, 1), closing: make(chan struct{})}
	if err = errors.Join(fsys.SyncDir(path.Dir(name)), w.replay()); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	w.wg.Go(w.run)
	return w, nil
}

// replay reads all records, and truncates any torn write that a power failure left after them.
func (w *WAL) replay() error {
	size, err := w.file.Size()
	if err != nil {
		return err
	}
	b := make([]byte, size)
	if n, err := persistence.Uncached(w.file).ReadAt(b, 0); err != nil && (err != io.EOF || n < len(b)) {
		return err
	}
	for {
		record, synced, ok := parseRecord(b[w.end:])
		if !ok {
			break
		}
		if w.end == 0 {
			w.base = synced
		}
		w.records = append(w.records, record)
		w.end += recordHeaderSize + int64(len(record))
	}
	for at := int(w.end) + 1; at < len(b); at++ {
		next := bytes.Index(b[at:], []byte(recordMagic))
		if next < 0 {
			break
		}
		at += next
		if _, synced, ok := parseRecord(b[at:]); ok && synced > w.base+uint64(w.end) {
			return fmt.Errorf("%w at byte %d of %s", ErrCorrupt, w.end, w.name)
		}
	}
	w.synced = w.end
	w.durable.Store(w.base + uint64(w.end))
	if w.end < size {
		if err := w.file.Truncate(w.end); err != nil {
			return err
		}
	}
	if err := w.file.Datasync(); err != nil { // a process that was killed may have left records in the page cache
		return err
	}
	if w.end < size { // before something else takes the space
		w.keepHeadroom()
	}
	return nil
}

// Synced returns the position up to which the WAL is durable. The position never decreases, even
// across restarts.
func (w *WAL) Synced() uint64 { return w.durable.Load() }

func appendRecord(b, record []byte, synced uint64) []byte {
	at := len(b)
	b = append(b, recordMagic+"\x00\x00\x00\x00"...)
	b = binary.LittleEndian.AppendUint32(b, uint32(len(record)))
	b = binary.LittleEndian.AppendUint64(b, synced)
	b = append(b, record...)
	binary.LittleEndian.PutUint32(b[at+4:], crc32.Checksum(b[at+8:], castagnoli))
	return b
}

// parseRecord parses the record at the start of b. The returned payload aliases b.
func parseRecord(b []byte) (record []byte, synced uint64, ok bool) {
	if len(b) < recordHeaderSize || string(b[:4]) != recordMagic {
		return nil, 0, false
	}
	length := uint64(binary.LittleEndian.Uint32(b[8:]))
	if length > uint64(len(b)-recordHeaderSize) {
		return nil, 0, false
	}
	b = b[:recordHeaderSize+length]
	return b[recordHeaderSize:], binary.LittleEndian.Uint64(b[12:]),
		crc32.Checksum(b[8:], castagnoli) == binary.LittleEndian.Uint32(b[4:])
}

// Records implements Storage.
func (w *WAL) Records() ([][]byte, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	records := w.records
	w.records = nil
	return records, nil
}

// Append implements Storage.
func (w *WAL) Append(record []byte, synced func(error)) {
	w.enqueue(writeRequest{records: [][]byte{record}, synced: synced})
}

// Compact implements Storage.
func (w *WAL) Compact(records [][]byte, synced func(error)) {
	w.enqueue(writeRequest{records: records, replace: true, optional: true, synced: synced})
}

// Replace is like Compact, but waits for disk space.
func (w *WAL) Replace(records [][]byte, synced func(error)) {
	w.enqueue(writeRequest{records: records, replace: true, synced: synced})
}

func (w *WAL) enqueue(req writeRequest) {
	w.mu.Lock()
	closed := w.closed
	if !closed {
		w.queue = append(w.queue, req)
	}
	w.mu.Unlock()
	switch {
	case closed && req.synced != nil:
		req.synced(fs.ErrClosed)
	case req.synced != nil || req.replace: // other appends wait for the next write
		w.wake()
	}
}

func (w *WAL) wake() {
	select {
	case w.wakeup <- struct{}{}:
	default: // a wakeup is already pending
	}
}

// Close writes the queued records and closes the file.
func (w *WAL) Close() error {
	w.mu.Lock()
	closed := w.closed
	w.closed = true
	w.mu.Unlock()
	if closed {
		return nil
	}
	close(w.closing)
	w.wake()
	w.wg.Wait()
	return w.file.Close()
}

// run writes the queued requests until Close. Consecutive appends are written together, and each
// replacement on its own.
func (w *WAL) run() {
	for range w.wakeup {
		w.mu.Lock()
		queue, closed := w.queue, w.closed
		w.queue = nil
		w.mu.Unlock()
		for len(queue) > 0 {
			n := 1
			for !queue[0].replace && n < len(queue) && !queue[n].replace {
				n++
			}
			if w.err == nil {
				if w.err = w.write(queue[:n]); w.err == nil {
					w.durable.Store(w.base + uint64(w.synced))
				}
			}
			for _, req := range queue[:n] {
				if req.synced != nil {
					req.synced(w.err)
				}
			}
			queue = queue[n:]
		}
		if closed {
			return
		}
	}
}

// fullDiskRetryInterval is the pause between two attempts to write to a full disk.
const fullDiskRetryInterval = time.Second

// retryWhileFull repeats an idempotent step until the disk has space or the WAL is closed. To Raft
// a full disk then looks like a slow one: this node acknowledges nothing, and the other nodes
// continue.
func (w *WAL) retryWhileFull(step func() error) error {
	for {
		err := step()
		if !persistence.IsNoSpace(err) {
			return err
		}
		if !clocks.Sleep(fullDiskRetryInterval, w.closing) {
			return err
		}
	}
}

// write appends the records of several requests with one write, and fsyncs them if a caller waits
// for that.
func (w *WAL) write(reqs []writeRequest) (err error) {
	if req := reqs[0]; req.optional && !w.allocateNew(req.records) {
		reqs = []writeRequest{{synced: req.synced}}
	} else if req.replace {
		return w.replace(req.records)
	}
	waits, from := false, len(w.dirty)
	for _, req := range reqs {
		waits = waits || req.synced != nil
		if w.dirty, err = w.appendRecords(w.dirty, req.records, w.base+uint64(w.synced)); err != nil {
			return err
		}
	}
	w.end = w.synced + int64(len(w.dirty))
	return w.retryWhileFull(func() error {
		_, err := w.file.WriteAt(w.dirty[from:], w.synced+int64(from))
		from = 0
		if err != nil {
			return err
		}
		w.preallocate()
		if !waits {
			return nil
		}
		if err = w.file.Datasync(); err == nil {
			w.synced, w.dirty = w.end, nil
		}
		return err
	})
}

func (w *WAL) appendRecords(b []byte, records [][]byte, synced uint64) ([]byte, error) {
	for _, r := range records {
		if uint64(len(r)) > math.MaxUint32 {
			return nil, fmt.Errorf("a record of %d bytes is too long for %s", len(r), w.name)
		}
		b = appendRecord(b, r, synced)
	}
	return b, nil
}

// preallocateBytes is how many zeros are written after the last record. An fsync is about a third
// faster if it does not also have to record a new file size.
const preallocateBytes = 64 << 10

// headroom is the space that the file keeps for a full disk, on which a deletion must be written before it frees any.
const headroom = 1 << 20

// keepHeadroom ignores errors: if the space really runs out, a write fails.
func (w *WAL) keepHeadroom() {
	if w.allocated < w.end+headroom/2 && w.file.Allocate(w.end+headroom) == nil {
		w.allocated = w.end + headroom
	}
}

// allocateNew creates the file for replace. It returns false if the disk has no space for the records.
func (w *WAL) allocateNew(records [][]byte) bool {
	size := int64(headroom)
	for _, r := range records {
		size += recordHeaderSize + int64(len(r))
	}
	f, err := w.fsys.OpenFile(w.name+newSuffix, true)
	if err == nil {
		err = errors.Join(f.Allocate(size), f.Close())
	}
	if persistence.IsNoSpace(err) {
		_ = w.fsys.Remove(w.name + newSuffix) // it is empty
	}
	return !persistence.IsNoSpace(err)
}

func (w *WAL) preallocate() {
	w.keepHeadroom()
	if w.end > w.preallocated {
		n, _ := w.file.WriteAt(make([]byte, preallocateBytes), w.end) // only an optimization, so errors are ignored
		w.preallocated = w.end + int64(n)
	}
}

// replace writes the records to a new file, fsyncs it, and renames it over the old file.
func (w *WAL) replace(records [][]byte) error {
	var f persistence.File
	err := w.retryWhileFull(func() (err error) {
		f, err = w.fsys.OpenFile(w.name+newSuffix, true)
		return err
	})
	if err != nil {
		return err
	}
	err = w.file.Close() // Windows refuses to replace an open file
	w.file, w.base, w.end, w.synced, w.dirty = f, w.base+uint64(w.end), 0, 0, nil
	w.preallocated, w.allocated = 0, 0
	if err == nil || persistence.IsNoSpace(err) { // its unsynced records are replaced anyway
		err = w.write([]writeRequest{{records: records, synced: func(error) {}}})
	}
	if err == nil {
		err = w.retryWhileFull(func() error { return w.fsys.Rename(w.name+newSuffix, w.name) })
	}
	if err == nil {
		err = w.retryWhileFull(func() error { return w.fsys.SyncDir(path.Dir(w.name)) })
	}
	return err
}

// Storage persists the log of a Group as a sequence of records. Append and Compact are called from
// one goroutine. They must not wait for the disk, and may retain their arguments.
type Storage interface {
	// Records returns the stored records in order. It is called once, before any other method.
	Records() ([][]byte, error)
	// Append adds a record to the end of the log. If synced is not nil, it is called when this
	// record and all earlier ones are durable. Callbacks run in order, on any goroutine. After one
	// callback gets an error, all later ones get an error too.
	Append(record []byte, synced func(error))
	// Compact atomically replaces all records by equivalent ones: a power failure leaves either the
	// old or the new ones. On a full disk the old ones stay, so that later appends do not wait.
	Compact(records [][]byte, synced func(error))
}
