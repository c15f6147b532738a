package amqp

import (
	"bytes"
	"slices"

	"github.com/leveretmq/leveret/amqp/wire"
	"github.com/leveretmq/leveret/broker/fault"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/protocol/frontend"
)

// maxDelayedConfirms limits the confirms of a channel that have a timer of their own. Further confirms wait
// only for those before them.
const maxDelayedConfirms = 10_000

// channelFaults is the state of fault injection for one channel.
type channelFaults struct {
	wasBlocked bool       // the message being assembled has had its fault, which was block
	atCommit   *fault.Hit // delays or drops the reply to the next tx.commit

	// The following fields are guarded by the writer's lock.
	held    []uint64      // the publishes whose confirms must not be sent yet, in ascending order
	pending []confirmSpan // confirms that the broker has issued and that wait for held[0]
	sent    uint64        // the last publish whose confirm was sent
	drop    *fault.Hit    // drops the connection instead of confirming the last publish in held
}

// confirmSpan acks or nacks the publishes after the previous span, up to last.
type confirmSpan struct {
	last uint64
	ack  bool
}

// alarm returns why the connection's publishes are blocked, or "" if they are not.
func (c *conn) alarm() string {
	reason := c.srv.Alarm()
	if reason == "" && c.faults != nil {
		if hit := c.faults.block.Load(); hit != nil {
			reason = hit.String()
			return reason[:min(len(reason), 255)] // a short string in connection.blocked
		}
	}
	return reason
}

// mayAffectPublish reports whether a message must not take the fast path.
func (f *connFaults) mayAffectPublish(headers []byte) bool {
	return f.block.Load() != nil || f.rules.MayAffectPublish(headers)
}

// publishWithFaults takes the place of Publisher.Publish in testing mode.
func (ch *channel) publishWithFaults(view *message.PropertyView, body []byte, shared *message.Body) error {
	a := &ch.asm
	publish := func() error { return ch.publisher.Publish(&a.pub, a.props, view, body, shared) }
	if ch.faults.wasBlocked {
		ch.faults.wasBlocked = false
		return publish()
	}
	hit, err := ch.conn.faults.rules.OnPublish(a.pub.RoutingKey, view.Headers)
	switch {
	case err != nil:
	case hit == nil:
		return publish()
	case hit.Action == fault.Block:
		ch.blockPublish(hit, body, shared)
		return nil
	case hit.Action == fault.DelayConfirm, hit.Action == fault.DropBeforeConfirm:
		return ch.withholdConfirm(hit, publish)
	case hit.Action == fault.Nack:
		ch.publisher.PublishRefused()
	case hit.Action == fault.Return:
		err = ch.publisher.PublishUnroutable(&a.pub, a.props, body)
	default:
		err = message.Errorf(message.PreconditionFailed, "channel closed by %s", hit)
	}
	shared.Release()
	return err
}

// blockPublish blocks the connection like an alarm. The complete message returns to the assembly, and waits
// there as it does for disk space.
func (ch *channel) blockPublish(hit *fault.Hit, body []byte, shared *message.Body) {
	if shared == nil {
		body = bytes.Clone(body) // it may point into the read buffer
	}
	c, a := ch.conn, &ch.asm
	a.phase, a.body, a.shared, a.remaining = atBody, body, shared, 0
	ch.faults.wasBlocked = true
	c.faults.block.Store(hit)
	ch.awaitDiskSpace(wire.FrameBody, nil)
	hit.After(c, func() {
		c.faults.block.CompareAndSwap(hit, nil)
		c.in.Wake()
	})
}

// withholdConfirm publishes a message, and delays its confirm or drops the connection instead of sending it.
func (ch *channel) withholdConfirm(hit *fault.Hit, publish func() error) error {
	c, f, drops := ch.conn, ch.faults, hit.Action == fault.DropBeforeConfirm
	switch {
	case ch.mode == txMode:
		if drops || f.atCommit == nil {
			f.atCommit = hit
		}
		return publish()
	case ch.mode == confirmMode:
		ch.holdConfirm(hit, drops)
	}
	if err := publish(); err != nil || !drops {
		return err
	}
	ch.stopReading()
	if ch.mode == plainMode {
		c.base.Interrupt(hit) // the reader commits the message first
	}
	return nil
}

// stopReading parks the channel until the connection ends, so that its later frames are lost.
func (ch *channel) stopReading() {
	ch.reserveReply(&wire.BasicPublish{}, true) // never completes
	ch.park.parked = true
	ch.addWaiting()
}

// holdConfirm keeps the confirm of the next publish, and so all later ones, from being sent.
func (ch *channel) holdConfirm(hit *fault.Hit, drops bool) {
	f, w, tag := ch.faults, ch.conn.out, ch.publisher.NextConfirmTag()
	w.Lock()
	delays := !drops && len(f.held) < maxDelayedConfirms
	if drops || delays {
		f.held = append(f.held, tag)
	}
	if drops {
		f.drop = hit
	}
	w.UnlockBuffered()
	if !delays {
		return
	}
	hit.After(ch.conn, func() {
		s := w.Lock()
		defer w.Unlock()
		i, _ := slices.BinarySearch(f.held, tag)
		f.held = slices.Delete(f.held, i, i+1)
		ch.sendReleasedConfirms(s)
	})
}

// appendConfirmWithFaults takes the place of appendConfirm in testing mode.
func (ch *channel) appendConfirmWithFaults(s *frontend.Segment, tag uint64, _, ack bool) {
	f := ch.faults
	if n := len(f.pending) - 1; n >= 0 && f.pending[n].ack == ack {
		f.pending[n].last = tag
	} else {
		f.pending = append(f.pending, confirmSpan{tag, ack})
	}
	ch.sendReleasedConfirms(s)
	if f.drop != nil && tag >= f.held[len(f.held)-1] { // the message is durable now
		ch.conn.base.Interrupt(f.drop)
	}
}

// sendReleasedConfirms appends the pending confirms that precede the first held one. It is called with the
// writer locked.
func (ch *channel) sendReleasedConfirms(s *frontend.Segment) {
	for f := ch.faults; len(f.pending) > 0 && !ch.muted; f.pending = f.pending[1:] {
		span := f.pending[0]
		last := span.last
		if len(f.held) > 0 {
			last = min(last, f.held[0]-1)
		}
		if last > f.sent {
			ch.appendConfirm(s, last, last > f.sent+1, span.ack)
			f.sent = last
		}
		if last < span.last {
			return
		}
	}
}

// reserveCommitFault applies the fault of a transaction to tx.commit-ok, which is the transaction's confirm.
// It must be called before the commit's reply is reserved, because it delays that reply with an earlier
// pending one. The caller must call committed once the transaction is durable.
func (ch *channel) reserveCommitFault() (committed func()) {
	hit := ch.faults.atCommit
	if hit.Action == fault.DropBeforeConfirm {
		ch.stopReading()
		return func() { ch.conn.base.Interrupt(hit) }
	}
	delay := ch.reserveReply(&wire.TxCommit{}, true)
	hit.After(ch.conn, func() { delay.complete(nil, nil) })
	return func() {}
}
