// Package compaction removes the messages of a stream whose key has a later message.
//
// # Who does what
//
// The leader of a compacted stream decides when and how far to compact (leader.go), and tells its followers. That
// order is not stored: the leader repeats it until each replica has reported success. Every replica rewrites its own
// files, because replicas end their segments at different offsets.
//
// One worker per node runs the passes (pass.go). A pass reads the keys of the uncompacted messages into a map of fixed
// maximum size (keys.go), and then rewrites the segments, oldest first. Each new file records how far the replica is
// compacted, so a restart loses little work.
//
// On a full disk, the new file takes the space of the node's reserve (stream.Reserver). If that is too small, the pass
// first shrinks later segments. During a disk alarm, a leader waits neither for the dirty ratio nor for a full segment.
//
// Only a stream.Purge is replicated. The leader notes the offset that all replicas have reported, which frees the
// records of the aborts below it. After the tombstone retention, it lets them drop the tombstones below that offset.
//
// # Invariants
//
//  1. Reading any replica from its start yields the same last value for each key as the uncompacted stream.
//  2. A surviving message keeps its offset, timestamp, headers and order. Neither the start nor the end moves.
//  3. Only a committed message below the stable offset supersedes another.
//  4. A tombstone is dropped only when no replica has an older value of its key. Otherwise a replica that was down
//     would copy the gap and keep the deleted value.
//  5. A crash or a full disk leaves either the old files or the new one.
package compaction
