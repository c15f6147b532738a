// Package amqp is the AMQP 0-9-1 front end: the connections, channels and methods of the protocol.
// Package frontend provides the sockets, logins and connection lifecycle, package wire the codec, and
// package broker everything behind them. The bytes on the wire, the errors, the order of the replies
// and the timeouts match RabbitMQ's.
//
// The main types:
//
//   - Server is the frontend.Acceptor for this protocol, with its options.
//   - conn is one connection, and implements frontend.Handler. Its reader goroutine runs the method
//     handlers of all its channels. A channel's handler never blocks.
//   - channel is one channel. Some methods complete later, for example when metadata is on disk. A
//     pendingReply keeps the position of each such reply, so that replies are sent in the order of
//     their methods. Until then the channel is parked: it stores the frames that arrive, and handles
//     them afterwards.
//   - consumer receives the deliveries of one queue, and implements queue.Sink. There is one for each
//     basic.consume, and one for each queue on which a channel calls basic.get.
//
// To follow a message, start at conn.readFrame, and continue with publish.go, read_cycle.go,
// deliver.go and ack.go.
//
// The reader goroutine owns conn and channel, except for the fields that name a mutex. Locks are
// taken in this order: the queue's mutex, channel.mu, the frontend.Writer. Code that holds one of
// the last two must therefore not call anything that locks a queue.
package amqp
