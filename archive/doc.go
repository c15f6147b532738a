// Package archive moves the old messages of streams to object stores, reads them back, and exports
// them for batch tools. It runs on the leader of each stream, and keeps its state in the stream's values
// (stream.SpaceArchive), so that state is as durable as the messages and fails over with them.
//
// # Invariants
//
//  1. A message leaves the local disk only if total retention has removed it, or if the descriptor of an
//     object that holds it is committed and the store has just shown that it has the object. A
//     descriptor is committed only after its object is stored.
//  2. No key of messages is written twice. It consists of the stream's random archive ID, the first offset, the
//     leader's epoch, the number of the upload and a random suffix, so neither a late request nor another
//     broker can replace an object.
//  3. A leader commits a higher epoch before it uploads or deletes anything, and the number of each upload
//     before it begins. It therefore knows all uploads of its own and earlier epochs, and all descriptors
//     that earlier epochs will ever commit. It deletes such an object only if no committed or pending
//     descriptor names it, which stays correct after it is deposed. Any other object comes from a copy of
//     the stream, such as a cloned disk. It makes the archive read-only, and is deleted only if the
//     operator who resumes the archive asks for that.
//  4. The metadata has the stream's archive ID and the store before the first upload to that store, so
//     the deletion of the stream leaves a tombstone for all objects below its current prefix.
//  5. The range of an exported file is committed before the file is written, so every leader writes the
//     same offsets under its key.
//  6. A read returns the requested offset or an error. It never skips.
//  7. The export passes an offset only in the commit that records its file or counts it as missed.
//  8. A stream never writes or deletes below the prefix of an archive that it has attached. Retention only forgets
//     those descriptors. If that archive's own stream is in the same cluster, its tombstone omits that prefix.
//  9. A node deletes an object only if the store has just shown that no other copy of the node is running.
//
// # Goroutines and locks
//
// Each archived stream has one goroutine per job, so an unreachable store does not delay
// the other store. Node.Close waits for all goroutines. The queue calls a streamArchive with its mutex
// held, so no mutex of this package is held while waiting for the queue.
//
// # Files
//
//	store.go          ObjectStore and its errors
//	node.go           Node, and the Metadata that it needs
//	bucket.go         the limits, timeouts and counters of one store
//	stream.go         one leadership and its jobs
//	state.go          the values that a stream stores; header.go has its identity and its uploads
//	object.go         the format of objects
//	upload.go         uploads
//	retention.go      total and local retention
//	read.go, cache.go reads
//	export.go         exports, and the interface to package archive/export
//	sweep.go          the deletion of objects; tombstone.go deletes those of deleted streams
//	owner.go          the marker that reveals a running copy of the node
//	resume.go         the end of the read-only mode
//	manifest.go       the names of a stream, beside its objects
//	list.go           the archives in a store; source.go reads objects without descriptors
//	attach.go         the job that gives an empty stream an archive; verify.go rebuilds the descriptors
//	status.go         statistics
//
// This package is not part of Leveret's Go API, except for ObjectStore and SizeLister; see package server.
package archive
