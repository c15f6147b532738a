// Package bench implements the load generator `leveret bench`. Like RabbitMQ's PerfTest, it runs
// producers and consumers against any AMQP 0-9-1 broker. It uses little CPU itself, so that it
// measures the broker and not the tool.
//
// The options (options.go) are turned into a plan of queues, bindings and routing keys
// (topology.go). A flow (run.go) runs the producers and consumers, with one connection each. A
// producer writes pre-encoded frames (template.go), and a consumer parses deliveries in place in
// its read buffer (scanner.go). A meter (meter.go) samples the counters for the report (result.go).
// The other measurements are in requests.go, relay.go and fsync.go. With a rabbitmq-stream:// URI, the
// same flow uses the RabbitMQ stream protocol, whose frames the stream_*.go files encode and parse.
//
// Each body starts with a stamp (stamp.go) that holds a sequence number and the publish time. The
// stamp yields the end-to-end latency, and lets the verifier (verify.go) detect lost, duplicated
// and reordered messages. In this package a "stream" is the sequence of messages that one producer
// publishes with one routing key, not the queue type.
//
// Counters that other goroutines read are atomic, and are updated once per system call, not once
// per message.
package bench
