package link

import (
	"encoding/json"
	"math"
	"slices"

	"github.com/leveretmq/leveret/amqp/client"
	"github.com/leveretmq/leveret/amqp/wire"
	"github.com/leveretmq/leveret/internal/message"
	client10 "github.com/leveretmq/leveret/protocol/amqp10proto/client"
	"github.com/leveretmq/leveret/queue/selector"
)

// Values of shovel.deleteAfter that are not a number of messages.
const (
	deleteNever       = -1
	deleteQueueLength = -2
)

// shovel is the parsed definition of a shovel.
type shovel struct {
	transfer
	source, dest shovelEnd
	groupBy      selector.Selector // of a destination queue on another broker
	consumerTag  string
	consumerArgs message.Table
	deleteAfter  int64

	properties      []func(*message.Properties) // each overwrites one property
	overwritten     uint16                      // the flags of those properties
	forwardHeaders  bool
	timestampHeader bool
	holdUnroutable  bool
	keepRoute       bool
	inlet           string // see declareInlet; empty if the shovel needs none
	scheduleHeader  string // empty unless the shovel moves delayed messages

	sections sectionEdits // only an AMQP 1.0 destination has any
}

// shovelEnd is the source or the destination of a shovel.
type shovelEnd struct {
	target
	protocol                      string
	queue, exchange, key          string
	hasQueue, hasExchange, hasKey bool
	queueArgs                     message.Table
	predeclared, hasPredeclared   bool
	declarations                  []wire.Method // only a static shovel has any
}

// parseShovel parses the value of a shovel parameter. A static shovel may also have src-declarations and
// dest-declarations, and declares nothing else.
func parseShovel(name string, value json.RawMessage, static bool) (*shovel, error) {
	s := &shovel{transfer: defaultTransfer(), deleteAfter: deleteNever}
	return s, parse(name, value, func(p *params) {
		s.source.read(p, "src", static)
		s.dest.read(p, "dest", static)
		if s.source.amqp10 == nil {
			s.readConsumer(p)
		}
		ackMode := s.transfer.read(p, "src-prefetch-count", "prefetch-count")
		s.readDeleteAfter(p)
		s.checkStreamSource(p)
		if ackMode == "no-ack" && s.deleteAfter >= 0 {
			p.problem("Cannot specify 'no-ack' and numerical 'delete-after'")
		}
		p.flag(&s.forwardHeaders, "dest-add-forward-headers", "add-forward-headers")
		p.flag(&s.timestampHeader, "dest-add-timestamp-header", "add-timestamp-header")
		if s.dest.amqp10 != nil {
			s.sections.read(p)
		} else if key, v, ok := p.get("dest-publish-properties", "publish-properties"); ok {
			p.object(key, v, func(p *params) {
				s.readProperties(p)
				if static {
					s.readHeaders(p)
				}
			})
		}
		s.readGroupBy(p)
		var unroutable string
		p.choice(&unroutable, "dest-unroutable", "drop", "hold")
		// Without confirms, a message is acknowledged before its return arrives.
		s.holdUnroutable = unroutable == "hold" || unroutable == "" && s.confirms
		s.readKeepRoute(p)
		s.readDelayed(p)
		if len(*p.problems) == 0 && s.feedsItself() {
			p.problem("The source and the destination are the same, so the shovel would forward its messages " +
				"endlessly; change one of them")
		}
		p.get("internal", "internal_owner") // RabbitMQ's own plugins set these
	})
}

// feedsItself reports whether the definition of a valid shovel shows that it publishes to its own source queue or
// address. It cannot tell that two host names, or a host name and a local URI, mean one cluster.
func (s *shovel) feedsItself() bool {
	from, to := &s.source, &s.dest
	if from.amqp10 != nil || to.amqp10 != nil {
		if from.amqp10 == nil || to.amqp10 == nil || from.amqp10.Address != to.amqp10.Address {
			return false
		}
	} else if byKey := to.hasExchange && to.exchange == "" && to.key == from.queue; from.queue == "" ||
		to.queue != from.queue && !byKey {
		return false
	}
	return slices.ContainsFunc(from.uris, func(a client.URI) bool {
		return slices.ContainsFunc(to.uris, func(b client.URI) bool {
			if a.VHost != b.VHost || from.isLocal(a) != to.isLocal(b) {
				return false
			}
			return from.isLocal(a) || a.Address() == b.Address() && a.Query("hostname") == b.Query("hostname")
		})
	})
}

