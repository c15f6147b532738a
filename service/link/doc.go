// Package link runs shovels and federation links. A link consumes from a source, may rewrite each message, publishes
// it to a destination, and acknowledges it at the source once the destination has confirmed it.
//
// # Types
//
//   - Manager derives the node's links from the metadata and the state of the cluster (plan.go, ownership.go), and
//     starts and stops them. No placement is stored.
//   - A runner is the goroutine of one link. It calls the link's job again after each failure.
//   - A job connects and declares what its kind of link needs: shovelJob, exchangeJob or queueJob.
//   - A pump moves the messages. It is the same for all kinds of links.
//   - An endpoint is an AMQP 0-9-1 or 1.0 connection to another broker, or a session in this one. Its mailbox holds
//     what that broker has sent, and bounds the link's memory.
//
// Two nodes may run the same link for a moment, for example during a network partition. They then consume from the
// same named queue, so messages may be reordered, but none is lost.
package link
