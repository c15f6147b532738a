// Package txn coordinates Kafka transactions. The coordinator of a virtual host runs beside its group.Coordinator, and
// writes through that one's session with the group stream. The decision and the consumed offsets are therefore in one
// ordered log, and both coordinators end together.
//
// # Invariants
//
//  1. A stored decision never changes, and precedes every marker that ends the transaction. Each coordinator repeats
//     the markers until every partition has committed one or is deleted.
//  2. A transaction begins on a partition only after the partition is stored here, so the timeout reaches all of them.
//  3. Each transaction of a producer has a higher number, and a partition ignores the markers of earlier ones; see
//     stream.Marker.
//  4. Fencing and timeouts raise the epoch. Afterwards the old epoch can neither write nor commit.
//  5. The stable offset of a partition never decreases; see package stream.
//  6. Staged offsets become a group's offsets if and only if the transaction commits.
//  7. Every response follows the commit of a later write, so a deposed coordinator can neither grant nor refuse.
//  8. An ID that was forgotten before its time has no producer that can recover, because a fenced one looks the same.
package txn
