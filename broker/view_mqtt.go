package broker

import (
	"strings"
	"sync/atomic"

	"github.com/leveretmq/leveret/queue"
)

// This file has the views and counters of MQTT clients. The front end fills them in, and the broker itself does not
// use them.

// MQTTView is the part of a ConnectionView that only MQTT has.
type MQTTView struct {
	Protocol             Protocol
	ClientID             string
	CertificateLogin     bool // the user is the one that the client's certificate names
	CleanStart           bool
	SessionExpiry        uint32 // in seconds
	Exchange             string
	Prefetch             int
	Unconfirmed, Unacked int
	Will                 *MQTTWillView // nil if the client has none
}

// MQTTWillView describes a will. It has no payload, because users who may list connections may not read messages.
type MQTTWillView struct {
	Topic  string
	QoS    byte
	Retain bool
	Delay  uint32 // in seconds
}

// MQTTQueueTypes lists RabbitMQ's names for the types of the queues that MQTT clients consume from.
var MQTTQueueTypes = [...]string{"rabbit_classic_queue", "rabbit_quorum_queue", mqttQoS0Type}

const mqttQoS0Type = "rabbit_mqtt_qos0_queue"

// ListedType is Type, except that it has RabbitMQ's type for the QoS 0 queue of an MQTT session that ends with its
// connection. That queue is a classic queue in every other respect.
func (v *QueueView) ListedType() string {
	if v.Exclusive && strings.HasPrefix(v.Name, mqttSessionPrefix) && strings.HasSuffix(v.Name, "qos0") {
		return mqttQoS0Type
	}
	return v.Type()
}

// MQTTCounters holds the node's totals for MQTT since startup.
type MQTTCounters struct {
	Enabled atomic.Bool   // the node accepts MQTT clients, or has accepted them
	Dropped atomic.Uint64 // see Session.CountDropped
	// Deliveries is in the order of MQTTProtocols and of MQTTQueueTypes.
	Deliveries [len(MQTTProtocols)][len(MQTTQueueTypes)]MQTTDeliveries
}

// MQTTDeliveries counts the deliveries to MQTT clients. The fields are those of DeliverCounts.
type MQTTDeliveries struct{ Delivered, NoAck, Redelivered, Acknowledged atomic.Uint64 }

// Add counts deliveries. It skips the counters that do not change, because many goroutines share them.
func (d *MQTTDeliveries) Add(c *DeliverCounts) {
	if n := c.Delivered; n > 0 {
		d.Delivered.Add(n)
	}
	if n := c.NoAck; n > 0 {
		d.NoAck.Add(n)
	}
	if n := c.Redelivered; n > 0 {
		d.Redelivered.Add(n)
	}
}

// Load returns the counts.
func (d *MQTTDeliveries) Load() DeliverCounts {
	return DeliverCounts{Delivered: d.Delivered.Load(), NoAck: d.NoAck.Load(), Redelivered: d.Redelivered.Load(),
		Acknowledged: d.Acknowledged.Load()}
}

// MQTTCounters returns the counters that the MQTT front end updates.
func (b *Broker) MQTTCounters() *MQTTCounters { return &b.totals.mqtt }

// CountDropped counts QoS 0 messages that were dropped because their subscriber reads too slowly. As in RabbitMQ, one
// counter covers all versions of MQTT.
func (s *Session) CountDropped(_ Protocol, n int) { s.b.totals.mqtt.Dropped.Add(uint64(n)) }

// MQTTDeliveries returns the counters for deliveries from q to a client with one of MQTTProtocols. lossy is set for
// the QoS 0 queue of a session that ends with its connection.
func (s *Session) MQTTDeliveries(p Protocol, q *queue.Queue, lossy bool) *MQTTDeliveries {
	byType := &s.b.totals.mqtt.Deliveries[p-ProtocolMQTT31]
	switch {
	case lossy:
		return &byType[2]
	case q.Options().Arguments.Type == "quorum":
		return &byType[1]
	}
	return &byType[0]
}

const mqttSessionPrefix = "mqtt-subscription-"

// isMQTTQueue reports whether a queue belongs to an MQTT session or to a shared subscription.
func isMQTTQueue(name string) bool {
	return strings.HasPrefix(name, mqttSessionPrefix) || strings.HasPrefix(name, "mqtt-share-")
}

// mqttPart returns the deliveries of such a queue that go to MQTT clients. A queue does not know the protocols of its
// consumers, so these are all but the ones to AMQP 1.0 links and by basic.get.
func mqttPart(c *queue.Counters) DeliverCounts {
	noAck := c.NoAck - c.Link.NoAck
	return DeliverCounts{Delivered: c.Delivered - c.Link.Delivered - c.Gets - c.GetsNoAck - noAck, NoAck: noAck,
		Redelivered: c.Redelivered - c.Link.Redelivered, Acknowledged: c.Acknowledged - c.Link.Acknowledged}
}
