package remote

import (
	"encoding/binary"
	"sync"
	"time"

	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/queue"
)

// consumerProxy is a local consumer or getter of a queue on another node.
type consumerProxy struct {
	consumer *queue.Consumer
	remote   *remoteQueue
	channel  *channel // nil for a getter
	// onAttached receives the result of attaching. It is nil once called, and for a getter.
	// Client.mu guards onAttached, gets, received and the contents of resume.
	onAttached func(error)
	gets       []pendingGet // oldest first
	received   uint64       // the ID of the last delivery that was passed to the client
	resume     *resumeState // nil unless the queue is replicated
	link       *linkCredit  // nil unless the consumer has link credit

	// mu guards the fields below. It is held while messages are delivered, to keep them in order.
	mu            sync.Mutex
	started       bool             // the consumer has been started
	needsCredit   bool             // the queue has a message and waits for a prefetch credit
	credits       int              // prefetch credits taken for deliveries in flight or buffered
	buffered      []queue.Delivery // received, but not yet accepted by the consumer
	claimsPending bool             // the new leader has yet to confirm the claims on buffered
}

// pendingGet is a basic.get in flight.
type pendingGet struct {
	noAck bool
	done  func(d queue.Delivery, remaining int, ok bool)
	fail  func(error)
	since time.Duration // see Clock
}

// isGetter reports whether the proxy receives messages only in response to basic.get.
func (cp *consumerProxy) isGetter() bool { return cp.consumer.Options().Sink == nil }

// isUntracked reports whether the queue keeps no unacknowledged deliveries for the consumer; see
// queue.ConsumerOptions.Credit.
func (cp *consumerProxy) isUntracked() bool { return cp.link != nil && cp.consumer.Queue().IsStream() }

// attachRequest returns the request that attaches the consumer or getter to its queue.
func (cp *consumerProxy) attachRequest() *attachRequest {
	a := &attachRequest{consumerID: cp.consumer.RemoteID(), queueID: cp.remote.queueID, opt: cp.consumer.Options()}
	a.getter = cp.isGetter()
	// Only a global prefetch makes the queue request credits; see acquireCredits.
	a.opt.Shared = a.opt.Shared && a.opt.Global
	if cp.channel != nil {
		a.channelID = cp.channel.id
	}
	return a
}

func (cp *consumerProxy) appendID(dst []byte) []byte {
	return binary.AppendUvarint(dst, uint64(cp.consumer.RemoteID()))
}

func appendConsumerEvent(dst []byte, event queue.ConsumerEvent, cps []*consumerProxy) []byte {
	dst = append(dst, byte(event))
	for _, cp := range cps {
		dst = cp.appendID(dst)
	}
	return dst
}

func appendAttachResult(dst []byte, number uint32, err error) []byte {
	return appendError(binary.AppendUvarint(dst, uint64(number)), err)
}

func appendGetResult(dst []byte, number uint32, d *queue.Delivery, remaining int, ok bool) []byte {
	dst = message.AppendBits(binary.AppendUvarint(dst, uint64(number)), ok)
	if !ok {
		return dst
	}
	return appendDelivery(binary.AppendUvarint(dst, uint64(remaining)), d)
}

// handle processes a frame that is addressed to this consumer.
func (cp *consumerProxy) handle(kind byte, p *parser) {
	switch kind {
	case msgAttachResult:
		err := p.error()
		cp.remote.mu.Lock()
		attached := cp.onAttached
		cp.onAttached = nil
		if err != nil {
			cp.remote.removeLocked(cp.consumer.RemoteID(), cp)
		}
		cp.remote.mu.Unlock()
		if attached != nil && p.err() == nil {
			attached(cp.remote.translateError(err))
		}
	case msgReattachResult:
		if cp.resume == nil {
			p.Fail()
			return
		}
		cp.handleReattachResult(p)
	case msgGrantReply:
		cp.handleGrantReply(p)
	case msgGetResult:
		cp.handleGetResult(p)
	case msgDeliver:
		if cp.isGetter() {
			p.Fail()
			return
		}
		ds := cp.remote.deliveryBuf[:0]
		for p.More() {
			ds = append(ds, p.delivery())
			if cp.resume != nil {
				cp.remote.leaderClient.trackDelivery(cp, &ds[len(ds)-1], p.Uvarint())
			}
		}
		if !p.Failed() && len(ds) > 0 {
			cp.mu.Lock()
			cp.deliver(ds, false)
			cp.mu.Unlock()
		}
		clear(ds)
		cp.remote.deliveryBuf = ds
	}
}

