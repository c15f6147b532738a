package link

import (
	"cmp"
	"context"
	"crypto/sha256"
	"slices"
	"sync/atomic"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/clocks"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/message/amqp10"
	"github.com/leveretmq/leveret/queue"
)

// sourceCheckInterval is how often a link that waits for its destination looks at its source queue.
const sourceCheckInterval = 5 * time.Second

// unsettled holds the messages that a link had not acknowledged when its connection to the source ended.
//
// A source that does not know queue.ForwardingArgument counts that towards its delivery limit, and may end every
// connection of a blocked link by its consumer timeout. The link therefore publishes these messages before it consumes
// again, and acknowledges their redeliveries without publishing them. One blockage thus costs each message one
// delivery, however long it lasts, and the message arrives even if that delivery was its last.
type unsettled struct {
	items     []item              // the destination has not taken them
	forwarded map[fingerprint]int // counts those that it has taken, until their redelivery
}

// fingerprint is the same for all deliveries of a message. Messages with the same one are interchangeable.
type fingerprint [sha256.Size]byte

func (it *item) fingerprint() fingerprint {
	props, body := it.received, it.body
	var encoded amqp10.Message
	if p, err := message.ParseProperties(props); err == nil {
		p.Flags |= message.FlagHeaders
		p.Headers = slices.DeleteFunc(p.Headers, func(f message.Field) bool {
			return f.Name == "x-delivery-count" || f.Name == "x-acquired-count"
		})
		props = p.Append(nil)
	} else if len(props) == 0 && encoded.Parse(body) == nil { // see amqp10Transport
		body = body[encoded.BareStart:]
	}
	h := sha256.New()
	for _, part := range [][]byte{it.route, it.keptRoute, props, it.native, body} {
		h.Write(message.AppendUint32(nil, uint32(len(part))))
		h.Write(part)
	}
	return fingerprint(h.Sum(nil))
}

func (u *unsettled) markForwarded(it *item) {
	if u.forwarded == nil {
		u.forwarded = map[fingerprint]int{}
	}
	u.forwarded[it.fingerprint()]++
}

// wasForwarded reports whether a new item is the redelivery of a message that the destination has taken.
func (u *unsettled) wasForwarded(it *item) bool {
	if !it.redelivered { // redeliveries come first, so the missing ones have gone elsewhere
		u.forwarded = nil
	}
	if len(u.forwarded) == 0 {
		return false
	}
	f := it.fingerprint()
	n := u.forwarded[f]
	if u.forwarded[f]--; n <= 1 {
		delete(u.forwarded, f)
	}
	return n > 0
}

// risksDeliveryLimit reports whether the source may count the end of the pump's consumer as a failed delivery.
func (p *pump) risksDeliveryLimit() bool { return !p.source.local && !p.rereads }

// keepUnsettled leaves the items of a closing pump to the link's next one.
func (p *pump) keepUnsettled() {
	u := &p.r.unsettled
	if p.r.requeued = len(p.items); len(p.items) == 0 || !p.risksDeliveryLimit() {
		return
	}
	if p.consumed {
		u.forwarded = nil // this bounds it to one window
	}
	for _, it := range p.items[:min(len(p.items), p.remaining)] {
		if it.state == done {
			u.markForwarded(&it)
		} else {
			it.state = unsent
			u.items = append(u.items, it)
		}
	}
	p.r.countUnsettled(u.items)
}

// countUnsettled makes the node's budget count the items that have outlived their mailbox.
func (r *runner) countUnsettled(items []item) {
	bytes := 0
	for i := range items {
		bytes += items[i].size
	}
	r.m.broker.Budgets.Links.Resize(r.counted, bytes)
	r.counted = bytes
}

// awaitDestination publishes the unsettled messages. It then waits while the destination is known to be blocked,
// because a node that has restarted or taken over the link does not have those messages. No other routing key passes an
// unroutable message here, because consuming again could use up a delivery limit that AMQP does not reveal.
func (p *pump) awaitDestination(ctx context.Context, sourceQueue string) error {
	if p.consumed || !p.risksDeliveryLimit() {
		return nil
	}
	p.items, p.r.unsettled.items = p.r.unsettled.items, nil
	var checked time.Time
	var destNext uint64
	for stopping, sourceEmpty := ctx.Done(), false; ; {
		if _, err := p.receive(); err != nil { // there is no consumer, so it only notices a lost connection
			return err
		}
		p.takeOutcomes()
		n := p.doneCount(unlimited)
		for i := range n {
			p.r.unsettled.markForwarded(&p.items[i])
		}
		p.drop(n)
		p.r.limit.forwardedAllBut(p.items)
		p.r.status.setPending(len(p.items))
		poll := sourceCheckInterval
		if len(p.items) == 0 {
			p.r.countUnsettled(nil)
			reason := p.knownRefusal(&destNext)
			if reason == "" || sourceEmpty || p.startsAtEnd || ctx.Err() != nil {
				return ctx.Err()
			}
			if poll = maxPoll; !checked.IsZero() {
				p.r.status.block(reason)
			}
		}
		if time.Since(checked) >= sourceCheckInterval { // which also postpones the queue's expiry
			q, err := p.source.inspectQueue(ctx, sourceQueue)
			checked, sourceEmpty = time.Now(), err == nil && q.MessageCount == 0
			continue
		}
		if err := p.publishAndWait(ctx, stopping, time.After(poll)); err != nil {
			return err
		}
		if ctx.Err() != nil {
			stopping = nil
		}
	}
}

