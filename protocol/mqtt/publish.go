package mqtt

import (
	"sync"
	"sync/atomic"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/message/convert"
	"github.com/leveretmq/leveret/protocol/frontend"
	"github.com/leveretmq/leveret/protocol/mqtt/topic"
	"github.com/leveretmq/leveret/protocol/mqtt/wire"
	"github.com/leveretmq/leveret/queue"
)

// inbound is the state of a client that publishes.
type inbound struct {
	conn      *conn
	publisher *broker.Publisher
	confirmer *frontend.Confirmer // nil until the first message with QoS 1 or 2, so that QoS 0 never waits for the disk
	scratch   *[]byte             // routes, properties and envelopes, which the publisher reads until it is flushed
	aliases   map[uint16][]byte
	parked    []packet // see publish_backpressure.go
	replaying bool     // tryParked is deferred
	published bool     // since the last waitForCapacity
	warned    bool     // an unauthorized publish has been logged
	blocked   atomic.Bool

	parkedBytes int
	acks        acks // guarded by the lock
}

const maxPooledScratchBytes = 1 << 20

var scratchPool = sync.Pool{New: func() any { return new([]byte) }}

func putScratch(b *[]byte) {
	if *b = (*b)[:0]; cap(*b) <= maxPooledScratchBytes {
		scratchPool.Put(b)
	}
}

func (c *conn) protocol() broker.Protocol {
	switch c.client.version {
	case wire.V31:
		return broker.ProtocolMQTT31
	case wire.V311:
		return broker.ProtocolMQTT311
	}
	return broker.ProtocolMQTT5
}

// startPublishing creates c.inbound unless it exists.
func (c *conn) startPublishing() {
	if c.inbound == nil {
		in := &inbound{conn: c}
		in.publisher = c.broker.NewProtocolPublisher(c.protocol(), 1, in)
		c.out.LockState() // for the views
		c.inbound = in
		c.out.UnlockBuffered()
	}
}

// stopPublishing sends the acknowledgements that are ready, and no others afterwards.
func (c *conn) stopPublishing() {
	in := c.inbound
	if in == nil {
		return
	}
	c.out.LockState()
	if in.confirmer != nil {
		in.confirmer.FinishLocked()
	}
	in.acks.stopped = true
	c.out.UnlockBuffered()
	in.publisher.Close()
	c.dropParked()
}

func (c *conn) handlePublish(p *packet) error {
	c.startPublishing()
	if c.mustPark(p) {
		return c.park(p)
	}
	return c.inbound.publish(p)
}

// converted is a message in the broker's encoding.
type converted struct {
	queue.Content
	route message.Publish
	view  message.PropertyView
}

// convert appends the broker's encoding of a message to dst, and makes m refer to it. It leaves the body to the caller.
func (c *conn) convert(dst []byte, from *convert.MQTT, m *converted) (out []byte, err error) {
	start, exchange := len(dst), c.srv.opt.Exchange
	if out, err = c.appendRoute(dst, from.Topic); err != nil {
		return dst, err
	}
	m.Route, from.Client = out[start:len(out):len(out)], c.client.hash
	m.route = message.Publish{Route: m.Route, Exchange: m.Route[1 : 1+len(exchange)],
		RoutingKey: m.Route[2+len(exchange):], Mandatory: from.QoS > 0}
	from.Mapping = &c.srv.mapping
	if out, m.Props, m.Native, err = convert.AppendMQTTEnvelope(out, from, exchange); err == nil {
		m.view, err = message.ScanProperties(m.Props)
	}
	if err != nil {
		return dst, wire.Errorf(wire.ImplementationSpecificError, "%v", err)
	}
	return out, nil
}

// appendRoute appends the exchange and the routing key for a topic, as message.AppendRoute would.
func (c *conn) appendRoute(dst, name []byte) ([]byte, error) {
	if len(name) > 0 && len(name) <= topic.MaxBytes {
		dst = message.AppendRoute(dst, c.srv.opt.Exchange, "")
		start := len(dst)
		if dst = c.srv.mapping.AppendRoutingKey(dst, name); len(dst)-start <= topic.MaxBytes {
			dst[start-1] = byte(len(dst) - start)
			return dst, nil
		}
	}
	return nil, wire.Errorf(wire.TopicNameInvalid, "the topic has %d bytes; expected 1 to %d", len(name), topic.MaxBytes)
}

