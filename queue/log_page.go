package queue

import (
	"slices"
	"sort"
)

const (
	maxPageBytes    = 256 << 10 // payload bytes that one PageIn reads
	maxPageMessages = 1024
)

// pageCache holds messages that were read from disk ahead of delivery: the page being delivered and
// the next one. A message that has been evicted by the time it is needed is read again.
type pageCache struct {
	scheduled bool         // a PageIn is scheduled or running
	cached    *[2]page     // the newest page is last; nil until the first read
	gets      []getRequest // basic.get requests that wait for a read
}

// page is a set of payloads sorted by sequence number.
type page struct {
	seqs []uint64
	at   [][2]int // payload i is buf[at[i][0]:at[i][1]]
	buf  []byte
	used int // number of hits, which decides when to read ahead
	hint int // index of the last hit; the next hit usually follows it
}

// find returns the payload of seq or nil.
func (p *page) find(seq uint64) []byte {
	n := len(p.seqs)
	if n == 0 || seq < p.seqs[0] || seq > p.seqs[n-1] {
		return nil
	}
	i := p.hint + 1
	if i >= n || p.seqs[i] != seq {
		i = sort.Search(n, func(i int) bool { return p.seqs[i] >= seq })
		if p.seqs[i] != seq {
			return nil
		}
	}
	p.hint = i
	p.used++
	return p.buf[p.at[i][0]:p.at[i][1]]
}

// findInPages returns the cached payload of seq, or nil. It schedules a read-ahead when half of the
// newest page has been used.
func (q *Queue) findInPages(seq uint64) []byte {
	if q.work != nil {
		if payload := q.work.pages.find(seq); payload != nil {
			return payload
		}
	}
	if q.pages.cached == nil {
		return nil
	}
	newest := &q.pages.cached[1]
	if payload := newest.find(seq); payload != nil {
		if newest.used*2 == len(newest.seqs) {
			q.schedulePageIn()
		}
		return payload
	}
	return q.pages.cached[0].find(seq)
}

// dropIfIdle frees the cached pages if no message is ready.
func (p *pageCache) dropIfIdle(ready int) {
	if ready == 0 && !p.scheduled {
		p.cached = nil
	}
}

// schedulePageIn schedules a PageIn unless one is already pending.
func (q *Queue) schedulePageIn() {
	if !q.pages.scheduled {
		q.pages.scheduled = true
		q.opt.Scheduler.SchedulePageIn(q)
	}
}

// PageIn reads from the log the messages that consumers and getters are waiting for, reads ahead,
// and then resumes delivery. It does not hold the mutex while reading. The scheduler calls it once
// per SchedulePageIn, on a goroutine that may block on disk I/O.
func (q *Queue) PageIn() {
	if q.stream != nil {
		q.pageInStream()
		return
	}
	r := q.opt.Memory.getPageRead()
	q.mu.Lock()
	q.planPageIn(r)
	q.mu.Unlock()
	r.read(q.opt.Log)
	q.runPass(func(w *workspace) { q.finishPageIn(w, r) })
	q.opt.Memory.putPageRead(r)
}

// pageRead holds the requests and results of one PageIn.
type pageRead struct {
	seqs      []uint64        // the messages to read
	locs      []uint64        // their log positions
	sizes     []uint32        // their payload sizes
	bytes     int             // the sum of sizes
	page      page            // the payloads that were read
	failed    []readFailure   // the reads that failed
	scattered bool            // see state.isScattered
	chosen    map[uint64]bool // seqs as a set; used only with groups
	raw       []byte          // scratch buffer for ReadBatch
}

// reset empties r but keeps its buffers.
func (r *pageRead) reset() {
	r.page = page{seqs: r.page.seqs[:0], at: r.page.at[:0], buf: r.page.buf[:0], hint: -1}
	r.seqs, r.locs, r.sizes = r.seqs[:0], r.locs[:0], r.sizes[:0]
	r.bytes, r.failed = 0, nil
	clear(r.chosen)
}

// maxReadOverhead is the maximum number of extra bytes that ReadBatch reads per payload.
const maxReadOverhead = 128

// readFailure describes a message that could not be read at loc.
type readFailure struct {
	seq, loc uint64
	err      error
}

func (r *pageRead) isFull() bool { return len(r.seqs) >= maxPageMessages || r.bytes >= maxPageBytes }

// addToRead adds message seq to r unless it is in the arena or the page cache.
func (q *Queue) addToRead(r *pageRead, seq uint64) {
	e := q.state.index.entry(seq)
	if e == nil || !inLog(e.loc) || q.pages.has(seq) || q.work != nil && q.work.pages.find(seq) != nil {
		return
	}
	r.add(seq, e)
}

func (r *pageRead) add(seq uint64, e *entry) {
	r.seqs = append(r.seqs, seq)
	r.locs = append(r.locs, e.loc)
	r.sizes = append(r.sizes, e.size)
	r.bytes += int(e.size)
}

func (p *pageCache) has(seq uint64) bool {
	return p.cached != nil && (p.cached[0].has(seq) || p.cached[1].has(seq))
}

func (p *page) has(seq uint64) bool {
	i := sort.Search(len(p.seqs), func(i int) bool { return p.seqs[i] >= seq })
	return i < len(p.seqs) && p.seqs[i] == seq
}

