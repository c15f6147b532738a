package queue

// position returns the offset of the last message that the consumer of a stream was sent or has
// skipped, and the number of committed messages that it has yet to read. Before the first delivery,
// offset is where the consumer starts. q.mu must be held.
func (q *Queue) position(r *streamReader) (offset, lag uint64) {
	status := q.stream.store.Status()
	if offset = r.next; r.sent > 0 {
		offset--
	}
	if next := max(r.next, status.Start); next < status.Committed && r.since == 0 {
		lag = status.Committed - next
	}
	return offset, lag
}

// MaxConsumerLag returns the highest lag among the consumers of a stream. It is 0 for a proxy, and
// for other types of queues.
func (q *Queue) MaxConsumerLag() (highest uint64) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.stream == nil || q.stream.store == nil || q.closed {
		return 0
	}
	for _, c := range q.consumers {
		if c != nil && c.reader != nil && !c.cancelled {
			_, lag := q.position(c.reader)
			highest = max(highest, lag)
		}
	}
	return highest
}
