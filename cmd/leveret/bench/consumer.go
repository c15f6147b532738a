package bench

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/leveretmq/leveret/amqp/wire"
	"github.com/leveretmq/leveret/internal/message"
	sp "github.com/leveretmq/leveret/protocol/streamproto/wire"
)

// A consumer receives from one or more queues on one connection. Its fields are owned by the
// goroutine that runs read, except those that are atomic or guarded by mu.
type consumer struct {
	conn      *conn
	load      *loadOptions
	queues    []int // indexes in the plan; the consumer tag is the index in this list
	verifier  *verifier
	drainOnly bool // the run consumes an existing backlog, whichever run published it
	delivery

	acks            []byte // frames to write before the next socket read
	acked           uint64 // deliveries up to this tag need no further ack
	pending         uint64 // deliveries not yet added to delivered
	pendingExpected uint64 // deliveries not yet added to expected
	pendingCancels  int    // queues whose basic.cancel-ok is outstanding
	now             int64  // Unix nanoseconds of the last socket read

	delivered atomic.Uint64
	expected  atomic.Uint64 // the deliveries that the run waits for

	heartbeats <-chan time.Time // ticks when a heartbeat is due during simulateWork
	cancelled  chan struct{}    // closed by cancel

	mu      sync.Mutex // held by read, except during socket reads and simulateWork
	latency histogram  // guarded by mu
}

// A delivery is the state of the delivery that is being received, or of the last one.
type delivery struct {
	tag         uint64
	queue       int // index in consumer.queues
	redelivered bool
	remaining   uint64 // body bytes still to be received
	atBodyStart bool   // the next body frame is the first, and may carry a stamp
	isExpected  bool   // the run waits for this delivery
}

// Read buffer sizes in bytes. Large bodies need a large buffer to save system calls. For small
// bodies it would only evict useful data from the CPU cache.
const (
	consumerBuffer      = 128 << 10
	consumerBufferLarge = 1 << 20
	largeBody           = 16 << 10 // the smallest body that gets the large buffer
)

// newConsumer connects the i-th consumer. It receives nothing until consume is
// called.
func newConsumer(ctx context.Context, o *options, p *plan, i int) (*consumer, error) {
	size := consumerBuffer
	if o.Load.Size >= largeBody || o.Broker.usesStreamProtocol() {
		size = consumerBufferLarge
	}
	c, err := dial(ctx, o.Broker, size)
	if err != nil {
		return nil, err
	}
	co := &consumer{conn: c, load: &o.Load, queues: share(i, o.Load.Consumers, len(p.queues)),
		drainOnly: o.Length.Drain && !o.Length.Fill, cancelled: make(chan struct{})}
	co.verifier = newVerifier(p.run, len(co.queues))
	if co.drainOnly {
		co.verifier.run = 0
	}
	if o.Load.ConsumerLatency > 0 && c.heartbeat > 0 {
		co.heartbeats = time.Tick(c.heartbeat / 2)
	}
	switch {
	case !c.isStream:
		err = co.open()
	case o.Length.Drain:
		err = co.subscribe(p, sp.OffsetFirst)
	default:
		err = co.subscribe(p, sp.OffsetNext)
	}
	if err != nil {
		c.net.Close()
		return nil, err
	}
	return co, nil
}

func (c *consumer) open() error {
	if err := c.conn.openChannel(); err != nil {
		return err
	}
	if c.load.Prefetch > 0 {
		if _, err := call[*wire.BasicQosOk](c.conn, 1,
			&wire.BasicQos{PrefetchCount: uint16(c.load.Prefetch)}); err != nil {
			return err
		}
	}
	c.conn.scan.before, c.conn.scan.after = c.beforeRead, c.afterRead
	return nil
}

// consume starts the deliveries. read must be running.
func (c *consumer) consume(p *plan) error {
	if c.conn.isStream {
		return c.grantInitialCredit()
	}
	for i, q := range c.queues {
		m := &wire.BasicConsume{Queue: p.queues[q], ConsumerTag: strconv.Itoa(i), NoAck: c.load.AutoAck,
			NoWait: true, Arguments: p.consumerArgs}
		if err := c.conn.send(1, m); err != nil {
			return err
		}
	}
	return nil
}

