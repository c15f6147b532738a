// Package frontend holds what the servers of all client protocols share: accepting and closing
// connections, reading and writing sockets, logins, alarms, and the lists of the management API. A
// front end, such as package amqp, adds a codec and the protocol's state machine, and uses package
// broker for everything else. This package knows no protocol.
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
// # Adding a protocol
//
// Package internal/lineproto is a minimal example that follows these steps.
//
//  1. Create a package with its own codec. It must not import the server of another protocol.
//     Messages are stored in their AMQP 0-9-1 encoding, so convert them with package message.
//  2. Implement Handler, and create an Acceptor with NewAcceptor.
//  3. In Handler.Serve, call Conn.HandshakeTLS, authenticate with an Authenticator, and call
//     Conn.OpenSession and Conn.MarkOpen. Read only from Conn.Socket.
//  4. Publish through a broker.Publisher, which checks permissions and the message size. Call its
//     Flush once per read rather than per message, and use Writer.NewConfirmer for confirms.
//  5. Apply backpressure. Do not begin a publish while Acceptor.Alarm returns a reason. Stop reading
//     while Publisher.WaitForCapacity demands it, while Writer.Pending exceeds Writer.PendingLimit,
//     and while Session.DiskBacklogged is true and no alarm is raised. During an alarm, acks must
//     still be read, because they may be all that can free the disk. A reader that has stopped
//     reading must still call Socket.RunWakeup.
//  6. Consume with a queue.Sink that appends deliveries up to Writer.DeliveryLimit, and calls
//     Writer.ResumeLaterLocked if some did not fit. Commit acks with a queue.Batch. Call
//     Conn.CheckUnreadOutput from Handler.HandleWakeup.
//  7. Make the checks that the next section lists, and add the protocol to the contract test in
//     contract_test.go. Package streamproto has equivalent tests of its own.
//  8. In package server, add the Acceptor to the node's Registry and pass it its listeners. The
//     management API, maintenance mode and shutdown then cover the protocol.
//
// # Checks that each protocol must make
//
// The broker checks logins, virtual host access, connection and queue limits, permissions, topic
// permissions, the message size and the user-id property for every protocol. Neither the broker nor
// this package enforces the following, so a protocol that omits a check silently bypasses it.
//
//   - Credential expiry. Close the connection at Session.ExpiresAt, and read that time again after
//     Session.Renew. Otherwise a consumer keeps receiving messages after its token has expired.
//   - Channel and consumer limits. Call Session.CheckChannelLimit before Session.NewPublisher, and
//     Session.CheckConsumerLimit before a channel gets a further consumer. As in RabbitMQ, AMQP 1.0
//     sessions and links are not channels, and have limits of their own.
//   - Consumer timeout. Call queue.Consumer.OnTimeout before Start, and release the consumer when
//     the timeout is reported.
//   - Disk space. Call Publisher.Reserve before publishing a large body, and
//     Publisher.ReserveCommit before committing a transaction. Wait while they return false.
//   - Memory. Call Publisher.CheckSize before buffering a body, and count a partly received body in
//     its budget (see Broker.Budgets).
//   - Names. Refuse names and routing keys of more than 255 bytes, which the stored encoding would
//     truncate. Publish trusts that a message.Publish's Route matches its Exchange and RoutingKey,
//     and that the message.PropertyView was scanned from the properties.
//   - Streams. Call queue.Queue.CheckRequeue before requeueing or rejecting a delivery.
//   - Tracing. While Session.Tracing is true, pass every delivery to Session.TraceDeliveries.
//   - Logins. Limit the duration of the handshake. Log a refused login, and delay closing its
//     socket to slow down password guessing.
//   - Dead clients. Check heartbeats with Socket.TakeHeard, and call Socket.CheckClient while the
//     reader has stopped reading.
//
// If Session.IsExternalUser is true, a permission check may block the reader while it waits for an
// authorization backend. Session.Preauthorize and Publisher.Preauthorize avoid that wait. Call them
// only for external users.
//
// This package is not part of Leveret's Go API; see package server.
package frontend
