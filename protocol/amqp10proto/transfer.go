package amqp10proto

import (
	"context"
	"errors"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/message/amqp10"
	"github.com/leveretmq/leveret/internal/message/convert"
	"github.com/leveretmq/leveret/protocol/amqp10proto/wire"
	"github.com/leveretmq/leveret/protocol/frontend"
)

// incoming is a complete message from the client.
type incoming struct {
	id      uint32
	tag     []byte
	settled bool
	encoded []byte        // valid until the end of the read
	shared  *message.Body // the memory of encoded, or nil

	decisions *broker.Preauthorization // see routeOrFetch
}

// transfer handles a transfer frame.
func (s *session) transfer(body []byte) error {
	var t wire.Transfer
	if err := t.Parse(body); err != nil {
		return err
	}
	found, known := s.links[t.Handle]
	l, isPublisher := found.(*publisherLink)
	if !known || found != nil && !isPublisher {
		s.fail(wire.Errorf(wire.UnattachedHandle, "Unknown link handle: %d", t.Handle))
		return nil
	}
	w := s.conn.out
	w.LockState()
	inWindow, hasCredit := s.tolerated > 0, l != nil && l.credit > 0
	verdict := admitted
	if s.conn.alarmed && inWindow && hasCredit {
		if verdict = l.admit(&t, len(body)); verdict == held {
			w.UnlockBuffered()
			s.hold(body)
			return nil
		}
	}
	s.nextIncomingID++
	s.window, s.tolerated = s.window-min(s.window, 1), s.tolerated-min(s.tolerated, 1)
	s.remoteOutgoingWindow -= min(s.remoteOutgoingWindow, 1)
	if hasCredit && (!t.More || t.Aborted) {
		l.credit--
		l.deliveryCount++
	}
	if l == nil && inWindow {
		s.updateWindowLocked()
	}
	w.UnlockBuffered()
	switch {
	case !inWindow:
		s.fail(wire.Errorf(wire.WindowViolation, "incoming window violation (tolerated excess transfers: 0)"))
	case l == nil: // the client has not yet seen that the server detached the link
	case !hasCredit:
		l.fail(wire.Errorf(wire.TransferLimitExceeded, "received a transfer without link credit"))
	default:
		l.touch()
		if err := l.receive(&t, verdict); err != nil {
			l.fail(err)
		}
	}
	return nil
}

// receive handles a transfer for which the link has credit. An error detaches the link.
func (l *publisherLink) receive(t *wire.Transfer, verdict admission) error {
	if t.Aborted {
		l.endPartial()
		return nil
	}
	m := incoming{id: t.DeliveryID.N, tag: t.DeliveryTag, settled: t.Settled.N != 0, encoded: t.Payload}
	switch {
	case l.partial == nil && !t.DeliveryID.Set:
		return wire.Errorf(wire.InvalidField, "the first transfer of a delivery has no delivery-id")
	case t.MessageFormat != 0:
		return wire.Errorf(wire.NotImplemented, "message-format %#x is not supported; send one message per delivery",
			t.MessageFormat)
	case t.Resume:
		return wire.Errorf(wire.NotImplemented, "Link recovery not supported")
	case t.More || l.partial != nil:
		if err := l.assemble(t, &m); err != nil || t.More {
			return err
		}
	default:
		if err := l.checkSize(len(m.encoded)); err != nil {
			return err
		}
	}
	switch {
	case l.settleMode != wire.SettleMixed && m.settled != (l.settleMode == wire.SettleSettled):
		return wire.Errorf(wire.InvalidField,
			"sender settle mode is '%s' but transfer settled flag is interpreted as being '%t'",
			settleModes[l.settleMode], m.settled)
	case !m.settled && t.ReceiverSettleMode.N == wire.SettleSecond:
		return errSettleSecond
	case l.management:
		return l.request(&m)
	case verdict == rejected:
		m.shared.Release()
		return l.reject(&m, errAllowance)
	}
	return l.publish(&m)
}

func (l *link) checkSize(size int) error {
	if l.maxMessageSize > 0 && uint64(size) > l.maxMessageSize {
		return wire.Errorf(wire.MessageSizeExceeded, "message size (%d bytes) > maximum message size (%d bytes)",
			size, l.maxMessageSize)
	}
	return nil
}

// errMessage returns the error for a message that cannot be parsed or stored.
func errMessage(err error) *wire.Error {
	switch {
	case errors.Is(err, amqp10.ErrMetadataTooLarge), errors.Is(err, convert.ErrTooLarge):
		return wire.Errorf(wire.MessageSizeExceeded, "%v", err)
	case errors.Is(err, convert.ErrNoBody):
		return wire.Errorf(wire.DecodeError, "message has no body")
	case errors.Is(err, convert.ErrUserID):
		return wire.Errorf(wire.UnauthorizedAccess, "%v", err)
	}
	return wire.Errorf(wire.DecodeError, "%v", err)
}

