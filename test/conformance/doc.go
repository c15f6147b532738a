// Package conformance replays recorded AMQP 0-9-1 protocol sessions, called scenarios, against a
// broker and compares every response field by field.
//
// The scenarios in testdata were recorded from RabbitMQ 3.10.8. Those in testdata/4.3 were recorded
// from RabbitMQ 4.3.5, which responds differently. Those in testdata/own were written for this
// project and verified against RabbitMQ 3.10.8, except for those that need "leveret", which only
// Leveret can run.
//
// The package has its own frame codec, written from the specification and independent of package
// amqp/wire, so that an encoding bug in the broker cannot be hidden by the matching decoding bug.
//
// To follow one scenario through the code: scenario.go loads it, runner.go runs its steps,
// steps*.go implement the steps, conn.go turns frames into events, and match.go compares the events
// with the scenario's expectations.
package conformance