func (s *shovel) readGroupBy(p *params) {
	switch {
	case !p.text((*string)(&s.groupBy), "dest-group-by"):
	case !s.groupBy.Valid():
		p.problem("dest-group-by should be %s", selector.Syntax)
	case !s.dest.hasQueue:
		p.problem("Cannot specify 'dest-group-by' without 'dest-queue'")
	}
	s.groupBy = s.groupBy.Trim()
}

func (s *shovel) readConsumer(p *params) {
	if !s.source.hasQueue && !s.source.hasExchange {
		p.problem("Must specify 'src-exchange' or 'src-queue'")
	}
	p.text(&s.consumerTag, "src-consumer-name")
	p.table(&s.consumerArgs, "src-consumer-args")
}

func (e *shovelEnd) read(p *params, prefix string, static bool) {
	e.protocol = "amqp091"
	p.choice(&e.protocol, prefix+"-protocol", "amqp091", "amqp10", "local")
	e.target = target{uris: p.uris(prefix+"-uri", "/"), forceLocal: e.protocol == "local"}
	if e.protocol == "amqp10" {
		e.readAddress(p, prefix)
		return
	}
	e.hasQueue, e.hasExchange = p.text(&e.queue, prefix+"-queue"), p.text(&e.exchange, prefix+"-exchange")
	e.hasKey = p.text(&e.key, prefix+"-exchange-key")
	if e.hasQueue && e.hasExchange {
		p.problem("Cannot specify '%[1]s-exchange' and '%[1]s-queue'", prefix)
	}
	p.table(&e.queueArgs, prefix+"-queue-args")
	e.hasPredeclared = p.flag(&e.predeclared, prefix+"-predeclared")
	if static {
		e.predeclared, e.declarations = true, readDeclarations(p, prefix+"-declarations")
	} else if v, _ := p.fields.Get(prefix + "-queue"); v == "" {
		p.problem("%s-queue must not be empty", prefix)
	}
}

// maxAddressBytes leaves room for an exchange and a routing key in which every byte is percent-encoded.
const maxAddressBytes = 2048

// readAddress reads an AMQP 1.0 endpoint, which has an address instead of a queue or an exchange.
func (e *shovelEnd) readAddress(p *params, prefix string) {
	p.require(prefix + "-address")
	key, v, ok := p.get(prefix + "-address")
	address, isText := v.(string)
	if ok && !isText {
		p.wrong(key, "binary", v)
	} else if ok && (address == "" || len(address) > maxAddressBytes) {
		p.problem("%s must have between 1 and %d bytes", key, maxAddressBytes)
	}
	e.amqp10 = &client10.Link{Address: address, Receiver: prefix == "src"}
	for _, u := range e.uris {
		if _, err := client10.ParseSettings(u); err != nil && u.String() != "" { // an empty one is already reported
			p.problem("%s-uri is not a valid URI: %v", prefix, err)
		}
	}
}

// checkStreamSource handles the consumer argument x-stream-offset, which shows that the source is a stream.
func (s *shovel) checkStreamSource(p *params) {
	offset, isStream := s.consumerArgs.Get(streamOffset)
	if !isStream {
		return
	}
	if _, typed := s.source.queueArgs.Get("x-queue-type"); !typed { // do not declare a classic queue in its place
		s.source.predeclared = true
	}
	if s.deleteAfter == deleteQueueLength && offset != "first" {
		p.problem("'delete-after' queue-length counts the whole stream, so x-stream-offset must be \"first\"")
	}
}

func (s *shovel) readDeleteAfter(p *params) {
	key, v, ok := p.get("src-delete-after", "delete-after")
	switch n, isInt := v.(int64); {
	case !ok, v == "never":
	case isInt && n >= 0:
		s.deleteAfter = n
	case s.source.amqp10 != nil: // AMQP 1.0 has no way to ask for the length of a queue
		p.wrong(key, `a number greater than or equal to 0 or "never"`, v)
	case v == "queue-length":
		s.deleteAfter = deleteQueueLength
	default:
		p.wrong(key, `a number greater than or equal to 0, "never" or "queue-length"`, v)
	}
}

