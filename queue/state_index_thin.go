package queue

// Parked messages stay while their neighbours leave, so each could keep a block of 2 or 3 KiB to itself. Such a block
// is made thin: it keeps its place in index.blocks, and has only its live entries, in index.thin. The tail block is
// never thin.

// maxThinEntries is the most live entries with which a block becomes thin.
const maxThinEntries = blockLen / 4

type thinEntry struct {
	entry
	seq      uint64
	deadline int64
}

// thinOut makes block n thin if it has few live entries. That invalidates the pointers to them, so it must not be
// called during a command.
func (x *index) thinOut(n uint64) {
	s := x.blocks.at(n)
	if s == nil || s.block == nil || s.live > maxThinEntries || n >= x.tail>>blockShift {
		return
	}
	if s.live == 0 {
		x.release(n, s)
		return
	}
	all := make([]thinEntry, 0, s.live)
	for i := range s.block {
		if seq, e := n<<blockShift+uint64(i), &s.block[i]; e.meta&statusMask != statusFree {
			all = append(all, thinEntry{*e, seq, x.deadline(seq, e)})
			*e = entry{}
		}
	}
	if x.thin == nil {
		x.thin = map[uint64][]thinEntry{}
	}
	x.pools.putBlock(s.block)
	x.pools.putDeadlines(s.deadlines)
	x.thin[n], s.block, s.deadlines = all, nil, nil
}

// addBlock gives block n its array. Only recovery adds an entry to a block that is thin.
func (x *index) addBlock(n uint64) *indexBlock {
	all := x.thin[n]
	if all != nil {
		x.dropThin(n)
	}
	x.blocks.set(n, indexBlock{block: x.pools.getBlock()})
	for _, t := range all {
		if t.meta&statusMask != statusFree {
			x.put(t.seq, t.entry, t.deadline)
		}
	}
	return x.blocks.at(n)
}

// thinFrom returns the first live entry at or after seq in the block of seq, or nil if there is none or the block is
// not thin.
func (x *index) thinFrom(seq uint64) *thinEntry {
	all := x.thin[seq>>blockShift]
	for i := range all {
		if t := &all[i]; t.seq >= seq && t.meta&statusMask != statusFree {
			return t
		}
	}
	return nil
}

// thinAt returns the place of seq in a thin block whatever its status, which a command may be changing, or nil.
func (x *index) thinAt(seq uint64) *thinEntry {
	all := x.thin[seq>>blockShift]
	for i := range all {
		if all[i].seq == seq {
			return &all[i]
		}
	}
	return nil
}

// thinEntry is entry for a thin block.
func (x *index) thinEntry(seq uint64) *entry {
	if t := x.thinAt(seq); t != nil && t.meta&statusMask != statusFree {
		return &t.entry
	}
	return nil
}

// freeThin is free for the thin block s. The other entries stay in place, because a caller may point to them.
func (x *index) freeThin(seq uint64, s *indexBlock) {
	x.thinAt(seq).entry = entry{}
	if s.live--; s.live == 0 {
		x.dropThin(seq >> blockShift)
	}
}

func (x *index) dropThin(n uint64) {
	if delete(x.thin, n); len(x.thin) == 0 {
		x.thin = nil // maps never shrink
	}
	x.blocks.drop(n)
}
