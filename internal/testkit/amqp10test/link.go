package amqp10test

import (
	"cmp"
	"fmt"
	"time"

	"github.com/leveretmq/leveret/internal/message/amqp10"
	"github.com/leveretmq/leveret/protocol/amqp10proto/wire"
)

// Link is a link in either direction.
type Link struct {
	// Address is the address that the server has confirmed, or has chosen for a dynamic node.
	Address string

	s        *Session
	handle   uint32
	receiver bool

	err                   error // why the server has detached the link
	attached              bool
	deliveryCount, credit uint32
	limit                 uint32 // a receiver's highest deliveryCount that any flow has allowed
	replies, drains       int    // received flows that have the number of available messages; those that end a drain
	available             int
	partial               *Delivery
	inbox                 []Delivery
}

// Attach attaches a link. It sets the handle, and a name if a has none.
func (s *Session) Attach(a wire.Attach) (*Link, error) {
	l := s.BeginAttach(a)
	return l, l.await(func() bool { return l.attached })
}

// BeginAttach is like Attach, but does not wait for the server. The methods of the link report a refusal.
func (s *Session) BeginAttach(a wire.Attach) *Link {
	l := &Link{s: s, receiver: a.Receiver}
	s.c.write(func() []byte {
		l.handle, s.links = uint32(len(s.links)), append(s.links, l)
		a.Handle, a.Name, a.InitialDeliveryCount = l.handle, cmp.Or(a.Name, fmt.Sprint("link", l.handle)), wire.Some(0)
		return a.Append(nil, s.channel)
	})
	return l
}

// Sender attaches a link to a target. The empty address is the anonymous terminus.
func (s *Session) Sender(address string) (*Link, error) {
	return s.Attach(wire.Attach{Target: (&wire.Terminus{Address: address}).Target()})
}

// Receiver attaches a link to a source, without credit. A stream is read from its first offset.
func (s *Session) Receiver(address string) (*Link, error) {
	const offset = "rabbitmq:stream-offset-spec"
	source := wire.Terminus{Address: address}
	source.Filter = appendValue(nil, Fields{offset: described{offset, "first"}})
	return s.Attach(wire.Attach{Receiver: true, Source: source.Source()})
}

// ReplyReceiver attaches a link for direct reply-to, without credit.
func (s *Session) ReplyReceiver() (*Link, error) {
	source := wire.Terminus{Dynamic: true, ExpiryPolicy: "link-detach", Capabilities: []string{"rabbitmq:volatile-queue"}}
	return s.Attach(wire.Attach{Receiver: true, Source: source.Source(),
		SenderSettleMode: wire.Some(wire.SettleSettled)})
}

func (l *Link) failure() error               { return cmp.Or(l.err, l.s.failure()) }
func (l *Link) await(done func() bool) error { return l.s.c.await(l.s.c.timeout, l.failure, done) }

// handleAttach leaves a refused link, which has a null terminus, to the detach that follows.
func (l *Link) handleAttach(a *wire.Attach) error {
	raw, parse := a.Target, wire.ParseTarget
	if l.receiver {
		raw, parse = a.Source, wire.ParseSource
	}
	t, invalid := parse(raw)
	if invalid != nil {
		return invalid
	}
	l.Address, l.attached = t.Address, raw != nil
	return nil
}

func (l *Link) handleFlow(f *wire.Flow) error {
	switch {
	case !l.receiver:
		l.credit = wire.Remaining(f.DeliveryCount.N, f.LinkCredit.N, l.deliveryCount)
		l.replies++
	case f.Drain:
		l.deliveryCount = f.DeliveryCount.N
		l.drains++
	case f.DeliveryCount.N != l.deliveryCount:
		return fmt.Errorf("a flow has the delivery-count %d after %d deliveries", f.DeliveryCount.N, l.deliveryCount)
	case f.Available.Set:
		l.available = int(f.Available.N)
		l.replies++
	}
	return nil
}

