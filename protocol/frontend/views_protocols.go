package frontend

import (
	"strconv"
	"strings"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/queue"
)

// This file has the parts of the views that only some protocols have.

// DirectProtocol is the ConnectionView.Protocol of a link's end in this broker, as in RabbitMQ.
const DirectProtocol = "Direct 0-9-1"

// KafkaProtocol is the ConnectionView.Protocol of a Kafka connection.
const KafkaProtocol = "Kafka"

// StreamProtocol is the ConnectionView.Protocol of a stream protocol connection.
const StreamProtocol = "stream"

// StreamClientsView is a snapshot of the publishers and consumers of a stream protocol connection,
// each sorted by ID. Their virtual host and user are those of the connection.
type StreamClientsView struct {
	Publishers []StreamPublisherView
	Consumers  []StreamConsumerView
}

// Channel presents the subscriptions of the connection v as consumers. As in RabbitMQ, a tag is derived from the ID.
func (s *StreamClientsView) Channel(v *ConnectionView) *ChannelView {
	ch := &ChannelView{Connection: v, Protocol: broker.ProtocolStream}
	for _, k := range s.Consumers {
		ch.Consumers = append(ch.Consumers, ConsumerView{Channel: ch, Queue: k.Stream, NoAck: true,
			Tag: "stream.subid-" + strconv.Itoa(int(k.ID)), Arguments: k.Properties, Active: k.Active,
			SingleActive: k.Group != "", Status: queue.ConsumerStatus{Stream: true, Offset: k.Offset, Lag: k.Lag}})
	}
	return ch
}

// StreamPublisherView is a snapshot of a stream protocol publisher. As in RabbitMQ, its counts are
// of publishing IDs, so a sub-batch counts once.
type StreamPublisherView struct {
	ID        uint8
	Stream    string
	Reference string // the name for deduplication; may be empty
	Published uint64
	Confirmed uint64
	Errored   uint64
}

// StreamConsumerView is a snapshot of a stream protocol subscription.
type StreamConsumerView struct {
	ID         uint8
	Stream     string
	Properties message.Table // as the client sent them; all values are strings
	Credits    int           // the chunks that the client will still accept
	Consumed   uint64        // the messages delivered
	// Offset is the offset of the last message that was delivered or filtered out. Before the first
	// one, it is the offset at which the subscription starts.
	Offset uint64
	// Lag is the number of committed messages that the subscription has yet to read. It is 0 for an
	// inactive consumer.
	Lag    uint64
	Active bool
	// ActivityStatus is "up", or "single_active" or "waiting" for a single active consumer.
	ActivityStatus string
	// Group is the name of a single active consumer's group, and is otherwise empty.
	Group string
}

// AMQP10Protocol is ConnectionView.Protocol for AMQP 1.0.
const AMQP10Protocol = "AMQP 1-0"

// AMQP10SessionView is a snapshot of an AMQP 1.0 session. The windows are in frames.
type AMQP10SessionView struct {
	HandleMax                                  uint32
	NextIncomingID, NextOutgoingID             uint32
	IncomingWindow                             uint32
	RemoteIncomingWindow, RemoteOutgoingWindow uint32
	Links                                      []AMQP10LinkView // sorted by handle
}

// AMQP10LinkView is a snapshot of an AMQP 1.0 link.
type AMQP10LinkView struct {
	Handle   uint32
	Name     string
	Incoming bool   // the client publishes on it
	Address  string // of the target if Incoming, and of the source otherwise; empty for the anonymous terminus
	Queue    string // the queue that an outgoing link consumes from
	// Management is set for a link of the management node, which neither publishes nor consumes.
	Management bool
	// SettleMode is the sender's settle mode: "unsettled", "settled" or "mixed".
	SettleMode            string
	MaxMessageSize        uint64 // 0 means no limit
	DeliveryCount, Credit uint32
	Unsettled             int            // unconfirmed publishes if Incoming, and unacknowledged deliveries otherwise
	Filters               []AMQP10Filter // the filters that are in effect
}

// AMQP10Filter is a filter of a link's source.
type AMQP10Filter struct {
	Name       string
	Descriptor any // a string or a uint64
	Value      any // a value of a message.Table
}

// SubscriptionView is a snapshot of a subscription of an MQTT or STOMP client.
type SubscriptionView struct {
	Destination string // the MQTT topic filter, or the STOMP destination
	Queue       string // the queue that the client consumes it from
	ID          string // MQTT's subscription identifier, or STOMP's id header; may be empty
	AckMode     string // only for STOMP: auto, client or client-individual
	// The rest is only for MQTT.
	QoS                        byte
	NoLocal, RetainAsPublished bool
}

// STOMPView is the part of a ConnectionView that only STOMP has.
type STOMPView struct {
	SessionID string
	Version   string // such as "1.2"
	Implicit  bool   // the client has logged in without a CONNECT frame
}

// MQTTView is the part of a ConnectionView that only MQTT has.
type MQTTView struct {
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

const mqttQoS0Type = "rabbit_mqtt_qos0_queue"

// ListedType is v.Type, except that it has RabbitMQ's type for the QoS 0 queue of an MQTT session that ends with its
// connection. That queue is a classic queue in every other respect.
func ListedType(v *broker.QueueView) string {
	if v.Exclusive && broker.IsMQTTSession(v.Name) && strings.HasSuffix(v.Name, "qos0") {
		return mqttQoS0Type
	}
	return v.Type()
}
