package amqp

import (
	"encoding/binary"
	"iter"
	"slices"
	"sync/atomic"

	"github.com/leveretmq/leveret/amqp/wire"
)

const (
	// maxBacklogBytes is how many bytes of frames a parked channel stores before the reader stops
	// reading.
	maxBacklogBytes = 1 << 20
	// maxBlockedBytes replaces maxBacklogBytes for a channel whose publishes an alarm blocks. It is
	// lower, because an alarm can last long and can be a memory alarm.
	maxBlockedBytes = 128 << 10
)

// parking holds the pending replies of a channel, and the frames that arrive while the channel is
// parked.
type parking struct {
	parked  bool            // the channel's frames go to the backlog
	blocked bool            // the first frame of the backlog is a publish that an alarm blocks
	listed  bool            // the channel is in conn.cycle.waiting
	replies []*pendingReply // in the order of their methods
	backlog []byte          // frames, each as type (1 byte), length (4 bytes) and payload
}

// pendingReply is the reply to a method whose result may arrive later, from another goroutine.
type pendingReply struct {
	ch            *channel
	class, method uint16 // the method's IDs, for channel.close
	noWait        bool   // the client wants no reply, but an error still closes the channel
	flow          bool   // represents cluster backpressure rather than a method; see awaitFlow

	state atomic.Uint32 // replyPending, replyAwaited or replyDone

	// complete writes these before it sets replyDone, and the reader reads them afterwards.
	m   wire.Method // the reply to send, or nil
	err error
}

// The states of a pendingReply.
const (
	replyPending = iota
	replyAwaited // still pending, and complete must wake the reader
	replyDone
)

// reserveReply appends a pending reply for m, which fixes its position among the channel's replies.
// The caller starts the operation, whose callback calls complete, and then calls sendReplies.
func (ch *channel) reserveReply(m wire.Method, noWait bool) *pendingReply {
	a := &pendingReply{ch: ch, noWait: noWait}
	a.class, a.method = m.ID()
	ch.park.replies = append(ch.park.replies, a)
	return a
}

// complete sets the reply m or the error err. m is nil if the reply has already been sent. It is
// called once, by any goroutine.
func (a *pendingReply) complete(m wire.Method, err error) {
	a.m, a.err = m, err
	if a.state.Swap(replyDone) == replyAwaited {
		a.ch.conn.in.Wake()
	}
}

// ready reports whether the reply is complete. If it is not, complete will wake the reader.
func (a *pendingReply) ready() bool {
	return !a.state.CompareAndSwap(replyPending, replyAwaited) && a.state.Load() == replyDone
}

// sendReplies sends the completed replies, up to the first one that is still pending.
func (ch *channel) sendReplies() {
	p := &ch.park
	for len(p.replies) > 0 {
		a := p.replies[0]
		if !a.ready() {
			ch.addWaiting()
			return
		}
		p.replies = p.replies[1:]
		if a.err != nil {
			p.replies = nil // the channel closes, so later replies are dropped
			ch.conn.fail(ch, a.class, a.method, a.err)
			return
		}
		if ok, is := a.m.(*wire.QueueDeclareOk); is {
			ch.lastQueue = ok.Queue
		}
		if a.m != nil && !a.noWait {
			ch.send(a.m)
		}
	}
	p.replies = nil
}

// deferError appends err to the pending replies, so that the channel is closed only after they are
// sent. It returns false if no reply is pending.
func (ch *channel) deferError(class, method uint16, err error) bool {
	if len(ch.park.replies) == 0 {
		return false
	}
	a := &pendingReply{ch: ch, class: class, method: method}
	a.complete(nil, err)
	ch.park.replies = append(ch.park.replies, a)
	ch.state = channelFailed
	ch.addWaiting()
	return true
}

// addWaiting lists the channel for conn.resumeChannels.
func (ch *channel) addWaiting() {
	if !ch.park.listed {
		ch.park.listed = true
		ch.conn.cycle.waiting = append(ch.conn.cycle.waiting, ch)
	}
}

// looksUpQueueEarly reports whether m looks up its queue as soon as it is called. In a cluster, the
// pending methods before m have not been applied at that point.
func (ch *channel) looksUpQueueEarly(m wire.Method) bool {
	switch m := m.(type) {
	case *wire.QueuePurge, *wire.QueueDelete:
		return true
	case *wire.QueueDeclare:
		return m.Passive || ch.awaits(&wire.QueueDelete{})
	}
	return false
}

