package metrics

import (
	"cmp"
	"maps"
	"slices"

	"github.com/leveretmq/leveret/frontend"
)

const (
	kafkaProtocol   = `{protocol="kafka"}`
	kafkaDeliveries = `{protocol="kafka",queue_type="rabbit_stream_queue"}`
)

// kafkaSample writes a sample of Kafka's protocol, if that is enabled.
func (x *scrape) kafkaSample(name, labels string, n uint64) {
	if x.src.Clients.Counters().Kafka.Enabled.Load() {
		x.sample(name, labels, float64(n))
	}
}

// kafkaRequests writes the requests and the errors of each Kafka API.
func (x *scrape) kafkaRequests() {
	requests, errors := x.src.Clients.Counters().Kafka.Requests()
	x.family("kafka_requests_total", counter, "Requests from Kafka clients")
	for _, api := range slices.Sorted(maps.Keys(requests)) {
		x.sample("kafka_requests_total", label("api", api), float64(requests[api]))
	}
	x.family("kafka_errors_total", counter, "Error codes in responses to Kafka clients")
	for _, e := range slices.SortedFunc(maps.Keys(errors), func(a, b frontend.KafkaError) int {
		return cmp.Or(cmp.Compare(a.API, b.API), cmp.Compare(a.Code, b.Code))
	}) {
		x.sample("kafka_errors_total", label("api", e.API, "code", e.Code), float64(errors[e]))
	}
}
