package queue

import "slices"

// SplitByLog splits a batch of publishes and settlements whose queues may use different logs. Each
// replicated queue has its own log and cannot share an append, so each gets its own batch. The
// caller must commit every returned part to that part's Log. A nil result means that the whole
// batch can be committed to log.
func (b *Batch) SplitByLog(log Log) (parts []*Batch) {
	var separate []*Queue
	others := false
	for i := range b.ops {
		o := &b.ops[i]
		if o.c != nil {
			separate, others = o.c.q.classifyByLog(separate, others, log)
			continue
		}
		for _, q := range b.targets[o.to:o.end] {
			separate, others = q.classifyByLog(separate, others, log)
		}
	}
	switch {
	case len(separate) == 0:
		return nil
	case len(separate) == 1 && !others:
		return []*Batch{b}
	}
	for _, q := range separate {
		parts = append(parts, b.subBatch(q))
	}
	if b.removeQueues(separate); b.Empty() {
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

// classifyByLog adds q to separate if q has a log other than log. Otherwise it sets others.
func (q *Queue) classifyByLog(separate []*Queue, others bool, log Log) ([]*Queue, bool) {
	switch {
	case q.opt.Log == nil || q.opt.Log == log:
		others = true
	case !slices.Contains(separate, q):
		separate = append(separate, q)
	}
	return separate, others
}

// subBatch returns a new batch with copies of the operations that affect q.
func (b *Batch) subBatch(q *Queue) *Batch {
	p := &Batch{annotations: b.annotations}
	for i := range b.ops {
		switch o := &b.ops[i]; {
		case o.c != nil:
			if o.c.q == q {
				p.ops = append(p.ops, *o)
			}
		case slices.Contains(b.targets[o.to:o.end], q):
			m := b.msgs[o.from]
			if m.Shared != nil {
				m.Shared.Retain()
			}
			p.PublishOnce(m, b.sequenceOf(o), []*Queue{q})
		}
	}
	return p
}

// removeQueues removes the given queues, and the operations that affect only them, from the batch.
func (b *Batch) removeQueues(separate []*Queue) {
	b.ops = slices.DeleteFunc(b.ops, func(o op) bool { return o.c != nil && slices.Contains(separate, o.c.q) })
	var targets []*Queue
	for i := range b.ops {
		o := &b.ops[i]
		if o.c != nil {
			continue
		}
		from := len(targets)
		for _, q := range b.targets[o.to:o.end] {
			if !slices.Contains(separate, q) {
				targets = append(targets, q)
			}
		}
		o.to, o.end = uint64(from), uint32(len(targets))
	}
	b.targets = targets
	b.ops = slices.DeleteFunc(b.ops, func(o op) bool { return o.c == nil && uint64(o.end) == o.to })
}
