package queue

// SplitByLog splits a batch of publishes and settlements whose queues may use different logs. Each
// replicated queue has its own log and cannot share an append, so each gets its own batch. The
// caller must commit every returned part to that part's Log. A nil result means that the whole
// batch can be committed to log.
func (b *Batch) SplitByLog(log Log) (parts []*Batch) {
	var last *Queue
	separate, several := false, false
	note := func(q *Queue) {
		separate, several, last = separate || q.opt.hasOtherLog(log), several || last != nil && last != q, q
	}
	for i := range b.ops {
		if c := b.ops[i].c; c != nil {
			note(c.q)
		}
	}
	for _, q := range b.targets {
		note(q)
	}
	switch {
	case !separate:
		return nil
	case !several:
		return []*Batch{b}
	}
	if parts = b.extractOtherLogs(log); b.Empty() {
		b.reset()
		return parts
	}
	return append(parts, b)
}

// Log returns the log to which a part returned by SplitByLog must be committed, or nil if its
// queues have none.
func (b *Batch) Log() Log {
	if q := b.Queue(); q != nil {
		return q.opt.Log
	}
	return nil
}

// Queue returns the queue that determines the result of Log, or nil.
func (b *Batch) Queue() *Queue {
	for i := range b.ops {
		o := &b.ops[i]
		if o.c != nil {
			return o.c.q
		}
		for _, q := range b.targets[o.to:o.end] {
			if q.opt.Log != nil {
				return q
			}
		}
	}
	return nil
}

func (o *Options) hasOtherLog(log Log) bool { return o.Log != nil && o.Log != log }

// extractOtherLogs moves the operations of each queue that has a log other than log to a new batch.
func (b *Batch) extractOtherLogs(log Log) (parts []*Batch) {
	byQueue := map[*Queue]*Batch{}
	partOf := func(q *Queue) *Batch {
		if byQueue[q] == nil {
			byQueue[q] = &Batch{annotations: b.annotations}
			parts = append(parts, byQueue[q])
		}
		return byQueue[q]
	}
	ops, targets := b.ops, b.targets
	b.ops, b.targets = nil, nil
	for _, o := range ops {
		if o.c != nil {
			part := b
			if o.c.q.opt.hasOtherLog(log) {
				part = partOf(o.c.q)
			}
			part.ops = append(part.ops, o)
			continue
		}
		m, first := b.msgs[o.from], len(b.targets)
		for _, q := range targets[o.to:o.end] {
			if !q.opt.hasOtherLog(log) {
				b.targets = append(b.targets, q)
				continue
			}
			if m.Shared != nil {
				m.Shared.Retain()
			}
			partOf(q).PublishOnce(m, b.sequenceOf(&o), []*Queue{q})
		}
		if len(b.targets) > first {
			o.to, o.end = uint64(first), uint32(len(b.targets))
			b.ops = append(b.ops, o)
		}
	}
	return parts
}
