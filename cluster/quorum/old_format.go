package quorum

import "github.com/leveretmq/leveret/queue"

// In data format 2, a queue could get a marked ID: one that has detachedBit set. The control records of such a queue
// look like the detached records of the queue whose ID lacks the bit. If both queues exist, these records are ignored:
// that can repeat a delivery, whereas a settlement in the wrong queue would delete a message.

// replayMarkedID handles a control record that may belong to a queue with the marked ID id, and returns false for any
// other record. unmarked is the recovery of the queue whose ID lacks the bit, or nil.
func (n *Node) replayMarkedID(id uint64, o op, unmarked *recovery) bool {
	own := n.recoveryOf(id)
	switch {
	case own == nil && unmarked == nil:
		return false
	case o.kind == queue.ControlTombstone:
		if own != nil { // the records so far belong to a removed replica
			*own = newRecovery()
		}
		if unmarked != nil { // the ops may belong to the deleted queue
			unmarked.detachedOps = nil
		}
	case unmarked == nil:
		own.pending, own.hasMarkedID = append(own.pending, o), true
	case own == nil:
		return n.broker.HasQueueID(id)
	}
	return true
}

// detachMarkedOps is called when no entry trailer follows the pending ops. The detached control records of a queue with
// a marked ID look like those of an entry, so only this shows that they are detached.
func (rec *recovery) detachMarkedOps() {
	if rec.hasMarkedID && len(rec.locations) == 0 {
		rec.detachedOps, rec.pending = append(rec.detachedOps, rec.pending...), nil
	}
}