func (cp *consumerProxy) handleGetResult(p *parser) {
	var ok bool
	var d queue.Delivery
	var remaining int
	if p.bools(&ok); ok {
		remaining, d = int(p.Uvarint()), p.delivery()
		if cp.resume != nil {
			cp.remote.leaderClient.trackDelivery(cp, &d, p.Uvarint())
		}
	}
	cp.remote.mu.Lock()
	if len(cp.gets) == 0 || p.err() != nil {
		cp.remote.mu.Unlock()
		return
	}
	get := cp.gets[0]
	cp.gets, cp.received = cp.gets[1:], max(cp.received, d.ID)
	cp.remote.mu.Unlock()
	cp.consumer.CompleteGet(func() {
		// Settle first, so that a client that closes its channel right away does not requeue the
		// message.
		if ok && get.noAck {
			cp.settle(queue.Settle, d.ID, d.ID)
		}
		get.done(d, remaining, ok)
	})
}

// deliver passes as many deliveries as possible to the consumer, in order, and buffers the rest.
// fromBuffer reports that ds is the buffer itself. Otherwise ds aliases a frame, and what is
// buffered is copied. cp.mu must be held.
func (cp *consumerProxy) deliver(ds []queue.Delivery, fromBuffer bool) {
	accepted := 0
	if fromBuffer || len(cp.buffered) == 0 {
		var ended bool
		if accepted, ended = cp.consumer.DeliverRemote(ds[:cp.acquireCredits(len(ds))]); ended {
			cp.reportReceived()
			cp.settle(queue.Requeue, ds[0].ID, ds[len(ds)-1].ID)
			cp.buffered = nil
			return
		}
	}
	if accepted > 0 {
		cp.credits = max(0, cp.credits-accepted)
		freed := int64(0)
		for i := range ds[:accepted] {
			freed += windowCost(&ds[i])
		}
		if cp.resume != nil && cp.consumer.Options().NoAck && !cp.isUntracked() {
			cp.settle(queue.Settle, ds[0].ID, ds[accepted-1].ID)
		}
		if cp.link != nil {
			cp.link.accepted = ds[accepted-1].ID
		}
		cp.sendWindowUpdate(freed, ds[accepted-1].ID)
	}
	if fromBuffer {
		if cp.buffered = ds[accepted:]; cp.link != nil {
			cp.finishDrain()
		}
		return
	}
	for _, d := range ds[accepted:] {
		d.Content = d.Clone()
		cp.buffered = append(cp.buffered, d)
	}
}

// acquireCredits returns how many of n deliveries the link credit or the channel's shared prefetch
// limit allows now. The queue requests credits only once the channel has such a limit, so deliveries
// that it sent earlier get their credits here. cp.mu must be held.
func (cp *consumerProxy) acquireCredits(n int) int {
	if cp.link != nil {
		return cp.link.allowed(n)
	}
	if !cp.consumer.Options().Shared {
		return n
	}
	for cp.credits < n && cp.consumer.Admit() {
		cp.credits++
	}
	return min(n, cp.credits)
}

// resumeDeliveries retries the buffered deliveries. On the first call it only marks the consumer as
// started and returns false; the caller must then notify the queue.
func (cp *consumerProxy) resumeDeliveries() (wasStarted bool) {
	cp.mu.Lock()
	defer cp.mu.Unlock()
	if !cp.started {
		cp.started = true
		return false
	}
	if len(cp.buffered) > 0 && !cp.claimsPending {
		cp.deliver(cp.buffered, true)
	}
	cp.grantCredit()
	return true
}

