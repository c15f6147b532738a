package link

import (
	"errors"
	"sync"
	"unsafe"

	"github.com/leveretmq/leveret/amqp/client"
	"github.com/leveretmq/leveret/broker"
)

// maxBufferBytes limits the messages that a link has received but not acknowledged. A larger message is accepted when
// the link holds no other.
const maxBufferBytes = 16 << 20

// tightBufferBytes replaces maxBufferBytes while the links of the node have exhausted their budget. A link therefore
// waits only for its own destination, never for another link.
const tightBufferBytes = 256 << 10

// Small messages are copied into shared chunks, so that they need no allocation of their own.
const (
	minChunkBytes  = 1 << 10
	maxChunkBytes  = 64 << 10
	maxPackedBytes = 4 << 10
)

// item is a message on its way through a link.
type item struct {
	route, props, body []byte
	native             []byte  // see queue.Content.Native; a remote AMQP 0-9-1 destination does not get it
	keptRoute          []byte  // what a local destination stores instead of route; usually nil
	hidden             *string // see queue.Content.Hidden; only local endpoints use it
	tag                uint64  // the source's delivery tag
	size               int     // what the item counts towards maxBufferBytes
	invalid            error   // why the message cannot be published; usually nil
	received           []byte  // props before the link has edited them
	nextOffset         int64   // 1 plus the stream offset that an AMQP 1.0 source has sent, or 0
	detached           bool    // its slices are in no shared chunk
	redelivered        bool
	nearLimit          bool // see limitGuard
	state              itemState
	sum                contentSum // see window.markReturned; 0 until that needs it
}

const itemOverhead = int(unsafe.Sizeof(item{}))

// outcome is a confirm, or a return if returned is not nil.
type outcome struct {
	tag           uint64
	multiple, ack bool
	returned      *returnedMessage

	// Only an AMQP 1.0 destination sets the following fields.
	first      uint64 // the outcome covers the tags from first to tag
	unroutable bool   // an exchange has no route for them; with ack, they are dropped on purpose
	failure    error  // why ack is false
}

var errConsumerCancelled = errors.New("the broker cancelled the consumer, probably because the queue was deleted")

// mailbox holds what the broker at one endpoint has sent, until the pump takes it. It implements client.Handler.
type mailbox struct {
	wake   signal         // the pump's
	budget *broker.Budget // counts bytes until the mailbox is closed

	mu    sync.Mutex // guards the following fields; taken after a queue's mutex
	space sync.Cond  // signalled when full becomes false
	mail
	bytes int  // size of the items that were delivered and not released, including those that the pump has taken
	full  bool // a delivery is waiting for space
	// held is the number of those items. fitted is its lowest value at which the mailbox was full, or 0.
	held, fitted int
	outcomeBytes int // memory of outcomes
	closed       bool
	chunk        []byte
	// onBlocked is called by Blocked, because the pump may be stuck in a write then. It is nil for a source.
	onBlocked func(reason string)
}

// mail is the contents of a mailbox.
type mail struct {
	items    []item
	outcomes []outcome
	ended    bool   // the consumer has been cancelled, and its last item has arrived
	blocked  string // why the broker blocks publishers
	err      error  // why the endpoint has failed
}

// signal wakes one goroutine.
type signal chan struct{}

func newSignal() signal { return make(signal, 1) }

func (s signal) notify() {
	select {
	case s <- struct{}{}:
	default:
	}
}

func newMailbox(wake signal, budget *broker.Budget) *mailbox {
	m := &mailbox{wake: wake, budget: budget}
	m.space.L = &m.mu
	return m
}

// update changes the mailbox and wakes the pump.
func (m *mailbox) update(change func()) {
	m.mu.Lock()
	change()
	m.mu.Unlock()
	m.wake.notify()
}

// take appends the new items and outcomes to those of to, and copies the other fields.
func (m *mailbox) take(to *mail) {
	m.mu.Lock()
	defer m.mu.Unlock()
	to.items, to.outcomes = append(to.items, m.items...), append(to.outcomes, m.outcomes...)
	to.ended, to.blocked, to.err = m.ended, m.blocked, m.err
	clear(m.items)
	m.items, m.outcomes, m.outcomeBytes = m.items[:0], m.outcomes[:0], 0
}

// admitLocked reports whether a message of size bytes fits. If not, it marks the mailbox as full.
func (m *mailbox) admitLocked(size int) bool {
	after := m.bytes + size + itemOverhead
	m.full = m.bytes > 0 && (after > maxBufferBytes || after > tightBufferBytes && m.budget.Exhausted())
	if m.full && (m.fitted == 0 || m.held < m.fitted) {
		m.fitted = m.held
	}
	return !m.full
}

