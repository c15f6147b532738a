// Package stream stores the messages of streams and serves their readers. It also declares how a
// protocol front end uses a stream, wherever that stream is: Leader for writes and Source for reads.
//
// # Where a message is
//
// A stream's messages first go to the node's message store, which all queues share, so one fsync
// confirms the publishes to any number of streams. The owner of these records is the queue.Queue of
// an unreplicated stream, or the Raft replica of a replicated one. The owner also passes each record
// to the stream's Store:
//
//  1. Store.Append copies the record into a chunk in memory.
//  2. Store.Commit makes it visible to readers, once it is durable or committed by Raft.
//  3. A worker of Stores flushes the chunk: it appends the chunk to a segment file, fsyncs the file
//     and frees the memory.
//  4. Owner.Flushed releases the record in the message store.
//
// After a restart the owner appends the records that it has not released again, and the Store skips
// those that its files already have. A Store therefore never reads the message store.
//
// Package persistence may have written large batches to the end of the file already, and then skips
// their write in step 3. That tail is not part of the file as this package sees it.
//
// # Invariants
//
//   - Readers and segment files get committed messages only, so a file is never truncated and an
//     offset never names two messages.
//   - Owner.Flushed reports only offsets that are fsynced in a segment file or removed by retention.
//   - One message takes one offset, and only a jump takes any others. A gap keeps the offsets of removed messages.
//
// # Locks
//
// Locks are taken in this order: Store.ioMu, the owner's locks, Store.mu, Stores.mu. The owner's
// methods are called without Store.mu.
//
// # Files
//
//	batch.go      batches, their stored form, and pages of them
//	leader.go     Leader, Events and Source
//	local.go      LocalLeader: Kafka batches and stored values
//	groups.go     single active consumer groups
//	store.go      Store: appending and committing
//	read.go       reading from memory and from files
//	extents.go    finding batches in files without reading them, with stamp.go
//	scan.go       verifying all files in the background
//	ranges.go     sets of offsets
//	damage.go     stopping readers at corrupt or missing messages
//	retention.go  segments and their removal
//	timeline.go   the ages of messages that were stored under a wrong clock
//	archive.go    messages that are retained in an object store
//	transactions.go  open and aborted Kafka transactions
//	loss.go       what a stream repairs after a data loss
//	jump.go       offsets that a stream leaves out after a data loss
//	compaction.go what package compaction needs, with rewrite.go, sparse.go and reserve.go
//	flush.go      writing to files
//	stores.go     Stores: the workers and the memory budget of a node
//	files.go      the interface to package persistence
package stream
