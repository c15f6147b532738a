package queue

import (
	"cmp"
	"slices"
	"sort"
	"time"

	"github.com/leveretmq/leveret/queue/selector"
)

// Finished is a finished message that awaits its copy in the history stream. Times that are unknown
// are zero. After a restart or failover, a message that had already finished has no Attempt,
// and its CompletedAt is the time of the recovery.
type Finished struct {
	Content  // a copy; the caller also owns a reference to Content.Shared
	Seq      uint64
	ID       string    // the key that x-id-by selects; "" if there is none
	Result   string    // "acked", "rejected", "expired", "maxlen", "delivery_limit" or "cancelled"
	Attempts int       // number of deliveries
	Attempt            // the last one
	Earlier  []Attempt // up to MaxEarlierAttempts, oldest first
	// Unconsumed is set if the queue has had no consumer since it started, and basic.get has only looked at it.
	Unconsumed bool
	// Overtaken is set if a newer message with the same ID has finished first, and has the task's outcome; see
	// markOvertaken.
	Overtaken        bool
	besideDeadLetter bool // see finishedMessage
	// PublishedAt can be up to 10 ms too early, or more in a long queue; see publishTimes.
	PublishedAt, CompletedAt time.Time
}

// Attempt describes one delivery of a message.
type Attempt struct {
	Consumer string // the tag; "" for basic.get
	Worker
	DeliveredAt time.Time
	Error       string // see ErrorAnnotation
}

// attempt converts a delivery. epoch is the wall-clock time at which the state machine's time was 0.
func (d *lastDelivery) attempt(epoch time.Time) (a Attempt) {
	if d.to != nil {
		if a.Consumer = d.to.tag; d.to.worker != nil {
			a.Worker = *d.to.worker
		}
	}
	if d.hasTime {
		a.DeliveredAt = epoch.Add(time.Duration(d.at))
	}
	if d.mishaps != nil {
		a.Error = d.mishaps.err
	}
	return a
}

func (d *lastDelivery) earlierAttempts(epoch time.Time) (all []Attempt) {
	for i := 0; d.mishaps != nil && i < len(d.mishaps.earlier); i++ {
		all = append(all, d.mishaps.earlier[i].attempt(epoch))
	}
	return all
}

// HistoryCopies is the part of a queue that hands its finished messages to the history stream.
type HistoryCopies struct{ q *Queue }

// History returns the HistoryCopies of the queue.
func (q *Queue) History() HistoryCopies { return HistoryCopies{q} }

// PendingBuffer holds the result of Pending, so that the next call needs no allocation.
type PendingBuffer struct {
	finished []Finished
	contents []BrowsedMessage
	payloads []byte
}

// Reset ends the use of the last result, so that the buffer keeps no message in memory.
func (b *PendingBuffer) Reset() {
	clear(b.finished)
	clear(b.contents)
	if b.finished, b.contents = b.finished[:0], b.contents[:0]; cap(b.payloads) > 2*maxTaskBytes {
		b.payloads = nil
	}
}

// Pending returns up to max of the oldest finished messages, without removing them. It may
// block on disk I/O. After a TaskHistory, the broker must alternate between Pending and
// Finish until Pending returns nothing; there is no further TaskHistory before that.
// The result is valid until buf is used again; buf may be nil.
func (hc HistoryCopies) Pending(max int, buf *PendingBuffer) []Finished {
	q := hc.q
	if buf == nil {
		buf = new(PendingBuffer)
	}
	for {
		if q.mu.Lock(); q.state.hasCopiesToResume() && q.state.work.history.pending.n == 0 {
			q.runPassAndUnlock(func(w *workspace) { q.apply(w, &command{Kind: doResumeCopies, To: uint64(max)}) })
			q.mu.Lock()
		}
		buf.Reset()
		hc.peek(max, buf)
		all, contents, settings := buf.finished, buf.contents, q.settings.Work
		q.mu.Unlock()
		if len(all) == 0 {
			return nil
		}
		buf.payloads = readBrowsedInto(q, buf.payloads, contents)
		n := 0
		for ; n < len(all) && contents[n].Route != nil; n++ {
			all[n].Content = contents[n].Content
			all[n].ID = string(settings.IDBy.Key(all[n].Route, all[n].Props, all[n].Native))
			all[n].applyAnnotations(nil, contents[n].annotations) // they cannot change the ID
		}
		if releaseBodies(contents[n:]); n > 0 {
			hc.markOvertaken(all[:n])
			return all[:n]
		}
		q.runPass(func(w *workspace) { q.apply(w, &command{Kind: doNotCopied, To: all[0].Seq}) })
	}
}

