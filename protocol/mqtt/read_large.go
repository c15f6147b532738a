package mqtt

import (
	"time"

	"github.com/leveretmq/leveret/frontend"
	"github.com/leveretmq/leveret/protocol/mqtt/wire"
)

// A packet that exceeds the read buffer is read into memory of its own, which counts against the node's budget for
// partial bodies. When the budget is exhausted, all readers but one wait before they allocate.

// largePacket watches the progress of a large packet.
type largePacket struct {
	since time.Time // from when progress is watched; zero unless memory is low
}

// readLargePacket reads the body of p, whose header and first bytes are all that the read buffer holds.
func (c *conn) readLargePacket(p *packet) error {
	in, srv := &c.input, c.srv
	c.flush()
	if p.Type == wire.TypePublish {
		if err := c.finishParked(); err != nil {
			return err
		}
		if err := c.stallDuringAlarm(); err != nil {
			return err
		}
	}
	budget := &srv.opt.Broker.Budgets.PartialBodies
	defer srv.admission.Finished(c.in, true)
	if err := c.stall(func() bool {
		ok, firstWaiter := srv.admission.MayGrow(c.in, budget)
		if firstWaiter { // runs checkLargePacket
			srv.Acceptor.WakeAll()
			srv.WebAcceptor.WakeAll()
		}
		return !ok
	}); err != nil {
		return err
	}
	budget.Add(p.Remaining)
	defer budget.Add(-p.Remaining)
	in.large = &largePacket{}
	defer func() { in.large = nil }()
	c.in.Wake() // runs checkLargePacket
	p.shared = srv.bodies.Get(p.Remaining)
	p.body = p.shared.Bytes()[:p.Remaining]
	have := copy(p.body, in.buffer[in.start+p.Size:in.end])
	for in.releaseBuffer(); have < len(p.body); {
		c.renewKeepAlive()
		n, err := c.in.Read(p.body[have:])
		if err != nil {
			p.shared.Release()
			return err
		}
		have, in.heard = have+n, true
	}
	in.sinceYield += have
	return nil
}

// checkLargePacket closes a connection whose large packet takes too long while other clients need its memory.
func (c *conn) checkLargePacket(now time.Time) (next time.Time, err error) {
	p := c.input.large
	if p == nil {
		return next, nil
	}
	if !c.srv.admission.HasWaiters() && !c.acceptor.LowOnMemory() {
		p.since = time.Time{}
		return next, nil
	}
	if p.since.IsZero() {
		p.since = now
	}
	if next = p.since.Add(frontend.StalledBodyTimeout); now.Before(next) {
		return next, nil
	}
	return next, wire.Errorf(wire.QuotaExceeded, "low on memory, and a packet has not been completed for %v",
		frontend.StalledBodyTimeout)
}
