package link

import (
	"cmp"
	"context"
	"crypto/sha256"
	"slices"
	"time"

	"github.com/leveretmq/leveret/message"
	"github.com/leveretmq/leveret/message/amqp10"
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
}

// awaitDestination publishes the unsettled messages. It then waits while the destination is known to be blocked,
// because a node that has restarted or taken over the link does not have those messages.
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
		p.r.status.setPending(len(p.items))
		poll := sourceCheckInterval
		if len(p.items) == 0 {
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
