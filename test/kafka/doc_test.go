// Package kafka runs real Kafka clients and the streamz engine against a broker process. It also runs
// franz-go's own integration tests and the example in examples/pipeline. test/setup.sh installs the programs.
package kafka
