// Package streams tests streams from the outside. Conn is a minimal client of the RabbitMQ stream
// protocol that shares no code with the broker. Load runs publishers and readers of that protocol and
// of AMQP 0-9-1 on one stream, and checks everything that they see.
//
// This package is not part of Leveret's Go API; see package server.
package streams
