package quorum

// A leader must have the queue's policies before it restores the queue, or it would deliver a
// scheduled message early, exceed a limit, reorder a group or delete records that a topic now retains.
// canOpenQueue therefore waits until the node has applied the metadata index that the queue's log
// requires, and until a starting node has caught up with the metadata. Entries carry that index, so an idle
// queue needs an entry of its own.

// notePolicyChange makes the leader log its metadata index once that index includes the change
// that is being applied now. r.mu must be held.
func (r *replica) notePolicyChange() {
	if r.lead != nil {
		r.lead.requiredMetadataIndex = r.n.opts.MetadataIndex() + 1
		r.setTicking(true)
	}
}

// logMetadataIndex schedules the entry that notePolicyChange has asked for, unless another entry has
// carried the index in the meantime. r.mu must be held.
func (r *replica) logMetadataIndex() {
	l := r.lead
	if l == nil || l.q == nil || l.requiredMetadataIndex <= l.loggedMetadataIndex.Load() ||
		l.requiredMetadataIndex > r.n.opts.MetadataIndex() {
		return
	}
	l.requiredMetadataIndex = 0
	r.n.tasks.add(func() { l.q.CommitEmpty(leaderLog{lead: l}) })
}
