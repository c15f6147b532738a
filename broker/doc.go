// Package broker is the core of a Leveret node. It sits between the protocol front ends and the
// queues, and implements virtual hosts, users, permissions, exchanges, bindings, policies,
// publishing, publisher confirms and dead-lettering.
//
// A front end authenticates a client with [Auth.Login] and opens a [Session] for the connection.
// The session declares, binds, consumes and deletes. Each channel gets a [Publisher], which routes
// messages into a batch and commits the batch to the queues and the log; [Confirms] tracks when the
// messages are durable. The management API calls the methods of [Broker] directly.
//
// # Topology and metadata
//
// The topology is the in-memory set of virtual hosts, exchanges, queues and bindings. Package meta
// holds their definitions and encodes them for the metadata store. Changes go through
// updater.updateTopology, which applies a change in memory and hands it to the committer, a
// goroutine that writes it to the store.
//
// In a cluster, a node first takes the metadata write lock, applies the change locally, and then
// proposes it to the metadata Raft group. If the proposal fails, the node rolls the change back.
// Clients reach a queue on another node, and any replicated queue, through a local proxy.
//
// # Files
//
// The prefix of a file name identifies its subject:
//
//	admin, users, parameters  operator commands
//	alarm        resource alarms and memory budgets
//	cluster      cluster-wide topology changes, rollback, requests from other nodes
//	commit       the committer, which writes metadata to the store
//	compat       differences between the RabbitMQ versions (compatibility levels)
//	deadletter   dead-lettering
//	definitions  definitions export and import
//	features     the queue arguments and policy keys that need a cluster feature; see package feature
//	history      copies of finished messages; finding, cancelling and replaying messages by ID
//	limits       connection, channel, queue and other limits
//	login        authentication
//	permissions  authorization, and its cache for external backends
//	policy       matching and applying policies
//	publish      checks, routing, confirms, transactions, direct reply-to
//	redrive      jobs that move dead letters back
//	replicas     replicated queues: leadership, membership, conversion
//	restore      log replay at startup
//	scheduler    timers and background tasks of the queues
//	session      one connection in a virtual host
//	stateful     exchanges with state: delayed messages, deduplication, recent history
//	sysmsg       messages that the broker publishes itself: events, traces, log lines
//	vhost, exchanges, bindings, queues  the topology, and the requests that change it
//	view         lists and statistics for operators
//
// # Locks
//
// Broker.mu guards the topology; the comment on that field lists what is allowed while it is held.
// In comments, "mu" without a qualifier is the mutex of the receiver if the receiver has one, and
// otherwise Broker.mu. Publishing takes no broker lock while the publisher's cached route is valid.
//
// This package is not part of Leveret's Go API; see package server.
package broker
