// Package broker is the core of a Leveret node. It sits between the protocol front ends and the
// queues, and implements virtual hosts, users, permissions, exchanges, bindings, policies,
// publishing, publisher confirms and dead-lettering.
//
// A front end authenticates a client with [Auth.Login] and opens a [Session] for the connection.
// The session declares, binds, consumes and deletes. Each channel gets a [Publisher], which routes
// messages into a batch and commits the batch to the queues and the log; [Confirms] tracks when the
// messages are durable. The management API and the cluster call the parts of [Broker], such as
// [Users], [Policies] and [Replicas].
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
//	topology     the shared maps and their mutex; the updater, which runs every change
//	commit       the committer, which writes metadata to the store
//	vhost, exchanges, bindings, queues, streams, superstream  the objects, and the requests that change them
//	session      one connection in a virtual host
//	publish      checks, routing, confirms, transactions, direct reply-to
//	login, users, permissions  Auth and Users, and the cache for external backends
//	alarm, compat, faults, limits, links, parameters, policy, redrive  the parts of those names
//	nodes, placement, replicas  Nodes, Placer and Replicas; the queues that this node leads
//	cluster      changes and requests from other nodes; cluster-wide deletions; joining and leaving
//	upgrade      stores the definitions that package upgrade has migrated
//	deadletter   dead-lettering
//	definitions  definitions export and import
//	history      copies of finished messages; finding, cancelling and replaying messages by ID
//	restore      Recovery: log replay at startup
//	scheduler    timers and background tasks of the queues
//	stateful     StateQueues, and exchanges with state: delayed messages, deduplication, recent history
//	sysmsg       messages that the broker publishes itself: events, traces, log lines
//	view         Views: lists and statistics for operators
//
// # Locks
//
// Broker.mu is the mutex of the topology, which the parts share. Its comment lists what its holder may do.
// In comments, "mu" without a qualifier is the mutex of the receiver if the receiver has one, and
// otherwise Broker.mu. Publishing takes no broker lock while the publisher's cached route is valid.
package broker