func (l *Link) handleTransfer(t *wire.Transfer) error {
	if l.deliveryCount >= l.limit {
		return fmt.Errorf("the server sent a transfer on %s without link credit", l.Address)
	}
	if l.partial == nil {
		l.partial = &Delivery{id: t.DeliveryID.N}
	}
	if l.partial.encoded = append(l.partial.encoded, t.Payload...); t.More {
		return nil
	}
	d := l.partial
	err := d.parse()
	l.inbox, l.partial = append(l.inbox, *d), nil
	l.deliveryCount++
	return err
}

// flow returns a flow with the link's state.
func (l *Link) flow() wire.Flow {
	f := l.s.flow()
	f.Handle, f.DeliveryCount, f.LinkCredit = wire.Some(l.handle), wire.Some(l.deliveryCount), wire.Some(l.credit)
	if l.receiver {
		f.LinkCredit = wire.Some(l.limit - l.deliveryCount)
	}
	return f
}

// Send sends an encoded message unsettled, once the link's credit and the session's window allow it. It returns the
// delivery ID for Outcome.
func (l *Link) Send(encoded []byte) (id uint32, err error) { return l.send(encoded, false) }

// SendUnfinished is like Send, but never sends the last frame of the delivery.
func (l *Link) SendUnfinished(part []byte) error {
	_, err := l.send(part, true)
	return err
}

func (l *Link) send(encoded []byte, unfinished bool) (id uint32, err error) {
	s := l.s
	ready := func() bool { return l.credit > 0 && s.window > 0 }
	for first, more := true, true; more && err == nil; {
		if err = l.await(ready); err != nil {
			break
		}
		s.c.write(func() []byte {
			if !ready() {
				return nil
			}
			if first {
				id, first = s.nextDelivery, false
				s.nextDelivery++
			}
			size := min(len(encoded), maxFrameBytes-wire.TransferHeadSize)
			frame := (&wire.TransferHead{Channel: s.channel, Handle: l.handle, DeliveryID: id}).Append(nil)
			frame, encoded = append(frame, encoded[:size]...), encoded[size:]
			more = len(encoded) > 0
			wire.FinishTransfer(frame, size, more || unfinished)
			if s.window, s.nextOutgoing = s.window-1, s.nextOutgoing+1; !more && !unfinished {
				l.credit, l.deliveryCount = l.credit-1, l.deliveryCount+1
			}
			return frame
		})
	}
	return id, err
}

// NotAccepted is an outcome other than accepted.
type NotAccepted struct{ wire.State }

// Error returns the name of the outcome and its error.
func (e *NotAccepted) Error() string { return ended(wire.Name(e.Code), e.State.Error).Error() }

// Unwrap returns the error of a rejected outcome, if it has one.
func (e *NotAccepted) Unwrap() error { return ended("outcome", e.State.Error) }

// Outcome waits for the outcome of a sent message. It returns nil for accepted, and a *NotAccepted for the others.
func (l *Link) Outcome(id uint32) error {
	var state wire.State
	err := l.await(func() (ok bool) {
		state, ok = l.s.outcomes[id]
		delete(l.s.outcomes, id)
		return ok
	})
	if err == nil && state.Code != wire.Accepted {
		return &NotAccepted{state}
	}
	return err
}

// HasOutcome reports whether Outcome would return an outcome without waiting.
func (l *Link) HasOutcome(id uint32) bool {
	l.s.c.mu.Lock()
	defer l.s.c.mu.Unlock()
	_, ok := l.s.outcomes[id]
	return ok
}

// Publish sends messages, and then waits until the server has accepted all of them.
func (l *Link) Publish(messages ...Message) (err error) {
	ids := make([]uint32, len(messages))
	for i := 0; i < len(ids) && err == nil; i++ {
		ids[i], err = l.Send(messages[i].Encode())
	}
	for i := 0; i < len(ids) && err == nil; i++ {
		err = l.Outcome(ids[i])
	}
	return err
}

