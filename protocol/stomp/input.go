package stomp

import (
	"sync"

	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/protocol/frontend"
	"github.com/leveretmq/leveret/protocol/stomp/wire"
)

const (
	// bufferBytes is the size of the read buffer. A frame that does not fit is called large.
	bufferBytes = 128 << 10
	// initialLargeBytes is the first allocation for a large frame. The memory doubles as the frame arrives, so that
	// announcing a large body costs little.
	initialLargeBytes = 1 << 20
)

// readBuffer is the memory that a connection needs only while it has received a part of a frame.
type readBuffer struct {
	parser wire.Parser
	bytes  []byte
}

var readBuffers = sync.Pool{New: func() any { return &readBuffer{bytes: make([]byte, bufferBytes)} }}

// input is what a connection has read and not yet handled.
type input struct {
	buffer  *readBuffer // nil while there is none
	data    []byte      // points into large if that is set, and else into buffer; its capacity is the free space
	reading bool        // the reader is waiting for the client

	// A large frame has memory of its own, which becomes the message's body. It counts against the node's budget for
	// partial bodies. When the budget is exhausted, all readers but one wait.
	large *message.Body
}

// readFrames handles frames until the connection must close.
func (c *conn) readFrames() error {
	for {
		switch err := c.read(); err {
		case nil, errUnblocked:
		case frontend.ErrIdle:
			c.trimReceipts()
		default:
			return err
		}
		if err := c.resumeBacklog(); err != nil {
			return err
		}
		if err := c.deferred.Run(); err != nil {
			return err
		}
		if err := c.handleBuffered(); err != nil {
			return err
		}
		if err := c.endRead(); err != nil {
			return err
		}
	}
}

// handleBuffered handles the complete frames that have been read.
func (c *conn) handleBuffered() error {
	in := &c.input
	for len(in.data) > 0 {
		f, n, err := in.buffer.parser.Next(in.data, c.maxFrameBytes())
		in.data = in.data[n:]
		if f == nil {
			return err
		}
		c.cycle.bytes += n
		switch {
		case in.large == nil && c.deferred == nil:
			err = c.receive(f)
		case in.large == nil:
			err = c.receiveOrDefer(f)
		default:
			err = c.handle(f) // an alarm does not block it, because nothing else would free its memory
			in.data = append(in.buffer.bytes[:0], in.data...)
			c.setLarge(nil, 0)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (c *conn) maxFrameBytes() int {
	if c.session == nil && !c.connectsImplicitly() {
		return min(c.srv.opt.MaxFrameBytes, bufferBytes-1)
	}
	return c.srv.opt.MaxFrameBytes
}

// read reads from the socket once. The frames of earlier reads must have been flushed.
func (c *conn) read() (err error) {
	if c.canRunBacklog() || c.deferred.Ready() { // a stall may have used up the wake-up
		return errUnblocked
	}
	in := &c.input
	if in.large == nil && len(in.data) > 0 && cap(in.data) < bufferBytes {
		in.data = append(in.buffer.bytes[:0], in.data...)
	}
	if len(in.data) == 0 {
		c.releaseInput()
	} else if len(in.data) == cap(in.data) {
		if err := c.grow(); err != nil {
			return err
		}
	}
	in.reading = true
	c.in.SetBetweenFrames(len(in.data) == 0)
	err = c.fill()
	c.in.SetBetweenFrames(false)
	in.reading = false
	return err
}

func (c *conn) fill() error {
	in := &c.input
	if in.buffer == nil {
		if err := c.in.Wait(); err != nil {
			return err
		}
		in.buffer = readBuffers.Get().(*readBuffer)
		in.data = in.buffer.bytes[:0]
	}
	have, end := len(in.data), cap(in.data)
	if _, size := in.buffer.parser.Incomplete(); size == 0 {
		end = min(end, have+bufferBytes) // what follows a large frame must fit into the read buffer
	}
	n, err := c.in.Read(in.data[have:end])
	in.data = in.data[:have+n]
	return err
}

// releaseInput discards the data that has not been handled, and releases its memory.
func (c *conn) releaseInput() {
	in := &c.input
	if in.large != nil {
		c.setLarge(nil, 0)
	}
	if in.buffer != nil {
		in.buffer.parser.Reset()
		readBuffers.Put(in.buffer)
	}
	in.buffer, in.data = nil, nil
}

// grow provides more memory for a large frame.
func (c *conn) grow() error {
	in := &c.input
	if c.session == nil {
		if err := c.connectImplicitly(); err != nil {
			return err
		}
	}
	head, size := in.buffer.parser.Incomplete()
	if err := c.publisher.CheckSize(uint64(max(size-1, len(in.data)) - head)); err != nil {
		return err
	}
	if in.large == nil {
		if err := c.deferred.Drain(); err != nil {
			return err
		}
		if err := c.drainBacklog(); err != nil {
			return err
		}
	}
	if err := c.base.AwaitMemory(); err != nil {
		return err
	}
	capacity := min(2*len(in.data)-1, c.srv.opt.MaxFrameBytes) + 1 // one byte more shows that the frame is too large
	if size > 0 {
		capacity = min(max(capacity, initialLargeBytes), size)
	}
	large := c.srv.bodies.Get(capacity)
	in.data = append(large.Bytes()[:0:capacity], in.data...)
	c.setLarge(large, capacity)
	return nil
}

// setLarge replaces the memory of the large frame. nil means that there is no such frame any more.
func (c *conn) setLarge(large *message.Body, size int) {
	c.input.large.Release()
	c.input.large = large
	c.base.CountPartial(size - c.base.PartialBytes())
}
