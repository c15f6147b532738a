package transport

import (
	"net"
	"sync"
	"time"
)

const (
	pingInterval = 500 * time.Millisecond
	// lazyDelay is how long an acknowledgment waits for another write.
	lazyDelay = 5 * time.Millisecond
	// maxLaneWriteBytes is roughly how many bytes of each lane go into one write. Pings and urgent
	// frames wait for the write in progress, so it must be short even on a slow link.
	maxLaneWriteBytes = 128 << 10
)

// writeLoop writes queued frames, acknowledgments and pings until the peer is stopped.
func (p *Peer) writeLoop() {
	ping := time.NewTicker(pingInterval)
	defer ping.Stop()
	for {
		due := false
		select {
		case <-p.wakeWriter:
		case <-ping.C:
			due = true
			if ticks := p.handlingTicks.Load(); ticks > 0 && ticks <= downTicks {
				p.handlingTicks.CompareAndSwap(ticks, ticks+1)
			}
		case <-p.ctx.Done():
			return
		}
		for !p.isHung() && p.writer.write(due) {
			due = false
		}
	}
}

// writer writes a peer's frames, on the goroutine of writeLoop or of a caller of SendNow.
type writer struct {
	peer *Peer

	mu         sync.Mutex  // held during a write; guards the fields below and is taken before Peer.mu
	bufs       net.Buffers // empty between writes; only its capacity is kept
	controlBuf []byte
	lastWrite  time.Time
}

const (
	// minInlineGap is how long a connection must have been idle for tryWrite to write. Frames that
	// are more frequent are left to writeLoop, which combines them.
	minInlineGap = 100 * time.Microsecond
	// maxRecordSize is the most that one TLS record holds, and that tryWrite encrypts and writes.
	maxRecordSize = 16 << 10
)

// tryWrite writes the unsent frames without blocking. It returns false if writeLoop must write some
// or all of them.
func (w *writer) tryWrite() bool {
	if w.peer.isHung() || !w.mu.TryLock() {
		return false
	}
	defer w.mu.Unlock()
	now := time.Now()
	if now.Sub(w.lastWrite) < minInlineGap {
		return false
	}
	p := w.peer
	p.mu.Lock()
	c := p.conn
	if c == nil || c.socket.nonblock == nil || c.session.unsentBytes() > maxRecordSize || c.socket.hasUnsent() {
		p.mu.Unlock()
		return false
	}
	bufs := w.gatherLocked(c, false)
	p.writerAwake = false // a later frame must wake writeLoop
	p.mu.Unlock()
	w.lastWrite = now
	c.seal(bufs)
	return c.socket.tryFlush()
}

// write writes one batch of frames, after what tryWrite has left. It returns false if there was nothing to write.
func (w *writer) write(ping bool) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	c, bufs := w.gather(ping)
	if c == nil {
		return false
	}
	w.lastWrite = time.Now()
	c.seal(bufs)
	if c.socket.flush() != nil {
		closeNow(c.Conn) // readLoop notices, and dialLoop reconnects
	}
	return true
}

// seal encrypts a batch into the socket's buffer, and clears bufs. It never blocks.
func (c *sessionConn) seal(bufs net.Buffers) {
	for _, b := range bufs {
		_, _ = c.records.Write(b) // Flush returns the error
	}
	clear(bufs)
	if c.records.Flush() != nil {
		closeNow(c.Conn)
	}
}

// gather returns the current connection and the next batch to write to it, or nil if there is nothing to write.
func (w *writer) gather(ping bool) (*sessionConn, net.Buffers) {
	p := w.peer
	p.mu.Lock()
	defer p.mu.Unlock()
	if c := p.conn; c != nil {
		if bufs := w.gatherLocked(c, ping); len(bufs) > 0 || c.socket.hasUnsent() {
			return c, bufs
		}
	}
	p.writerAwake = false
	return nil, nil
}

// gatherLocked takes the next batch for c. It is valid until the next call. Peer.mu must be held.
func (w *writer) gatherLocked(c *sessionConn, ping bool) net.Buffers {
	s := c.session
	bufs := w.bufs
	if b := w.controlFrames(c, ping); len(b) > 0 {
		bufs = append(bufs, b)
	}
	for id := laneUrgent; id < numLanes; id++ {
		l := &s.lanes[id]
		l.recycleReleased() // safe because no write is in progress
		bufs, _ = l.take(bufs, maxLaneWriteBytes)
		if id != laneSequenced {
			l.dropSent()
		}
	}
	w.bufs = bufs[:0]
	return bufs
}

// controlFrames returns what must precede the next batch: the preamble on a new connection, the
// next sequence number if the peer cannot infer it, and an acknowledgment if one is due or ping is
// set. Peer.mu must be held.
func (w *writer) controlFrames(c *sessionConn, ping bool) []byte {
	b, sequenced := w.controlBuf[:0], &c.session.lanes[laneSequenced]
	if !c.started {
		b = append(b, c.preamble...)
	}
	if !c.started || sequenced.skipped {
		b = appendControl(b, controlNextSeq, sequenced.rewind())
		c.started, ping = true, true
	}
	w.peer.lazyPending.Store(false)
	if received := c.session.received.Load(); received != c.ackSent || ping {
		b = appendControl(b, controlAck, received)
		c.ackSent = received
	}
	w.controlBuf = b
	return b
}
