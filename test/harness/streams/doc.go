// Package streams tests streams from the outside. Load runs publishers and readers of the stream protocol
// and of AMQP 0-9-1 on one stream, and checks everything that they see.
package streams
