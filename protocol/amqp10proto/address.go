package amqp10proto

import (
	"cmp"
	"net/url"
	"strings"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/message/amqp10"
	"github.com/leveretmq/leveret/protocol/amqp10proto/wire"
)

// maxShortString limits the names of queues and exchanges, and routing keys, in bytes.
const maxShortString = 255

// replyPrefix starts the names of the pseudo-queues of direct reply-to.
const replyPrefix = "amq.rabbitmq.reply-to."

// node is a parsed address. A queue is the routing key of the default exchange.
type node struct {
	exchange, key string
	isQueue       bool
	// The following fields are set only by version 1 addresses.
	keyInSubject bool // the subject of each message is its routing key
	declares     bool // the queue is created if it does not exist
}

// parseV2 parses /queues/QUEUE, /exchanges/EXCHANGE and /exchanges/EXCHANGE/KEY, whose parts are percent-encoded.
func parseV2(address string) (n node, ok bool) {
	if name, isQueue := strings.CutPrefix(address, "/queues/"); isQueue {
		n.key, ok = unescape(name)
		n.isQueue = true
		return n, ok && name != "" && !strings.Contains(name, "/")
	}
	rest, isExchange := strings.CutPrefix(address, "/exchanges/")
	exchange, key, _ := strings.Cut(rest, "/")
	var validKey bool
	n.exchange, ok = unescape(exchange)
	n.key, validKey = unescape(key)
	return n, isExchange && ok && validKey && !strings.Contains(key, "/") && exchange != "" && exchange != "amq.default"
}

func isV2(address string) bool {
	return strings.HasPrefix(address, "/queues/") || strings.HasPrefix(address, "/exchanges/")
}

func unescape(part string) (string, bool) {
	name, err := url.PathUnescape(part)
	return name, err == nil && len(name) <= maxShortString
}

// escape percent-encodes all but the unreserved characters of RFC 3986.
func escape(name string) string { return strings.ReplaceAll(url.QueryEscape(name), "+", "%20") }

// parseV1 parses the addresses of RabbitMQ 3: QUEUE, /queue, /queue/QUEUE, /amq/queue/QUEUE, /topic/KEY,
// /exchange/EXCHANGE and /exchange/EXCHANGE/KEY. Only a slash is percent-encoded in them.
func parseV1(address string) (n node, ok bool) {
	parts := strings.Split(address, "/")
	for i := range parts {
		parts[i] = strings.ReplaceAll(parts[i], "%2F", "/")
	}
	last := parts[len(parts)-1]
	switch kind := parts[min(1, len(parts)-1)]; {
	case len(parts) == 1:
		n = node{key: last, isQueue: true, declares: true}
	case parts[0] != "":
		return n, false
	case kind == "queue" && len(parts) == 2:
	case kind == "queue" && len(parts) == 3:
		n = node{key: last, isQueue: true, declares: true}
	case kind == "amq" && len(parts) == 4 && parts[2] == "queue":
		n = node{key: last, isQueue: true}
	case kind == "topic" && len(parts) == 3:
		n = node{exchange: "amq.topic", key: last}
	case kind == "exchange" && len(parts) == 3:
		n = node{exchange: last}
	case kind == "exchange" && len(parts) == 4:
		n = node{exchange: parts[2], key: last}
	default:
		return n, false
	}
	n.keyInSubject = n.key == ""
	return n, len(n.exchange) <= maxShortString && len(n.key) <= maxShortString && !(n.isQueue && n.key == "")
}

// parseAddress parses the address of a source or a target.
func (c *conn) parseAddress(address string) (n node, err error) {
	var ok bool
	switch {
	case isV2(address):
		n, ok = parseV2(address)
	case !c.srv.opt.Broker.Compat.PermitsDeprecated("amqp_address_v1"):
		return n, wire.Errorf(wire.InvalidField, "Attach refused: version 1 addresses are disabled; "+
			"use /queues/QUEUE or /exchanges/EXCHANGE/KEY instead of %.100q", address)
	default:
		n, ok = parseV1(address)
	}
	if !ok {
		return n, wire.Errorf(wire.InvalidField, "Attach refused: bad address %.100q; use /queues/QUEUE or "+
			"/exchanges/EXCHANGE/KEY with percent-encoded names of at most %d bytes", address, maxShortString)
	}
	return n, nil
}

