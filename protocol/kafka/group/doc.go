// Package group coordinates Kafka consumer groups with the classic group protocol. It knows nothing of
// connections: package kafka translates requests into its calls, and package mgmt uses it to show groups
// and to reset their offsets.
//
// # The coordinator
//
// The groups of a virtual host have one Coordinator, on the node that leads the virtual host's group
// stream (see broker.StateQueues.GroupStream). A Coordinator lasts for one leadership. It loads the values of
// the stream when it starts, keeps them in memory, and writes every change through.
//
// The members are stored too, so the next coordinator continues their generation or rebalance. If the previous one has
// not stored them, their IDs are unknown, and the next one waits a few seconds for them to join again.
//
// # Invariants
//
//   - A response that reveals stored state, which is an offset, a generation, an assignment or the end of a
//     membership, is sent only after a write that follows that state is committed. A deposed leader cannot commit,
//     and so cannot respond.
//   - Memory is updated before the write is committed. If any write fails, the Coordinator ends, and the
//     next one loads what was really stored.
//   - Offsets are keyed by stream ID, so a topic that is created again has none.
//
// # Files
//
//	errors.go       Kafka's error codes, and the limits
//	coordinator.go  Coordinator: loading, writing, and the life cycle of groups
//	records.go      the stored form of groups and offsets
//	membership.go   storing and restoring members
//	join.go         the requests of members
//	rebalance.go    the states of a group, and its timeouts
//	offsets.go      committing, fetching and removing offsets
//	unread.go       removing the offsets in topics that a group no longer reads
//	staged.go       the offsets of open transactions
//	quota.go        the virtual host's share of the node's memory
//	describe.go     snapshots of groups
//	service.go      Service: the coordinators of a node
//	admin.go        lag, and resets by an operator
package group
