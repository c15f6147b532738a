package link

import (
	"context"
	"errors"
	"fmt"
	"math"
	"net"
	"strings"

	"github.com/leveretmq/leveret/amqp/client"
	"github.com/leveretmq/leveret/amqp/wire"
	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/message/amqp10"
	"github.com/leveretmq/leveret/internal/message/convert"
	client10 "github.com/leveretmq/leveret/protocol/amqp10proto/client"
	wire10 "github.com/leveretmq/leveret/protocol/amqp10proto/wire"
	"github.com/leveretmq/leveret/queue"
)

// maxScratchBytes is the largest buffer that a transport keeps between messages.
const maxScratchBytes = 256 << 10

// amqp10Transport is an AMQP 1.0 connection, which only shovels use. It implements client10.Handler, partly through
// the mailbox.
//
// Between two such transports, an item has no route and no properties, and its body is the whole encoded message.
type amqp10Transport struct {
	*mailbox
	shovel    *shovel
	conn      *client10.Conn
	stopAbort func() bool
	edits     *sectionEdits // nil for a source

	// converted belongs to the connection's reader at a source, and to the pump at a destination.
	converted, edited []byte
}

func (r *runner) dialAMQP10(ctx context.Context, u client.URI, l client10.Link, m *mailbox) (transport, error) {
	t := &amqp10Transport{mailbox: m, shovel: r.def.shovel}
	if !l.Receiver {
		l.Settled, t.edits = !t.shovel.confirms, r.sectionEdits()
	} else {
		b, start := amqp10.Begin(nil)
		b = amqp10.AppendBool(amqp10.AppendSymbol(b, queue.ForwardingArgument), true)
		l.Properties = amqp10.EndMap(b, start, 1)
	}
	settings, err := client10.ParseSettings(u)
	if err != nil {
		return nil, err
	}
	check := func(c net.Conn) error {
		if settings.Mechanism == client10.Anonymous && r.def.user != "" && isLoopback(c) { // it may mean guest
			return errors.New("only a link that an administrator has set may log in anonymously on this machine")
		}
		return r.checkLoopback(u, c)
	}
	t.conn, err = client10.Dial(ctx, r.withTLSDefaults(u), client10.Options{Link: l, Handler: t,
		Name: r.def.connectionName(), Version: broker.Version, CheckSocket: check})
	if err != nil {
		return nil, err
	}
	t.stopAbort = context.AfterFunc(r.abort, func() { t.conn.Abort(errStopped) })
	return t, nil
}

func (t *amqp10Transport) call(_ context.Context, ms ...wire.Method) (wire.Method, error) {
	return nil, fmt.Errorf("an AMQP 1.0 endpoint does not support %s", ms[0].Name())
}

func (t *amqp10Transport) consume(_ context.Context, _ *wire.BasicConsume, prefetch uint16) error {
	if t.conn.OffsetIgnored {
		return message.Errorf(message.PreconditionFailed, "the source does not support %s", streamOffset)
	}
	t.conn.Consume(prefetch)
	return nil
}

func (t *amqp10Transport) cancel()        { t.conn.Cancel() }
func (t *amqp10Transport) ack(tag uint64) { t.conn.Accept(tag) }
func (t *amqp10Transport) resume()        {} // the reader waits in mailbox.WaitForSpace
func (t *amqp10Transport) flush()         { t.conn.Flush() }
func (t *amqp10Transport) poll()          {}

func (t *amqp10Transport) ackOne(tag uint64) { t.conn.AcceptOne(tag) }

func (t *amqp10Transport) selectConfirms(context.Context) error { return nil } // the attach has done that

func (t *amqp10Transport) close() error {
	defer t.stopAbort()
	return t.conn.Close()
}

// Cancelled implements client10.Handler.
func (t *amqp10Transport) Cancelled() { t.ConsumerEnded(false) }

// Credited implements client10.Handler.
func (t *amqp10Transport) Credited() { t.wake.notify() }

