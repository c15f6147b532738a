// Package transport carries all traffic between the nodes of a cluster: frames, HTTP requests and
// gossip. It authenticates nodes, encrypts, reconnects and detects failures, but does not interpret payloads.
//
// # Usage
//
// Each node has one Transport, which listens on one TCP port and has a Peer for each other node:
//
//	t, err := transport.Open(transport.Options{
//		Name: "rabbit@a", Address: "10.0.0.1:25672", Incarnation: incarnation, Secret: cookie,
//		Listener: listener,
//		Classes:  map[byte]transport.DeliveryClass{kindRaft: transport.Lossy},
//		Handle:   func(from *transport.Peer, kind byte, body []byte) { ... },
//		OnDown:   func(p *transport.Peer) { ... },
//	})
//	err = t.Join(clusterID, nodeID)
//	b := t.Peer("rabbit@b", "10.0.0.2:25672")
//	err = b.Send(kindBatch, func(dst []byte) []byte { return append(dst, "hello"...) })
//
// Send never blocks. Each frame has a kind, which the caller defines, and each kind has a
// DeliveryClass. Bounded and Reliable frames are sequenced: they are delivered exactly once and in
// order. Lossy and Urgent frames are delivered at most once.
//
// # Sessions
//
// The guarantee for sequenced frames holds within a session. A session outlives connections: after
// a reconnect each side reports the last frame that it received, and the other side resends the
// rest. A session ends when the peer refuses connections, when the peer has restarted, or when
// nothing has been received for 10 s. Frames in flight may then be lost. Both sides get these
// callbacks:
//
//	OnUp       a session has started, and Send works
//	OnSuspect  nothing was received for 2 s, or the connection broke and redialing failed
//	OnRecover  the suspect peer is responding again, and no sequenced frame was lost
//	OnDown     the session has ended; the next callback, if any, is OnUp
//
// One goroutine invokes all callbacks for a peer, including Handle, in the order of the events.
// Handle must not wait for another node, for a queue or for send capacity. That would delay all
// later frames, and two nodes could deadlock. This is why Send never returns ErrFull for Reliable
// frames. While a call of Handle has been running for more than 10 s, nothing is written to that
// peer, so the peer treats this node as failed.
//
// # Routes
//
// A node that cannot connect to a peer asks the other peers to relay the connection (relay.go). The
// session continues over the relay, and returns to the direct route when that works again.
//
// # Handshake
//
// Each connection starts with a handshake in which both nodes send a Hello and prove that they know
// the cluster secret. The Hello names the connection's Purpose: frames, HTTP, gossip streams,
// packets, relaying or a CLI tool. Transport.HTTP and Transport.Gossip accept HTTP and gossip
// connections, and DialHTTP and DialGossip open them. Packets are one-way and may be lost.
//
// A node that has not joined a cluster sends an empty cluster ID. Options.Admit decides for which
// purposes such a node may connect.
//
// The handshake starts TLS and binds it to the secret (encryption.go). In a MixedCluster, a node or tool of
// protocol 7 gets a plain connection, until Transport.RequireEncryption.
//
// # Goroutines and locks
//
// A Transport has one goroutine that accepts connections, one for each incoming handshake or packet
// connection, and one for each address that it sends packets to. A Peer has three: readLoop,
// writeLoop and dialLoop. A dial has one for each attempt, and a relayed connection one for each
// direction. Transport.Close stops them all.
//
// Transport.mu and writer.mu are each taken before Peer.mu. No callback runs with a lock held, except
// for the encode function passed to Send.
//
// # Files
//
//	transport.go       Transport, Options and the accept loop
//	hello.go           wire format of the handshake
//	handshake.go       both sides of the handshake; refusal.go has the reasons to refuse one
//	encryption.go      TLS, automatic or configured; socket.go has the layer below it
//	certificate.go     diagnostics for certificates that lack the node's host
//	incarnation.go     choosing and raising incarnations
//	peer.go            Peer and Send
//	session.go         negotiation of the connection and the session that it continues
//	read.go            readLoop: receiving, failure detection and callbacks
//	write.go           writeLoop, and the writes of SendNow
//	dial.go            dialLoop; route.go races attempts, and relay.go goes through a third node
//	frame.go           wire format of frames, and the transport's own frames
//	send_queue.go      frames that are unsent or unacknowledged
//	listener.go        HTTP and gossip connections
//	cli.go             connections of CLI tools
//	packet.go          packets
//	transporttest/     an in-memory network for tests
package transport
