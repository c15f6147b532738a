package mqtt

import (
	"runtime"
	"sync"
	"time"

	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/protocol/frontend"
	"github.com/leveretmq/leveret/protocol/mqtt/wire"
)

const (
	// readBufferBytes is the size of a read buffer. A larger packet gets memory of its own.
	readBufferBytes = 64 << 10
	// yieldBytes is how many bytes a reader handles before it yields to other goroutines. A reader whose socket always
	// has data never blocks, and the runtime would preempt it only after 10 ms.
	yieldBytes = 128 << 10
)

var readBuffers = sync.Pool{New: func() any { return new([readBufferBytes]byte) }}

// packet is a received packet. Its body is valid until the next flush.
type packet struct {
	wire.Header
	body   []byte
	shared *message.Body // holds the body of a large packet, and must be released; otherwise nil
}

// input is the read side of a connection. An idle connection has no buffer.
type input struct {
	buffer        *[readBufferBytes]byte
	start, end    int  // of the unhandled data in buffer
	sinceYield    int  // bytes
	heard         bool // the client has been active since the keepalive deadline was set
	interruptible bool // HandleWakeup may return errWork
	readsBody     bool // it may do so for deferred packets only

	pipelined [][]byte // the bodies that were deferred with the current packet; see deferFilters
}

// nextPacket returns the next packet. Before each read from the socket, it does the work that earlier packets left.
func (c *conn) nextPacket() (p packet, err error) {
	for in := &c.input; ; {
		if in.start < in.end {
			data := in.buffer[in.start:in.end]
			var complete bool
			if p.Header, complete, err = wire.ParseHeader(data); err == nil && complete {
				err = c.checkHeader(p.Header)
			}
			switch size := p.Size + p.Remaining; {
			case err != nil:
				return p, err
			case !complete:
			case size <= len(data):
				in.start += size
				p.body = data[p.Size:size:size]
				return p, nil
			case size > readBufferBytes:
				err = c.readLargePacket(&p)
				return p, err
			}
		}
		if c.running {
			if err := c.endRead(); err != nil {
				return p, err
			}
		}
		if err := c.fill(); err != nil && err != frontend.ErrIdle && err != errWork {
			return p, err
		}
	}
}

// takePipelined is takeBuffered for a handler, whose packet may have left the read buffer long ago.
func (c *conn) takePipelined(t wire.Type, accept func(body []byte) bool) {
	if c.deferred == nil {
		c.takeBuffered(t, accept)
	}
	for in := &c.input; len(in.pipelined) > 0 && accept(in.pipelined[0]); {
		in.pipelined = in.pipelined[1:]
	}
}

// takeBuffered offers accept the bodies of the complete packets of one type that are next in the read buffer. It
// leaves the first one that accept declines to nextPacket.
func (c *conn) takeBuffered(t wire.Type, accept func(body []byte) bool) {
	for in := &c.input; in.start < in.end; {
		data := in.buffer[in.start:in.end]
		h, complete, err := wire.ParseHeader(data)
		size := h.Size + h.Remaining
		if err != nil || !complete || h.Type != t || size > len(data) || c.checkHeader(h) != nil ||
			!accept(data[h.Size:size:size]) {
			return
		}
		in.start += size
	}
}

// checkHeader refuses a packet before its body is read.
func (c *conn) checkHeader(h wire.Header) error {
	limit := c.srv.opt.MaxConnectBytes
	if c.running {
		limit = c.maxPacketBytes()
	} else if h.Type != wire.TypeConnect {
		return wire.Errorf(wire.ProtocolError, "expected CONNECT, got %s; check that the client uses MQTT", h.Type)
	}
	if size := h.Size + h.Remaining; size > limit {
		return wire.Errorf(wire.PacketTooLarge, "%s has %d bytes; the limit is %d", h.Type, size, limit)
	}
	return wire.CheckFlags(h, c.client.version)
}

// maxPacketBytes is the limit for the packets of a client that has logged in.
func (c *conn) maxPacketBytes() int {
	if n := c.srv.opt.MaxPacketBytes; n > 0 {
		return min(n, wire.MaxRemaining)
	}
	return int(min(c.srv.opt.Broker.MaxMessageSize(), wire.MaxRemaining))
}

