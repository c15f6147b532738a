package frontend

import (
	"errors"
	"net"
	"runtime"
	"sync"
	"syscall"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/bufpool"
)

// Writer is the write side of a connection: a buffer to which any goroutine appends frames, and a
// writer goroutine that writes the buffer to the socket. The goroutine runs only while there is
// something to write. It swaps the filled segment for an empty one and writes it with one call,
// while other goroutines fill the next.
//
// Appending never blocks on the network, so it is allowed while a queue is locked. The reverse is
// not: code that has locked a Writer must not call a queue. Methods whose names end in Locked must
// be called between Lock and Unlock, and all others outside.
type Writer struct {
	nc     net.Conn
	secure *tlsSocket // may be nil
	pool   *sync.Pool // of *Segment
	start  func()     // w.run, stored so that starting the goroutine does not allocate
	// tryWrite writes what the socket accepts without blocking, and returns the number of bytes.
	tryWrite func([]byte) int
	running  sync.WaitGroup
	drained  chan struct{} // has capacity 1; signalled when cur was taken or output is discarded

	mu         sync.Mutex // guards the following fields
	cur        *Segment   // being filled; nil if nothing is pending
	partial    *Segment   // the rest of what Flush began, which the goroutine writes first
	writing    bool       // the goroutine is running, or Flush is writing
	discarding bool       // all output is dropped
	failed     bool       // a write has found that the client is gone
	closed     bool       // the socket is closed
	disowned   bool       // another Writer owns the socket
	waiting    bool       // the reader waits for drained
	sent       uint64     // bytes taken from cur to be written
	writes     uint64     // the number of segments that these were
	idleMark   uint64     // the value of sent if only heartbeats were written since sendHeartbeat
	usage      outputUsage
	confirmers []*Confirmer // have confirms to send
	refused    []Resumer    // wait for buffer space, in the order of their refusal
	isRefused  map[Resumer]bool
	end        *segmentEnd // if not nil, output beyond this point of cur is dropped; see seal

	lastInlineFlush time.Time     // see FlushRemoteDeliveries
	writeDone       chan struct{} // see BusyLocked; nil if no goroutine waits
}

func newWriter(nc net.Conn, pool *sync.Pool, budget *broker.Budget, tryWrite func([]byte) int) *Writer {
	w := &Writer{
		nc: nc, pool: pool, usage: outputUsage{budget: budget}, tryWrite: tryWrite, drained: make(chan struct{}, 1),
	}
	if w.secure = tlsSocketOf(nc); w.secure != nil {
		w.tryWrite = w.secure.tryWrite
	}
	w.start = w.run
	return w
}

// Lock locks the writer and returns the segment to append to. The caller must then call Unlock or
// UnlockBuffered.
func (w *Writer) Lock() *Segment {
	w.mu.Lock()
	return w.SegmentLocked()
}

// LockState locks the writer like Lock, for a protocol that guards state of its own with the writer's lock. It takes
// no segment, which an idle connection would keep if nothing is appended.
func (w *Writer) LockState() { w.mu.Lock() }

// SegmentLocked returns the segment that is being filled.
func (w *Writer) SegmentLocked() *Segment {
	if w.cur == nil {
		w.cur = w.pool.Get().(*Segment)
	}
	return w.cur
}

// Unlock unlocks the writer, and starts the writer goroutine if there is something to write.
func (w *Writer) Unlock() {
	w.startLocked()
	w.mu.Unlock()
}

// UnlockBuffered unlocks the writer without starting the writer goroutine. A flush must follow. The
// reader can rely on the Socket, which flushes before it waits for data.
func (w *Writer) UnlockBuffered() { w.mu.Unlock() }

// startLocked starts the writer goroutine if there is something to write and no write is in
// progress.
func (w *Writer) startLocked() {
	switch {
	case w.discarding:
		if w.cur != nil {
			w.cur.reset()
		}
	case !w.writing && (w.cur != nil && w.cur.size > 0 || len(w.confirmers) > 0 || w.partial != nil):
		w.writing = true
		w.running.Add(1)
		go w.start() // ends when there is nothing to write; Close waits for it
	}
}

// DiscardingLocked reports whether output is dropped, because the socket has failed, discard was
// called or a WebSocket close frame was sent. A queue.Sink must then accept no deliveries.
func (w *Writer) DiscardingLocked() bool { return w.discarding || w.end != nil }

// Discarding is DiscardingLocked for a caller that has not locked the Writer.
func (w *Writer) Discarding() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.DiscardingLocked()
}

// CountDeliveriesLocked records that the last n bytes appended are deliveries. Deliveries count
// against the memory budget immediately, and confirms may overtake them.
func (w *Writer) CountDeliveriesLocked(n int) {
	w.cur.deliveries += n
	w.usage.count(w.cur.size)
}

// Resumer is a consumer that waits for buffer space, such as a *queue.Consumer. It must be comparable.
type Resumer interface {
	// Resume is called on the writer goroutine, with the Writer unlocked.
	Resume()
}

