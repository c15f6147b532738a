package queue

import "slices"

// A queue with groups does not deliver in the order of the log: 10,000 groups may be read from
// 10,000 places in turn. Reading one message at a time would then cost a disk access per message,
// and two cached pages would be evicted before they are used. Such a queue therefore reads a run of
// messages for each group, and keeps each payload until it is delivered.

const (
	maxGroupCacheBytes = 32 << 20
	maxGroupRun        = 16 // adjacent messages read per group, as far as the cache has space for all groups
)

// groupPages caches the payloads of a queue with groups.
type groupPages struct {
	payloads map[uint64]groupPayload // by sequence number
	pages    []*groupPage            // oldest first; may include pages that are used up
	bytes    int                     // size of the pages that are not used up
}

// groupPage holds the payloads of one read.
type groupPage struct {
	buf  []byte
	seqs []uint64
	live int // payloads that are still in groupPages.payloads
}

type groupPayload struct {
	page     *groupPage
	from, to int
}

func (p *groupPages) clear() {
	if p.payloads != nil {
		*p = groupPages{}
	}
}

// find returns the payload of seq or nil.
func (p *groupPages) find(seq uint64) []byte {
	if at, ok := p.payloads[seq]; ok {
		return at.page.buf[at.from:at.to]
	}
	return nil
}

// drop forgets the payload of seq, and frees its page if that was the last one.
func (p *groupPages) drop(seq uint64) {
	at, ok := p.payloads[seq]
	if !ok {
		return
	}
	delete(p.payloads, seq)
	if at.page.live--; at.page.live == 0 {
		p.bytes -= len(at.page.buf)
		*at.page = groupPage{}
	}
}

// add copies the payloads of read into the cache. It evicts the oldest pages beyond limit bytes, but
// keeps the two newest.
func (p *groupPages) add(read *page, limit int) {
	if p.payloads == nil {
		p.payloads = map[uint64]groupPayload{}
	}
	added := &groupPage{buf: slices.Clone(read.buf), seqs: slices.Clone(read.seqs), live: len(read.seqs)}
	for i, seq := range read.seqs {
		p.drop(seq)
		p.payloads[seq] = groupPayload{added, read.at[i][0], read.at[i][1]}
	}
	p.bytes += len(added.buf)
	p.pages = append(slices.DeleteFunc(p.pages, func(page *groupPage) bool { return page.live == 0 }), added)
	for ; p.bytes > limit && len(p.pages) > 2; p.pages = p.pages[1:] {
		for _, seq := range p.pages[0].seqs {
			if p.payloads[seq].page == p.pages[0] {
				p.drop(seq)
			}
		}
	}
}

// groupCacheLimit returns the size of the cache. basic.get alone does not justify a large one.
func (q *Queue) groupCacheLimit() int {
	if q.state.consumerCount == 0 {
		return 0
	}
	return maxGroupCacheBytes
}

// planGroupPageIn is planPageIn for a queue with groups. It reads each awaited message together with
// the next messages of its group, and then does the same for the groups whose turn comes next.
func (q *Queue) planGroupPageIn(r *pageRead, g *groupSet) {
	s, cache, limit := q.state, &q.needRuntime().pages, q.groupCacheLimit()
	groups := len(g.eligible) + g.blocked + 1
	size := int(q.live.bytes/int64(max(s.ready+s.unacked+s.delayed+s.leaving, 1))) + maxReadOverhead
	// Every group gets its share of a page. A longer run pays only if one read covers it.
	share, run := max(maxPageMessages/groups, 1), min(maxGroupRun, limit/groups/size)
	budget, chosen := 4*maxPageMessages, map[uint64]bool{} // the budget limits the time that the mutex is held
	add := func(seq uint64) (added bool) {
		budget--
		e := s.index.entry(seq)
		if added = e != nil && inLog(e.loc) && !chosen[seq] && cache.find(seq) == nil; added {
			chosen[seq] = true
			r.add(seq, e)
		}
		return added
	}
	hasSpace := func() bool { return !r.isFull() && budget > 0 }
	addRun := func(gr *group, first uint64) {
		n := 0
		gr.lane.visit(func(seq uint64) bool {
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
		add(get.seq)
	}
	q.visitUnsent(func(seq uint64) bool {
		if n, _ := g.member(seq); add(seq) && n != 0 {
			addRun(g.at(n), seq)
		}
		return hasSpace()
	})
	// Reading ahead must leave space for the groups that are being delivered.
	if cache.bytes > limit/2 && cache.bytes > maxPageBytes {
		return
	}
	g.visitEligible(func(gr *group) bool {
		if seq := g.next(gr); seq != 0 && hasSpace() && add(seq) {
			addRun(gr, seq)
		}
		return hasSpace()
	})
}