// fill reads more data into the buffer. No slice of the buffer may be in use.
func (c *conn) fill() error {
	if c.deferred.Ready() { // a stall may have used up the wake-up
		return errWork
	}
	in := &c.input
	c.renewKeepAlive()
	if in.interruptible = true; c.mayReplayParked() || c.maySendRetained() {
		c.in.Wake() // a stall has used up the wake-up
	}
	c.in.SetBetweenFrames(in.start == in.end)
	defer func() {
		in.interruptible = false
		c.in.SetBetweenFrames(false)
	}()
	if in.start == in.end {
		in.releaseBuffer()
		if err := c.in.Wait(); err != nil {
			return err
		}
		in.buffer = readBuffers.Get().(*[readBufferBytes]byte)
	}
	in.start, in.end = 0, copy(in.buffer[:], in.buffer[in.start:in.end])
	n, err := c.in.Read(in.buffer[in.end:])
	in.end, in.sinceYield, in.heard = in.end+n, in.sinceYield+n, n > 0
	return err
}

// renewKeepAlive starts the keepalive interval if the client has been active. The reader calls it when it begins to
// wait for the client, so that the time it has spent on other things does not count.
func (c *conn) renewKeepAlive() {
	if c.input.heard && c.running && c.client.keepAlive > 0 {
		c.deadline, c.input.heard = time.Now().Add(c.client.keepAlive*3/2), false
	}
}

func (in *input) releaseBuffer() {
	if in.buffer != nil {
		readBuffers.Put(in.buffer)
	}
	in.buffer, in.start, in.end = nil, 0, 0
}

// flush commits the publishes and then the acknowledgements. A client that forwards messages publishes the copy before
// it acknowledges the original, so a crash in between loses nothing.
func (c *conn) flush() {
	if c.inbound != nil {
		c.inbound.flush()
	}
	c.flushAcks()
	c.flushJournal()
}

// endRead does the work that the packets of one read have left, and applies backpressure.
func (c *conn) endRead() error {
	if err := c.replayParked(); err != nil {
		return err
	}
	if err := c.deferred.Run(); err != nil {
		return err
	}
	c.flush()
	if c.input.sinceYield >= yieldBytes {
		c.input.sinceYield = 0
		runtime.Gosched()
	}
	if err := c.sendRetained(); err != nil {
		return err
	}
	if c.flushJournal() > maxJournalBacklog {
		if err := c.awaitJournal(); err != nil {
			return err
		}
	}
	if err := c.base.AwaitOutput(); err != nil {
		return err
	}
	if c.inbound == nil || !c.inbound.published {
		return nil
	}
	return c.waitForCapacity()
}

// readLargePacket reads the body of p, whose header and first bytes are all that the read buffer holds. The body
// gets memory of its own.
func (c *conn) readLargePacket(p *packet) error {
	in, srv := &c.input, c.srv
	if c.flush(); c.deferred.Empty() || !c.deferred.HasRoom(p.Remaining) || c.acceptor.Alarm() != "" {
		if err := c.awaitTurn(p.Type); err != nil {
			return err
		}
	}
	if err := c.base.AwaitMemory(); err != nil {
		return err
	}
	c.base.CountPartial(p.Remaining)
	defer c.base.CountPartial(-p.Remaining)
	p.shared = srv.bodies.Get(p.Remaining)
	p.body = p.shared.Bytes()[:p.Remaining]
	have := copy(p.body, in.buffer[in.start+p.Size:in.end])
	for in.releaseBuffer(); have < len(p.body); {
		n, err := c.readBody(p.body[have:])
		if err != nil {
			p.shared.Release()
			return err
		}
		have += n
	}
	in.sinceYield += have
	return nil
}

// readBody reads a part of a large packet, or handles the earlier packets whose wait for a backend has ended.
func (c *conn) readBody(body []byte) (int, error) {
	if c.deferred.Ready() {
		defer c.flush()
		return 0, c.deferred.Run()
	}
	in := &c.input
	c.renewKeepAlive()
	in.readsBody = true
	n, err := c.in.Read(body)
	if in.readsBody, in.heard = false, n > 0; err == errWork {
		err = nil
	}
	return n, err
}

// awaitTurn stalls until a large packet could be handled at once, so that it does not wait in memory.
func (c *conn) awaitTurn(t wire.Type) error {
	if err := c.deferred.Drain(); err != nil {
		return err
	}
	if c.flush(); t != wire.TypePublish {
		return nil
	}
	if err := c.finishParked(); err != nil {
		return err
	}
	return c.stallDuringAlarm()
}