// cancel stops the deliveries. read then closes the connection and returns within grace.
func (c *consumer) cancel(grace time.Duration) error {
	close(c.cancelled)
	if c.conn.isStream {
		return c.conn.startClose(grace)
	}
	_ = c.conn.net.SetReadDeadline(time.Now().Add(grace)) // read reports a timeout
	for i := range c.queues {
		if err := c.conn.send(1, &wire.BasicCancel{ConsumerTag: strconv.Itoa(i)}); err != nil {
			return err
		}
	}
	return nil
}

// beforeRead unlocks mu and flushes acks. The scanner calls it before each socket read.
func (c *consumer) beforeRead() error {
	c.mu.Unlock()
	return c.flush()
}

// flush updates the atomic counters and writes the pending acks.
func (c *consumer) flush() error {
	if c.pending > 0 {
		c.delivered.Add(c.pending)
		c.expected.Add(c.pendingExpected)
		c.pending, c.pendingExpected = 0, 0
	}
	if len(c.acks) == 0 {
		return nil
	}
	err := c.conn.write(c.acks)
	c.acks = c.acks[:0]
	return err
}

// afterRead records the time and locks mu again. The scanner calls it after each socket read.
func (c *consumer) afterRead() error {
	c.now = time.Now().UnixNano()
	c.mu.Lock()
	return nil
}

// read receives deliveries until the connection is closed. It returns nil if cancel closed it.
func (c *consumer) read() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.conn.isStream {
		return c.readChunks()
	}
	c.pendingCancels = len(c.queues)
	for {
		err := c.readFastPath()
		var f frame
		if err == nil {
			f, err = c.conn.scan.next()
		}
		if err == nil {
			err = c.handleFrame(f)
		}
		if errors.Is(err, errClosed) {
			return nil
		}
		if err != nil {
			return err
		}
	}
}

// handleFrame handles one frame.
func (c *consumer) handleFrame(f frame) error {
	switch f.kind {
	case wire.FrameMethod:
		if methodID(f.data) == idDeliver {
			return c.handleDeliver(f.data)
		}
		return c.handleMethod(f)
	case wire.FrameHeader:
		return c.handleHeader(f.data)
	case wire.FrameBody:
		return c.handleBody(f)
	}
	_, err := c.conn.handleControlFrame(f)
	return err
}

// handleDeliver reads the first three arguments of basic.deliver: the consumer tag, the delivery
// tag and the redelivered flag.
func (c *consumer) handleDeliver(payload []byte) error {
	args := payload[4:]
	if len(args) == 0 || len(args) < int(args[0])+10 {
		return errors.New("the broker sent a truncated basic.deliver")
	}
	n := 1 + int(args[0])
	c.queue = 0
	for _, digit := range args[1:n] {
		c.queue = c.queue*10 + int(digit-'0')
	}
	tag := binary.BigEndian.Uint64(args[n:])
	if tag != c.tag+1 {
		return fmt.Errorf("the broker sent delivery tag %d after %d", tag, c.tag)
	}
	c.tag, c.redelivered = tag, args[n+8]&1 != 0
	return nil
}

func (c *consumer) handleHeader(payload []byte) error {
	if len(payload) < 14 {
		return errors.New("the broker sent a truncated content header")
	}
	c.remaining = binary.BigEndian.Uint64(payload[4:])
	c.atBodyStart = c.remaining == uint64(c.load.Size) || c.drainOnly && c.remaining >= stampSize
	if !c.atBodyStart {
		c.verifier.Foreign++
	}
	c.isExpected = c.atBodyStart || c.drainOnly
	if c.remaining == 0 {
		return c.complete()
	}
	return nil
}

func (c *consumer) handleBody(f frame) error {
	if uint64(f.size) > c.remaining {
		return fmt.Errorf("the broker sent %d more body bytes than the content header announced",
			uint64(f.size)-c.remaining)
	}
	if c.atBodyStart && len(f.data) >= stampSize {
		c.observe(f.data)
	}
	c.atBodyStart = false
	if c.remaining -= uint64(f.size); c.remaining == 0 {
		return c.complete()
	}
	return nil
}

// observe reads the stamp at the start of a body.
func (c *consumer) observe(body []byte) {
	s := readStamp(body)
	c.isExpected = c.verifier.observe(c.queue, s, c.redelivered) || c.drainOnly
	if c.isExpected {
		c.latency.record(c.now-s.time, 1)
	}
}

