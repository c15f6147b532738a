package amqp10proto

import (
	"slices"
	"strings"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/protocol/amqp10proto/wire"
	"github.com/leveretmq/leveret/protocol/frontend"
	"github.com/leveretmq/leveret/queue"
)

// The credit of a link on which the client sends. It is renewed when half of it is used. With a quarter of
// publisherCredit, so few messages share an fsync that each costs a third more CPU.
const (
	publisherCredit  = 1024
	managementCredit = 8
)

// publisherLink is a link on which the client sends. It has a Publisher of its own, because confirms are ordered and a
// slow queue must delay only the links that publish to it.
type publisherLink struct {
	link
	asksBackend bool // see broker.Session.AsksBackend

	// Owned by the reader.
	publisher  *broker.Publisher // nil for a management link
	confirmer  *frontend.Confirmer
	target     node
	route      message.Publish  // of target
	anonymous  bool             // each message has its address; target is that of the last one
	lastTo     string           // the address of target, if anonymous is set
	partial    *partialMessage  // nil between messages
	touched    bool             // listed in readCycle.publishers
	unroutable bool             // the publisher has returned the current message
	faults     *publisherFaults // nil unless the node is in testing mode

	// Guarded by the lock.
	unconfirmed []unconfirmed // from head on, in the order of publication
	head        int
	confirmed   uint64 // the publisher's number of the last confirmed message
	accepted    uint64 // how many confirms were positive
	congested   bool   // another node cannot keep up, so the link gets no credit
}

// unconfirmed is a message that waits for its confirm.
type unconfirmed struct {
	id      uint32
	outcome uint8 // if the confirm is positive; 0 if the client has settled the delivery
}

func (l *publisherLink) resolve(a, reply *wire.Attach) error {
	c := l.s.conn
	target, invalid := wire.ParseTarget(a.Target)
	if invalid != nil {
		return invalid
	}
	l.maxMessageSize = c.srv.opt.Broker.MaxMessageSize()
	reply.Source, reply.MaxMessageSize = a.Source, l.maxMessageSize
	reply.SenderSettleMode, reply.ReceiverSettleMode = a.SenderSettleMode, wire.Some(wire.SettleFirst)
	if l.address = target.Address; l.address == managementAddress {
		nodeTraits{}.limit(&target)
		l.maxMessageSize = min(l.maxMessageSize, maxRequestBytes)
		reply.Target, reply.MaxMessageSize = target.Target(), l.maxMessageSize
		return l.resolveManagement(a, reply)
	}
	l.publisher = c.broker.NewProtocolPublisher(broker.ProtocolAMQP10, l.s.channel, l)
	if c.faults != nil {
		l.faults = &publisherFaults{held: map[uint64]bool{}}
	}
	var err error
	switch {
	case a.Target == nil:
		return wire.Errorf(wire.InvalidField, "Attach refused: a sender's attach needs a target")
	case target.Dynamic && (target.HasAddress || !slices.Contains(target.Capabilities, temporaryCapability)):
		return wire.Errorf(wire.NotImplemented, "Dynamic target not supported: it needs no address and the capability %s",
			temporaryCapability)
	case target.Dynamic:
		target, err = l.declareDynamicQueue()
		l.address, l.target = target.Address, node{key: l.temporaryQueue, isQueue: true}
	case !target.HasAddress:
		nodeTraits{}.limit(&target)
		l.anonymous, reply.Target = true, target.Target()
		return nil
	default:
		if l.target, err = c.parseAddress(l.address); err == nil && l.target.isQueue {
			err = c.ensureQueue(l.target, &target, l.checkAccess)
		}
	}
	if err == nil {
		err = l.checkAccess()
	}
	if err != nil {
		return err
	}
	l.route = l.target.route()
	if err = l.publisher.Check(l.route.Exchange); !target.Dynamic {
		c.traitsOf(l.target).limit(&target)
	}
	reply.Target = target.Target()
	return err
}

func (l *publisherLink) checkAccess() error {
	if l.management || l.anonymous {
		return nil // each request or message is checked
	}
	return l.s.conn.broker.CheckExchangeAccess(l.target.exchange, broker.Write)
}

func (l *publisherLink) start() {
	w := l.s.conn.out
	w.LockState()
	defer w.UnlockBuffered()
	if !l.management {
		l.s.publishers++
	}
	l.renewLocked()
	l.s.updateWindowLocked()
}

// renewLocked gives the client new credit if it needs some and the link's queues keep up.
func (l *publisherLink) renewLocked() {
	full, blocked := uint32(publisherCredit), l.s.conn.alarmed || l.congested
	if l.management {
		full, blocked = managementCredit, false
	}
	if l.credit > full/2 || blocked || l.closed || len(l.unconfirmed)-l.head >= publisherCredit {
		return
	}
	l.credit = full
	f := l.flowFrameLocked()
	l.s.sendFlowLocked(&f)
}

func (l *publisherLink) flowLocked(f *wire.Flow) {
	// A sender may advance its delivery count without a transfer, which uses up credit.
	if skipped := int32(f.DeliveryCount.N - l.deliveryCount); f.DeliveryCount.Set && skipped > 0 && l.partial == nil {
		l.deliveryCount, l.credit = f.DeliveryCount.N, l.credit-min(l.credit, uint32(skipped))
		l.renewLocked()
	}
	if f.Echo {
		reply := l.flowFrameLocked()
		l.s.sendFlowLocked(&reply)
	}
}

