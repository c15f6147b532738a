package amqp10proto

import (
	"github.com/leveretmq/leveret/broker/fault"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/protocol/amqp10proto/wire"
	"github.com/leveretmq/leveret/protocol/frontend"
)

// publisherFaults is the state of fault injection for one publisherLink. The lock guards it. Only the reader changes
// drop, so it may read it without the lock. Messages whose outcome is withheld stay in publisherLink.unconfirmed, so
// the link's credit bounds this state and its timers.
type publisherFaults struct {
	held   map[uint64]bool // the publisher's numbers of the messages whose outcomes must not be sent yet
	issued []bool          // the confirms after publisherLink.confirmed that wait for a held one; true is an ack
	drop   *fault.Hit      // resets the connection once the message with the number dropAt is durable
	dropAt uint64
}

// publishWithFaults takes the place of Publisher.PublishNative in testing mode.
func (l *publisherLink) publishWithFaults(
	settled bool, route *message.Publish, props []byte, view *message.PropertyView, native, body []byte,
	shared *message.Body,
) error {
	if l.faults.drop != nil { // the message is lost with the connection
		l.cancelConfirm()
		shared.Release()
		return nil
	}
	publish := func() error { return l.publisher.PublishNative(route, props, view, native, body, shared) }
	hit, err := l.s.conn.faults.rules.OnPublish(route.RoutingKey, view.Headers)
	switch {
	case err != nil:
	case hit == nil:
		return publish()
	case hit.Action == fault.Nack:
		l.publisher.PublishRefused()
	case hit.Action == fault.Return:
		route.Mandatory = !settled
		err = l.publisher.PublishUnroutable(route, props, body)
		l.unroutable = false // this says nothing about the link's queue
	case hit.Action == fault.CloseChannel:
		err = wire.Errorf(wire.PreconditionFailed, "link detached by %s", hit)
	case hit.Action == fault.DelayConfirm && settled:
		return publish()
	default:
		return l.withholdOutcome(hit, publish)
	}
	shared.Release()
	return err
}

// withholdOutcome publishes a message, and delays its outcome or resets the connection instead of sending it. The
// action block also closes the windows meanwhile.
func (l *publisherLink) withholdOutcome(hit *fault.Hit, publish func() error) error {
	c, f := l.s.conn, l.faults
	c.out.LockState()
	number := l.confirmed + uint64(len(l.unconfirmed)-l.head) // 0 if the link has no confirms
	f.held[number] = true                                     // before publishing, which may already cause the confirm
	c.out.UnlockBuffered()
	if err := publish(); err != nil {
		l.releaseOutcome(number)
		return err
	}
	switch hit.Action {
	case fault.DelayConfirm:
		hit.After(l, func() { l.releaseOutcome(number) })
	case fault.Block:
		c.faults.blocks.Add(1)
		c.followAlarm()
		hit.After(c, func() {
			c.faults.blocks.Add(-1)
			c.in.Wake()
			l.releaseOutcome(number)
		})
	default:
		c.out.LockState()
		defer c.out.UnlockBuffered()
		f.drop, f.dropAt = hit, number
		l.dropIfDurableLocked()
	}
	return nil
}

// releaseOutcome ends the delay of an outcome. Any goroutine may call it.
func (l *publisherLink) releaseOutcome(number uint64) {
	w := l.s.conn.out
	w.LockState()
	defer w.Unlock()
	if delete(l.faults.held, number); !l.closed {
		l.sendReleasedLocked()
	}
}

// confirmWithFaultsLocked takes the place of confirmLocked in testing mode.
func (l *publisherLink) confirmWithFaultsLocked(_ *frontend.Segment, last uint64, _, ack bool) {
	for f := l.faults; l.confirmed+uint64(len(f.issued)) < last; {
		f.issued = append(f.issued, ack)
	}
	l.sendReleasedLocked()
	l.dropIfDurableLocked()
}

// sendReleasedLocked sends the outcomes that precede the first held one.
func (l *publisherLink) sendReleasedLocked() {
	for f := l.faults; len(f.issued) > 0 && !f.held[l.confirmed+1]; {
		ack, n := f.issued[0], 1
		for n < len(f.issued) && f.issued[n] == ack && !f.held[l.confirmed+uint64(n)+1] {
			n++
		}
		f.issued = f.issued[n:]
		l.confirmLocked(nil, l.confirmed+uint64(n), n > 1, ack)
	}
}

// dropIfDurableLocked performs a pending reset once its message has been confirmed. A link without confirms has no
// confirm to wait for.
func (l *publisherLink) dropIfDurableLocked() {
	if f := l.faults; f.drop != nil && l.confirmed+uint64(len(f.issued)) >= f.dropAt {
		l.s.conn.base.Interrupt(f.drop)
	}
}

// stopFaults stops the timers of a closed link. A pending reset happens now, because no confirm will cause it.
func (l *publisherLink) stopFaults() {
	if f, c := l.faults, l.s.conn; f != nil {
		if c.faults.rules.Cancel(l); f.drop != nil {
			c.base.Interrupt(f.drop)
		}
	}
}
