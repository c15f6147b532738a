package link

import (
	"context"
	"hash/crc32"
	"hash/maphash"
	"strings"

	"github.com/leveretmq/leveret/amqp/wire"
	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/exchange"
	"github.com/leveretmq/leveret/internal/message"
)

// basic.return names no publish, and does not always mean that the message is lost. Publishing the wrong message
// again, or one that the exchange has kept, would duplicate it.

// contentSum tells messages with the same route apart.
type contentSum struct {
	body  uint32 // IEEE CRC-32
	props uint64 // of the properties by which exchanges route; never 0
}

var propsSeed = maphash.MakeSeed() // read-only

// sumContent ignores the order of the headers, which RabbitMQ may change.
func sumContent(v *message.PropertyView, bodySum uint32) contentSum {
	hash := func(name, value []byte) uint64 {
		return maphash.Comparable(propsSeed,
			[2]uint64{maphash.Bytes(propsSeed, name), maphash.Bytes(propsSeed, value)})
	}
	sum := hash(v.MessageID, v.CorrelationID)
	_ = message.ScanTable(v.Headers, func(name []byte, _ byte, value []byte) bool { // malformed ones are refused
		if !isEditedByBrokers(string(name)) {
			sum += hash(name, value)
		}
		return true
	})
	return contentSum{bodySum, sum | 1}
}

// isEditedByBrokers reports whether a broker may add, change or remove a header before it returns a message. If such
// a header counted, the return could match another message instead of its own, which would then be lost.
func isEditedByBrokers(header string) bool {
	switch header {
	case "BCC", "timestamp_in_ms", "x-routed-by", "x-death", "x-delivery-count":
		return true
	}
	return strings.HasPrefix(header, "x-first-death-") || strings.HasPrefix(header, "x-last-death-")
}

func (it *item) contentSum() contentSum {
	if it.sum.props == 0 {
		v, _ := message.ScanProperties(it.props)
		it.sum = sumContent(&v, crc32.ChecksumIEEE(it.body))
	}
	return it.sum
}

// returnedMessage describes the message of a basic.return.
type returnedMessage struct {
	route string
	sum   contentSum
	// Its headers have a positive x-delay, an x-deduplication-header, and x-recent-history-no-store.
	delayed, keyed, noStore bool
}

func newReturnedMessage(route, props []byte, bodySum uint32) *returnedMessage {
	v, _ := message.ScanProperties(props) // malformed properties match no item, so the body decides
	m := &returnedMessage{route: string(route), sum: sumContent(&v, bodySum),
		delayed: broker.DelayOf(v.Headers) > 0, noStore: broker.HasNoStoreHeader(v.Headers)}
	_ = message.ScanTable(v.Headers, func(name []byte, _ byte, _ []byte) bool {
		m.keyed = string(name) == "x-deduplication-header"
		return !m.keyed
	})
	return m
}

// hasTaken reports whether an exchange has stored a returned message, or dropped it as a duplicate. Only RabbitMQ's
// plugins return such messages to a link; see broker.Publisher.CountHistoryAsRouted.
func (e *endpoint) hasTaken(ctx context.Context, m *returnedMessage) (bool, error) {
	name, _ := message.SplitRoute([]byte(m.route))
	if !e.isRabbitMQ || len(name) == 0 || strings.HasPrefix(string(name), "amq.") {
		return false, nil
	}
	kind, known := e.exchangeTypes[string(name)]
	if !known {
		var err error
		if kind, err = e.exchangeType(ctx, string(name)); err != nil {
			e.exchangeTypes[string(name)] = "fanout" // so that the other returns are held, and do not wait again
			return false, err
		}
		e.exchangeTypes[string(name)] = kind
	}
	switch kind {
	case exchange.RecentHistory:
		return !m.noStore, nil
	case exchange.Deduplication:
		return m.keyed, nil
	case exchange.DelayedMessage, "": // a message that has already been delayed has a negative x-delay
		return m.delayed, nil
	}
	return false, nil
}

// exchangeType returns the type of an exchange, or "" if the user may not configure it. AMQP reveals the type only in
// the refusal of a declaration with another type. The passive declaration keeps that from creating the exchange.
func (e *endpoint) exchangeType(ctx context.Context, name string) (string, error) {
	_, err := e.call(ctx, &wire.ExchangeDeclare{Exchange: name, Passive: true, NoWait: true},
		&wire.ExchangeDeclare{Exchange: name, Type: "fanout", Durable: true})
	switch {
	case isRefusalOf(err, "inequivalent arg 'type'"):
		_, current, _ := strings.Cut(err.Error(), "but current is '")
		current = strings.TrimPrefix(current, "'")              // Erlang quotes an atom with a hyphen once more
		if kind, _, whole := strings.Cut(current, "'"); whole { // a reply text ends after 255 bytes
			return kind, nil
		}
		return "", nil
	case err == nil, hasCode(err, message.PreconditionFailed):
		return "fanout", nil
	case hasCode(err, message.AccessRefused):
		return "", nil
	}
	return "", err
}
