// Package streamproto is the server of the RabbitMQ stream protocol. It builds on package frontend,
// and package wire is its codec. Any node serves any stream: a broker.Stream forwards appends to the
// leader, and reads from the nearest replica.
//
// # Goroutines
//
// Each connection has a reader goroutine, which owns the connection's state and handles one command
// at a time. A command that blocks runs on a helper goroutine (conn.await), while the reader stops
// reading but keeps sending heartbeats. Each active subscription has a delivery goroutine. The reader
// waits for all of these before it exits.
//
// The reader waits neither for the archive, which deliveries and searches read, nor for an authorization
// backend; see authorize.go.
//
// Other goroutines change no state. They append frames to the frontend.Writer, or leave an event for
// the reader (conn.post), which runs events only between commands.
//
// # Stream handles
//
// A streamHandle is a connection's use of one stream. Its publishers, consumer group members, stored offsets
// and queries share one session with the stream's leader, so they take effect in the order of the
// client's frames. When that session ends, a handle with a publisher or a group member ends too, and
// the client receives MetadataUpdate. Any other handle opens a new session when it needs one.
//
// # Invariants
//
//   - A publishing ID is confirmed only after the leader has reported its batch as committed.
//   - After a failed append, no later message of that publisher is stored. Otherwise the retry of the
//     failed messages would be dropped as a duplicate.
//   - No confirm or delivery follows the frame that ends its publisher or subscription, because the
//     client may reuse the ID. The reader marks the end before it appends that frame, and the other
//     goroutines check the mark with the Writer locked.
package streamproto