// touch makes the end of the read commit the link's messages and renew its credit.
func (l *publisherLink) touch() {
	if !l.touched {
		l.touched = true
		l.s.conn.cycle.publishers = append(l.s.conn.cycle.publishers, l)
	}
}

func (l *publisherLink) commit() {
	if l.publisher != nil && l.publisher.Flush() {
		l.confirmer.Schedule()
	}
}

// renewAfterRead renews the credit and the session's window, unless the link's queues are congested.
func (l *publisherLink) renewAfterRead() {
	c := l.s.conn
	var remote queue.Remote
	if l.touched = false; l.publisher != nil {
		remote = l.publisher.WaitForCapacity()
	}
	c.out.LockState()
	watch := remote != nil && !l.congested
	l.congested = l.congested || watch
	l.renewLocked()
	l.s.updateWindowLocked()
	c.out.UnlockBuffered()
	if watch {
		remote.OnCapacity(func() {
			c.post(func() error {
				c.out.LockState()
				defer c.out.UnlockBuffered()
				l.congested = false
				l.renewLocked()
				return nil
			})
		})
	}
}

// selectConfirms is called for each unsettled message. A link that has never had one has no confirms, so that it does
// not wait for the disk.
func (l *publisherLink) selectConfirms() {
	if l.confirmer != nil {
		return
	}
	l.commit() // the publisher would count the earlier messages
	confirm := l.confirmLocked
	if l.faults != nil {
		confirm = l.confirmWithFaultsLocked
	}
	l.confirmer = l.s.conn.out.NewConfirmer(l.publisher, confirm)
}

// expectConfirm records the message that is about to be published.
func (l *publisherLink) expectConfirm(id uint32, settled bool) {
	w := l.s.conn.out
	if l.confirmer == nil {
		return
	}
	u := unconfirmed{id: id}
	if !settled {
		u.outcome = wire.Accepted
	}
	w.LockState()
	if l.head > 0 && len(l.unconfirmed) == cap(l.unconfirmed) {
		l.unconfirmed, l.head = slices.Delete(l.unconfirmed, 0, l.head), 0
	}
	l.unconfirmed = append(l.unconfirmed, u)
	w.UnlockBuffered()
}

// cancelConfirm undoes expectConfirm for a message that the publisher did not take.
func (l *publisherLink) cancelConfirm() {
	if w := l.s.conn.out; l.confirmer != nil {
		w.LockState()
		l.unconfirmed = l.unconfirmed[:len(l.unconfirmed)-1]
		w.UnlockBuffered()
	}
}

// Return implements broker.Returner for the message that is being published.
func (l *publisherLink) Return(message.Code, string, queue.Content) {
	l.unroutable = true
	l.setOutcome(wire.Released)
}

// setOutcome changes the outcome of the message that is being published, unless the client has settled it.
func (l *publisherLink) setOutcome(outcome uint8) {
	if w := l.s.conn.out; l.confirmer != nil {
		w.LockState()
		if u := &l.unconfirmed[len(l.unconfirmed)-1]; u.outcome != 0 {
			u.outcome = outcome
		}
		w.UnlockBuffered()
	}
}

// confirmLocked sends the outcomes of the messages up to the publisher's number last, with one disposition for each
// run of consecutive deliveries.
func (l *publisherLink) confirmLocked(_ *frontend.Segment, last uint64, _, ack bool) {
	done := l.unconfirmed[l.head:][:last-l.confirmed]
	l.head, l.confirmed = l.head+len(done), last
	if ack {
		l.accepted += uint64(len(done))
	}
	for len(done) > 0 {
		first, n := done[0], 1
		for n < len(done) && done[n].outcome == first.outcome && done[n].id == first.id+uint32(n) {
			n++
		}
		if done = done[n:]; first.outcome != 0 {
			state := wire.State{Code: uint64(first.outcome)}
			if !ack {
				state.Code = wire.Rejected
			}
			l.s.settleLocked(first.id, first.id+uint32(n-1), state)
		}
	}
	l.renewLocked()
}

// settleLocked tells the client the outcome of its deliveries from first to last.
func (s *session) settleLocked(first, last uint32, state wire.State) {
	d := wire.Disposition{Receiver: true, First: first, Last: last, Settled: true, State: state}
	seg := s.conn.out.SegmentLocked()
	seg.Extend(d.Append(seg.Bytes(), s.channel))
}

// isReply reports whether the target is the pseudo-queue of a direct reply-to consumer.
func (l *publisherLink) isReply() bool {
	return l.target.isQueue && strings.HasPrefix(l.target.key, replyPrefix)
}

func (l *publisherLink) closeLocked() {
	l.closed = true
	if l.partial != nil {
		l.s.partials--
	}
	if l.management {
		return
	}
	l.s.publishers--
	if l.confirmer != nil {
		l.confirmer.FinishLocked()
	}
	for _, u := range l.unconfirmed[l.head:] { // the outcomes of the others are unknown
		if u.outcome == wire.Released {
			l.s.settleLocked(u.id, u.id, wire.State{Code: wire.Released})
		}
	}
	l.addCountsLocked(&l.s.published)
}

func (l *publisherLink) release() *queue.Consumer {
	l.dropPartial()
	l.stopFaults()
	if l.publisher != nil {
		l.publisher.Close()
	}
	return nil
}
