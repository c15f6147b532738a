package persistence

import "sync"

// orphans tracks the records of groups that the owner does not know and that have no tombstone.
// They appear only after metadata was lost. Only an operator may decide to discard them, so the log
// keeps them live itself.
type orphans struct {
	mu     sync.Mutex
	groups map[uint64]map[uint64]location // keyed by group, then index
}

// location is the position of a record and the size of its payload in bytes.
type location struct {
	pos  uint64
	size uint32
}

func (o *orphans) put(group, index uint64, p location) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.groups == nil {
		o.groups = map[uint64]map[uint64]location{}
	}
	if o.groups[group] == nil {
		o.groups[group] = map[uint64]location{}
	}
	o.groups[group][index] = p
}

// IsOrphan reports whether the log keeps a record that the owner did not know during recovery.
func (l *Log) IsOrphan(group, index uint64) bool {
	l.orphans.mu.Lock()
	defer l.orphans.mu.Unlock()
	_, ok := l.orphans.groups[group][index]
	return ok
}

// FreezeIfOrphan stops the cleaner until Unfreeze or the next Open, if any group has an orphan with the
// given index. It must be called before the first append. It is for an owner that also needs the records
// which the orphans have superseded, and their order.
func (l *Log) FreezeIfOrphan(index uint64) {
	l.orphans.mu.Lock()
	defer l.orphans.mu.Unlock()
	for _, records := range l.orphans.groups {
		if _, ok := records[index]; ok {
			l.frozen.Store(true)
		}
	}
}

// Unfreeze lets the cleaner continue after FreezeIfOrphan.
func (l *Log) Unfreeze() {
	if l.frozen.Swap(false) {
		l.wakeCleaner()
	}
}

// apply applies a control record to the orphans, as the owner does for the groups it knows.
func (o *orphans) apply(h *recordHeader) {
	o.mu.Lock()
	defer o.mu.Unlock()
	switch h.kind {
	case KindTombstone:
		delete(o.groups, h.group)
	case KindCut:
		removeRange(o.groups[h.group], 0, h.x)
	case KindSettle:
		removeRange(o.groups[h.group], h.x, h.y)
	}
}

// removeRange deletes the keys from..to, inclusive. There may be one settle per record, so scanning
// the whole map for each settle would take quadratic time.
func removeRange(records map[uint64]location, from, to uint64) {
	if to-from < uint64(len(records)) {
		for i := range to - from + 1 {
			delete(records, from+i)
		}
		return
	}
	for index := range records {
		if index >= from && index <= to {
			delete(records, index)
		}
	}
}

func (o *orphans) each(visit func(p location)) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, records := range o.groups {
		for _, p := range records {
			visit(p)
		}
	}
}

func (o *orphans) count() int {
	n := 0
	o.each(func(location) { n++ })
	return n
}

// appendMatching appends to out the (group, index) pairs in refs that are orphans located at pos.
func (o *orphans) appendMatching(refs []uint64, pos uint64, out []uint64) []uint64 {
	o.mu.Lock()
	defer o.mu.Unlock()
	if len(o.groups) == 0 {
		return out
	}
	for i := 0; i < len(refs); i += 2 {
		if p, ok := o.groups[refs[i]][refs[i+1]]; ok && p.pos == pos {
			out = append(out, refs[i], refs[i+1])
		}
	}
	return out
}