// recentRun is what markOvertaken remembers about a finished message.
type recentRun struct {
	seq, digest              uint64
	publishedAt, completedAt int64 // Unix milliseconds
	isAcked                  bool
}

// maxRecentRuns bounds workRuntime.recentRuns. An overtaken message usually finishes within milliseconds.
const maxRecentRuns = 4096

// digest tells messages apart without reading much of a large body, because the queue's mutex is held.
func (f *Finished) digest() uint64 {
	return selector.Hash(f.Props[:min(len(f.Props), 4096)]) ^ selector.Hash(f.Body[:min(len(f.Body), 1024)])<<1
}

// markOvertaken sets Finished.Overtaken in two cases, in which the order of the entries would tell the wrong outcome:
//
//   - A consumer retries a task by publishing a changed copy, which is rejected before it acknowledges the original.
//     An identical message does not count, because publishers repeat messages too.
//   - A failed message is still being dead-lettered when a newer one is acknowledged.
//
// It may be called again for the same messages.
func (hc HistoryCopies) markOvertaken(all []Finished) {
	hc.q.mu.Lock()
	defer hc.q.mu.Unlock()
	r := hc.q.work
	for i := 0; r != nil && i < len(all); i++ {
		f := &all[i]
		isAcked := f.Result == resultAcked.String()
		mayOvertake := isAcked && f.besideDeadLetter ||
			f.Result == reasonRejected.String() || f.Result == reasonDeliveryLimit.String()
		if f.ID == "" || len(r.recentRuns) == 0 && !mayOvertake {
			continue
		}
		key := selector.Hash([]byte(f.ID))
		switch newer := r.recentRuns[key]; {
		case newer.seq > f.Seq && newer.completedAt <= f.CompletedAt.UnixMilli():
			f.Overtaken = newer.overtakes(f)
		case mayOvertake && newer.seq < f.Seq:
			if r.recentRuns == nil || len(r.recentRuns) >= maxRecentRuns {
				r.recentRuns = map[uint64]recentRun{}
			}
			r.recentRuns[key] = recentRun{f.Seq, f.digest(), f.PublishedAt.UnixMilli(), f.CompletedAt.UnixMilli(),
				isAcked}
		}
	}
}

// overtakes reports whether r has the outcome of the task of an older message that has finished after it.
func (r recentRun) overtakes(f *Finished) bool {
	if f.Result != resultAcked.String() {
		return r.isAcked && f.Result != resultCancelled.String()
	}
	return !r.isAcked && !f.DeliveredAt.IsZero() && r.publishedAt+publishTimeResolution >= f.DeliveredAt.UnixMilli() &&
		r.digest != f.digest()
}

// peek fills buf with the oldest finished messages, and where to read them. q.mu must be held.
func (hc HistoryCopies) peek(max int, buf *PendingBuffer) {
	q := hc.q
	if q.state.work == nil {
		return
	}
	h, r, now := &q.state.work.history, q.needRuntime(), q.opt.Clock.Now()
	epoch := now.Add(-now.Sub(q.epoch)) // as in wallTime
	n := 0
	for bytes := 0; n < min(h.pending.n, max) && bytes < maxTaskBytes; n++ {
		bytes += int(q.state.index.entry(h.pending.at(n).seq).size)
	}
	all, contents := slices.Grow(buf.finished, n), slices.Grow(buf.contents, n)
	for i := range n {
		m := h.pending.at(i)
		e := q.state.index.entry(m.seq)
		f := Finished{Seq: m.seq, Result: m.result.String(), Attempts: int(m.attempts),
			Attempt: m.delivery.attempt(epoch), Earlier: m.delivery.earlierAttempts(epoch),
			CompletedAt: epoch.Add(time.Duration(m.at)), Unconsumed: !h.hasEndedDelivery && !q.tasks.wasUsed,
			besideDeadLetter: m.besideDeadLetter}
		if ms := r.published.at(m.seq); ms != 0 {
			f.PublishedAt = time.UnixMilli(ms)
		}
		all, contents = append(all, f), append(contents, q.locateContent(m.seq, e))
	}
	if r.copying = len(all) > 0; !r.copying {
		oldest, _ := q.state.index.nextLive(1)
		r.published.trim(oldest)
	}
	buf.finished, buf.contents = all, contents
}

// describe adds what the copies of unfinished messages would say so far.
func (hc HistoryCopies) describe(items []BrowsedMessage) {
	q := hc.q
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.state.work == nil || !q.state.work.History {
		return
	}
	epoch := q.wallTime(0)
	for i := range items {
		m := &items[i]
		if ms := q.needRuntime().published.at(m.Seq); ms != 0 {
			m.EnqueuedAt = time.UnixMilli(ms)
		}
		if d, ok := q.state.work.history.deliveries[m.Seq]; ok {
			m.Deliveries = append(d.earlierAttempts(epoch), d.attempt(epoch))
		}
	}
}