// Deliver implements client10.Handler. It converts the message here, so that the mailbox counts its final size.
//
// An invalid message stays in the window like one that the destination refuses. Failing the connection would requeue
// its neighbours again and again, until the source's delivery limit drops them.
func (t *amqp10Transport) Deliver(tag uint64, encoded []byte, owned bool) {
	d := client.Delivery{Tag: tag, Body: encoded, OwnsBody: owned}
	var m amqp10.Message
	var native []byte
	err := m.Parse(encoded)
	switch {
	case err != nil:
	case m.OutOfOrder:
		err = convert.ErrOutOfOrder
	case t.shovel.dest.amqp10 == nil:
		route := appendOriginalRoute(t.converted[:0], m.MessageAnnotations)
		t.converted, d.Props, native, d.Body, err = convert.AppendEnvelope(route, encoded, &m)
		// Joined data sections are in t.converted, and a small body must not keep a large message in memory.
		d.Route, d.OwnsBody = route, owned && m.BodySections == 1 && len(d.Body) > len(encoded)/2
	}
	if err != nil {
		d, err = client.Delivery{Tag: tag}, inStep(atSource+": cannot forward a message", err)
	}
	t.WaitForSpace(len(d.Route) + len(d.Props) + len(native) + len(d.Body))
	t.update(func() {
		if !t.closed {
			t.addLocked(&d, native, nil)
			it := &t.items[len(t.items)-1]
			if it.invalid = err; err == nil {
				n := earlierDeliveries(m.Header)
				it.redelivered, it.nearLimit = n > 0, n >= nearLimitCount
				it.nextOffset = nextOffset(m.MessageAnnotations)
			}
		}
	})
	t.trimBuffers()
}

// earlierDeliveries returns how often a message with this header has at least been delivered before.
func earlierDeliveries(header amqp10.Value) (n uint64) {
	const firstAcquirer, deliveryCount = 3, 4
	for i, e := 0, header.Elements(); e.Len() > 0; i++ {
		switch v := e.Next(); {
		case i == firstAcquirer && v.Type() == amqp10.Bool && !v.Bool():
			n = 1
		case i == deliveryCount:
			n = max(n, v.Uint())
		}
	}
	return n
}

// nextOffset returns item.nextOffset for a message with the given annotations.
func nextOffset(annotations amqp10.Value) int64 {
	for e := annotations.Elements(); e.Len() > 0; {
		if name, value := e.Next().Bytes(), e.Next(); string(name) == streamOffset {
			return value.Int() + int64(value.Uint()) + 1 // one of them is 0
		}
	}
	return 0
}

func (t *amqp10Transport) trimBuffers() {
	if cap(t.converted)+cap(t.edited) > maxScratchBytes {
		t.converted, t.edited = nil, nil
	}
}

// appendOriginalRoute appends the exchange and the routing key that RabbitMQ and Leveret add to each delivery.
func appendOriginalRoute(dst []byte, annotations amqp10.Value) []byte {
	var exchange, key []byte
	for e := annotations.Elements(); e.Len() > 0; {
		switch name, value := e.Next().Bytes(), e.Next().Bytes(); {
		case len(value) > math.MaxUint8:
		case string(name) == "x-exchange":
			exchange = value
		case string(name) == "x-routing-key":
			key = value
		}
	}
	return message.AppendRoute(dst, string(exchange), string(key))
}

func (t *amqp10Transport) publish(it *item) (blocked string, err error) {
	defer t.trimBuffers()
	head, body, tail := it.body, []byte(nil), []byte(nil)
	if t.shovel.source.amqp10 == nil {
		if _, err := message.ScanProperties(it.props); err != nil {
			return "", err
		}
		var at int
		t.converted, at, body = convert.AppendDelivery(t.converted[:0],
			&convert.Stored{Route: it.route, Props: it.props, Native: it.native, Body: it.body})
		head, tail = t.converted[:at], t.converted[at:]
	}
	t.edited, head = t.edits.apply(t.edited[:0], head)
	return t.conn.Send(t.edited, head, body, tail)
}

// isExchangeAddress reports whether an address names an exchange of RabbitMQ or Leveret.
func isExchangeAddress(address string) bool {
	return strings.HasPrefix(address, "/exchanges/") || strings.HasPrefix(address, "/exchange/") ||
		strings.HasPrefix(address, "/topic/")
}

var (
	errReleased = errors.New(atDestination + ": the server released a message, probably because no queue is bound " +
		"for it or the queue was deleted")
	errNotAccepted = errors.New(atDestination + ": the server settled a message without accepting it")
)

// Settled implements client10.Handler.
func (t *amqp10Transport) Settled(first, last uint64, state wire10.State) {
	o, textBytes := outcome{first: first, tag: last}, 0
	toExchange := isExchangeAddress(t.shovel.dest.amqp10.Address)
	switch state.Code {
	case wire10.Accepted:
		o.ack = true
	case wire10.Rejected:
		text := "the destination rejected a message" + client10.Reason(state.Error)
		if state.Error == nil {
			text += ", probably because a queue is full"
		}
		o.failure, textBytes = &rejection{text: text, byExchange: toExchange}, len(text)
	case wire10.Released:
		o.ack = toExchange && !t.shovel.holdUnroutable
		o.unroutable, o.failure = toExchange, errReleased
	default:
		o.failure = errNotAccepted
	}
	t.update(func() { t.addOutcomeLocked(o, textBytes) })
}
