package broker

import (
	"sync/atomic"

	"github.com/leveretmq/leveret/message"
)

// This file has the views of the clients of the RabbitMQ stream protocol. Its front end fills them
// in, and the broker itself does not use them.

// StreamProtocol is the ConnectionView.Protocol of a stream protocol connection.
const StreamProtocol = "stream"

// StreamClientsView is a snapshot of the publishers and consumers of a stream protocol connection,
// each sorted by ID. Their virtual host and user are those of the connection.
type StreamClientsView struct {
	Publishers []StreamPublisherView
	Consumers  []StreamConsumerView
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
	// Group is the name of a single active consumer's group, and is otherwise empty. SuperStream is
	// the super stream that such a consumer has named.
	Group, SuperStream string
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
	Enabled               atomic.Bool  // the node has a stream protocol server
	Publishers, Consumers atomic.Int64 // the current numbers
	// Received and Confirmed count publishing IDs, and Delivered counts messages.
	Received, Confirmed, Delivered atomic.Uint64
	Errors                         [len(StreamErrorNames)]atomic.Uint64 // by code
}

// StreamCounters returns the counters that the stream protocol's front end updates.
func (b *Broker) StreamCounters() *StreamCounters { return &b.totals.stream }

// MaxMessageSize returns the limit that SetMaxMessageSize has set.
func (b *Broker) MaxMessageSize() uint64 { return b.maxMessageSize.Load() }

// QueueRefByName returns a queue of the session's virtual host, without checking a permission and
// without waiting for the cluster. It serves the stream protocol's Metadata command.
func (s *Session) QueueRefByName(name string) (ref QueueRef, ok bool) {
	s.b.mu.RLock()
	defer s.b.mu.RUnlock()
	q := s.vhost.queues[name]
	return QueueRef{s.b, q}, q != nil
}