// route returns where the messages for n go.
func (n *node) route() message.Publish {
	return splitRoute(message.AppendRoute(nil, n.exchange, n.key))
}

func splitRoute(route []byte) message.Publish {
	exchange, key := message.SplitRoute(route)
	return message.Publish{Exchange: exchange, RoutingKey: key, Route: route}
}

// findQueue returns an error if a queue does not exist. It needs no permission, and may block.
func (c *conn) findQueue(name string) error {
	if _, ok := c.broker.QueueRefByName(name); ok {
		return nil
	}
	if err := c.broker.CatchUp(); err != nil {
		return err
	}
	if _, ok := c.broker.QueueRefByName(name); ok {
		return nil
	}
	return c.errNoQueue(name)
}

func (c *conn) errNoQueue(name string) error {
	return message.Errorf(message.NotFound, "no queue '%s' in vhost '%s'", name, c.peer.vhost)
}

func (c *conn) declareQueue(m *broker.QueueDeclare) (broker.QueueInfo, error) {
	return waitFor(func(reply func(broker.QueueInfo, error)) { c.broker.DeclareQueue(m, reply) })
}

// ensureQueue checks that the queue of an address exists, or creates it for a version 1 address. It may block.
// mayUse checks the link's own permission, so that a refused link leaves no queue behind.
func (c *conn) ensureQueue(n node, t *wire.Terminus, mayUse func() error) error {
	if strings.HasPrefix(n.key, replyPrefix) {
		_, err := c.declareQueue(&broker.QueueDeclare{Queue: n.key, Passive: true})
		return err
	}
	if !n.declares {
		return c.findQueue(n.key)
	}
	if err := cmp.Or(c.broker.CheckQueueAccess(n.key, broker.Configure), mayUse()); err != nil {
		return err
	}
	if err := c.findQueue(n.key); !hasCode(err, message.NotFound) {
		return err
	}
	durable := t.Durable.N != 0 || !c.srv.opt.Broker.Compat.PermitsDeprecated("transient_nonexcl_queues")
	_, err := c.declareQueue(&broker.QueueDeclare{Queue: n.key, Durable: durable})
	if err != nil && c.findQueue(n.key) == nil {
		return nil // another client has just created it with other arguments
	}
	return err
}

// declareTemporaryQueue creates the exclusive queue that lives as long as l. It may block.
func (l *link) declareTemporaryQueue(prefix string) error {
	c := l.s.conn
	info, err := waitFor(func(reply func(broker.QueueInfo, error)) { c.broker.DeclareTemporaryQueue(prefix, reply) })
	if err == nil {
		l.temporaryQueue = info.Name
	}
	return err
}

// declareDynamicQueue creates the node of a dynamic terminus with the capability temporary-queue.
func (l *link) declareDynamicQueue() (wire.Terminus, error) {
	prefix := "amq.dyn.gen-"
	if container := l.s.conn.peer.containerID; len(container)+len(l.name) < 150 {
		prefix = strings.ToValidUTF8("amq.dyn-"+container+"-"+l.name+"-", "")
	}
	err := l.declareTemporaryQueue(prefix)
	return dynamicTerminus(l.temporaryQueue, temporaryCapability), err
}

// The capabilities that select the kind of a dynamic node.
const (
	temporaryCapability = "temporary-queue"
	volatileCapability  = "rabbitmq:volatile-queue"
)

// dynamicTerminus describes a node that was created for a link.
func dynamicTerminus(queue, capability string) wire.Terminus {
	b, start := amqp10.Begin(nil)
	b = amqp10.AppendSymbol(append(amqp10.AppendSymbol(b, "lifetime-policy"), 0), "amqp:delete-on-close:list")
	b, list := amqp10.Begin(b)
	b = amqp10.AppendSymbol(amqp10.EndList(b, list, 0), "supported-dist-modes")
	b = wire.AppendArray(b, amqp10.Symbol, []string{"move"})
	return wire.Terminus{Address: "/queues/" + escape(queue), HasAddress: true, Durable: wire.Some(0),
		ExpiryPolicy: "link-detach", Timeout: wire.Some(0), Dynamic: true, DynamicNodeProperties: amqp10.EndMap(b, start, 2),
		DistributionMode: "move", Capabilities: []string{capability}}
}
