package amqp10proto

import (
	"bytes"
	"cmp"
	"slices"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/protocol/amqp10proto/wire"
)

// An alarm closes the session windows, but they count frames, and transfers that were already on their way cannot be
// told from those of a client that ignores the window. Each alarm therefore has an allowance in bytes. Transfers within
// it are published, so the outcomes behind them are not delayed. The first transfer beyond it parks its channel until
// the alarm clears.
//
// The alarm may last until the connection's own consumers have settled their deliveries. After maxConsumerDelay, such a
// connection has its unsettled messages rejected instead. A pre-settled message always waits, because the client would
// not learn of its loss.
const (
	connAllowance    = 16 << 20 // more than the socket buffers of both ends hold with Linux's defaults
	nodeAllowance    = 32 << 20 // less than the default disk_free_limit
	maxConsumerDelay = 5 * time.Second
)

var errAllowance = wire.Errorf(wire.ResourceLimitExceeded,
	"too much was published during a memory or disk alarm; send the message again when the alarm has cleared")

// alarmUsage is what a connection has used during the current alarm. The reader owns it.
type alarmUsage struct {
	bytes      int
	exceededAt time.Time      // zero while the transfers fit
	held       []func() error // each unparks a channel
	rejects    bool           // unsettled messages are rejected instead of held
}

// admission is what happens to a transfer during an alarm.
type admission uint8

const (
	admitted admission = iota
	held
	rejected
)

// admit counts a transfer whose frame body has size bytes.
func (l *publisherLink) admit(t *wire.Transfer, size int) admission {
	c, p := l.s.conn, l.partial
	a := &c.allowance
	if l.management || t.Aborted || c.srv.Alarm() == "" { // a fault rule closes the windows too
		return admitted
	}
	if a.exceededAt.IsZero() {
		if c.takeAllowance(size+frameOverhead, t.More) {
			return admitted
		}
		if a.exceededAt = time.Now(); p != nil {
			p.mayFinish = true
		}
	}
	switch {
	case p != nil && p.mayFinish:
		c.srv.allowanceUsed.Add(int64(size))
		return admitted
	case a.rejects && l.settleMode != wire.SettleSettled && t.Settled.N == 0 && (p == nil || !p.settled):
		return rejected
	}
	return held
}

// takeAllowance counts size bytes if they fit. more means that the size of their message is unknown.
func (c *conn) takeAllowance(size int, more bool) bool {
	total := min(nodeAllowance, cmp.Or(c.srv.opt.Broker.Budgets.BlockedPublishes.Limit(), nodeAllowance))
	if c.consumers == 0 {
		total /= 2 // the rest is for connections whose wait would delay consumers
	}
	own := c.allowance.bytes + size
	if c.srv.allowanceUsed.Add(int64(size)) > total && (more || own > broker.TightLimit) || own > connAllowance {
		c.srv.allowanceUsed.Add(-int64(size))
		return false
	}
	c.allowance.bytes = own
	return true
}

// hold parks the session's channel, with the transfer that is being handled as its first frame.
func (s *session) hold(body []byte) {
	c := s.conn
	c.allowance.held = append(c.allowance.held, s.park())
	p := c.parked[s.channel]
	p.frames = slices.Insert(p.frames, 0, bytes.Clone(body))
	c.countParked(len(body) + frameOverhead)
	c.base.SetBodiesBlocked(true)
	c.in.Wake() // for resumeHeld's deadline
}

// resumeHeld handles the held transfers again once the alarm has cleared, or consumers have waited long enough. It
// returns when it must run again, or the zero time if it need not.
func (c *conn) resumeHeld(now time.Time) (next time.Time, _ error) {
	a := &c.allowance
	channels := a.held
	switch due := a.exceededAt.Add(maxConsumerDelay); {
	case c.srv.Alarm() == "":
		*a = alarmUsage{}
	case len(channels) == 0 || a.rejects || c.consumers == 0:
		return next, nil
	case now.Before(due):
		return due, nil
	default:
		a.held, a.rejects = nil, true
		c.warn("rejecting unsettled AMQP 1.0 messages that delay the connection's consumers", errAllowance)
	}
	c.base.SetBodiesBlocked(false)
	for _, unpark := range channels {
		if err := unpark(); err != nil {
			return next, err
		}
	}
	return next, nil
}
