package mqtt

import (
	"bytes"
	"encoding/binary"
	"hash/crc32"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/message/convert"
	"github.com/leveretmq/leveret/protocol/frontend"
	"github.com/leveretmq/leveret/protocol/mqtt/session"
	"github.com/leveretmq/leveret/protocol/mqtt/topic"
	"github.com/leveretmq/leveret/protocol/mqtt/wire"
	"github.com/leveretmq/leveret/queue"
)

// result is what became of a message that was offered to the client.
type result uint8

const (
	done          result = iota // sent with QoS 0, expired, or not meant for this client
	inFlight                    // sent, and the client must acknowledge it
	windowFull                  // not sent yet
	undeliverable               // too large for the client
)

// outgoing is a PUBLISH for the client.
type outgoing struct {
	convert.MQTT
	ids     []byte // encoded subscription identifiers
	payload []byte
	shared  *message.Body // holds payload, or is nil
	dup     bool
}

// decode fills m from a stored message, and reports whether that has not expired. m then refers to scratch.
func (c *conn) decode(m *outgoing, from *queue.Content, scratch *[]byte) bool {
	stored := convert.Stored{Route: from.Route, Props: from.Props, Native: from.Native, Body: from.Body}
	var expired bool
	m.Mapping = &c.srv.mapping
	*scratch, m.payload, expired = convert.AppendMQTTDelivery((*scratch)[:0], &stored, &m.MQTT, c.srv.opt.Exchange,
		c.client.version == wire.V5, c.srv.now)
	if len(m.payload) >= frontend.MinRefBytes && len(m.payload) == len(from.Body) && &m.payload[0] == &from.Body[0] {
		m.shared = from.Shared
	}
	return !expired
}

// prepareLocked fills m from a delivery, and reports whether the client should get it.
func (k *consumer) prepareLocked(m *outgoing, d *queue.Delivery, scratch *[]byte) bool {
	c := k.conn
	if !c.decode(m, &d.Content, scratch) || d.Redelivered && m.QoS == 0 && m.Topic != nil { // at most once
		return false
	}
	// The publisher's topic counts only while it agrees with the routing key, which dead-lettering may have changed.
	key, mapping, start := routingKey(d), c.srv.mapping, len(*scratch)
	*scratch = mapping.AppendTopic(*scratch, key)
	derived, original := (*scratch)[start:], m.Topic
	m.Topic = derived
	plain := original != nil && bytes.Equal(original, derived)
	if !plain && original != nil {
		start = len(*scratch)
		if *scratch = mapping.AppendRoutingKey(*scratch, original); !bytes.Equal((*scratch)[start:], key) {
			original = nil
		}
	}
	if k.uniform && (plain || original == nil) && !isReserved(derived) {
		m.QoS, m.Retain = min(m.QoS, k.qos), false
	} else if !k.matchLocked(m, key, original, scratch) {
		return false
	}
	if k.queue.NoAck {
		m.QoS = 0
	} else if c.outbound.persistent && (m.QoS == 2 || m.ID != 0) {
		if k.queue.Shared {
			m.ID = 0
		} else if m.ID != 0 { // a copy that returns under another topic is another message
			m.ID ^= uint64(crc32.Checksum(d.Route, castagnoli)) << 32
		}
		if !c.screenLocked(m) {
			return false
		}
	}
	m.dup = d.Redelivered && m.QoS > 0
	return true
}

// reserveAheadLocked lets the deliveries that follow a blocked QoS 2 message share its wait for the record.
func (k *consumer) reserveAheadLocked(ds []queue.Delivery, scratch *[]byte) {
	c := k.conn
	for i := 0; c.journal != nil && c.journal.blocked && i < min(len(ds), maxQoS2); i++ {
		var m outgoing
		if k.prepareLocked(&m, &ds[i], scratch) && m.QoS == 2 {
			c.reserveLocked(m.ID)
		}
	}
}

func (k *consumer) deliverLocked(d *queue.Delivery, scratch *[]byte, counts *broker.DeliverCounts) result {
	var m outgoing
	if !k.prepareLocked(&m, d, scratch) {
		return done
	}
	r := k.conn.publishLocked(&m, k, d.ID)
	switch r {
	case done:
		counts.NoAck++
	case inFlight:
		counts.Delivered++
	default:
		return r
	}
	if d.Redelivered {
		counts.Redelivered++
	}
	return r
}

