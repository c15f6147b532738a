// Package quorum keeps queues on several nodes, so that the loss of one loses nothing.
//
// # In two minutes
//
// Each replicated queue is a raft group. One replica leads: its node runs an ordinary queue.Queue, whose log makes an entry
// of the group out of each append. What is replicated is what became of the queue, in the words that a single node writes to
// its log, and no commands. So priorities, expiry, limits and counts of deliveries are decided in one place.
//
// The others write the entries to their own logs, and keep a ledger: which messages are committed and alive. When the leader
// is gone, the next one makes a queue from its ledger, as a start makes one from the log.
//
// A confirm means that a majority has synced. Deliveries pass a gate, where they wait for the entry that says so.
//
// Clients use a line, on the leader's node too (cluster.Line). It finds who serves the queue, and sends again what has not
// landed. Entries carry the numbers of posts, so each is taken once.
//
// # How a node uses it
//
//	n := quorum.New(quorum.Options{...})
//	n.Use(broker)                     // whose queues they are
//	n.Replicate(queue)                // for each replicated queue, now and later
//	log := persistence.Open(... n ...)  // n owns the log, and passes on what is not replicated
//	n.Restore(log)                    // before anybody appends
//	n.Start()
//	n.Begun, Silent, Over, Handle     // as sessions with other nodes begin and end, and frames come
//
// # In the log
//
// An entry is one append: its records and facts, and behind them a head, a record with index 0 that says everything about the
// group. What is committed and of no entry, such as copies that the cleaner makes, needs no head. docs/format.md has the octets;
// found.go has the rules by which a start reads them.
//
// # Locks
//
// Node.converting, Queue, replica.mu, then the log's and Node.mu. opening.mu is taken before the queue. Whoever has something for a group steps the
// library on its own goroutine; what a publisher finds committed goes to the driver, because it holds the mutex of the queue.
//
// # Files
//
//	node      all replicas of this node; links: the other nodes; frames: what travels; line: clients
//	replica   the raft library: what is to be stored, applied, sent
//	propose   entries that wait for the round under way; pace: the clock
//	ledger    what is committed
//	entry     what an entry says; head: what is behind it in the log
//	shelf     how entries get into the log; relocate: how they move there; owner: what the log asks
//	adopt     a queue that its node had for itself becomes a group; convert: while it runs
//	members   which replicas a group has; reconfigure: how one leaves; insync: which voters are in sync
//	voters    replicas agree on the members; definition: a new replica waits until its definition is stored
//	autodelete  whether an auto-delete queue has had a consumer
//	join      a replica begins or goes on; found: what a start finds in the log
//	opening   this node serves the queue; log: its log; gate: what waits for a majority
//	catchup   a replica that is too far behind; runs: ranges of message numbers
//	compact   limits on applied entries in memory; flow: which messages overtake, and probes
//	stall     a leader leaves a stalled disk
//	forced    the first election after all nodes were restored
//	jobs      functions for some goroutines
//
// This package is not part of Leveret's Go API; see package server.
package quorum
