package queue

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/leveretmq/leveret/internal/stream"
)

// Browsing reads messages without consuming them. It does not affect their order, their redelivered
// flags or the queue's x-expires timer.

const (
	maxBrowseStep      = 256       // messages examined before the mutex is briefly released
	maxBrowseStepBytes = 256 << 10 // payload bytes collected before the mutex is briefly released
	maxBrowseScan      = 10_000    // messages examined per call
	// browseTimeout limits the duration of one call. It is measured with the real clock, because
	// Options.Clock may be stopped.
	browseTimeout = 100 * time.Millisecond
)

// Message states reported by Browse.
const (
	StateReady     = "ready"
	StateUnacked   = "unacked"   // assigned to a consumer and not yet settled
	StateDelayed   = "delayed"   // waiting for a delayed retry
	StateScheduled = "scheduled" // waiting for its due time
	StateParked    = "parked"    // see state_parked.go
	// StateFinished is reported only by Find: the message is being dead-lettered or copied to the
	// history stream, or is unreadable.
	StateFinished = "finished"
)

// BrowseOptions selects the messages that Browse returns.
type BrowseOptions struct {
	After uint64 // only messages with higher sequence numbers
	Until uint64 // only messages up to this sequence number; 0 means no limit
	State string // only messages in this state; "" means any
	Limit int    // maximum number of messages to return; more than 500 is not useful
	Bytes int    // stop once the returned bodies total this many bytes; 0 means no limit
	// Truncate is the maximum number of bytes returned per body. Negative means no limit.
	Truncate int
	// Match reports whether to return a message. If it is nil, all messages match. The Content is
	// valid only during the call.
	Match func(c *Content) bool
}

// BrowsedMessage is a snapshot of one message.
type BrowsedMessage struct {
	Content   // a copy owned by the caller, with the body truncated
	Seq       uint64
	State     string // one of the State constants
	BodyBytes int    // size of the body before truncation
	// Redelivered reports whether the message was delivered before. For an unacked message, the
	// current delivery does not count.
	Redelivered  bool
	Converted    bool      // a stream protocol or Kafka client has written it
	Marked       bool      // it is unacked and cancelled, and will not be delivered again
	RequeueCount uint32    // how often it was requeued, if the queue counts requeues
	Attempts     uint32    // its deliveries, including the current one, if the queue counts requeues
	Expires      time.Time // zero if it never expires
	Due          time.Time // when a delayed or scheduled message becomes ready
	// For an unacked message, Consumer is the consumer tag ("" for basic.get) and Slot matches
	// ConsumerStatus.Slot. DeliveredAt is the delivery time or slightly later, and is zero if not
	// yet known.
	Consumer    string
	Slot        uint32
	DeliveredAt time.Time
	PublishedAt time.Time   // known only for streams
	Parked      *ParkedInfo // nil unless the message is parked
	// EnqueuedAt and the last Deliveries are known only in a queue with a history stream; see Finished.
	EnqueuedAt      time.Time
	Deliveries      []Attempt
	Result          string // of a message that has finished, or is being dead-lettered; see Finished
	loc             uint64
	size            uint32
	isDeadLettering bool   // it has a Result, but is not among the pending history copies yet
	annotations     []byte // those that consumers have added; readBrowsed does not merge them
}

// ParkedInfo says why and since when a message is parked.
type ParkedInfo struct {
	Reason       ParkReason
	Cause        string // why the message has left the queue; see Task.Reason
	Since        time.Time
	NeedsRedrive bool // it does not move on by itself, for example after LimitedParkingTime
}

// BrowsePage is the result of one call to Browse.
type BrowsePage struct {
	Items   []BrowsedMessage
	Next    uint64 // BrowseOptions.After for the next page; 0 on the last page
	Scanned int    // number of messages examined
}

