package quorum

// usageNode is the ID of a pseudo node whose batch number records whether an auto-delete queue has
// had a consumer. The number is odd while the queue is in use.
//
// An auto-delete queue is deleted when its last consumer leaves. If that consumer fails together
// with the leader, only the next leader can delete the queue, so the group has to remember its use.
// A batch number can serve for that because replicas keep the last batch number of
// each node, across restarts and snapshots.
const usageNode = 1<<32 - 2

// usageCounter returns the last batch number of usageNode. l.mu must be held.
func (l *leadership) usageCounter() uint64 { return l.accepted.lastBatch(usageNode).number }

// setUsed replicates whether the queue is in use, unless that is already recorded.
func (l *leadership) setUsed(used bool) {
	l.mu.Lock()
	next := batchID{node: usageNode, incarnation: 1, number: l.usageCounter() + 1}
	before := next.number%2 == 0
	if before != used {
		l.accepted.setBatch(next)
	}
	l.mu.Unlock()
	if before != used {
		l.q.CommitEmpty(leaderLog{lead: l, batchID: next})
	}
}

// noteUsage records that an auto-delete queue has got its first consumer, or counts as new again. It is called
// after each client frame.
func (l *leadership) noteUsage() {
	if l.q.AutoDeleteRevoked() && l.awaitsFirstConsumer.CompareAndSwap(false, true) {
		l.setUsed(false)
	}
	if !l.awaitsFirstConsumer.Load() {
		return
	}
	if l.q.WasUsed() && l.awaitsFirstConsumer.CompareAndSwap(true, false) {
		l.setUsed(true)
	}
}

// checkAutoDelete is called when all nodes have reported their consumers. After a failover, it
// triggers the deletion of an auto-delete queue that was in use and has no consumer left. After a
// restart of all its nodes the queue stays and counts as new, like a durable auto-delete queue on a
// standalone node.
func (l *leadership) checkAutoDelete() {
	if !l.q.Options().AutoDelete {
		return
	}
	if l.q.WasUsed() {
		l.setUsed(true)
		return
	}
	l.mu.Lock()
	wasUsed := l.failover && l.usageCounter()%2 == 1
	l.mu.Unlock()
	if wasUsed {
		l.q.MarkHadConsumer()
		return
	}
	l.setUsed(false)
	l.awaitsFirstConsumer.Store(true)
	l.noteUsage() // a consumer may have attached in the meantime
}

// hasSeenLeader reports whether this node has been connected to a leader of the queue since the
// node started.
func (n *Node) hasSeenLeader(id uint64) bool {
	t := n.tracker(id)
	return t != nil && t.seenLeader.Load()
}
