package queue

import "slices"

// RefuseWithoutSpace makes the next Commit refuse the publishes that need the disk, as a full queue does, unless admit
// accepts their size. Settlements and transient messages are not affected.
func (b *Batch) RefuseWithoutSpace(admit func(bytes int) bool) {
	b.noSpace = len(b.targets) > 0 && !admit(b.SizeHint())
}

// needsDisk must be called with the queues locked.
func (b *Batch) needsDisk(o *op) bool {
	return o.kind == doEnqueue && slices.ContainsFunc(b.targets[o.to:o.end], func(q *Queue) bool {
		return q.logged && (b.msgs[o.from].Persistent || q.stream != nil || persistsAll(q))
	})
}

// persistsAll reports whether a logged queue ignores delivery-mode, as these queues do in RabbitMQ.
func persistsAll(q *Queue) bool { return q.isQuorum() || q.opt.Replicated || q.persistAll }