// Browse returns one page of messages in sequence number order. It stops after examining 10,000
// messages or after 100 ms, and Next tells the caller where to continue. Browse may block on disk
// I/O, but not while holding the queue's mutex. Errors come from ctx or from a stream's files.
func (q *Queue) Browse(ctx context.Context, o BrowseOptions) (p BrowsePage, err error) {
	scan := q.scan
	if q.stream != nil {
		scan = q.scanStream
		q.commitForBrowse(ctx)
	}
	if o.Limit <= 0 {
		return p, nil
	}
	started, bytes, more := time.Now(), 0, true
	for p.Next = o.After; more && !p.isFull(&o, bytes) && p.Scanned < maxBrowseScan; {
		if err := ctx.Err(); err != nil {
			return p, err
		}
		var found []BrowsedMessage
		if found, p.Next, more, err = scan(&o, p.Next, &p.Scanned); err != nil {
			if more = len(p.Items) > 0 && errors.As(err, new(stream.DamageError)); more {
				break // the next page fails instead
			}
			return p, err
		}
		q.readBrowsed(found)
		if p.addMatches(&o, found, &bytes) {
			more = true
		}
		if time.Since(started) >= browseTimeout {
			break
		}
	}
	if !more {
		p.Next = 0
	}
	q.annotate(ctx, p.Items)
	return p, nil
}

// addMatches adds the matching messages in found to the page. It returns true if the page filled up
// before all of found was examined.
func (p *BrowsePage) addMatches(o *BrowseOptions, found []BrowsedMessage, bytes *int) (hasMore bool) {
	for i := range found {
		m := &found[i]
		shared := m.Shared
		m.applyAnnotations(nil, m.annotations)
		if hasMore = hasMore || p.isFull(o, *bytes); !hasMore && m.Route != nil &&
			(o.Match == nil || o.Match(&m.Content)) {
			*bytes += m.copyTruncated(o.Truncate)
			p.Items = append(p.Items, *m)
			if p.isFull(o, *bytes) && i+1 < len(found) {
				p.Next = m.Seq
			}
		}
		shared.Release()
	}
	return hasMore
}

func (p *BrowsePage) isFull(o *BrowseOptions, bytes int) bool {
	return len(p.Items) >= o.Limit || o.Bytes > 0 && bytes >= o.Bytes
}

// copyTruncated replaces the message's contents with a copy whose body is truncated, and returns
// the length of that body and the envelope.
func (m *BrowsedMessage) copyTruncated(truncate int) int {
	m.BodyBytes = len(m.Body)
	c := m.Content
	if truncate >= 0 && len(c.Body) > truncate {
		c.Body = c.Body[:truncate]
	}
	m.Content = c.Clone()
	return len(c.Body) + len(c.Native)
}

// scan examines the next messages after the given sequence number and returns those in the
// requested state. Their contents are filled in only if they are in the arena. last is the last
// sequence number examined, and more reports whether further messages follow.
func (q *Queue) scan(
	o *BrowseOptions, after uint64, scanned *int,
) (found []BrowsedMessage, last uint64, more bool, _ error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	x, bytes := &q.state.index, 0
	if q.state.parked != nil && o.State != "" && o.State != StateParked {
		first, _ := q.state.firstUnparked()
		after = max(after, first-1)
	}
	seq, e := x.nextLive(after + 1)
	if o.Until > 0 && seq > o.Until {
		e = nil
	}
	wanted := maxBrowseStep
	if o.Match == nil {
		wanted = min(wanted, o.Limit) // without a filter, reading more would be wasted
	}
	for n := 0; n < maxBrowseStep && len(found) < wanted && bytes < maxBrowseStepBytes && e != nil; n++ {
		*scanned++
		if state := q.browseState(seq, e); state != "" && (o.State == "" || o.State == state) {
			m := q.newBrowsedMessage(seq, e, state)
			bytes += int(e.size)
			found = append(found, m)
		}
		after = seq
		if seq, e = x.nextLive(seq + 1); o.Until > 0 && seq > o.Until {
			e = nil
		}
	}
	return found, after, e != nil, nil
}

// LastSeq returns the highest sequence number that the queue has assigned, or 0 if there is none.
func (q *Queue) LastSeq() uint64 {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.nextSeq() - 1
}

// nextSeq returns the next sequence number. q.mu must be held.
func (q *Queue) nextSeq() uint64 {
	if q.stream != nil {
		return q.stream.end + 1
	}
	return q.state.index.tail
}