// Finish removes finished messages from the queue because the stream has stored them. copied
// must be a result of Pending, or a prefix of one.
func (hc HistoryCopies) Finish(copied []Finished) {
	if len(copied) > 0 {
		hc.q.runPass(func(w *workspace) {
			hc.q.apply(w, &command{Kind: doCopied, To: copied[len(copied)-1].Seq})
		})
	}
}

// Drop gives up the copies that have been pending for at least age, and returns their number. It parks the
// failed messages among them. It does nothing unless more than maxBytes are pending.
func (hc HistoryCopies) Drop(age time.Duration, maxBytes int64) (n int) {
	hc.q.runPass(func(w *workspace) {
		if work := hc.q.state.work; work != nil && work.history.bytes > maxBytes {
			n = hc.endWait(w, doGiveUpCopies, age)
		}
	})
	return n
}

// purgedHistoryAge is the age from which a purge drops a pending copy. Younger ones are probably on their way into a
// healthy stream.
const purgedHistoryAge = time.Second

// endWait applies doNotCopied or doGiveUpCopies to the copies that have been pending for at least age.
func (hc HistoryCopies) endWait(w *workspace, kind Kind, age time.Duration) int {
	q := hc.q
	if q.closed || q.state.work == nil {
		return 0
	}
	pending, latest := &q.state.work.history.pending, q.now(w)-int64(age)
	n := sort.Search(pending.n, func(i int) bool { return pending.at(i).at > latest })
	if n > 0 {
		q.apply(w, &command{Kind: kind, To: pending.at(n - 1).seq})
	}
	return n
}

// publishTimes remembers when messages were published, without memory per message. It keeps one
// checkpoint for every 10 ms in which messages arrived. Beyond maxPublishTimes, it drops every
// second checkpoint of the older half.
type publishTimes struct {
	checkpoints []publishTime
	unsorted    bool // recovery has added checkpoints out of order
}

// publishTime says that the messages from seq to last were published at about ms, unless a later
// checkpoint covers them.
type publishTime struct {
	seq, last uint64
	ms        int64
}

const (
	publishTimeResolution = 10 // milliseconds
	maxPublishTimes       = 1 << 17
)

func (p *publishTimes) add(seq uint64, ms int64) {
	if n := len(p.checkpoints); n > 0 {
		last := p.checkpoints[n-1]
		// After a relocated record, a gap can hold later messages, because a rescheduled copy keeps its old time.
		follows := seq >= last.seq && (!p.unsorted || seq <= last.last+1)
		if follows && ms >= last.ms && ms < last.ms+publishTimeResolution {
			p.checkpoints[n-1].last = max(last.last, seq)
			return
		}
		p.unsorted = p.unsorted || seq < last.last
	}
	if p.checkpoints = append(p.checkpoints, publishTime{seq, seq, ms}); len(p.checkpoints) < maxPublishTimes {
		return
	}
	p.sort()
	kept := p.checkpoints[:0]
	for i, c := range p.checkpoints {
		if i%2 == 0 || i > maxPublishTimes/2 {
			kept = append(kept, c)
		} else {
			kept[len(kept)-1].last = c.last
		}
	}
	p.checkpoints = kept
}

func (p *publishTimes) sort() {
	if p.unsorted {
		slices.SortFunc(p.checkpoints, func(a, b publishTime) int { return cmp.Compare(a.seq, b.seq) })
		for i := 1; i < len(p.checkpoints); i++ { // a relocated record can split the range of another checkpoint
			p.checkpoints[i].last = max(p.checkpoints[i].last, p.checkpoints[i-1].last)
		}
		p.unsorted = false
	}
}

// index returns the index of the checkpoint that covers seq, or -1.
func (p *publishTimes) index(seq uint64) int {
	p.sort()
	return sort.Search(len(p.checkpoints), func(i int) bool { return p.checkpoints[i].seq > seq }) - 1
}

// at returns when message seq was published in Unix milliseconds, or 0 if that is unknown.
func (p *publishTimes) at(seq uint64) int64 {
	if i := p.index(seq); i >= 0 && seq <= p.checkpoints[i].last {
		return p.checkpoints[i].ms
	}
	return 0
}

// trim drops the checkpoints that only messages before oldest need.
func (p *publishTimes) trim(oldest uint64) {
	p.sort()
	for len(p.checkpoints) > 0 && p.checkpoints[0].last < oldest {
		p.checkpoints = p.checkpoints[1:]
	}
}
