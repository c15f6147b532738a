package stomp

import (
	"bytes"

	"github.com/leveretmq/leveret/protocol/stomp/wire"
)

// maxNameBytes limits everything that is stored as an AMQP 0-9-1 short string.
const maxNameBytes = 255

// destinationKind is the type of a destination, as RabbitMQ's errors name it.
type destinationKind string

const (
	toQueue      destinationKind = "queue"       // /queue/NAME or NAME, which is declared
	toExisting   destinationKind = "amqqueue"    // /amq/queue/NAME
	toReplyQueue destinationKind = "reply_queue" // /reply-queue/NAME
	toTempQueue  destinationKind = "temp_queue"  // /temp-queue/NAME, only in reply-to
	toTopic      destinationKind = "topic"       // /topic/KEY
	toExchange   destinationKind = "exchange"    // /exchange/NAME or /exchange/NAME/KEY
)

const (
	tempQueuePrefix  = "/temp-queue/"
	replyQueuePrefix = "/reply-queue/"
	// topicExchange is the exchange of /topic. Options.TopicExchange replaces it in what clients send.
	topicExchange = "amq.topic"
)

var destinationPrefixes = [...]struct {
	prefix string
	kind   destinationKind
}{
	{"/queue", toQueue}, {"/topic", toTopic}, {"/exchange", toExchange}, {"/amq/queue", toExisting},
	{"/reply-queue", toReplyQueue}, {"/temp-queue", toTempQueue},
}

// destination is a parsed destination. It is valid while its frame is being handled.
type destination struct {
	kind     destinationKind
	exchange []byte // empty for a queue
	key      []byte // the routing key, or the name of a queue
}

// needsQueue reports whether a SEND fails if no queue receives it. A reply does not: its requester may have left, and
// the error would disconnect the responder at each redelivery of the request.
func (d *destination) needsQueue() bool { return d.kind == toQueue || d.kind == toExisting }

func hasPrefix(b []byte, prefix string) bool {
	return len(b) >= len(prefix) && string(b[:len(prefix)]) == prefix
}

// destinationOf returns the destination of SEND or SUBSCRIBE.
func (c *conn) destinationOf(f *wire.Frame) (d destination, err error) {
	text, ok := f.Get(wire.Destination)
	if !ok {
		return d, refuse("Missing destination", "%s must include a 'destination' header\n", quote(f.Command))
	}
	c.names = c.names[:0]
	switch d, err = c.parseDestination(text); {
	case err != nil:
	case d.kind == toQueue && len(d.key) == 0:
		err = refuse("Invalid destination", "Destination cannot be blank")
	case d.kind == toTempQueue:
		err = refuse("Invalid destination", "'%s' is not a valid destination for '%s'\n", clip(text), f.Command)
	case len(d.exchange) > maxNameBytes || len(d.key) > maxNameBytes:
		err = refuse("Invalid destination", "A name or routing key in a destination has at most %d bytes\n",
			maxNameBytes)
	}
	return d, err
}

func (c *conn) parseDestination(text []byte) (d destination, err error) {
	if bytes.IndexByte(text, '/') < 0 {
		return destination{kind: toQueue, key: c.unescapeName(text)}, nil
	}
	for i := range destinationPrefixes {
		p := &destinationPrefixes[i]
		if !hasPrefix(text, p.prefix) {
			continue
		}
		if path := text[len(p.prefix):]; hasPrefix(path, "/") || len(path) == 0 && p.kind != toReplyQueue {
			return c.parsePath(p.kind, path)
		}
	}
	return d, refuse("Unknown destination", "'%s' is not a valid destination.\nValid destination types are: "+
		"/temp-queue, /exchange, /topic, /queue, /amq/queue, /reply-queue/.\n", clip(text))
}

// parsePath parses what follows the prefix of a destination. path is empty or starts with a slash.
func (c *conn) parsePath(kind destinationKind, path []byte) (d destination, err error) {
	d.kind, d.key = kind, path[min(len(path), 1):]
	valid := len(d.key) > 0
	if kind == toExchange {
		d.exchange, d.key, _ = bytes.Cut(d.key, []byte("/"))
		valid = len(d.exchange) > 0
	}
	if !valid || kind != toReplyQueue && bytes.IndexByte(d.key, '/') >= 0 {
		return d, refuse("Invalid destination", "'%s' is not a valid %s destination\n", clip(path), kind)
	}
	if kind == toTopic || string(d.exchange) == topicExchange {
		d.exchange = c.srv.topicExchange
	} else {
		d.exchange = c.unescapeName(d.exchange)
	}
	d.key = c.unescapeName(d.key)
	return d, nil
}

// unescapeName replaces %2F with a slash. RabbitMQ decodes no other escape.
func (c *conn) unescapeName(name []byte) []byte {
	if bytes.IndexByte(name, '%') < 0 {
		return name
	}
	start := len(c.names)
	for {
		before, after, found := bytes.Cut(name, []byte("%2F"))
		if c.names = append(c.names, before...); !found {
			return c.names[start:]
		}
		c.names, name = append(c.names, '/'), after
	}
}

// appendDestination appends the escaped destination header value of a message that was published to exchange.
func appendDestination(dst, exchange, key []byte) []byte {
	switch string(exchange) {
	case "":
		return appendName(append(dst, "/queue/"...), key)
	case topicExchange:
		return appendName(append(dst, "/topic/"...), key)
	}
	if dst = appendName(append(dst, "/exchange/"...), exchange); len(key) == 0 {
		return dst
	}
	return appendName(append(dst, '/'), key)
}

// appendName appends a name with RabbitMQ's percent-encoding, escaped for a header.
func appendName(dst, name []byte) []byte {
	const hex = "0123456789ABCDEF"
	start := 0
	for i, b := range name {
		if b == '/' || b == '%' || b < ' ' || b > 127 {
			dst = append(wire.AppendEscaped(dst, name[start:i]), '%', hex[b>>4], hex[b&15])
			start = i + 1
		}
	}
	return wire.AppendEscaped(dst, name[start:])
}