// publish converts a message and passes it to the publisher.
func (l *publisherLink) publish(m *incoming) error {
	var parsed amqp10.Message
	if err := parsed.Parse(m.encoded); err != nil {
		return errMessage(err)
	}
	cy := &l.s.conn.cycle
	if cy.scratch == nil {
		cy.scratch = scratchPool.Get().(*[]byte)
	}
	out, props, native, body, err := convert.AppendEnvelope(*cy.scratch, m.encoded, &parsed)
	if errors.Is(err, convert.ErrCC) {
		return l.refuse(m, wire.Errorf(wire.InvalidField,
			"bad value for 'x-cc' message-annotation: expected a list of strings"))
	}
	if err != nil {
		return errMessage(err)
	}
	*cy.scratch = out
	var view message.PropertyView
	if err := view.Scan(props); err != nil {
		return errMessage(err)
	}
	route := l.route
	var fetch func(context.Context)
	if l.anonymous || l.target.keyInSubject {
		if route, fetch, err = l.routeOrFetch(m, &parsed); err != nil {
			return l.refuse(m, err)
		}
	}
	if l.asksBackend && fetch == nil {
		fetch = l.preauthorize(&route, view.Headers)
	}
	if l.publisher.SetAtMostOnce(m.settled); fetch == nil && !m.settled {
		l.selectConfirms()
		if pending := l.publisher.RoutesPending(route.Exchange, route.RoutingKey); pending != nil {
			fetch = frontend.WaitFor(pending)
		}
	}
	if fetch != nil {
		l.publishAfter(fetch, m)
		return nil
	}
	if reserved, err := l.publisher.Reserve(len(m.encoded)); !reserved {
		return l.reject(m, errNoDiskSpace(len(m.encoded), err))
	}
	shared := m.shared
	if parsed.BodySections != 1 || len(body) < frontend.MinRefBytes {
		shared = nil // body is in the scratch buffer, or too small to keep the memory of the whole message
	}
	// A link to a queue learns from a returned message that the queue is gone. A direct reply counts as routed.
	route.Mandatory = (!m.settled || l.target.isQueue && !l.anonymous) && !l.isReply()
	l.expectConfirm(m.id, m.settled)
	if l.faults == nil {
		err = l.publisher.PublishNative(&route, props, &view, native, body, shared)
	} else {
		err = l.publishWithFaults(m.settled, &route, props, &view, native, body, shared)
	}
	if err != nil {
		l.cancelConfirm()
		if hasCode(err, message.NotFound) {
			return l.refuse(m, err)
		}
		return err
	}
	if l.unroutable {
		return l.checkQueueExists()
	}
	return nil
}

func errNoDiskSpace(size int, cause error) error {
	if cause != nil {
		return cause
	}
	return wire.Errorf(wire.ResourceLimitExceeded,
		"not enough free disk space for a message of %d bytes; send it again when the disk alarm has cleared", size)
}

// checkQueueExists detaches a link whose queue has been deleted.
func (l *publisherLink) checkQueueExists() error {
	if l.unroutable = false; !l.target.isQueue || l.anonymous {
		return nil
	}
	if _, ok := l.s.conn.broker.QueueRefByName(l.target.key); ok {
		return nil
	}
	l.setOutcome(0) // clients must see the detach, as with RabbitMQ, and not take the message for merely unroutable
	return l.s.conn.errQueueDeleted(l.target.key)
}

func (c *conn) errQueueDeleted(name string) error {
	return wire.Errorf(wire.ResourceDeleted, "queue '%s' in vhost '%s' was deleted", name, c.peer.vhost)
}

// routeOf returns the route of a message whose link does not determine it.
func (l *publisherLink) routeOf(m *amqp10.Message) (message.Publish, error) {
	var fields [amqp10.PropertySubject + 1]amqp10.Value
	m.Properties.Fields(fields[:])
	if !l.anonymous {
		key, scratch := fields[amqp10.PropertySubject].Bytes(), l.s.conn.cycle.scratch
		if len(key) > maxShortString {
			return message.Publish{}, wire.Errorf(wire.InvalidField,
				"the subject is the routing key, which must not be longer than %d bytes", maxShortString)
		}
		start := len(*scratch)
		*scratch = append(append(message.AppendShortString(*scratch, l.target.exchange), byte(len(key))), key...)
		return splitRoute((*scratch)[start:]), nil
	}
	to := fields[amqp10.PropertyTo]
	if to.Type() != amqp10.String {
		return message.Publish{}, wire.Errorf(wire.PreconditionFailed, "anonymous terminus requires 'to' address to be set")
	}
	if l.lastTo != "" && l.lastTo == string(to.Bytes()) {
		return l.route, nil
	}
	address := string(to.Bytes())
	target, ok := parseV2(address)
	if !ok {
		return message.Publish{}, wire.Errorf(wire.PreconditionFailed, "bad 'to' address string: %s", address)
	}
	if l.isNewExchange(target) { // as in RabbitMQ, before the exchange is looked up
		if err := l.s.conn.broker.CheckExchangeAccess(target.exchange, broker.Write); err != nil {
			return message.Publish{}, err
		}
	}
	l.lastTo, l.target, l.route = address, target, target.route()
	return l.route, nil
}

// refuse handles a message whose destination is invalid. Only a link to the anonymous terminus survives that.
func (l *publisherLink) refuse(m *incoming, err error) error {
	if lacksPermission(err) {
		return err
	}
	if l.anonymous {
		return l.reject(m, err)
	}
	l.s.conn.flush() // so that the outcomes of earlier messages come first
	l.settle(m, wire.State{Code: wire.Released})
	return err
}

// reject tells the client why a message was not published. For a settled delivery, only a detach can do that.
func (l *publisherLink) reject(m *incoming, err error) error {
	reason := *describe(err)
	if !m.settled {
		l.settle(m, wire.State{Code: wire.Rejected, Error: &reason})
		return nil
	}
	info, start := amqp10.Begin(nil)
	info = amqp10.AppendBinary(amqp10.AppendSymbol(info, "delivery-tag"), m.tag[:min(len(m.tag), maxTagBytes)])
	reason.Info = amqp10.EndMap(info, start, 1)
	return &reason
}

// maxTagBytes is the specification's limit for a delivery tag.
const maxTagBytes = 32

// settle sends the outcome of a message that has no confirm, unless the client has settled it.
func (l *publisherLink) settle(m *incoming, state wire.State) {
	if w := l.s.conn.out; !m.settled {
		w.LockState()
		l.s.settleLocked(m.id, m.id, state)
		w.UnlockBuffered()
	}
}
