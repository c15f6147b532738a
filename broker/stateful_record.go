package broker

import (
	"encoding/binary"
	"errors"

	"github.com/leveretmq/leveret/exchange"
	"github.com/leveretmq/leveret/internal/codec"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/queue"
)

// In the state queue of a deduplication or recent-history exchange, the first byte of a record's
// properties is its type. A record without properties is a deduplication key. See docs/internals/storage-format.md.
const (
	recordMessage        = 1 // a message from a client
	recordBrokerMessage  = 2 // a message from the broker; see queue.Message.Republished
	recordReplayQueue    = 3 // a request to send the history to a queue
	recordReplayExchange = 4 // a request to send the history to an exchange
)

var errCorruptRecord = errors.New("the record in the state queue is corrupt")

// recordPrefix is what a state queue stores before the properties of a message.
type recordPrefix struct {
	republished bool     // see queue.Message.Republished
	visited     []uint64 // the exchanges that have already seen the message
	extraKeys   []string // the routing keys of its CC and BCC headers
}

// wrap returns the record for a message. The record has its own reference to the body.
func (e *recordPrefix) wrap(c queue.Content) queue.Message {
	b := make([]byte, 1, 16+len(c.Props))
	if b[0] = recordMessage; e.republished {
		b[0] = recordBrokerMessage
	}
	b = binary.AppendUvarint(b, uint64(len(e.visited)))
	for _, id := range e.visited {
		b = binary.AppendUvarint(b, id)
	}
	c.Props = append(appendKeys(b, e.extraKeys), c.Props...)
	if c.Shared != nil {
		c.Shared.Retain()
	}
	return queue.Message{Content: c, Persistent: true, TTL: -1}
}

// parseRecordPrefix parses the properties of a record that wrap created.
func parseRecordPrefix(b []byte) (e recordPrefix, props []byte, err error) {
	if len(b) == 0 || b[0] != recordMessage && b[0] != recordBrokerMessage {
		return e, nil, errCorruptRecord
	}
	e.republished = b[0] == recordBrokerMessage
	r := codec.NewReader(b[1:])
	for n := r.Uvarint(); n > 0 && !r.Failed(); n-- {
		e.visited = append(e.visited, r.Uvarint())
	}
	var ok bool
	if e.extraKeys, props, ok = parseKeys(r.Rest()); !ok { // also after a failure of r, which leaves no input
		return e, nil, errCorruptRecord
	}
	return e, props, nil
}

// restoreMessage returns a stored message with its original properties, and its routing input.
func restoreMessage(c queue.Content, props []byte, extraKeys []string) (queue.Message, routingInput, error) {
	view, err := message.ScanProperties(props)
	if err != nil {
		return queue.Message{}, routingInput{}, err
	}
	c.Props = props
	m := queue.Message{Content: c, Persistent: view.DeliveryMode == 2, Priority: view.Priority, TTL: -1}
	if view.Flags&message.FlagExpiration != 0 {
		m.TTL, _ = parseExpiration(string(view.Expiration)) // checked when it was published
	}
	_, key := message.SplitRoute(c.Route)
	return m, routingInput{Message: exchange.Message{Key: key, Headers: view.Headers, Props: props},
		extraKeys: extraKeys}, nil
}

// replayRecord returns the record that asks for the history to be sent to a destination. Its
// routing key is the direct reply-to name that waits for the replay, if any.
func replayRecord(d exchange.Dest, replyTo string) queue.Message {
	kind := byte(recordReplayQueue)
	if d.Exchange {
		kind = recordReplayExchange
	}
	c := queue.Content{Route: message.AppendRoute(nil, "", replyTo), Props: binary.AppendUvarint([]byte{kind}, d.ID)}
	return queue.Message{Content: c, Persistent: true, TTL: -1}
}

// parseReplay parses the properties of a record that replayRecord created. It returns false for any
// other record.
func parseReplay(b []byte) (exchange.Dest, bool) {
	if len(b) == 0 || b[0] != recordReplayQueue && b[0] != recordReplayExchange {
		return exchange.Dest{}, false
	}
	id, size := binary.Uvarint(b[1:])
	return exchange.Dest{ID: id, Exchange: b[0] == recordReplayExchange}, size > 0
}
