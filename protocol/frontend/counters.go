package frontend

import (
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/queue"
)

// Counters holds the totals of a node that its broker does not know.
type Counters struct {
	Kafka  KafkaCounters
	MQTT   MQTTCounters
	Stream StreamCounters
}

// WasEnabled reports whether the node accepts clients of a protocol, or has accepted them.
func (c *Counters) WasEnabled(p broker.Protocol) bool {
	switch p {
	case broker.ProtocolKafka:
		return c.Kafka.Enabled.Load()
	case broker.ProtocolStream:
		return c.Stream.Enabled.Load()
	}
	return !slices.Contains(MQTTProtocols[:], p) || c.MQTT.Enabled.Load()
}

// KafkaCounters holds the node's totals for Kafka's protocol since startup.
type KafkaCounters struct {
	Enabled atomic.Bool // the node has a Kafka server

	mu       sync.Mutex // guards the maps
	requests map[string]uint64
	errors   map[KafkaError]uint64
}

// KafkaError is an error code in the responses of one API, both by Kafka's names.
type KafkaError struct{ API, Code string }

// CountRequest counts a request. The caller passes only a fixed set of names.
func (k *KafkaCounters) CountRequest(api string) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.requests == nil {
		k.requests = map[string]uint64{}
	}
	k.requests[api]++
}

// CountError counts an error code in a response. The caller passes only a fixed set of names.
func (k *KafkaCounters) CountError(e KafkaError) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.errors == nil {
		k.errors = map[KafkaError]uint64{}
	}
	k.errors[e]++
}

// Requests returns the number of requests by API, and the number of errors in their responses.
func (k *KafkaCounters) Requests() (requests map[string]uint64, errors map[KafkaError]uint64) {
	k.mu.Lock()
	defer k.mu.Unlock()
	return maps.Clone(k.requests), maps.Clone(k.errors)
}

// StreamErrorNames holds RabbitMQ's names of the stream protocol's error codes, indexed by code, as
// in the metrics rabbitmq_global_stream_error_NAME_total. Codes 0 and 1 are no errors.
var StreamErrorNames = [...]string{
	0x02: "stream_does_not_exist",
	0x03: "subscription_id_already_exists",
	0x04: "subscription_id_does_not_exist",
	0x05: "stream_already_exists",
	0x06: "stream_not_available",
	0x07: "sasl_mechanism_not_supported",
	0x08: "authentication_failure",
	0x09: "sasl_error",
	0x0a: "sasl_challenge",
	0x0b: "sasl_authentication_failure_loopback",
	0x0c: "vhost_access_failure",
	0x0d: "unknown_frame",
	0x0e: "frame_too_large",
	0x0f: "internal_error",
	0x10: "access_refused",
	0x11: "precondition_failed",
	0x12: "publisher_does_not_exist",
}

// StreamCounters holds the node's totals for the stream protocol since startup, including closed
// connections.
type StreamCounters struct {
	SendfileBytes atomic.Uint64 // delivered from segment files without verification

	Enabled atomic.Bool                          // the node has a stream protocol server
	Errors  [len(StreamErrorNames)]atomic.Uint64 // by code
}

// MQTTProtocols lists the versions of MQTT, oldest first.
var MQTTProtocols = [...]broker.Protocol{broker.ProtocolMQTT31, broker.ProtocolMQTT311, broker.ProtocolMQTT5}

// MQTTQueueTypes lists RabbitMQ's names for the types of the queues that MQTT clients consume from.
var MQTTQueueTypes = [...]string{"rabbit_classic_queue", "rabbit_quorum_queue", mqttQoS0Type}

// MQTTCounters holds the node's totals for MQTT since startup.
type MQTTCounters struct {
	Enabled atomic.Bool   // the node accepts MQTT clients, or has accepted them
	Dropped atomic.Uint64 // QoS 0 messages that were dropped because their subscriber reads too slowly
	// Deliveries is in the order of MQTTProtocols and of MQTTQueueTypes.
	Deliveries [len(MQTTProtocols)][len(MQTTQueueTypes)]MQTTDeliveries
}

// MQTTDeliveries counts the deliveries to MQTT clients. The fields are those of broker.DeliverCounts.
type MQTTDeliveries struct{ Delivered, NoAck, Redelivered, Acknowledged atomic.Uint64 }

// Add counts deliveries. It skips the counters that do not change, because many goroutines share them.
func (d *MQTTDeliveries) Add(c *broker.DeliverCounts) {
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
func (d *MQTTDeliveries) Load() broker.DeliverCounts {
	return broker.DeliverCounts{Delivered: d.Delivered.Load(), NoAck: d.NoAck.Load(), Redelivered: d.Redelivered.Load(),
		Acknowledged: d.Acknowledged.Load()}
}

// For returns the counters for deliveries from q to a client with one of MQTTProtocols. lossy is set for
// the QoS 0 queue of a session that ends with its connection.
func (c *MQTTCounters) For(p broker.Protocol, q *queue.Queue, lossy bool) *MQTTDeliveries {
	byType := &c.Deliveries[p-broker.ProtocolMQTT31]
	switch {
	case lossy:
		return &byType[2]
	case q.Options().Arguments.Type == "quorum":
		return &byType[1]
	}
	return &byType[0]
}