// planPageIn chooses the messages to read. Those that getters and stalled consumers are waiting for
// come first, then those assigned to other consumers, then ready messages in delivery order.
func (q *Queue) planPageIn(r *pageRead) {
	r.scattered = q.state.isScattered()
	if w := q.state.work; w != nil && w.groups != nil {
		q.planGroupPageIn(r, w.groups)
		return
	}
	for _, g := range q.pages.gets {
		if !r.isFull() { // the others wait for the next read
			q.addToRead(r, g.seq)
		}
	}
	budget := 4 * maxPageMessages // limits the messages examined, because the mutex is held
	q.visitUnsent(func(seq uint64) bool {
		q.addToRead(r, seq)
		budget--
		return !r.isFull() && budget > 0
	})
	if q.state.ready == 0 || r.isFull() || r.scattered && !q.hasRoomToReadAhead() {
		return
	}
	skipped := 0
	q.state.visitUpcoming(func(seq uint64) bool {
		if skipped++; q.state.isReady(seq) {
			q.addToRead(r, seq)
			skipped = 0
		}
		budget--
		return !r.isFull() && budget > 0 && (!r.scattered || skipped < maxScatteredSkip)
	})
}

// visitUnsent visits the unsent messages of all consumers, those of stalled consumers first, until
// visit returns false.
func (q *Queue) visitUnsent(visit func(seq uint64) bool) {
	for _, stalled := range []bool{true, false} {
		for _, c := range q.consumers {
			if c == nil || c.opt.Sink == nil || c.stalled != stalled {
				continue
			}
			cs := q.state.consumers[c.slot]
			for id := cs.sent + 1; id <= cs.last; id++ {
				if !visit(cs.seq(id)) {
					return
				}
			}
		}
	}
}

// read reads the chosen messages into r.page. Any that ReadBatch skips are read individually to
// obtain their errors.
func (r *pageRead) read(log Log) {
	if len(r.seqs) == 0 {
		return
	}
	sort.Sort((*bySeq)(r))
	p := r.page
	p.buf = slices.Grow(p.buf, r.bytes)
	r.raw = slices.Grow(r.raw, min(r.bytes+maxReadOverhead*len(r.seqs), 2*maxPageBytes))
	at := make([][2]int, len(r.seqs))
	keep := func(i int, payload []byte) {
		at[i] = [2]int{len(p.buf), len(p.buf) + len(payload)}
		p.buf = append(p.buf, payload...)
	}
	for from, to := 0, 0; from < len(r.locs); from = to {
		to = r.endOfBatch(from)
		// The error can be ignored, because the individual reads below report it again.
		_ = log.ReadBatch(r.locs[from:to], r.sizes[from:to], r.raw, func(i int, p []byte) { keep(from+i, p) })
	}
	for i, seq := range r.seqs {
		if at[i][1] == 0 {
			payload, err := log.Read(r.locs[i], r.sizes[i], nil)
			if err != nil {
				r.failed = append(r.failed, readFailure{seq, r.locs[i], err})
				continue
			}
			keep(i, payload)
		}
		p.seqs, p.at = append(p.seqs, seq), append(p.at, at[i])
	}
	r.page = p
}

// endOfBatch returns the end of the requests that one ReadBatch reads, starting at index from.
func (r *pageRead) endOfBatch(from int) int {
	for i := from + 1; r.scattered && i < len(r.locs); i++ {
		if r.locs[i]-r.locs[i-1] > uint64(r.sizes[i-1])+maxScatteredGap {
			return i
		}
	}
	return len(r.locs)
}

// bySeq sorts the requests of a pageRead by sequence number.
type bySeq pageRead

func (r *bySeq) Len() int           { return len(r.seqs) }
func (r *bySeq) Less(i, j int) bool { return r.seqs[i] < r.seqs[j] }
func (r *bySeq) Swap(i, j int) {
	r.seqs[i], r.seqs[j] = r.seqs[j], r.seqs[i]
	r.locs[i], r.locs[j] = r.locs[j], r.locs[i]
	r.sizes[i], r.sizes[j] = r.sizes[j], r.sizes[i]
}

// finishPageIn installs the new page and resumes the getters and consumers that waited for it.
func (q *Queue) finishPageIn(w *workspace, r *pageRead) {
	q.pages.scheduled = false
	switch {
	case len(r.page.seqs) == 0:
	case r.scattered && q.state.work != nil:
		q.needRuntime().pages.add(&r.page, q.payloadCacheLimit())
	default:
		if q.pages.cached == nil {
			q.pages.cached = new([2]page)
		}
		old := q.pages.cached[0]
		q.pages.cached[0], q.pages.cached[1], r.page = q.pages.cached[1], r.page, old
	}
	for _, f := range r.failed {
		q.handleUnreadable(w, f)
	}
	gets := q.pages.gets
	q.pages.gets = nil
	for i := range gets {
		q.serveGet(w, &gets[i])
	}
	for _, c := range q.consumers {
		if c != nil && c.stalled {
			c.stalled = false
			w.touch(c)
		}
	}
}

// handleUnreadable handles a failed read. If the record has moved in the meantime, the next attempt
// will find it. Otherwise the record is corrupt, so the message is withheld (neither delivered nor
// settled) and reported to the broker.
func (q *Queue) handleUnreadable(w *workspace, f readFailure) {
	e := q.state.index.entry(f.seq)
	if e == nil || e.loc != f.loc || e.meta&statusMask == statusLeaving {
		return
	}
	q.apply(w, &command{Kind: doWithhold, From: f.seq})
	q.counters.Corrupt++
	q.tasks.corrupt = append(q.tasks.corrupt, f)
}