// browseState returns the state of a message, or "" if it is about to leave the queue or is unreadable.
func (q *Queue) browseState(seq uint64, e *entry) string {
	switch {
	case e.meta&statusMask == statusReady || q.state.reserved[seq] == reservedForCancel:
		return StateReady
	case e.meta&statusMask == statusUnacked:
		return StateUnacked
	case q.state.isScheduled(seq):
		return StateScheduled
	case e.meta&metaDelayed != 0:
		return StateDelayed
	case q.state.parked.has(seq):
		return StateParked
	}
	return ""
}

// newBrowsedMessage returns a snapshot of a message. q.mu must be held.
func (q *Queue) newBrowsedMessage(seq uint64, e *entry, state string) BrowsedMessage {
	before := uint32(metaDelivered)
	if state == StateUnacked {
		before = metaRedelivered
	}
	m, st := q.locateContent(seq, e), q.state.redeliveries[seq]
	m.State, m.RequeueCount, m.Attempts = state, st.count, st.count+st.uncounted
	m.Redelivered = e.meta&before != 0 || seq < q.state.redeliveredBelow
	switch state {
	case StateUnacked:
		m.Attempts++
		m.Marked = q.state.isMarked(seq)
	case StateFinished:
		if q.state.resultOf(seq).endsDelivery() {
			m.Attempts++
		}
		if w := q.state.work; w != nil && !q.state.isBeingMoved(seq) {
			if r := cmp.Or(q.state.resultOf(seq), w.history.deadLetters[seq]); r != 0 {
				m.Result, m.isDeadLettering = r.String(), q.state.resultOf(seq) == 0
			}
		}
	case StateParked:
		p := q.state.parked.get(seq)
		m.Parked = &ParkedInfo{p.reason, p.cause.String(), q.wallTime(int64(p.since) * 1e9),
			p.needsRedrive(int64(q.opt.Clock.Now().Sub(q.epoch)))}
		if result(p.cause).endsDelivery() && p.reason != ParkedInvalidDueTime {
			m.Attempts++
		}
	case StateScheduled:
		m.Due = dueTime(q.state.work.schedule.Get(seq))
	}
	if d := q.state.index.deadline(seq, e); d != noDeadline {
		m.Expires = q.wallTime(d)
	}
	return m
}

// locateContent returns a message with its contents if they are in the arena, and otherwise with
// the location from which readBrowsed reads them. q.mu must be held.
func (q *Queue) locateContent(seq uint64, e *entry) BrowsedMessage {
	m := BrowsedMessage{Seq: seq, loc: e.loc, size: e.size, annotations: q.annotations.of(seq)}
	if inArena(e.loc) {
		c := q.arena.at(e.loc, e.size)
		m.Content = parseContent(append(c.appendHead(make([]byte, 0, e.size)), unsharedBody(&c)...))
		if c.Shared != nil {
			m.Body, m.Shared = c.Body, c.Shared.Retain()
		}
	}
	return m
}

// unsharedBody returns the body if it must be copied, and nil if it is shared.
func unsharedBody(c *Content) []byte {
	if c.Shared != nil {
		return nil
	}
	return c.Body
}

// readBrowsed reads the contents of the messages that are in the log. A message that has been
// removed or is unreadable is left without contents.
func (q *Queue) readBrowsed(found []BrowsedMessage) { readBrowsedInto(q, nil, found) }

// readBrowsedInto is readBrowsed with a buffer for the contents, which it returns.
func readBrowsedInto(q *Queue, buf []byte, found []BrowsedMessage) []byte {
	at, locs, sizes := make([]int, 0, len(found)), make([]uint64, 0, len(found)), make([]uint32, 0, len(found))
	total := 0
	for i := range found {
		if m := &found[i]; m.loc != 0 && inLog(m.loc) { // the messages of a stream have no location
			at, locs, sizes = append(at, i), append(locs, m.loc), append(sizes, m.size)
			total += int(m.size)
		}
	}
	if len(at) == 0 {
		return buf
	}
	buf = slices.Grow(buf[:0], total)
	// The error can be ignored, because skipped messages are read again below.
	_ = q.opt.Log.ReadBatch(locs, sizes, nil, func(i int, payload []byte) {
		from := len(buf)
		buf = append(buf, payload...)
		found[at[i]].Content = parseContent(buf[from:len(buf):len(buf)])
	})
	for _, i := range at {
		if found[i].Route == nil {
			q.readMoved(&found[i])
		}
	}
	return buf
}