// grantCredit sends a prefetch credit to the queue, if the queue has requested one and the channel
// has one. cp.mu must be held.
func (cp *consumerProxy) grantCredit() {
	if cp.needsCredit && cp.consumer.Admit() {
		cp.needsCredit = false
		cp.credits++
		cp.remote.send(msgCredit, cp.appendID)
	}
}

// requeueBuffered requeues the deliveries that a cancelled consumer will no longer accept.
func (cp *consumerProxy) requeueBuffered() {
	cp.mu.Lock()
	defer cp.mu.Unlock()
	if n := len(cp.buffered); n > 0 {
		cp.reportReceived()
		cp.settle(queue.Requeue, cp.buffered[0].ID, cp.buffered[n-1].ID)
		cp.buffered = nil
	}
}

// returnCredit gives the channel back a credit for which the queue no longer had a message.
func (cp *consumerProxy) returnCredit() {
	cp.mu.Lock()
	defer cp.mu.Unlock()
	if cp.credits > 0 {
		cp.credits--
		cp.consumer.ReturnCredit()
	}
}

// fail ends a consumer or getter whose node is down or whose queue is deleted. Its pending requests
// fail with cause.
func (cp *consumerProxy) fail(cause error) {
	cp.remote.mu.Lock()
	gets, attached := cp.gets, cp.onAttached
	cp.gets, cp.onAttached = nil, nil
	cp.remote.mu.Unlock()
	for _, g := range gets {
		g.fail(cause)
	}
	if attached != nil {
		attached(cause)
		return
	}
	cp.cancel()
}

// cancel notifies the client that its consumer is cancelled, and drops the buffered deliveries.
func (cp *consumerProxy) cancel() {
	cp.consumer.NotifyCancelled()
	cp.dropBuffered()
}

// dropBuffered drops the buffered deliveries, after any delivery in progress has been settled.
func (cp *consumerProxy) dropBuffered() {
	cp.mu.Lock()
	defer cp.mu.Unlock()
	cp.reportReceived()
	cp.buffered = nil
}

// reportReceived tells the queue where the deliveries to an ended consumer have stopped, so that those
// that are buffered or in flight do not count towards the delivery limit. For the same reason, it does not
// claim them from a later leader.
func (cp *consumerProxy) reportReceived() {
	cp.remote.mu.Lock()
	defer cp.remote.mu.Unlock()
	if cp.resume != nil {
		cp.resume.removeClaims(cp.received+1, cp.resume.lastID)
	}
	cp.sendReceived(cp.remote.sender)
}

// sendReceived sends msgReceived. No delivery to a link counts towards the delivery limit, so a link reports none.
func (cp *consumerProxy) sendReceived(to Sender) {
	last := cp.received
	if cp.isForwarding() {
		last = 0
	}
	_ = to.Send(msgReceived, func(dst []byte) []byte { return binary.AppendUvarint(cp.appendID(dst), last) })
}

func (cp *consumerProxy) sendGet(to Sender, noAck bool) {
	if noAck {
		_ = to.Send(msgGet, func(dst []byte) []byte { return append(cp.appendID(dst), 1) })
	} else {
		_ = to.Send(msgGet, cp.appendID)
	}
}

func (cp *consumerProxy) isForwarding() bool { return cp.consumer.Options().IsForwarding() }

// settle settles a range of deliveries without waiting for an acknowledgement.
func (cp *consumerProxy) settle(kind queue.Kind, from, to uint64) {
	s := settlement{cp.consumer.RemoteID(), kind, from, to}
	if cp.remote.leaderClient != nil {
		cp.remote.leaderClient.settle(s)
		return
	}
	cp.remote.send(msgBatch, func(dst []byte) []byte { return s.append(append(dst, 0)) })
}