// knownRefusal returns why the destination would not take a message, or "". Another broker reveals that only in
// response to a publish.
//
// A full queue that has taken a message since the last call refuses nothing, or other publishers could keep the link
// waiting forever. next holds its next sequence number between calls, and is 0 at first.
func (p *pump) knownRefusal(next *uint64) string {
	if p.dest == nil || !p.dest.local {
		return ""
	}
	if alarm := *p.r.m.alarm.Load(); alarm != "" {
		return "the destination blocks publishers: " + alarm
	}
	if q := p.localDest(); q != nil && p.confirms {
		d := q.QuickDiagnostics()
		if *next = cmp.Or(*next, d.Next); d.Full && d.Limit.Overflow != queue.DropHead && d.Next == *next {
			return "the destination queue is full"
		}
	}
	return ""
}

const (
	// nearLimitCount is a little below 20, RabbitMQ's default delivery limit. AMQP does not reveal the actual one.
	nearLimitCount = 15
	// limitInterval is the least time between two updates or checks of broker.LinkRecord.NearLimit.
	limitInterval = time.Second

	nearLimitReason = "the link was interrupted while it held messages that are close to the source's default " +
		"delivery limit, and further attempts could make the source drop them; make the destination accept messages, " +
		"then restart the link"
)

// limitGuard keeps restarts and failovers, which lose the unsettled messages, from using up the source's delivery
// limit. A link learns a message's count only through another delivery, so its record says whether it holds a message
// that is close to the limit. A node that finds that mark waits for an operator.
type limitGuard struct {
	restarted bool // the link was restarted or set again on this node, which overrides the mark
	near      atomic.Bool
	changed   signal // of near
}

func (g *limitGuard) received(it *item) {
	props, _ := message.ParseProperties(it.received) // malformed properties have no count
	v, _ := props.Headers.Get("x-delivery-count")
	if n, _ := message.Int(v); n >= nearLimitCount || it.nearLimit {
		it.nearLimit = true
		g.near.Store(true)
		g.changed.notify()
	}
}

func (g *limitGuard) forwardedAllBut(held []item) {
	if g.near.Load() && !anyNearLimit(held) {
		g.near.Store(false)
		g.changed.notify()
	}
}

func anyNearLimit(items []item) bool {
	return slices.ContainsFunc(items, func(it item) bool { return it.nearLimit })
}

// guardLimit calls run, which returns when ctx has ended, once the link may consume. It keeps the mark current.
func (r *runner) guardLimit(ctx context.Context, run func()) {
	if !r.def.isRemote() {
		run()
		return
	}
	if !r.limit.restarted && r.isMarked() {
		reason := nearLimitReason
		if r.def.Kind == StaticShovel {
			reason += " by disabling and enabling the plugin rabbitmq_shovel"
		}
		r.logger.Warn("link does not start", "reason", reason)
		r.status.set(Stopped, reason)
		for r.isMarked() { // the previous owner may still forward the messages
			if !clocks.Sleep(limitInterval, ctx.Done()) {
				return
			}
		}
	}
	r.limit.near.Store(anyNearLimit(r.unsettled.items))
	_ = alongside(ctx, func(ctx context.Context) error {
		for r.saveMark(ctx); clocks.Sleep(limitInterval, ctx.Done()); r.saveMark(ctx) {
			select {
			case <-r.limit.changed:
			case <-ctx.Done():
			}
		}
		return nil
	}, func(context.Context) error { run(); return nil })
	saveCtx, cancel := context.WithTimeout(r.m.abort, time.Second)
	defer cancel()
	r.saveMark(saveCtx)
}

func (r *runner) isMarked() bool {
	if r.def.Kind == StaticShovel {
		return r.m.store.StaticNearLimit(digest(r.def.Name))
	}
	return slices.Contains(r.m.store.Record(r.def.parameter).NearLimit, r.def.ID())
}

func (r *runner) saveMark(ctx context.Context) {
	if near := r.limit.near.Load(); ctx.Err() == nil && near != r.isMarked() && r.setMark(ctx, near) != nil {
		r.limit.changed.notify() // to try again
	}
}

func (r *runner) setMark(ctx context.Context, near bool) error {
	if r.def.Kind == StaticShovel {
		return r.m.store.SetStaticNearLimit(ctx, digest(r.def.Name), near)
	}
	id := r.def.ID()
	return r.m.store.UpdateRecord(ctx, r.def.parameter.ParameterName, func(record *broker.LinkRecord) {
		record.NearLimit = slices.DeleteFunc(record.NearLimit, func(other string) bool { return other == id })
		if near && record.Revision == r.def.revision {
			record.NearLimit = append(record.NearLimit, id)
		}
	})
}
