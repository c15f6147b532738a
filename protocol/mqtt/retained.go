package mqtt

import (
	"slices"
	"strings"

	"github.com/leveretmq/leveret/protocol/mqtt/state"
	"github.com/leveretmq/leveret/protocol/mqtt/wire"
)

// retainedDelivery sends the retained messages of new subscriptions, one page at a time and as fast as the client
// reads and acknowledges them. Live messages are held meanwhile, so that no retained message follows a newer one.
type retainedDelivery struct {
	subs       []wire.Subscription // the first one is being served
	page       []state.Message     // what remains of its current page
	after      string              // the last topic that was fetched for it
	last       bool                // there is no further page
	progressed bool                // since takeProgress
}

// queueRetained makes sendRetained send the retained messages that match a subscription.
func (c *conn) queueRetained(sub *wire.Subscription) {
	if strings.HasPrefix(sub.Filter, "$share/") {
		return
	}
	c.cancelRetained(sub.Filter)
	if c.outbound.retained == nil {
		c.outbound.retained = &retainedDelivery{}
	}
	c.outbound.retained.subs = append(c.outbound.retained.subs, *sub)
}

func (c *conn) cancelRetained(filter string) {
	r := c.outbound.retained
	if r == nil {
		return
	}
	if i := slices.IndexFunc(r.subs, func(s wire.Subscription) bool { return s.Filter == filter }); i == 0 {
		*r = retainedDelivery{subs: r.subs[1:]}
	} else if i > 0 {
		r.subs = slices.Delete(r.subs, i, i+1)
	}
}

// takeProgress reports whether a retained message has been sent since the last call. r may be nil.
func (r *retainedDelivery) takeProgress() (progressed bool) {
	if r != nil {
		progressed, r.progressed = r.progressed, false
	}
	return progressed
}

// maySendRetained reports whether sendRetained has stopped at a full socket that has drained since.
func (c *conn) maySendRetained() bool {
	if c.outbound.retained == nil {
		return false
	}
	c.out.LockState()
	defer c.out.UnlockBuffered()
	if c.outbound.flights.len() >= c.client.window {
		return false
	}
	return c.hasRoomLocked()
}

// hasRoomLocked reports whether the output buffer can take a retained message. If not, the reader is woken when it can.
func (c *conn) hasRoomLocked() bool {
	if c.out.SegmentLocked().Size() < c.out.DeliveryLimit() && !c.out.DiscardingLocked() {
		return true
	}
	c.out.ResumeLaterLocked(c)
	return false
}

// Resume implements frontend.Resumer.
func (c *conn) Resume() { c.in.Wake() }

// sendRetained sends retained messages until the socket or the window is full. After the last one, it resumes the
// deliveries that SUBSCRIBE has held.
func (c *conn) sendRetained() error {
	if !c.outbound.held {
		return nil
	}
	for r := c.outbound.retained; r != nil && len(r.subs) > 0; {
		if len(r.page) > 0 && !c.sendPage(r) {
			return nil
		}
		if r.last {
			*r = retainedDelivery{subs: r.subs[1:], progressed: true}
			continue
		}
		if failure := c.failure.Load(); failure != nil {
			return failure
		}
		// SUBACK stays in the buffer until the first page has been read. Otherwise a message that is published after
		// the client has seen SUBACK could arrive twice, as a retained and as a live one.
		if r.after != "" {
			c.out.Flush()
		}
		page, more, err := c.srv.opt.State.Match(c.acceptor.Context(), c.client.vhost, r.subs[0].Filter, r.after)
		if err != nil {
			return wire.Errorf(wire.ImplementationSpecificError, "cannot read the retained messages: %v", err)
		}
		if r.page, r.last, c.input.heard = page, !more || len(page) == 0, true; len(page) > 0 {
			r.after = page[len(page)-1].Topic
		}
	}
	c.outbound.retained = nil
	c.resumeDeliveries()
	return nil
}

// sendPage sends the rest of the current page, and reports whether all of it fitted.
func (c *conn) sendPage(r *retainedDelivery) bool {
	scratch := scratchPool.Get().(*[]byte)
	defer putScratch(scratch)
	c.out.LockState()
	defer c.out.UnlockBuffered()
	sub := &r.subs[0]
	ids := c.appendSubscriptionID(nil, sub.ID)
	for ; len(r.page) > 0; r.page, r.progressed = r.page[1:], true {
		if !c.hasRoomLocked() {
			c.in.Wake() // HandleWakeup then watches whether the client reads
			return false
		}
		m := outgoing{ids: ids}
		if !c.decode(&m, &r.page[0].Content, scratch) || sub.NoLocal && m.Client == c.client.hash {
			continue
		}
		m.Topic, m.QoS, m.Retain = []byte(r.page[0].Topic), min(m.QoS, sub.QoS), true
		if c.publishLocked(&m, nil, 0) == windowFull {
			return false
		}
	}
	return true
}
