// Package state stores MQTT's retained messages and session records, for all nodes of a cluster.
//
// # Tables
//
// A virtual host has one table for each; see broker.Table. A table is a hidden quorum queue with one message, a
// row, for each topic, or for each head, will and item of a record. Messages stay on disk. The node that hosts or leads
// the queue runs a leader, which keeps the keys in an index, answers calls from all nodes, and acts when a row is due.
//
// Each node sends its operations on a table through a lane. Rows are published to the queue, which stores them
// once and in order across a failover. Calls go to the leader, and are repeated until one answers. Only the leader
// writes the rows of session records, so that it can refuse a stale owner; package record has the rules.
//
// # Invariants
//
//   - A call is made only after the earlier rows of its lane are stored.
//   - A leader answers only after a majority has confirmed that it still leads, and has what the answer reveals.
//   - A will leaves its table only after its queues have stored it, so a failover may publish it twice.
//
// # Files
//
//	store.go     Store: options, life cycle and the leaders of a node
//	retained.go  storing, matching, listing and deleting retained messages
//	handle.go    a connection's access to its session record
//	heartbeat.go how a node learns that its connections have lost their records
//	records.go   the records on the leader, and the detection of lost nodes
//	will.go      the wills of closed connections
//	lane.go      the order and batching of a node's operations
//	peer.go      calls, and how they reach the leader
//	leader.go    loading, answering, timers and compaction
//	index.go     the keys of a table, and its limits
//	search.go    the search for the keys that match a filter
//	row.go       the stored form of a row
package state