// awaits reports whether the reply to a method like m is pending.
func (ch *channel) awaits(m wire.Method) bool {
	class, method := m.ID()
	return slices.ContainsFunc(ch.park.replies, func(a *pendingReply) bool {
		return a.class == class && a.method == method
	})
}

// mustWait reports whether m can run only after the pending replies. Methods of the classes
// exchange and queue need not wait, so that the changes of one read are committed to disk together.
// The exception is an empty queue name: it refers to the queue declared last, whose name may still
// be unknown. nack and reject have no reply and need not wait either.
func (ch *channel) mustWait(m wire.Method) bool {
	if len(ch.park.replies) == 0 {
		return false
	}
	// In a cluster, the deletion of an exchange can first wait for the count of its delayed messages.
	if ch.conn.session.Clustered() && (ch.looksUpQueueEarly(m) || ch.awaits(&wire.ExchangeDelete{}) && !isSettle(m)) {
		return true
	}
	switch m := m.(type) {
	case *wire.QueueBind:
		return m.Queue == ""
	case *wire.QueueUnbind:
		return m.Queue == ""
	case *wire.QueuePurge:
		return m.Queue == ""
	case *wire.QueueDelete:
		return m.Queue == ""
	}
	class, _ := m.ID()
	return class != classExchange && class != classQueue && !isSettle(m)
}

// deferFrame adds a frame to the backlog. If the backlog is then full, the reader stops reading
// before its next frame (see conn.awaitBacklog).
func (ch *channel) deferFrame(kind uint8, payload []byte) {
	p := &ch.park
	p.backlog = append(p.backlog, kind)
	p.backlog = binary.BigEndian.AppendUint32(p.backlog, uint32(len(payload)))
	p.backlog = append(p.backlog, payload...)
	ch.countBacklog(5 + len(payload))
	ch.addWaiting()
	if ch.backlogFull() {
		ch.conn.cycle.full = ch
	}
}

// countBacklog adds size bytes of backlog to the broker's memory budget for blocked publishes.
func (ch *channel) countBacklog(size int) {
	ch.conn.srv.opt.Broker.Budgets.BlockedPublishes.Add(size)
}

// backlogFull reports whether the reader must stop reading because of this channel. It stops
// earlier if the backlogs of all connections together exceed their budget.
func (ch *channel) backlogFull() bool {
	p, budget := &ch.park, &ch.conn.srv.opt.Broker.Budgets.BlockedPublishes
	if p.blocked {
		return len(p.backlog) > maxBlockedBytes || budget.Exhausted()
	}
	return len(p.backlog) > budget.PerClient(maxBacklogBytes)
}

// resume sends the replies that have completed. It unparks the channel if no reply is pending and
// no alarm blocks its publishes.
func (ch *channel) resume() error {
	p := &ch.park
	p.listed = false
	ch.sendReplies()
	if ch.state == channelClosing || ch.conn.state != running {
		return nil
	}
	// The alarm may have changed since resumeChannels checked it, and the client must learn of that.
	if len(p.replies) > 0 || p.blocked && ch.mustBlockPublish() {
		ch.addWaiting()
		return nil
	}
	if p.blocked {
		ch.conn.unblock()
	}
	p.parked, p.blocked = false, false
	return ch.replay()
}

// replay handles the frames of the backlog. If a frame has to wait again, it and the following
// frames return to the backlog. Frames after a channel.close no longer belong to this channel, so
// all frames go through conn.handle.
func (ch *channel) replay() error {
	c, b := ch.conn, ch.park.backlog
	ch.park.backlog = nil
	ch.countBacklog(-len(b))
	for kind, payload := range frames(b) {
		if c.state != running {
			break
		}
		if err := c.handle(wire.FrameHead{Type: kind, Channel: ch.id}, payload); err != nil {
			return err
		}
	}
	return nil
}

// frames yields the type and payload of each frame of a backlog.
func frames(b []byte) iter.Seq2[uint8, []byte] {
	return func(yield func(uint8, []byte) bool) {
		for len(b) > 0 {
			end := 5 + binary.BigEndian.Uint32(b[1:])
			if !yield(b[0], b[5:end]) {
				return
			}
			b = b[end:]
		}
	}
}
