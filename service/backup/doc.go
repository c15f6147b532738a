// Package backup takes consistent backups of a running cluster, and reads them. A standalone node is a cluster of one.
//
// # The cut
//
// Every move of a message stores the copy before it settles the original, so it survives a power failure of all nodes.
// The cut imitates that failure, and so no kind of move needs code of its own. The node that gets the request
// coordinates:
//
//  1. Prepare. Each member syncs its log. The coordinator pauses metadata changes, and each member stores all earlier
//     ones, because a backup has no metadata Raft log.
//  2. Hold. Each member pins its durable data, and reports nothing further as durable. The work of this step must
//     not grow with the data, or the holds of the smaller members would end before that of the largest begins.
//  3. Release, when all members hold. A hold also ends by itself after maxHold. The cut is valid if each member was
//     still holding, and has applied no later metadata change. All holds then overlapped; no clocks are compared.
//  4. Copy, from all members in parallel.
//
// If a backup has the settlement of a message, its copy was reported as durable before that member's hold began. No
// hold had ended by then, so the copy is in the backup too.
//
// A member takes part through one connection (conn.go), on which its pins depend. It thus cannot restart unnoticed,
// and a failure of either side leaves nothing to clean up.
//
// # Format
//
// Each member's ordinary backup, encrypted with age if there are recipients, is divided into parts of 16 MiB:
// members/NAME/000000 and so on, with NAME percent-encoded. The [Manifest], cluster.json, comes last, and a backup
// without it is incomplete. A file is a tar archive of these entries, in which the members alternate. A store has
// them below backups/ID/.
package backup
