// Package frontend holds what the servers of all client protocols share: the connection lifecycle,
// reading and writing sockets, logins, backpressure, and the views of clients. A front end, such as
// package amqp, adds a codec and the protocol's state machine, and uses package broker for
// everything else. This package imports no front end and parses none of their frames.
//
// # Types
//
//   - Acceptor runs the connections of one protocol. Registry is the list of a node's acceptors,
//     which packages server and mgmt work with.
//   - Conn is the shared part of one connection, and Handler is the protocol's part.
//   - Socket is the read side. Each connection has one reader goroutine, which owns the protocol's
//     state. Other goroutines leave a request for it and call Socket.Wake.
//   - Writer is the write side. Any goroutine appends encoded frames to its current Segment.
//   - Confirmer sends publisher confirms, and Unacked tracks unacknowledged deliveries.
//   - Authenticator implements the SASL mechanisms PLAIN, EXTERNAL and ANONYMOUS.
//   - WebSocket configures Conn.UpgradeWebSocket, after which the Socket yields the payload of the
//     client's messages. The protocol frames its own output with AppendWebSocketHeader.
//
// Locks are taken in this order: the queue's mutex, the protocol's own mutexes, the Writer, the
// Socket. All types on the path of a message are concrete, so sharing them costs no interface call.
//
// # The connection lifecycle
//
// Conn runs every connection through the same stages, within the limits of one Timeouts value:
//
//  1. It performs the TLS handshake, and starts the timeout for the login.
//  2. Handler.Serve reads frames. Whenever the reader is woken or a timer is due, Conn runs its
//     checks, and then Handler.HandleWakeup. That also happens while the reader is stalled.
//  3. A check that fails makes the current read or stall return the cause, which Serve returns.
//  4. Conn logs the cause. Handler.Close releases the connection's resources and encodes the cause.
//  5. Conn closes the socket, and waits for the connection's goroutines.
//
// The checks cover forced closes, the login timeout, credential expiry, unread output, slow large
// messages and heartbeats. To add a check for all protocols, add it to the table in checks.go.
//
// Where protocols differ on purpose, Options or Timeouts has a field. AMQP 0-9-1 also implements
// CloseHandshaker.
//
// # Adding a protocol
//
// Package internal/lineproto is a minimal example that follows these steps.
//
//  1. Create a package with its own codec. It must not import the server of another protocol.
//     Messages are stored in their AMQP 0-9-1 encoding, so convert them with package message.
//  2. Implement Handler, and create an Acceptor with NewAcceptor.
//  3. In Handler.Serve, authenticate with an Authenticator, and call Conn.OpenSession, Conn.MarkOpen
//     and, if the protocol has them, Conn.SetHeartbeats. Read only from Conn.Socket.
//  4. Publish through a broker.Publisher, which checks permissions and the message size. Call its
//     Flush once per read rather than per message, and use Writer.NewConfirmer for confirms.
//  5. Apply backpressure. Call Conn.AwaitAlarm before a publish, or set the publish aside so that
//     acks are still read. After each read, call Conn.AwaitDisk and Conn.AwaitOutput, and Conn.Stall
//     while Publisher.WaitForCapacity demands it. Pass other blocking work to Conn.Await.
//  6. Consume with a queue.Sink that appends deliveries up to Writer.DeliveryLimit, and calls
//     Writer.ResumeLaterLocked if some did not fit. Commit acks with a queue.Batch.
//  7. Make the checks that the next section lists, and add the protocol to the contract test in
//     internal/contract.
//  8. In package server, add the Acceptor to the node's Registry and pass it its listeners. The
//     management API, maintenance mode and shutdown then cover the protocol.
//
// # Checks that each protocol must make
//
// The broker checks logins, virtual host access, connection and queue limits, permissions, topic
// permissions, the message size, the length of a routing key and the user-id property for every
// protocol. The following checks depend on the protocol's frames, so neither the broker nor this
// package can make them. The contract test finds a protocol that omits one.
//
//   - Channel and consumer limits. Call Session.CheckChannelLimit before Session.NewPublisher, and
//     Session.CheckConsumerLimit before a channel gets a further consumer. As in RabbitMQ, AMQP 1.0
//     sessions and links are not channels, and have limits of their own.
//   - Consumer timeout. Call queue.Consumer.OnTimeout before Start, and release the consumer when
//     the timeout is reported.
//   - Disk space. Call Publisher.Reserve before publishing a large body, and
//     Publisher.ReserveCommit before committing a transaction. Wait while they return false.
//   - Memory. Call Publisher.CheckSize and Conn.AwaitMemory before buffering a large body, and
//     report its memory with Conn.CountPartial.
//   - Names. Refuse to declare or bind with a name of more than 255 bytes, which the stored encoding
//     would truncate. Publish trusts that a message.Publish's Route matches its Exchange and
//     RoutingKey, and that the message.PropertyView was scanned from the properties.
//   - Streams. Call queue.Queue.CheckRequeue before requeueing or rejecting a delivery.
//   - Tracing. While Session.Tracing is true, pass every delivery to Session.TraceDeliveries.
//
// # Slow backends and the archive
//
// A wait for an authorization backend or the archive may delay only the frames that the protocol
// orders behind it. The reader therefore never reads the archive. If Session.AsksBackend is true,
// it calls Session.Preauthorize or Publisher.Preauthorize before a permission check. While a helper
// fetches the decisions, a protocol with channels parks the channel, and another uses Deferred, or
// Conn.Authorize if nothing may overtake the frame. Conn.StartRenewal checks a new secret.
package frontend