// complete counts a fully received delivery and, if an ack is due, appends one.
func (c *consumer) complete() error {
	c.pending++
	if c.isExpected {
		c.pendingExpected++
	}
	if c.load.ConsumerLatency > 0 {
		if err := c.simulateWork(); err != nil {
			return err
		}
	}
	if c.load.AutoAck || c.load.HoldFirst && c.tag == 1 {
		c.acked = c.tag
	} else if c.tag-c.acked >= uint64(c.load.MultiAck) {
		c.acks = wire.AppendAck(c.acks, 1, c.tag, c.load.MultiAck > 1)
		c.acked = c.tag
	}
	if c.load.ConsumerLatency > 0 {
		return c.flush() // the next socket read may be a long time off
	}
	return nil
}

// simulateWork waits for --consumer-latency, or until the consumer is cancelled. The broker's
// heartbeats are not answered during that time, so it sends heartbeats on a timer.
func (c *consumer) simulateWork() error {
	c.mu.Unlock()
	defer c.mu.Lock()
	done := time.After(c.load.ConsumerLatency)
	for {
		select {
		case <-done:
			return nil
		case <-c.cancelled:
			return nil
		case <-c.heartbeats:
			if err := c.conn.write(wire.AppendHeartbeat(nil)); err != nil {
				return err
			}
		}
	}
}

// handleMethod handles a method other than basic.deliver.
func (c *consumer) handleMethod(f frame) error {
	switch methodID(f.data) {
	case idCancel:
		return fmt.Errorf("the broker cancelled a consumer of %d queues (queue deleted?)", len(c.queues))
	case idCancelOk:
		if c.pendingCancels--; c.pendingCancels == 0 {
			return c.closeChannel()
		}
		return nil
	}
	_, err := c.conn.handleControlFrame(f)
	return err
}

// closeChannel acknowledges the deliveries that --multi-ack has left over, and closes the channel.
func (c *consumer) closeChannel() error {
	if c.tag > c.acked {
		c.acks = wire.AppendAck(c.acks, 1, c.tag, c.load.MultiAck > 1)
		c.acked = c.tag
	}
	c.acks = wire.AppendMethod(c.acks, 1,
		&wire.ChannelClose{ReplyCode: uint16(message.ReplySuccess), ReplyText: "done"})
	return nil
}

// readFastPath handles the deliveries that are complete in the scanner's buffer and have bodies of
// the expected size. Under load that is nearly all of them. It locates a delivery's three frames by
// their lengths, which takes half the time of scanning them one by one. It stops at anything else
// and leaves that to handleFrame.
func (c *consumer) readFastPath() error {
	s := c.conn.scan
	if s.skip > 0 || c.remaining > 0 || c.load.Size < stampSize {
		return nil
	}
	for {
		d := s.buf[s.r:s.w]
		header, body, end := c.layout(d)
		if end == 0 {
			return nil
		}
		if err := c.handleDeliver(d[frameHeaderBytes : header-1]); err != nil {
			return err
		}
		c.observe(d[body+frameHeaderBytes:])
		s.r += end
		if err := c.complete(); err != nil {
			return err
		}
	}
}

// minContentHeaderBytes is the length of the shortest content header: class, weight, body size and
// property flags.
const minContentHeaderBytes = 14

// layout returns the offsets in d of the header frame, the body frame and the end of the delivery.
// end is 0 if d does not start with a complete delivery.
func (c *consumer) layout(d []byte) (header, body, end int) {
	if len(d) < frameHeaderBytes+4 || d[0] != wire.FrameMethod ||
		binary.BigEndian.Uint32(d[frameHeaderBytes:]) != idDeliver {
		return 0, 0, 0
	}
	size := c.load.Size
	header = int(binary.BigEndian.Uint32(d[3:])) + wire.FrameOverhead
	if len(d) < header+frameHeaderBytes+minContentHeaderBytes || d[header] != wire.FrameHeader ||
		binary.BigEndian.Uint64(d[header+frameHeaderBytes+4:]) != uint64(size) {
		return 0, 0, 0
	}
	body = header + int(binary.BigEndian.Uint32(d[header+3:])) + wire.FrameOverhead
	end = body + size + wire.FrameOverhead
	if len(d) < end || d[body] != wire.FrameBody || int(binary.BigEndian.Uint32(d[body+3:])) != size ||
		d[header-1] != wire.FrameEnd || d[body-1] != wire.FrameEnd || d[end-1] != wire.FrameEnd {
		return 0, 0, 0
	}
	return header, body, end
}
