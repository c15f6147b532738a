package broker

import (
	"strings"

	"github.com/leveretmq/leveret/queue"
)

const mqttQoS0Type = "rabbit_mqtt_qos0_queue"

// ListedType is Type, except that it has RabbitMQ's type for the QoS 0 queue of an MQTT session that ends with its
// connection. That queue is a classic queue in every other respect.
func (v *QueueView) ListedType() string {
	if v.Exclusive && strings.HasPrefix(v.Name, mqttSessionPrefix) && strings.HasSuffix(v.Name, "qos0") {
		return mqttQoS0Type
	}
	return v.Type()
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