func (m *mailbox) growLocked(items, bytes int) {
	if !m.closed {
		m.budget.Resize(m.bytes, m.bytes+bytes)
	}
	m.held, m.bytes = m.held+items, m.bytes+bytes
}

// release frees the space of acknowledged items, and reports whether a waiting delivery should be offered again.
func (m *mailbox) release(items, bytes int) (resume bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.growLocked(-items, -bytes)
	if resume = m.full && m.bytes <= maxBufferBytes/2; resume {
		m.full = false
		m.space.Signal()
	}
	return resume
}

// usage reports whether a delivery is waiting for space, and the value of fitted.
func (m *mailbox) usage() (full bool, fitted int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.full, m.fitted
}

// addLocked stores a copy of a delivery, with its envelope and hidden data, which may be nil.
func (m *mailbox) addLocked(d *client.Delivery, native []byte, hidden *string) {
	it := item{route: m.copyLocked(d.Route), props: m.copyLocked(d.Props), body: d.Body, tag: d.Tag,
		size: len(d.Route) + len(d.Props) + len(native) + len(d.Body) + itemOverhead, redelivered: d.Redelivered}
	if it.received = it.props; len(native) > 0 {
		it.native = m.copyLocked(native)
	}
	if it.hidden = hidden; hidden != nil {
		it.size += len(*hidden)
	}
	if !d.OwnsBody {
		it.body = m.copyLocked(d.Body)
	}
	m.items = append(m.items, it)
	m.growLocked(1, it.size)
}

func (m *mailbox) copyLocked(b []byte) []byte {
	if len(b) > maxPackedBytes {
		return append([]byte(nil), b...)
	}
	if len(b) > cap(m.chunk)-len(m.chunk) {
		m.chunk = make([]byte, 0, max(len(b), minChunkBytes, min(m.bytes, maxChunkBytes)))
	}
	start := len(m.chunk)
	m.chunk = append(m.chunk, b...)
	return m.chunk[start:len(m.chunk):len(m.chunk)]
}

// close makes the mailbox discard further deliveries, which the source requeues.
func (m *mailbox) close() {
	m.mu.Lock()
	defer m.mu.Unlock()
	if !m.closed {
		m.budget.Resize(m.bytes, 0)
	}
	m.closed = true
	m.space.Signal()
}

// WaitForSpace implements client.Handler.
func (m *mailbox) WaitForSpace(size int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for !m.closed && !m.admitLocked(size) {
		m.space.Wait()
	}
}

// Deliver implements client.Handler.
func (m *mailbox) Deliver(d *client.Delivery) {
	m.update(func() {
		if !m.closed {
			m.addLocked(d, nil, nil)
		}
	})
}

// ConsumerEnded implements client.Handler.
func (m *mailbox) ConsumerEnded(byServer bool) {
	if byServer {
		m.Failed(errConsumerCancelled)
		return
	}
	m.update(func() { m.ended = true })
}

// Confirmed implements client.Handler.
func (m *mailbox) Confirmed(tag uint64, multiple, ack bool) {
	m.update(func() { m.addOutcomeLocked(outcome{tag: tag, multiple: multiple, ack: ack}, 0) })
}

// addOutcomeLocked stores an outcome whose return or failure takes textBytes of new memory. The limit leaves room for
// an outcome for each item, so only a broker that sends outcomes for nothing reaches it.
func (m *mailbox) addOutcomeLocked(o outcome, textBytes int) {
	if m.outcomeBytes += int(unsafe.Sizeof(o)) + textBytes; m.outcomeBytes <= 4*maxBufferBytes {
		m.outcomes = append(m.outcomes, o)
	} else if m.err == nil {
		m.err = errors.New("the broker has sent more confirms or returns than there are messages")
	}
}

// Returned implements client.Handler.
func (m *mailbox) Returned(route, props []byte, bodySum uint32) {
	r := newReturnedMessage(route, props, bodySum)
	m.update(func() { m.addOutcomeLocked(outcome{returned: r}, int(unsafe.Sizeof(*r))+len(route)) })
}

// Blocked implements client.Handler.
func (m *mailbox) Blocked(reason string) {
	m.update(func() {
		if m.blocked = reason; m.onBlocked != nil {
			m.onBlocked(reason)
		}
	})
}

// Failed implements client.Handler.
func (m *mailbox) Failed(err error) {
	m.update(func() {
		if m.err == nil {
			m.err = err
		}
	})
}
