package quorum

// Messages returns the number of live records in this node's replica of queue id, or 0 if it has
// none. During a snapshot transfer, that includes the messages copied so far. Deduplication keys
// and annotation records count as messages.
func (n *Node) Messages(id uint64) int {
	r := n.replica(id)
	if r == nil {
		return 0
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.state.liveRecords()
}

func (s *appliedState) liveRecords() (count int) {
	for _, b := range s.blocks {
		count += b.live
	}
	return count
}
