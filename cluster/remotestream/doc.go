// Package remotestream lets the stream protocol clients of one node use a stream that another node
// hosts or leads. A Peer is both ends of that RPC for one other node.
//
// A session is a stream.Leader on the client's node that forwards to a stream.Leader on the stream's
// node. Unlike package remote, it never resends anything: it ends with its leadership or with the
// connection between the nodes, and the protocol's clients then reconnect and deduplicate by
// themselves. Appends and queries complete in order, so their responses carry no number.
//
// Reads need no session. Each is a request that the other node answers when it has messages, or after
// two seconds with none.
//
// Both kinds of frames must be delivered once and in order for as long as the inter-node session
// lasts. frames.go specifies them.
package remotestream
