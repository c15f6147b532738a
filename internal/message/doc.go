// Package message defines what every protocol and the broker's core share: message bodies,
// properties, field tables, routes, and errors with reply codes.
//
// Messages are stored and replicated in the encoding of AMQP 0-9-1, so this package uses that
// encoding and its reply codes. Other protocols convert at their edge. Properties stay encoded
// inside the broker; ScanProperties extracts the few that the broker needs without allocating.
package message
