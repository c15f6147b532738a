// Package history defines the copies of finished messages that a queue with x-history-stream leaves in
// a stream, finds them by ID, key or trace ID, and lists them with [Scan] and [Index.Failures].
//
// A copy is the original message with the header x-outcome; see [Outcome]. The broker writes the copies,
// and the stream stores, replicates and expires them like any other message. The newest entry of a
// queue and an ID is the latest outcome of that task. An [Amendment] changes it by being a newer entry.
//
// # The index
//
// An [Index] maps the hashes of IDs to offsets. It divides a stream into runs of consecutive offsets.
// A complete run is one immutable file of sorted entries and one of failures, and the newest, incomplete
// run is in memory.
// A search reads one bucket of each file, and then compares the candidates with the messages.
//
// The index is a cache of one node:
//
//   - Each replica builds its own from its committed messages, so nothing is replicated.
//   - The files are checksummed and never fsynced. A corrupt or missing file is rebuilt.
//   - The files are not in the directory of the segments, so backups and the archive never see them.
//   - A file outlasts its local segments for as long as the archive retains its messages. Only [Index.Walk]
//     has it rebuilt from the archive, so a search reports such messages as unindexed if the file is lost.
package history