// matchLocked applies the options of the subscriptions that match a message, and reports whether the client wants it.
// m.Topic is the topic that the routing key stands for, and original is the publisher's topic or nil. A message with a
// topic matches by the rules of MQTT, and any other by its routing key.
func (k *consumer) matchLocked(m *outgoing, key, original []byte, scratch *[]byte) bool {
	c, derived, start := k.conn, m.Topic, len(*scratch)
	var bound, wanted, keepsRetain bool
	var qos byte
	if k.indexed {
		k.lookUpLocked(key, original)
	}
	if original != nil {
		m.Topic = original
	}
	for i := range k.subs {
		sub := &k.subs[i]
		filter := sub.InnerFilter()
		matches := original != nil && topic.Matches(filter, original)
		if !matches && !topic.KeyMatches(sub.Key, key) {
			continue
		}
		bound = true
		switch {
		case sub.NoLocal && m.Client == c.client.hash:
			continue
		case matches:
		case original != nil:
			continue
		case topic.Matches(filter, derived):
		case c.srv.mapping.Strict || isReserved(derived) && filter[0] != '$':
			continue
		} // otherwise the filter has a dot or an asterisk, and matches as in RabbitMQ
		wanted, keepsRetain, qos = true, keepsRetain || sub.RetainAsPublished, max(qos, sub.QoS)
		*scratch = c.appendSubscriptionID(*scratch, sub.ID)
	}
	if !bound && !isReserved(derived) && !session.BindsByLevels(k.subs, key, original) {
		// The message was queued before an UNSUBSCRIBE, or routed by a binding that an operator has added.
		wanted, qos = true, 1
	}
	m.QoS, m.Retain, m.ids = min(m.QoS, qos), m.Retain && keepsRetain, (*scratch)[start:]
	return wanted
}

func routingKey(d *queue.Delivery) []byte { return d.Route[2+int(d.Route[0]):] }

// isReserved reports whether a topic is hidden from filters that begin with a wildcard.
func isReserved(name []byte) bool { return len(name) > 0 && name[0] == '$' }

func (c *conn) appendSubscriptionID(dst []byte, id uint32) []byte {
	if id == 0 || c.client.version != wire.V5 {
		return dst
	}
	return wire.AppendVarint(append(dst, wire.PropSubscriptionID), int(id))
}

// publishLocked appends a PUBLISH. k and id identify the delivery; k is nil for a retained message.
func (c *conn) publishLocked(m *outgoing, k *consumer, id uint64) result {
	o := &c.outbound
	if m.QoS > 0 && o.flights.len() >= c.client.window {
		return windowFull
	}
	name, alias, isNew := m.Topic, uint16(0), false
	if c.client.topicAliasMaximum > 0 {
		if alias = o.aliases[string(name)]; alias != 0 {
			name = nil
		} else if len(o.aliases) < c.client.topicAliasMaximum && len(name) > 1 {
			alias, isNew = uint16(len(o.aliases)+1), true
		}
	}
	properties, remaining, size := c.measure(m, name, alias)
	if size > c.client.maxPacketSize && alias != 0 { // the message may fit without the alias
		name, alias, isNew = m.Topic, 0, false
		properties, remaining, size = c.measure(m, name, alias)
	}
	if size > c.client.maxPacketSize {
		return undeliverable
	}
	var packetID uint16
	if m.QoS > 0 {
		f := flight{consumer: k, delivery: id, awaits: wire.TypePuback}
		if m.QoS == 2 {
			f.awaits = wire.TypePubrec
		}
		if c.journal != nil && !c.claimIDLocked(m, &f) {
			return windowFull
		}
		packetID = c.addFlightLocked(f)
	}
	s := c.out.SegmentLocked()
	b := s.Bytes()
	if c.web {
		b = frontend.AppendWebSocketHeader(b, false, size)
	}
	b = wire.AppendVarint(append(b, m.firstByte()), remaining)
	b = append(binary.BigEndian.AppendUint16(b, uint16(len(name))), name...)
	r := done
	if m.QoS > 0 {
		b, r = binary.BigEndian.AppendUint16(b, packetID), inFlight
	}
	if c.client.version == wire.V5 {
		b = append(append(wire.AppendVarint(b, properties), m.Properties...), m.ids...)
	}
	if alias != 0 {
		b = binary.BigEndian.AppendUint16(append(b, wire.PropTopicAlias), alias)
	}
	if isNew {
		if o.aliases == nil {
			o.aliases = map[string]uint16{}
		}
		o.aliases[string(name)] = alias
	}
	if m.shared == nil {
		s.Extend(append(b, m.payload...))
	} else {
		s.Extend(b)
		s.AppendRef(m.payload, m.shared)
	}
	return r
}

// measure returns the bytes of a PUBLISH's properties, of all that follows its fixed header, and of the whole packet.
func (c *conn) measure(m *outgoing, name []byte, alias uint16) (properties, remaining, size int) {
	properties, remaining = len(m.Properties)+len(m.ids), 2+len(name)+len(m.payload)
	if alias != 0 {
		properties += 3
	}
	if c.client.version == wire.V5 {
		remaining += wire.VarintSize(properties) + properties
	}
	if m.QoS > 0 {
		remaining += 2
	}
	return properties, remaining, 1 + wire.VarintSize(min(remaining, wire.MaxRemaining)) + remaining
}

func (m *outgoing) firstByte() byte {
	b := byte(wire.TypePublish)<<4 | m.QoS<<1
	if m.Retain {
		b |= 1
	}
	if m.dup {
		b |= 8
	}
	return b
}
