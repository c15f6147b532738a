// Package migrate implements `leveret migrate`, which moves the definitions and messages of a running RabbitMQ to
// Leveret.
//
// The command moves no message itself. It imports the definitions (definitions.go), creates one dynamic shovel per
// queue in Leveret, and polls both brokers (watch.go) to judge each queue (readiness.go). All state is in Leveret: the
// shovels, and a record of the definitions that were imported (record.go). So the command can stop at any moment, and
// run again on any machine.
package migrate
