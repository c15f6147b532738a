// Package metalog replicates the cluster's metadata with Raft. A cluster-wide write lock lets any
// node change the metadata as a standalone node would: by reading its own copy and computing the
// change from it.
//
// # Usage
//
// Each node opens a [Group], its member of the metadata Raft group. While the callback of
// [Group.WithWriteLock] runs, the node has applied all earlier changes, and no other node can
// commit a change ahead of those that the callback proposes:
//
//	g, err := metalog.Open(metalog.Options{ID: 1, Bootstrap: true, Storage: wal, StateMachine: sm})
//	g.SetSender(2, sender)
//	g.WithWriteLock(func(err error) {
//		if err != nil { ... } // no majority
//		g.Propose(changes, func(index uint64, err error) { ... })
//	})
//
// Changes are opaque bytes to this package. The other nodes receive them in log order through
// [StateMachine].Apply.
//
// # The write lock
//
// The lock lives in the Raft log, which has two kinds of application entries (entry.go):
//
//	grant      gives the lock to a node, and names the index of the previous grant
//	changes    names the index of its grant, and its sequence number within that grant
//
// Every node ignores a grant that does not name the current grant, and changes that are not the
// next in sequence under the current grant (lock.go). Entries may therefore be lost,
// duplicated or delayed. The lock is not a lease: the index of a grant is a fencing token, and no
// clock decides the outcome of a change. A change is aborted if a later grant commits before it.
//
// The Raft leader grants the lock to a requesting node once the holder has released it, has become
// unreachable, or has kept it for 2 s after the request. A holder keeps the lock for as
// long as no other node requests it.
//
// # Outcome of a proposal
//
// The callback of [Group.Propose] gets the index of the committed change, or one of these errors:
//
//	ErrAborted         the change is not committed and never will be
//	ErrOutcomeUnknown  the node stopped waiting; if the change commits, it arrives through Apply
//
// When a change is aborted, so are all later changes under the same grant.
//
// # Goroutines
//
// One goroutine per Group drives Raft and runs all callbacks, including the StateMachine's methods,
// until Close. A callback must not wait for another node, or for a goroutine that is itself waiting
// for a callback. A [WAL] has one goroutine that writes and fsyncs.
//
// # Files
//
//	group.go         Group, its options and its event loop
//	replica.go       the wrapper around etcd's Raft library: log, snapshots, panics
//	entry.go         the encoding of log entries
//	lock.go          the state of the write lock, and how the leader chooses its next holder
//	propose.go       this node's lock requests and proposals
//	peers.go         frames between nodes, peer status and early elections
//	slow_disk.go     elections and leaders on slow disks
//	wait_applied.go  waiting until other nodes have applied a change
//	lease.go         how long a node may assume that it has all changes
//	members.go       voters, learners and membership changes
//	force_voter.go   recovery of a two-node group that has lost one node
//	wal.go           the interface to stable storage, and its implementation
package metalog
