// Package kafkaload tests the Kafka front end from the outside, with franz-go. Load runs an idempotent
// producer and a consumer group on one topic, and checks everything that they see. Rebalance forms a large
// group, and Batch encodes records for callers that choose their own producer state.
package kafkaload