// ResumeLaterLocked makes the writer goroutine resume c once the buffer has space again. A
// queue.Sink calls it when it has accepted fewer deliveries than the queue offered.
func (w *Writer) ResumeLaterLocked(c Resumer) {
	if w.DiscardingLocked() || w.isRefused[c] {
		return
	}
	if w.isRefused == nil {
		w.isRefused = make(map[Resumer]bool)
	}
	w.isRefused[c] = true
	w.refused = append(w.refused, c)
}

// Flush writes the buffer on the caller's goroutine, as far as the socket accepts it without
// blocking; the writer goroutine writes the rest. This saves two goroutine switches for a reader that
// is about to wait for its client, for a publisher whose messages go to no-ack consumers, and for
// the log after it has synced a publish.
func (w *Writer) Flush() {
	w.mu.Lock()
	if len(w.refused) > 0 { // only the writer goroutine resumes them
		w.Unlock()
		return
	}
	if w.writing || w.discarding || len(w.confirmers) == 0 && (w.cur == nil || w.cur.size == 0) {
		w.mu.Unlock()
		return
	}
	w.writing = true
	w.mu.Unlock()
	s := w.swap(nil)
	if s == nil {
		return
	}
	if len(s.refs) == 0 {
		s.b = s.b[:copy(s.b, s.b[w.tryWrite(s.b):])]
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.endInlineWriteLocked(s)
}

// endInlineWriteLocked leaves the unwritten bytes in s, and all later output, to the writer goroutine.
func (w *Writer) endInlineWriteLocked(s *Segment) {
	if w.writing = false; len(s.b) == 0 && !w.secure.hasUnsent() {
		w.recycle(s)
		w.usage.writing = 0
	} else {
		w.partial = s
	}
	w.signalTurnLocked()
	w.startLocked()
}

// signalTurnLocked wakes the goroutines that wait for output to be written.
func (w *Writer) signalTurnLocked() {
	if w.waiting {
		w.waiting = false
		Signal(w.drained)
	}
	if w.writeDone != nil {
		close(w.writeDone)
		w.writeDone = nil
	}
}

// minInlineFlushBytes is the buffer size from which a delivering goroutine writes the buffer itself,
// which saves waking the writer goroutine. Less output is left to the writer goroutine, so that more
// can accumulate.
const minInlineFlushBytes = 4 << 10

// FlushDeliveries ensures that deliveries appended before UnlockBuffered are written. It serves
// queue.Flusher, whose argument it takes.
func (w *Writer) FlushDeliveries(now bool) {
	w.mu.Lock()
	if !now || w.cur == nil || w.cur.size < minInlineFlushBytes || len(w.cur.refs) > 0 {
		w.Unlock()
		return
	}
	w.mu.Unlock()
	w.Flush()
}

// minInlineFlushGap is the least time between two writes by FlushRemoteDeliveries.
const minInlineFlushGap = 100 * time.Microsecond

// FlushRemoteDeliveries is FlushDeliveries for a queue on another node or a replicated queue. Their
// deliveries arrive in batches, so the caller writes them itself unless the batches are frequent.
func (w *Writer) FlushRemoteDeliveries() {
	w.mu.Lock()
	now := time.Now()
	if now.Sub(w.lastInlineFlush) < minInlineFlushGap || w.cur == nil || len(w.cur.refs) > 0 {
		w.Unlock()
		return
	}
	w.lastInlineFlush = now
	w.mu.Unlock()
	w.Flush()
}

// sendHeartbeat sends the frame that appendFrame encodes, unless other output was written since the
// last call.
func (w *Writer) sendHeartbeat(appendFrame func([]byte) []byte) {
	w.mu.Lock()
	defer w.Unlock()
	if w.sent != w.idleMark || w.writing {
		w.idleMark = w.sent
		return
	}
	s := w.SegmentLocked()
	s.Extend(appendFrame(s.b))
	w.idleMark += uint64(s.size)
}

// Pending returns how many bytes wait in the buffer, and updates the memory budget with them.
func (w *Writer) Pending() int {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.cur == nil {
		return 0
	}
	w.usage.count(w.cur.size)
	return w.cur.size
}

// counts returns how much has been sent and how much is pending.
func (w *Writer) counts() WireCounts {
	w.mu.Lock()
	defer w.mu.Unlock()
	n := WireCounts{Sent: w.sent, Writes: w.writes}
	if w.cur != nil {
		n.Pending = w.cur.size
	}
	return n
}

// run is the writer goroutine.
func (w *Writer) run() {
	defer w.running.Done()
	taken := w.partial
	if w.partial = nil; taken != nil {
		w.write(taken)
	}
	for {
		// The goroutine that started this one often has more to append. Letting it run first makes
		// writes larger, which was measured to save 20-25% of CPU for publishers of single messages.
		runtime.Gosched()
		if taken = w.swap(taken); taken == nil {
			return
		}
		w.write(taken)
		w.resumeRefused()
	}
}

// write writes s to the socket. If the client has gone, the socket stays open for the reader: what the client sent
// last, such as publishes and acks, may still be in it. The reader gets an error of its own after that data.
func (w *Writer) write(s *Segment) {
	switch err := s.writeTo(w.nc); {
	case err == nil:
	case IsReset(err) || errors.Is(err, syscall.EPIPE):
		w.discard()
		w.mu.Lock()
		w.failed = true
		w.mu.Unlock()
	default:
		w.abort()
	}
}

// swap appends the scheduled confirms and returns the filled segment. It replaces that segment with
// done, which has been written. If there is nothing to write, swap returns nil and clears writing.
func (w *Writer) swap(done *Segment) *Segment {
	w.mu.Lock()
	defer w.mu.Unlock()
	if len(w.confirmers) > 0 {
		s := w.SegmentLocked()
		before := len(s.b)
		for _, c := range w.confirmers {
			c.appendLocked()
		}
		s.overtake(before)
		clear(w.confirmers)
		w.confirmers = w.confirmers[:0]
	}
	w.signalTurnLocked()
	full := w.cur
	if w.end != nil && full != nil && !w.discarding {
		full.truncate(*w.end)
		*w.end = segmentEnd{}
	}
	if w.discarding || full == nil || full.size == 0 {
		w.writing, w.cur, w.usage.writing = false, nil, 0
		w.usage.count(0)
		w.recycle(full)
		w.recycle(done)
		return nil
	}
	w.usage.writing = full.size
	w.usage.count(0)
	w.sent += uint64(full.size)
	w.writes++
	if w.cur = done; done != nil {
		done.reset()
	}
	return full
}

// recycle returns a segment to the pool, so that an idle connection holds none.
func (w *Writer) recycle(s *Segment) {
	if s == nil {
		return
	}
	if s.reset(); cap(s.b) > maxPooledSegmentBytes {
		bufpool.Put(s.b)
	} else {
		w.pool.Put(s)
	}
}

// resumeRefused resumes the refused consumers once the buffer holds less than half of DeliveryLimit.
func (w *Writer) resumeRefused() {
	w.mu.Lock()
	if w.discarding || len(w.refused) == 0 || w.cur != nil && w.cur.size >= w.DeliveryLimit()/2 {
		w.mu.Unlock()
		return
	}
	list := w.refused
	w.refused = nil
	clear(w.isRefused)
	w.mu.Unlock()
	for _, c := range list {
		c.Resume()
	}
}

// socketState reports whether a write has found that the client is gone, and whether the socket has been closed.
func (w *Writer) socketState() (failed, closed bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.failed, w.closed
}

// discard drops the pending output and all future output. The socket stays open.
func (w *Writer) discard() {
	w.mu.Lock()
	w.discarding, w.refused, w.isRefused = true, nil, nil
	Signal(w.drained)
	w.mu.Unlock()
}

// seal appends the last bytes of the output. All that is appended later is dropped. Only the first call has an effect.
func (w *Writer) seal(last []byte) {
	w.mu.Lock()
	defer w.Unlock()
	if w.end != nil {
		return
	}
	s := w.SegmentLocked()
	for _, c := range w.confirmers {
		c.appendLocked()
	}
	w.confirmers = nil
	s.Extend(append(s.b, last...))
	w.end = &segmentEnd{len(s.b), len(s.refs), s.size}
}

// abort closes the socket and drops the pending output. Closing the socket also stops the reader.
// Any goroutine may call it.
func (w *Writer) abort() {
	w.discard()
	w.mu.Lock()
	owned := !w.disowned
	w.closed = true
	w.mu.Unlock()
	if owned {
		w.nc.Close()
	}
}

// disown keeps the Writer from closing the socket, which another Writer has taken over.
func (w *Writer) disown() {
	w.mu.Lock()
	w.disowned = true
	w.mu.Unlock()
}

// WaitDrained waits until at most limit bytes are pending. With limit 0, it waits until all output
// is written to the socket. It returns false after the timeout. Only the reader may call it.
func (w *Writer) WaitDrained(limit int, timeout time.Duration) bool {
	var timer *time.Timer
	for !w.isDrained(limit) {
		if timer == nil {
			timer = time.NewTimer(timeout)
			defer timer.Stop()
		}
		select {
		case <-w.drained:
		case <-timer.C:
			return false
		}
	}
	return true
}

// isDrained reports whether WaitDrained would return now. If not, w.drained is signalled when that may have changed.
func (w *Writer) isDrained(limit int) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.startLocked() // for output appended before UnlockBuffered
	done := w.discarding || (w.cur == nil || w.cur.size <= limit) && (limit > 0 || !w.writing)
	w.waiting = !done
	return done
}

// Close closes the socket, drops unwritten output and waits for the writer goroutine to exit. It
// may be called more than once.
func (w *Writer) Close() {
	w.abort()
	w.running.Wait()
	w.mu.Lock()
	w.usage.writing = 0
	w.usage.count(0)
	w.mu.Unlock()
}
