// Package kafka runs real Kafka clients and the streamz engine against a broker process. It also runs
// the integration tests of franz-go and kafka-go, and the example in examples/pipeline.
// test/setup.sh installs the programs.
package kafka
