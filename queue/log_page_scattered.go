package queue

import "slices"

// A queue with groups or scheduled messages does not deliver in the order of the log: 10,000 groups
// may be read from 10,000 places in turn. Two cached pages would be evicted before they are used, so
// such a queue keeps each payload until its message is removed. With groups, it also reads a run of
// messages for each group, which saves a disk access per message.

const (
	maxPayloadCacheBytes = 32 << 20
	maxGroupRun          = 16 // adjacent messages read per group, as far as the cache has space for all groups
	// maxScatteredGap is the largest gap in the log that one read of scattered messages spans. The
	// log's own limit suits a queue that shares it with others, and would read 100 times too much.
	maxScatteredGap = 2 << 10
	// maxScatteredSkip ends a read-ahead after this many consecutive messages that need no read.
	maxScatteredSkip = 16
)

// isScattered reports whether the next messages may be anywhere in the log.
func (s *state) isScattered() bool {
	w := s.work
	return w != nil && (w.groups != nil || w.schedule.Len() > 0 || w.Schedule && len(s.requeued) > 0)
}

// payloadCache caches the payloads of a queue whose reads are scattered.
type payloadCache struct {
	// payloads is indexed by seq/payloadBucket and then by the remainder. Adjacent messages share a map
	// entry, which saves CPU cache misses.
	payloads map[uint64]*[payloadBucket]cachedPayload
	pages    []*cachedRead // oldest first; may include pages that are used up
	bytes    int           // size of the pages that are not used up
}

// payloadBucket is the number of consecutive sequence numbers per entry of payloadCache.payloads.
const payloadBucket = 8

// cachedRead holds the payloads of one read.
type cachedRead struct {
	buf  []byte
	seqs []uint64
	live int // payloads that are still in payloadCache.payloads
}

type cachedPayload struct {
	page     *cachedRead // nil if the payload is not cached
	from, to uint32
}

func (p *payloadCache) clear() {
	if p.payloads != nil {
		*p = payloadCache{}
	}
}

func (p *payloadCache) at(seq uint64) cachedPayload {
	if bucket := p.payloads[seq/payloadBucket]; bucket != nil {
		return bucket[seq%payloadBucket]
	}
	return cachedPayload{}
}

// find returns the payload of seq or nil.
func (p *payloadCache) find(seq uint64) []byte {
	if at := p.at(seq); at.page != nil {
		return at.page.buf[at.from:at.to]
	}
	return nil
}

// drop forgets the payload of seq, and frees its page if that was the last one.
func (p *payloadCache) drop(seq uint64) {
	bucket := p.payloads[seq/payloadBucket]
	if bucket == nil {
		return
	}
	if p.replace(&bucket[seq%payloadBucket], cachedPayload{}); *bucket == [payloadBucket]cachedPayload{} {
		delete(p.payloads, seq/payloadBucket)
	}
}

func (p *payloadCache) replace(at *cachedPayload, with cachedPayload) {
	old := at.page
	if *at = with; old == nil {
		return
	}
	if old.live--; old.live == 0 {
		p.bytes -= len(old.buf)
		*old = cachedRead{}
	}
}

// add copies the payloads of read into the cache. It evicts the oldest pages beyond limit bytes, but
// keeps the two newest.
func (p *payloadCache) add(read *page, limit int) {
	if p.payloads == nil {
		p.payloads = map[uint64]*[payloadBucket]cachedPayload{}
	}
	added := &cachedRead{buf: slices.Clone(read.buf), seqs: slices.Clone(read.seqs), live: len(read.seqs)}
	for i, seq := range read.seqs {
		bucket := p.payloads[seq/payloadBucket]
		if bucket == nil {
			bucket = new([payloadBucket]cachedPayload)
			p.payloads[seq/payloadBucket] = bucket
		}
		p.replace(&bucket[seq%payloadBucket], cachedPayload{added, uint32(read.at[i][0]), uint32(read.at[i][1])})
	}
	p.bytes += len(added.buf)
	p.pages = append(slices.DeleteFunc(p.pages, func(page *cachedRead) bool { return page.live == 0 }), added)
	for ; p.bytes > limit && len(p.pages) > 2; p.pages = p.pages[1:] {
		for _, seq := range p.pages[0].seqs {
			if p.at(seq).page == p.pages[0] {
				p.drop(seq)
			}
		}
	}
}

// hasRoomToReadAhead reports whether the cache has space left for the messages that are awaited.
func (q *Queue) hasRoomToReadAhead() bool {
	return q.needRuntime().pages.bytes <= max(q.payloadCacheLimit()/2, maxPageBytes)
}

// payloadCacheLimit returns the size of the cache. basic.get alone does not justify a large one.
func (q *Queue) payloadCacheLimit() int {
	if q.state.consumerCount == 0 {
		return 0
	}
	return maxPayloadCacheBytes
}

// planGroupPageIn is planPageIn for a queue with groups. It reads each awaited message together with
// the next messages of its group, and then does the same for the groups whose turn comes next.
func (q *Queue) planGroupPageIn(r *pageRead, g *groupSet) {
	s, cache, limit := q.state, &q.needRuntime().pages, q.payloadCacheLimit()
	groups := len(g.eligible) + g.blocked + 1
	size := int(q.live.bytes/int64(max(s.ready+s.unacked+s.delayed+s.leaving, 1))) + maxReadOverhead
	// Every group gets its share of a page. A longer run pays only if one read covers it.
	share, run := max(maxPageMessages/groups, 1), min(maxGroupRun, limit/groups/size)
	budget := 4 * maxPageMessages // limits the time that the mutex is held
	if r.chosen == nil {
		r.chosen = map[uint64]bool{}
	}
	add := func(seq uint64) (added bool) {
		if budget--; cache.at(seq).page != nil {
			return false
		}
		e := s.index.entry(seq)
		if added = e != nil && inLog(e.loc) && !r.chosen[seq]; added {
			r.chosen[seq] = true
			r.add(seq, e)
		}
		return added
	}
	hasSpace := func() bool { return !r.isFull() && budget > 0 }
	addRun := func(number uint32, first uint64) {
		n := 0
		g.lane(number).visit(func(seq uint64) bool {
			if seq == first {
				return true
			}
			if n++; n >= share && (n >= run || seq-first > 2*maxGroupRun) || !hasSpace() {
				return false
			}
			if s.isReady(seq) {
				add(seq)
			}
			return true
		})
	}
	for _, get := range q.pages.gets {
		if !r.isFull() { // the others wait for the next read
			add(get.seq)
		}
	}
	q.visitUnsent(func(seq uint64) bool {
		if add(seq) {
			n, _ := g.member(seq)
			addRun(n, seq) // the lane of number 0 is empty
		}
		return hasSpace()
	})
	if !q.hasRoomToReadAhead() {
		return
	}
	skipped := 0
	g.visitEligible(func(n uint32) bool {
		skipped++
		if seq := g.next(g.at(n)); seq != 0 && hasSpace() && add(seq) {
			addRun(n, seq)
			skipped = 0
		}
		return hasSpace() && skipped < maxScatteredSkip
	})
}
