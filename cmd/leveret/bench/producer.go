package bench

import (
	"context"
	"encoding/binary"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/leveretmq/leveret/amqp/wire"
)

// A producer publishes on one connection.
//
// With confirms and without a rate limit, one goroutine does everything: before read waits for
// confirms, it fills the window with publishes. Otherwise a second goroutine runs publish. The
// fields nextBatch, seqs, limit, sent and assignment are owned by the goroutine that publishes.
type producer struct {
	conn *conn
	// nextBatch encodes publishes; see template.nextBatch.
	nextBatch func(n int, now int64) (data []byte, count int)
	batch     int      // the most publishes in one write, without confirms
	seqs      []uint64 // the number of messages published in each stream; nextBatch updates it
	limit     limiter
	window    *window // nil without confirms
	assignment
	sent uint64
	wake chan struct{} // signalled after a confirm, to wake publish

	published, returned, nacked, frames atomic.Uint64

	mu      sync.Mutex // held by read except while it waits for the socket
	latency histogram  // guarded by mu
	now     int64      // time of the last socket read; owned by read
}

// An assignment is the work of a producer.
type assignment struct {
	stop     context.Context // publish until this is done
	messages uint64          // or until this many are published, if not 0
	onDone   func()          // called once after the last publish, before its confirm
}

// producerBuffer is the size of the read buffer in bytes.
const producerBuffer = 32 << 10

// newProducer connects the i-th producer. It publishes nothing yet.
func newProducer(ctx context.Context, o *options, p *plan, i int) (*producer, error) {
	c, err := dial(ctx, o.Broker, producerBuffer)
	if err != nil {
		return nil, err
	}
	pr := &producer{conn: c, limit: limiter{rate: o.Load.Rate}, wake: make(chan struct{}, 1)}
	if c.isStream {
		err = pr.declarePublishers(o, p, i)
	} else {
		err = pr.open(&o.Load, p, i, o.Load.Producers)
	}
	if err != nil {
		c.net.Close()
		return nil, err
	}
	return pr, nil
}

func (p *producer) open(l *loadOptions, pl *plan, i, n int) error {
	t, err := newTemplate(l, pl, i, pl.producerKeys(i, n), p.conn.frameMax)
	if err != nil {
		return err
	}
	p.nextBatch, p.batch, p.seqs = t.nextBatch, t.batch, t.seqs
	if err := p.conn.openChannel(); err != nil {
		return err
	}
	if l.Confirm > 0 {
		p.window = newWindow(l.Confirm)
		if _, err := call[*wire.ConfirmSelectOk](p.conn, 1, &wire.ConfirmSelect{}); err != nil {
			return err
		}
	}
	p.conn.scan.before, p.conn.scan.after = p.beforeRead, p.afterRead
	return nil
}

// publishesInline reports whether the reading goroutine also publishes. The stream protocol
// confirms each message separately, so a large window's confirms must be read during a write.
func (p *producer) publishesInline() bool {
	return p.window != nil && p.limit.rate == 0 && !p.conn.isStream
}

// beforeRead unlocks mu and, if the producer publishes inline, fills the window. The scanner calls
// it before each socket read.
func (p *producer) beforeRead() error {
	p.mu.Unlock()
	if p.onDone == nil || !p.publishesInline() {
		return nil
	}
	err := p.fillWindow()
	if err != nil {
		p.mu.Lock() // afterRead will not run, but read still unlocks mu
	}
	return err
}

// afterRead records the time and locks mu again. The scanner calls it after each socket read.
func (p *producer) afterRead() error {
	p.now = time.Now().UnixNano()
	p.mu.Lock()
	return nil
}

// fillWindow publishes until the window is full or the assignment is complete.
func (p *producer) fillWindow() error {
	for p.hasMore() {
		n := p.window.available()
		if n == 0 {
			return nil
		}
		if err := p.writeBatch(n); err != nil {
			return err
		}
	}
	p.onDone()
	p.onDone = nil
	return nil
}

// hasMore reports whether there are messages left to publish.
func (p *producer) hasMore() bool {
	return p.stop.Err() == nil && (p.messages == 0 || p.sent < p.messages)
}

// writeBatch publishes at most n messages with one write.
func (p *producer) writeBatch(n int) error {
	if p.messages > 0 {
		n = int(min(uint64(n), p.messages-p.sent))
	}
	now := time.Now().UnixNano()
	data, n := p.nextBatch(n, now)
	if p.window != nil {
		p.window.sent(n, now)
	}
	p.sent += uint64(n)
	p.published.Store(p.sent)
	return p.conn.write(data)
}

// publish carries out the assignment of a producer that does not publish inline.
func (p *producer) publish() error {
	defer p.onDone()
	for p.hasMore() {
		n, err := p.waitForWindow(p.stop)
		if err == nil {
			n, err = p.limit.take(p.stop, n)
		}
		if err != nil {
			return nil // stop is done
		}
		if err := p.writeBatch(n); err != nil {
			return err
		}
	}
	return nil
}

// waitForWindow waits until the window is not full, and returns how many messages may be published.
func (p *producer) waitForWindow(stop context.Context) (int, error) {
	if p.window == nil {
		return p.batch, nil
	}
	for {
		if n := p.window.available(); n > 0 {
			return n, nil
		}
		select {
		case <-p.wake:
		case <-stop.Done():
			return 0, stop.Err()
		}
	}
}

// read receives confirms and returned messages until the connection is closed. It returns nil if
// startClose closed it.
func (p *producer) read() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.conn.isStream {
		return p.readStreamConfirms()
	}
	for {
		f, err := p.conn.receive()
		if err == nil && f.kind == wire.FrameMethod {
			err = p.handleMethod(f.data)
		}
		if errors.Is(err, errClosed) {
			return nil
		}
		if err != nil {
			return err
		}
	}
}

func (p *producer) handleMethod(payload []byte) error {
	switch methodID(payload) {
	case idAck, idNack:
		return p.handleConfirm(payload)
	case idReturn:
		p.returned.Add(1)
	}
	return nil
}

// handleConfirm handles basic.ack and basic.nack. Both start with the delivery tag and the multiple
// flag.
func (p *producer) handleConfirm(payload []byte) error {
	if p.window == nil || len(payload) < 13 {
		return errors.New("the broker sent an unexpected or truncated confirm")
	}
	n, err := p.window.settle(binary.BigEndian.Uint64(payload[4:]), payload[12]&1 != 0, p.now, &p.latency)
	if err != nil {
		return err
	}
	p.frames.Add(1)
	if methodID(payload) == idNack {
		p.nacked.Add(n)
	}
	p.wakePublisher()
	return nil
}

func (p *producer) wakePublisher() {
	select {
	case p.wake <- struct{}{}:
	default:
	}
}

// confirmed returns the number of publishes that were acked or nacked.
func (p *producer) confirmed() uint64 {
	if p.window == nil {
		return 0
	}
	return p.window.settled.Load()
}
