package streamproto

import (
	"encoding/binary"
	"errors"
	"fmt"
	"runtime"
	"sync"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/protocol/frontend"
	"github.com/leveretmq/leveret/protocol/streamproto/wire"
)

// A connection has a read buffer only while it is busy or in the middle of a frame. The buffer grows
// as data arrives, never on the strength of a frame's declared size. Every buffer but the smallest
// counts in the node's budget for partly received messages.

const (
	// maxHandshakeFrame is the frame size that is accepted even before the connection is open.
	maxHandshakeFrame = 8 << 10
	// defaultFrameMax is the frame size that RabbitMQ proposes. It is accepted whatever the settings.
	defaultFrameMax = 1 << 20
	// busyBufferSize is the size of the read buffer of a connection that sends continuously.
	busyBufferSize = 256 << 10
	// frameSlack is how much a frame may exceed max_message_size, for its other fields.
	frameSlack = 1 << 10
	// pollInterval is how often a reader checks for disk space.
	pollInterval = 250 * time.Millisecond
	// yieldBytes is how much a reader handles before it yields to other goroutines. A reader whose
	// socket always has data never blocks, and the runtime would preempt it only after 10 ms.
	yieldBytes = 256 << 10
	// A read and an append cost as much for one message as for a hundred. So after reading less than
	// smallReadBytes, a reader pauses for collectPause if the client is not waiting for each confirm,
	// that is, if at least pipelinedBytes are unconfirmed.
	smallReadBytes = 4 << 10
	pipelinedBytes = 32 << 10
	collectPause   = 500 * time.Microsecond
)

// bufferSizes are the sizes of the pooled read buffers. The last is used only for a frame that needs it.
var bufferSizes = [...]int{4 + maxHandshakeFrame, 64 << 10, busyBufferSize, defaultFrameMax + frameSlack}

// bufferPools holds a pool of *[]byte for each of bufferSizes.
var bufferPools [len(bufferSizes)]sync.Pool

// frame is a received frame. fields is valid until the next frame is read.
type frame struct {
	key     wire.Key
	version uint16
	fields  []byte
}

// frameReader is the read buffer of a connection.
type frameReader struct {
	base       *frontend.Conn
	budget     *broker.Budget
	buf        []byte
	pooled     *[]byte // holds buf, if buf came from a pool
	start, end int     // buf[start:end] has been read and not handled
	class      int     // the index in bufferSizes of the next buffer, which follows the size of the reads
	unyielded  int     // bytes read since the last runtime.Gosched
	lastRead   int     // bytes of the last read
	inflated   uint    // bytes decompressed since the reader last made time for HandleWakeup
	published  bool    // the frames of the last read included a Publish
	reading    bool    // the reader waits for the client, and errDeferredReady may interrupt it
}

// resize moves the unhandled data to a buffer of at least size bytes. Size 0 releases the buffer.
func (r *frameReader) resize(size int) {
	var buf []byte
	var pooled *[]byte
	if class := sizeClass(size); class < 0 {
		buf = make([]byte, size)
	} else if size > 0 {
		if pooled, _ = bufferPools[class].Get().(*[]byte); pooled == nil {
			pooled = new(make([]byte, bufferSizes[class]))
		}
		buf = *pooled
	}
	r.start, r.end = 0, copy(buf, r.buf[r.start:r.end])
	if change := countedSize(buf) - countedSize(r.buf); change != 0 {
		r.base.CountPartial(change)
	}
	if r.pooled != nil {
		bufferPools[sizeClass(len(r.buf))].Put(r.pooled)
	}
	r.buf, r.pooled = buf, pooled
}

// sizeClass returns the index of the smallest pooled buffer with size bytes, or -1.
func sizeClass(size int) int {
	for class, have := range bufferSizes {
		if have >= size {
			return class
		}
	}
	return -1
}

// countedSize returns how much of buf counts in the memory budget.
func countedSize(buf []byte) int {
	if len(buf) <= bufferSizes[0] {
		return 0
	}
	return len(buf)
}

// readFrame returns the next frame.
func (c *conn) readFrame() (frame, error) {
	r := &c.frames
	for {
		data, need := r.buf[r.start:r.end], wire.HeaderSize
		if len(data) >= 4 {
			size := binary.BigEndian.Uint32(data)
			if size < 4 || size > maxHandshakeFrame {
				if err := c.checkFrameSize(size); err != nil {
					return frame{}, err
				}
			}
			need = 4 + int(size)
		}
		if len(data) >= need {
			r.start += need
			return frame{keyOf(data), binary.BigEndian.Uint16(data[6:]), data[wire.HeaderSize:need]}, nil
		}
		if err := c.fill(need); err != nil {
			return frame{}, err
		}
	}
}

// keyOf returns the key of the frame at the start of data.
func keyOf(data []byte) wire.Key { return wire.Key(binary.BigEndian.Uint16(data[4:])) }

