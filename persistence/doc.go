// Package persistence stores a node's data on disk. It has three stores:
//
//   - Log is a write-ahead log that holds the messages of all durable queues.
//   - Streams holds the older messages of streams, in separate files for each stream.
//   - Meta holds the definitions: virtual hosts, queues, users and so on.
//
// The stores treat their contents as opaque. To the log, a queue is a group, and a message is an
// index in that group. docs/internals/storage-format.md specifies every byte on disk.
//
// # Records
//
// A store record holds one message: a payload and its refs, which are the (group, index) pairs
// that the message belongs to. A message routed to three queues is stored once, with three refs.
//
// A control record is a short record about earlier records. A settle removes a range of indexes
// from a group, a cut removes all indexes up to a given one, and a tombstone removes the whole
// group. The log is append-only, so every change is a new control record.
//
// A position is the address of a record: its segment number and its offset in that segment.
// Positions only increase.
//
// # Group commit
//
// An Append is a set of records that enters the log atomically. Append.Commit only copies the
// records to the in-memory tail of the log. The committer goroutine writes everything appended
// since its last round as one batch, which ends with a COMMIT record. It then fsyncs the file and
// notifies the waiters (see Log.Notify). Concurrent publishers therefore share one fsync.
//
// # Segments and compaction
//
// The log is a sequence of files called segments. Appends go to the newest one, the active
// segment. A full segment is sealed with a footer that repeats the headers of all its records, so
// that recovery reads a few bytes per message instead of every payload.
//
// Only the oldest segment is ever reclaimed. When the log holds enough garbage, the cleaner
// goroutine appends that segment's live records again (it copies them forward) and turns the file
// into a spare, which a later segment reuses. The user of the log, its Owner, knows which records
// are live and where they are. The log itself only counts the live bytes of each segment.
//
// # Sideloading
//
// The committer writes the large batches of a busy stream straight to the stream's file, and leaves
// holes for them in the log. sideload.go and stream_tail.go state the invariants. They have these consequences:
//
//   - Confirm, Raft acknowledgement: the payload is fsynced before its record is written, so a durable record
//     has a durable payload.
//   - Read, archive upload, catch-up: only the log reads a tail, so uncommitted batches stay invisible.
//   - Raft truncation: a flush compares offsets and CRCs with the tail. At a difference, it fills and fsyncs
//     the tail's holes, truncates the tail and appends as usual.
//   - Crash, torn write: the marker is durable before the tail grows, and before a flush releases records. No
//     record refers to a torn part.
//   - Failed write to a tail, full disk: the record is written whole. Holes are preallocated, so filling them
//     needs no space except on copy-on-write file systems.
//   - Cleaner: a copied record has no hole.
//   - Retention, compaction: a file's holes are filled before it is deleted or replaced. That includes
//     released records, which a replica with a stale commit index replays.
//   - Backup: all holes are filled first, and tails are left out.
//   - Conversion, move: the records and the files keep their queue ID, so nothing changes.
//   - Deletion: the tail goes with the files. Its holes are filled only for a running backup.
//   - Corruption, salvage: a corrupt or missing payload is a corrupt record of that stream. In an unapplied
//     entry, it stops the replica until it is replaced; an only replica marks the batch lost.
//
// # A full disk
//
// An append cannot be rolled back, and freeing space requires appending acknowledgements. The log
// therefore preallocates the next segment and one more spare file, the reserve. When the disk has
// no space for these, publishers block (see Log.Wait) while consumers continue. The publisher of
// a large message must reserve space first (see Log.Reserve).
//
// # Recovery
//
// Open reads the segments, oldest first, and replays their records to the owner. After a crash
// the newest segment has no footer, so Open scans its batches up to the first incomplete one.
// That batch is a torn write: it was never confirmed, and Open truncates it. Any other corrupt or
// missing data had been synced, and is reported as a CorruptionError. Open always starts a new
// segment.
//
// # Goroutines and locks
//
// A Log has two goroutines, the committer and the cleaner, which run until Close. Streams and
// Meta do their work on the goroutines of their callers.
//
// The lock order is committer.roundMu, workers.preallocMu, fileManager.prepMu, the owner's locks,
// Log.mu, and then one of tail.mu, orphans.mu and appendGate.mu. The callbacks Durable (see
// Log.Notify) and Options.OnFull run with roundMu or preallocMu held and must not block. The log
// calls no method of another package while it holds any of its other locks. fileManager.mu is
// taken last, but never under Log.mu, because files are opened while it is held.
// holeTable.fillMu precedes roundMu, and streamTail.writeMu follows it. Streams.mu precedes Log.mu and Stream.mu.
//
// # Files
//
//	log.go           Log, Options and Owner
//	append.go        appending; record.go encodes the records
//	tail.go          the newest part of the log, in memory
//	commit.go        the committer; notify.go registers its waiters
//	sideload.go      records whose payloads are in stream files
//	segment.go       one file of the log; footer.go encodes its footer
//	files.go         open files; spares.go and prepare.go preallocate files
//	backpressure.go  blocking publishers; reserve.go reserves space for large messages
//	read.go          reading messages from disk
//	clean.go         the cleaner; orphans.go keeps the records of unknown groups
//	open.go          Open; recover.go and scan.go recover the log
//	bounds.go        detecting that the oldest or newest segments are missing
//	close.go         Close
//	dir.go           the data directory; inspect.go checks it offline
//	old_format.go    the data of lower formats
//	stream*.go       Streams
//	meta*.go         Meta
//	store.go         backup of all three stores; backup.go and restore.go handle the archive
//	check.go         verifying the records in a backup
//	fs*.go           the file system; memory*.go simulates one, with power failures, for tests
package persistence
