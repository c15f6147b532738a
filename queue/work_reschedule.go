package queue

import (
	"context"
	"strconv"
	"time"

	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/queue/selector"
)

// A record never changes, and a worker such as Celery's would itself wait for the time in the header. To reschedule a
// message, one append therefore settles it and stores a copy with a new header at the end of the queue. Recovery and
// replicas see an ordinary settlement and an ordinary message.

// RescheduleResult is the result of Reschedule.
type RescheduleResult struct {
	Rescheduled int
	Unchanged   int    // matches that are ready, or that wait for a retry and were given a future time
	Held        int    // matches that are unacknowledged, or are being moved or cancelled
	Unindexed   int    // see FindResult
	Pos         uint64 // the log position that must be durable before the change is reported
}

// maxUnstoredCopies is the size in bytes of the copies after which Reschedule waits for the log.
const maxUnstoredCopies = 16 << 20

// Reschedule makes the scheduled messages with the given ID due at a time in Unix milliseconds. A time that has passed
// means now, and also ends the delay of a retry. await must block until a log position is durable. After an error,
// the result covers the messages that were examined until then. See also Queue.Find.
func Reschedule(
	ctx context.Context, q *Queue, id string, at int64, await func(pos uint64) error,
) (RescheduleResult, error) {
	r := replacement{q: q, at: at}
	if at > q.opt.Clock.Now().UnixMilli()+maxTTL {
		return r.result, message.Errorf(message.PreconditionFailed, "the due time is more than ten years ahead")
	}
	lock := searchLock(q)
	lock.Lock()
	defer lock.Unlock()
	b := NewBatch()
	unindexed, err := q.search(ctx, map[string]uint64{id: q.LastSeq() + 1}, func(matches []BrowsedMessage) bool {
		for i := 0; i < len(matches) && r.err == nil; i++ {
			if body := matches[i].Shared; body != nil {
				body.Retain() // for the batch
			}
			b.Move(q, matches[i].Seq, Message{Content: matches[i].Content, TTL: -1}, []*Queue{q})
			b.ops[0].kind, b.replacing = doReplace, &r
			r.result.Pos = max(r.result.Pos, b.Commit(nil))
			if r.unstored >= maxUnstoredCopies {
				r.unstored, r.err = 0, await(r.result.Pos)
			}
		}
		return r.err == nil
	})
	if r.result.Unindexed = unindexed; err == nil {
		err = r.err
	}
	return r.result, err
}

// replacement is the state of one call to Reschedule. Each of its batches has one doReplace operation and no other.
type replacement struct {
	q        *Queue
	at       int64
	result   RescheduleResult
	unstored int
	err      error

	published int64 // when the message of the current batch was published, in Unix milliseconds; 0 if unknown
}

// apply executes a doReplace operation. If there is a copy, it turns o into a doEnqueue, so that the batch stores the
// copy, and returns its sequence number.
func (r *replacement) apply(w *workspace, o *op) (seq uint64) {
	q := r.q
	if _, r.err = q.idSelector(); r.err != nil {
		return 0
	}
	q.apply(w, &command{Kind: doTick}) // a late timer must not let a message that is due or has expired wait again
	e := q.state.index.entry(o.seq)
	if e == nil {
		return 0
	}
	switch state := q.findState(o.seq, e); {
	case state == StateFinished:
	// A copy would escape a pending cancellation, which covers only earlier sequence numbers.
	case state == StateUnacked || q.state.isBeingMoved(o.seq) || q.state.mayBeCancelled(o.seq):
		r.result.Held++
	case state == StateDelayed && r.at <= w.now.UnixMilli():
		q.apply(w, &command{Kind: doRetryNow, From: o.seq})
		r.result.Rescheduled++
	case state != StateScheduled:
		r.result.Unchanged++
	case q.settings.Work.ScheduleHeader == "":
		r.err = message.Errorf(message.PreconditionFailed, "%s no longer names the header with the due time; set the "+
			"policy key schedule-header again", queueName{q.opt.VHost, q.opt.Name})
	default:
		o.kind, seq = doEnqueue, r.replace(w, o.seq, e)
		r.result.Rescheduled++
	}
	return seq
}

// replace removes the scheduled message old, and enqueues the batch's message in its stead. The queue's counters show
// neither a removal nor a publish.
func (r *replacement) replace(w *workspace, old uint64, e *entry) (seq uint64) {
	q, m := r.q, &w.msgs[0]
	m.Props, m.Native = selector.WithDueTime(m.Props, m.Native, q.settings.Work.ScheduleHeader, r.at, w.now.UnixMilli())
	m.Priority, r.published = e.priority(), q.needRuntime().published.at(old)
	c := command{Kind: doEnqueue, Loc: locPending, Size: uint32(m.payloadSize()), From: fromReplaced,
		Meta: headMeta(m.headSize()) | e.meta&metaPersistent, TTL: r.remainingTTL(w, old, e)}
	q.applyFeatures(w, m, &c)
	seq, c.Key = q.state.index.tail, nil
	switch key := q.state.key(old); {
	case key == "":
	case q.state.dedup.hasWindow():
		q.state.dedup.addOutsideWindow(seq, key) // a second entry would prolong the key, and could evict another
	default:
		c.Key = &dedupKey{Value: key, Republished: true}
	}
	q.apply(w, &command{Kind: doReplace, From: old, More: true})
	q.counters.Settled--
	q.live.add(1, c.Size, c.Meta)
	q.apply(w, &c)
	r.unstored += int(c.Size)
	return seq
}

// remainingTTL returns the nanoseconds until the expiration property of a scheduled message ends it, or -1.
func (r *replacement) remainingTTL(w *workspace, seq uint64, e *entry) int64 {
	s := r.q.state
	v, _ := message.ScanProperties(w.msgs[0].Props) // validated when the message was published
	ttl, err := strconv.ParseInt(string(v.Expiration), 10, 64)
	deadline := s.index.deadline(seq, e)
	if err != nil || deadline == noDeadline {
		return -1
	}
	// The deadline may come from the queue's TTL instead, which starts again at the new due time.
	const ms = int64(time.Millisecond)
	switch due := s.work.schedule.Get(seq) - s.work.wallOffset; {
	case r.published != 0:
		deadline = max(deadline, s.now+(r.published+ttl-w.now.UnixMilli())*ms)
	case s.config.TTL >= 0 && s.work.schedule.Get(seq)&expiresFirst == 0 && deadline >= due+s.config.TTL-2*clockJitter:
		deadline = s.now + ttl*ms // the record lacks the time of publication
	}
	return max(deadline-s.now, 0)
}