// publish handles a PUBLISH, and takes over p.shared.
func (in *inbound) publish(p *packet) error {
	c := in.conn
	defer p.shared.Release()
	var pub wire.Publish
	if err := wire.ParsePublish(p.Header, p.body, c.client.version, &pub); err != nil {
		return err
	}
	var from convert.MQTT
	var seq queue.Sequence
	var err error
	if pub.QoS == 2 {
		if from.ID, seq, err = in.identify(&pub); err != nil {
			return err
		}
	}
	if in.publisher.SetAtMostOnce(pub.QoS == 0); pub.QoS > 0 {
		if err := in.prepareConfirm(); err != nil {
			return err
		}
	}
	if p.shared != nil {
		if err := in.reserve(len(p.body)); err != nil {
			return err
		}
	}
	in.published = true
	if in.scratch == nil {
		in.scratch = scratchPool.Get().(*[]byte)
	}
	if pub.TopicAlias != 0 {
		if err := in.resolveAlias(&pub); err != nil {
			return err
		}
	}
	from.QoS, from.Retain, from.Topic, from.Properties = pub.QoS, pub.Retain, pub.Topic, pub.Properties
	if len(pub.Properties) > 0 {
		from.Arrived = c.srv.now()
	}
	var m converted
	if *in.scratch, err = c.convert(*in.scratch, &from, &m); err != nil {
		return err
	}
	if m.Body = pub.Payload; p.shared != nil && len(m.Body) >= frontend.MinRefBytes {
		m.Shared = p.shared
	}
	if pub.QoS == 0 || in.expectAck(&pub) {
		err = in.route(&pub, &m, &seq)
	}
	if p.shared != nil {
		in.flush() // before the packet's memory is released
	}
	if err != nil {
		return in.refuse(&pub, err)
	}
	return nil
}

// prepareConfirm selects confirms for a message with QoS 1 or 2, and waits if the node may lack its subscriptions.
func (in *inbound) prepareConfirm() error {
	c := in.conn
	if in.confirmer == nil {
		in.flush() // the publisher would count the earlier messages
		in.confirmer = c.out.NewConfirmer(in.publisher, in.confirmLocked)
	}
	if pending := in.publisher.RoutesPending([]byte(c.srv.opt.Exchange), nil); pending != nil {
		in.flush()
		return c.base.AwaitEvent(pending)
	}
	return nil
}

// route retains a message if the client asks for that, and passes it to the queues. In this order, a new subscription
// on this node receives it in at least one of the two ways.
func (in *inbound) route(pub *wire.Publish, m *converted, seq *queue.Sequence) (err error) {
	if err := in.conn.checkLevels(m, pub.Topic); err != nil {
		return err
	}
	if pub.Retain {
		if err := in.publisher.CheckRoute(&m.route); err != nil {
			return err
		}
		if err := in.publisher.CheckSize(uint64(len(m.Body))); err != nil {
			return err
		}
		in.retain(pub, m.Content)
	}
	if m.Shared != nil {
		m.Shared.Retain()
	}
	if seq.Number == 0 {
		err = in.publisher.PublishNative(&m.route, m.Props, &m.view, m.Native, m.Body, m.Shared)
	} else {
		err = in.publisher.PublishOnce(*seq, &m.route, &m.Content, &m.view)
	}
	if err != nil {
		m.Shared.Release()
	}
	return err
}

// checkLevels makes the part of the topic permission's check that the routing key does not suffice for.
func (c *conn) checkLevels(m *converted, name []byte) error {
	return c.broker.CheckMQTTLevels(broker.Write, c.srv.opt.Exchange, m.route.RoutingKey, name)
}

// refuse handles the error of a publish, and returns it if the connection must close.
func (in *inbound) refuse(pub *wire.Publish, err error) error {
	c := in.conn
	unauthorized := codeOf(err, 0) == wire.NotAuthorized
	stays := unauthorized && c.srv.opt.StayConnected
	if pub.QoS > 0 {
		in.cancelAck(stays || unauthorized && c.client.version == wire.V5)
	}
	if !stays {
		return err
	}
	if !in.warned {
		in.warned = true
		c.warn("dropping the unauthorized messages of an MQTT client", err)
	}
	return nil
}

// resolveAlias defines or applies the topic alias of pub, and removes it from the properties.
func (in *inbound) resolveAlias(pub *wire.Publish) error {
	switch limit := in.conn.srv.opt.TopicAliasMaximum; {
	case int(pub.TopicAlias) > limit:
		return wire.Errorf(wire.TopicAliasInvalid, "topic alias %d exceeds the maximum of %d", pub.TopicAlias, limit)
	case len(pub.Topic) > 0:
		if in.aliases == nil {
			in.aliases = map[uint16][]byte{}
		}
		in.aliases[pub.TopicAlias] = append(in.aliases[pub.TopicAlias][:0], pub.Topic...)
	default:
		if pub.Topic = in.aliases[pub.TopicAlias]; pub.Topic == nil {
			return wire.Errorf(wire.ProtocolError, "topic alias %d has not been defined", pub.TopicAlias)
		}
	}
	start := len(*in.scratch)
	*in.scratch = wire.AppendWithoutAlias(*in.scratch, pub.Properties)
	pub.Properties = (*in.scratch)[start:]
	return nil
}

func (in *inbound) flush() {
	if in.publisher.Flush() {
		in.confirmer.Schedule()
	}
	if in.scratch != nil {
		putScratch(in.scratch)
		in.scratch = nil
	}
}

// now returns the broker's time in Unix milliseconds.
func (s *Server) now() int64 { return s.opt.Broker.Now().UnixMilli() }