// checkFrameSize refuses an impossible or excessive size. Like RabbitMQ 4.2, it accepts frames above
// the negotiated maximum, which not all clients observe.
func (c *conn) checkFrameSize(size uint32) error {
	limit := uint64(max(maxHandshakeFrame, c.srv.opt.InitialFrameMax))
	if c.session != nil {
		limit = max(uint64(c.srv.maxMessageSize()+frameSlack), uint64(c.srv.opt.FrameMax), defaultFrameMax)
	}
	switch {
	case size < 4:
		return &violation{wire.UnknownFrame, fmt.Sprintf("unknown frame: %d bytes cannot hold a command", size)}
	case uint64(size) > limit:
		return &violation{wire.FrameTooLarge, fmt.Sprintf("frame too large: %d bytes, and the limit is %d", size, limit)}
	}
	return nil
}

// fill completes the work of the previous read, and reads more of a frame that has need bytes.
func (c *conn) fill(need int) error {
	if err := c.endRead(); err != nil {
		return err
	}
	r := &c.frames
	if err := c.prepareBuffer(need); err != nil {
		return err
	}
	space := r.buf[r.end:]
	if len(r.buf) > busyBufferSize || c.base.IsExempt() { // such a buffer is released after this frame
		space = space[:min(len(space), need-(r.end-r.start))]
	}
	if c.deferred.Ready() { // a stall may have used up the wake-up
		return errDeferredReady
	}
	c.in.SetBetweenFrames(r.start == r.end)
	r.reading = true
	n, err := c.in.Read(space)
	r.reading = false
	c.in.SetBetweenFrames(false)
	r.end, r.lastRead, r.unyielded = r.end+n, n, r.unyielded+n
	switch {
	case errors.Is(err, frontend.ErrIdle):
		r.class, err = 0, nil
	case r.end == len(r.buf):
		r.class = min(r.class+1, sizeClass(busyBufferSize))
	case r.class > 0 && n < bufferSizes[r.class-1]/4:
		r.class--
	}
	return err
}

// endRead runs after the last complete frame of a read. It passes the publishes to the leaders and
// applies backpressure.
func (c *conn) endRead() error {
	r := &c.frames
	c.appendStaged()
	if r.start == r.end {
		c.frames.resize(0)
	}
	if r.unyielded >= yieldBytes {
		r.unyielded = 0
		runtime.Gosched()
	}
	if r.published {
		r.published = false
		if err := c.awaitStorage(); err != nil {
			return err
		}
		// A read that has filled its buffer leaves a partial frame, and more data is waiting.
		if r.buf == nil && r.lastRead < smallReadBytes && c.unconfirmed.Load() >= pipelinedBytes {
			c.out.Flush()
			time.Sleep(collectPause)
			r.class = max(r.class, 1)
		}
	}
	return c.base.AwaitOutput()
}

// awaitStorage stalls while too many of the connection's messages are unconfirmed, and while the disk
// has fallen behind.
func (c *conn) awaitStorage() error {
	budget := &c.srv.opt.Broker.Budgets.Unconfirmed
	if err := c.base.Stall(c.confirmed, func() bool {
		return c.unconfirmed.Load() >= int64(budget.PerClient(maxUnconfirmedBytes))
	}); err != nil {
		return err
	}
	return c.base.AwaitDisk()
}

// awaitAlarm stalls while an alarm blocks publishers.
func (c *conn) awaitAlarm() error {
	if c.srv.Alarm() == "" {
		return nil
	}
	c.appendStaged()
	return c.base.AwaitAlarm(&c.blocked)
}

// prepareBuffer makes space for more of a frame that has need bytes.
func (c *conn) prepareBuffer(need int) error {
	r := &c.frames
	if r.buf == nil {
		if c.deferred.Ready() {
			return errDeferredReady
		}
		r.reading = true
		err := c.in.Wait()
		if r.reading = false; err != nil {
			return err
		}
	}
	if c.session == nil || r.budget.Exhausted() {
		r.class = 0
	}
	switch have := r.end - r.start; {
	case len(r.buf) < bufferSizes[r.class]:
		r.resize(bufferSizes[r.class])
	case have == len(r.buf):
		return c.growBuffer(need)
	case r.start > 0:
		r.start, r.end = 0, copy(r.buf, r.buf[r.start:r.end])
	}
	return nil
}

// growBuffer enlarges a buffer that is full with the start of a frame of need bytes.
func (c *conn) growBuffer(need int) error {
	r := &c.frames
	// An alarm blocks a large publish before it takes memory, but not later, because only its
	// completion can free that memory.
	if keyOf(r.buf) == wire.Publish && len(r.buf) <= busyBufferSize && !c.base.IsExempt() && c.session != nil {
		if err := c.awaitAlarm(); err != nil {
			return err
		}
	}
	err := c.base.AwaitMemory()
	if err == nil {
		r.resize(min(need, 4*len(r.buf)))
	}
	return err
}