// readMoved reads one message, retrying if its record has been relocated, possibly more than once.
func (q *Queue) readMoved(m *BrowsedMessage) {
	for range 3 {
		payload, err := q.opt.Log.Read(m.loc, m.size, nil)
		if err == nil {
			m.Content = parseContent(payload)
			return
		}
		q.mu.Lock()
		e := q.state.index.entry(m.Seq)
		moved := e != nil && inLog(e.loc) && e.loc != m.loc
		if moved {
			m.loc = e.loc
		}
		q.mu.Unlock()
		if !moved {
			return
		}
	}
}

// maxHeadMessageSize is the size of the largest message that HeadProperties reads.
const maxHeadMessageSize = 64 << 10

// HeadProperties returns the encoded properties of the oldest message. It returns nil if there is
// no message or if the message is large, because callers query many queues. It may read from disk.
func (q *Queue) HeadProperties() []byte {
	if q.stream != nil {
		return nil
	}
	q.mu.Lock()
	seq, e := q.state.firstUnparked()
	if e == nil || e.size > maxHeadMessageSize {
		q.mu.Unlock()
		return nil
	}
	head := []BrowsedMessage{q.newBrowsedMessage(seq, e, "")}
	q.mu.Unlock()
	q.readBrowsed(head)
	head[0].Shared.Release()
	return head[0].Props
}

// annotate fills in the consumers of unacked messages and the due times of delayed ones. It needs
// the mutex, so it works in bounded steps. If a message has changed state in the meantime, its
// fields stay empty.
func (q *Queue) annotate(ctx context.Context, items []BrowsedMessage) {
	unacked, delayed := map[uint64]*BrowsedMessage{}, map[uint64]*BrowsedMessage{}
	for i := range items {
		switch m := &items[i]; m.State {
		case StateUnacked:
			unacked[m.Seq] = m
		case StateDelayed:
			delayed[m.Seq] = m
		}
	}
	q.History().describe(items)
	for slot, id := 0, uint64(0); len(unacked) > 0 && ctx.Err() == nil; {
		var more bool
		if slot, id, more = q.findConsumers(unacked, slot, id); !more {
			break
		}
	}
	for at := 0; len(delayed) > 0 && at >= 0 && ctx.Err() == nil; {
		at = q.findDueTimes(delayed, at)
	}
}

// maxAnnotateStep is the number of deliveries or retry entries examined each time the mutex is
// taken.
const maxAnnotateStep = 4096

// findConsumers performs one step of the search for the consumers of unacked messages, continuing
// after delivery id of the consumer in slot. It returns the position at which to continue, and
// false when the search is complete.
func (q *Queue) findConsumers(unacked map[uint64]*BrowsedMessage, slot int, id uint64) (int, uint64, bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for n := 0; n < maxAnnotateStep; n++ {
		if slot >= len(q.state.consumers) {
			return slot, id, false
		}
		cs, ok := q.state.consumers[slot], false
		if cs != nil {
			id, ok = cs.unacked.next(id + 1)
		}
		if !ok {
			slot, id = slot+1, 0
			continue
		}
		seq := cs.seq(id)
		if m := unacked[seq]; m != nil {
			m.Consumer, m.Slot, m.DeliveredAt = q.consumers[slot].opt.Tag, uint32(slot), q.sentBefore(cs, id)
			delete(unacked, seq)
		}
	}
	return slot, id, len(unacked) > 0
}

// findDueTimes performs one step of the search for the due times of delayed messages, starting at
// index at of the retry heap. It returns the index at which to continue, or -1 when the search is
// complete.
func (q *Queue) findDueTimes(delayed map[uint64]*BrowsedMessage, at int) int {
	q.mu.Lock()
	defer q.mu.Unlock()
	r := q.state.retries
	for n := 0; n < maxAnnotateStep; n++ {
		if at >= len(r) {
			return -1
		}
		if m := delayed[r[at].Seq]; m != nil {
			m.Due = q.wallTime(r[at].At)
		}
		at++
	}
	return at
}
