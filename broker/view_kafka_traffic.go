package broker

import (
	"maps"
	"sync"
	"sync/atomic"
)

// KafkaProtocol is the ConnectionView.Protocol of a Kafka connection.
const KafkaProtocol = "Kafka"

// KafkaCounters holds the node's totals for Kafka's protocol since startup. The front end updates
// them, and the broker itself does not use them.
type KafkaCounters struct {
	Enabled atomic.Bool // the node has a Kafka server
	// These count records. WithAcks is the part of Received that producers want acknowledged.
	Received, WithAcks, Confirmed, Delivered atomic.Uint64

	mu       sync.Mutex // guards the maps
	requests map[string]uint64
	errors   map[KafkaError]uint64
}

// KafkaError is an error code in the responses of one API, both by Kafka's names.
type KafkaError struct{ API, Code string }

// KafkaCounters returns the counters that the Kafka front end updates.
func (b *Broker) KafkaCounters() *KafkaCounters { return &b.totals.kafka }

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