// Grant adds credit to a receiver.
func (l *Link) Grant(credit int) {
	l.s.c.write(func() []byte {
		l.limit += uint32(credit)
		f := l.flow()
		return f.Append(nil, l.s.channel)
	})
}

// Echo asks the server for the link's state. For a sender it returns the credit. For a receiver it returns the number
// of ready messages, once the queue has delivered what the credit allows.
func (l *Link) Echo() (count int, err error) {
	var before int
	l.s.c.write(func() []byte {
		f := l.flow()
		f.Echo, before = true, l.replies
		return f.Append(nil, l.s.channel)
	})
	err = l.await(func() bool {
		if count = l.available; !l.receiver {
			count = int(l.credit)
		}
		return l.replies > before
	})
	return count, err
}

// Drain adds credit, and asks the server to use it up. It returns all deliveries that Receive has not returned.
func (l *Link) Drain(credit int) (all []Delivery, err error) {
	var before int
	l.s.c.write(func() []byte {
		l.limit += uint32(credit)
		f := l.flow()
		f.Drain, before = true, l.drains
		return f.Append(nil, l.s.channel)
	})
	err = l.await(func() bool {
		all, l.inbox = append(all, l.inbox...), nil
		return l.drains > before
	})
	return all, err
}

// Receive returns the next delivery.
func (l *Link) Receive() (Delivery, error) { return l.ReceiveWithin(l.s.c.timeout) }

// ReceiveWithin is Receive with another timeout.
func (l *Link) ReceiveWithin(timeout time.Duration) (d Delivery, err error) {
	err = l.s.c.await(timeout, l.failure, func() bool {
		if len(l.inbox) == 0 {
			return false
		}
		d, l.inbox = l.inbox[0], l.inbox[1:]
		return true
	})
	return d, err
}

// Settle settles a delivery with wire.Accepted, wire.Rejected or wire.Released.
func (l *Link) Settle(d Delivery, outcome uint64) { l.SettleWith(d, wire.State{Code: outcome}) }

// SettleWith is Settle for an outcome with details, such as an error.
func (l *Link) SettleWith(d Delivery, outcome wire.State) {
	settled := wire.Disposition{Receiver: true, First: d.id, Last: d.id, Settled: true, State: outcome}
	l.s.c.write(func() []byte { return settled.Append(nil, l.s.channel) })
}

// Detach closes the link, without waiting for the server.
func (l *Link) Detach() {
	l.s.c.write(func() []byte { return (&wire.Detach{Handle: l.handle, Closed: true}).Append(nil, l.s.channel) })
}

// Request makes a management request. A status of 300 or higher is an error. The calls of a session must not overlap.
func (s *Session) Request(method, path string, body any) error {
	_, err := s.Call(method, path, body)
	return err
}

// Call is Request with the response.
func (s *Session) Call(method, path string, body any) (response Delivery, err error) {
	if s.requests == nil {
		node := wire.Terminus{Address: "/management"}
		a := wire.Attach{Name: "management", Source: node.Source(), Target: node.Target(),
			Properties: appendValue(nil, Fields{"paired": true})}
		if s.requests, err = s.Attach(a); err != nil {
			return response, err
		}
		a.Receiver = true
		if s.responses, err = s.Attach(a); err != nil {
			return response, err
		}
	}
	s.responses.Grant(1)
	request := Message{ID: "request", To: path, Subject: method, ReplyTo: "$me"}
	id, err := s.requests.Send(appendSection(request.appendProperties(nil), amqp10.SectionValue, body))
	if err == nil {
		err = s.requests.Outcome(id)
	}
	if err != nil {
		return response, err
	}
	response, err = s.responses.Receive()
	if err == nil && response.Subject >= "300" {
		return response, fmt.Errorf("%s %s: status %s: %s", method, path, response.Subject, response.Body)
	}
	return response, err
}
