// Package wire encodes and decodes the frames, methods and content headers of AMQP 0-9-1 (spec:
// section 4). It starts no goroutines and opens no sockets. Field tables, message properties and
// reply codes are in package message, because all protocols share them.
//
// Reader splits a stream into frames, ParseMethod decodes a method frame, and the Append functions
// encode frames. The method structs in methods_gen.go are generated from the protocol's XML by
// internal/gen. Publish, deliver, ack and nack also have hand-written codecs that do not allocate,
// and fastpath.go recognizes whole messages and runs of acks in the read buffer.
package wire

//go:generate go run ./internal/gen -o methods_gen.go