func (s *shovel) readProperties(p *params) {
	add := func(present bool, flag uint16, set func(*message.Properties)) {
		if present {
			s.overwritten |= flag
			s.properties = append(s.properties, func(m *message.Properties) { m.Flags |= flag; set(m) })
		}
	}
	for _, t := range message.StringProperties {
		var value string
		add(p.text(&value, t.Name), t.Flag, func(m *message.Properties) { *t.Field(m) = value })
	}
	var mode, priority, timestamp int64
	add(p.count(&mode, math.MaxUint8, "delivery_mode"), message.FlagDeliveryMode,
		func(m *message.Properties) { m.DeliveryMode = uint8(mode) })
	add(p.count(&priority, math.MaxUint8, "priority"), message.FlagPriority,
		func(m *message.Properties) { m.Priority = uint8(priority) })
	add(p.count(&timestamp, maxExactNumber, "timestamp"), message.FlagTimestamp,
		func(m *message.Properties) { m.Timestamp = message.Timestamp(timestamp) })
}

// readHeaders reads the table that replaces the headers of each message.
func (s *shovel) readHeaders(p *params) {
	if key, v, ok := p.get("headers"); ok {
		headers := p.asTable(key, v)
		s.overwritten |= message.FlagHeaders
		s.properties = append(s.properties, func(m *message.Properties) {
			m.Flags |= message.FlagHeaders
			m.Headers = slices.Clone(headers) // the forward headers are added to it
		})
	}
}

// maxExactNumber is the limit for counts that have no other.
const maxExactNumber = 1 << 53

// readDeclarations reads a list of objects, each with the key method and the fields of that AMQP method.
func readDeclarations(p *params, key string) (all []wire.Method) {
	_, v, ok := p.get(key)
	list, isList := v.(message.Array)
	if ok && !isList {
		p.wrong(key, "list", v)
	}
	for _, v := range list {
		p.object(key, v, func(p *params) { all = append(all, readDeclaration(p)) })
	}
	return all
}

func readDeclaration(p *params) wire.Method {
	var method string
	p.require("method")
	p.choice(&method, "method", "queue.declare", "exchange.declare", "queue.bind", "exchange.bind")
	p.get("nowait", "ticket") // every declaration waits for its reply
	switch method {
	case "queue.declare":
		m := &wire.QueueDeclare{}
		p.text(&m.Queue, "queue")
		p.flag(&m.Passive, "passive")
		p.flag(&m.Durable, "durable")
		p.flag(&m.Exclusive, "exclusive")
		p.flag(&m.AutoDelete, "auto_delete")
		p.table(&m.Arguments, "arguments")
		return m
	case "exchange.declare":
		m := &wire.ExchangeDeclare{Type: "direct"}
		p.text(&m.Exchange, "exchange")
		p.text(&m.Type, "type")
		p.flag(&m.Passive, "passive")
		p.flag(&m.Durable, "durable")
		p.flag(&m.AutoDelete, "auto_delete")
		p.flag(&m.Internal, "internal")
		p.table(&m.Arguments, "arguments")
		return m
	case "queue.bind":
		m := &wire.QueueBind{}
		p.text(&m.Queue, "queue")
		p.text(&m.Exchange, "exchange")
		p.text(&m.RoutingKey, "routing_key")
		p.table(&m.Arguments, "arguments")
		return m
	}
	m := &wire.ExchangeBind{}
	p.text(&m.Destination, "destination")
	p.text(&m.Source, "source")
	p.text(&m.RoutingKey, "routing_key")
	p.table(&m.Arguments, "arguments")
	return m
}

// target is the broker at one end of a link. The link uses the first URI that it can connect to.
type target struct {
	uris       []client.URI
	forceLocal bool           // the protocol is local, so hosts in the URIs are ignored
	amqp10     *client10.Link // nil unless the protocol is amqp10; all URIs have a host then
	offset     any            // see atOffset
}

func (t target) isLocal(u client.URI) bool { return t.forceLocal || u.Host == "" }
