package queue

// NeedsDisk reports whether a local queue must write m to disk before it can confirm it.
func NeedsDisk(q *Queue, m *Message) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.logged && !q.closed && (m.Persistent || q.stream != nil || persistsAll(q))
}

// persistsAll reports whether a logged queue ignores delivery-mode, as these queues do in RabbitMQ.
func persistsAll(q *Queue) bool { return q.isQuorum() || q.opt.Replicated || q.persistAll }
