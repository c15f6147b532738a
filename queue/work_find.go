package queue

import (
	"context"
	"errors"
	"slices"

	"github.com/leveretmq/leveret/internal/iolock"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/queue/selector"
)

// FindResult is the result of Find.
type FindResult struct {
	Items []BrowsedMessage // in sequence number order
	More  bool             // further messages match
	// Unindexed is the number of messages that were published before x-id-by had its present value.
	// They cannot be found.
	Unindexed int
}

// CancelResult is the result of CancelByID.
type CancelResult struct {
	Cancelled int              // messages that were removed
	Held      []BrowsedMessage // up to 100 matches that are unacknowledged or being moved, without bodies
	HeldCount int              // number of all such matches
	Marked    int              // those of them that will not be delivered again
	Unindexed int              // see FindResult
	Pos       uint64           // the log position that must be durable before the removal is reported
}

const (
	maxHeldReported = 100
	maxFindBytes    = 64 << 20 // Find stops once the bodies that it returns total this many bytes
)

// searchLock returns the lock that Reschedule holds exclusively, because a search could otherwise miss both a message
// and its copy. It comes before q.mu.
func searchLock(q *Queue) *iolock.RWMutex {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.state.work == nil { // the search is going to fail
		return new(iolock.RWMutex)
	}
	return &q.needRuntime().searches
}

// Find returns up to limit messages with the given ID, in any state. Bodies are truncated as with
// BrowseOptions.Truncate. Find may block on disk I/O, but not while holding the queue's mutex. The
// error is 406 if the queue has no x-id-by.
func (q *Queue) Find(ctx context.Context, id string, limit, truncate int) (r FindResult, err error) {
	lock := searchLock(q)
	lock.RLock()
	defer lock.RUnlock()
	bytes := 0
	r.Unindexed, err = q.search(ctx, map[string]uint64{id: ^uint64(0)}, func(matches []BrowsedMessage) bool {
		for i := range matches {
			if r.More = len(r.Items) >= limit || bytes >= maxFindBytes; r.More {
				return false
			}
			m := matches[i]
			m.applyAnnotations(nil, m.annotations)
			bytes += m.copyTruncated(truncate)
			r.Items = append(r.Items, m)
		}
		return true
	})
	q.annotate(ctx, r.Items)
	return r, err
}

// Presence says what the messages with an ID do in a queue.
type Presence struct {
	Waiting bool // one is ready, scheduled, retrying or being moved
	Running bool // one is unacknowledged
	Parked  bool
	// RunningProps has the encoded properties of the unacknowledged ones.
	RunningProps [][]byte
	// Result is that of the newest one that has finished, but is still being dead-lettered or copied to the history.
	Result string
	// DeadLettering is set if one has no place in the order of the history yet, because its dead letter is on its way.
	DeadLettering bool
}

// Presences returns the Presence of those of the IDs that a message in q has. It reads the index once for all of them.
// See also Queue.Find.
func Presences(ctx context.Context, q *Queue, ids []string) (found map[string]Presence, err error) {
	var by selector.Selector
	if q.WithLock(func() { by, err = q.idSelector() }); err != nil {
		return nil, err
	}
	lock := searchLock(q)
	lock.RLock()
	defer lock.RUnlock()
	wanted, found := map[string]uint64{}, map[string]Presence{}
	for _, id := range ids {
		wanted[id] = ^uint64(0)
	}
	_, err = q.search(ctx, wanted, func(matches []BrowsedMessage) bool {
		for _, m := range matches {
			id := string(by.Key(m.Route, m.Props, m.Native))
			p := found[id]
			switch {
			case m.State == StateUnacked:
				p.Running, p.RunningProps = true, append(p.RunningProps, slices.Clone(m.Props))
			case m.State == StateParked:
				p.Parked = true
			case m.Result != "":
				p.Result, p.DeadLettering = m.Result, p.DeadLettering || m.isDeadLettering
			default:
				p.Waiting = true
			}
			found[id] = p
		}
		return true
	})
	return found, err
}

// CancelByID removes the ready, scheduled and retrying messages with the given ID that were published before the call,
// and those that are parked for their due time, without dead-lettering them. After an error, the result covers the
// messages that were examined until then. With markHeld, an unacknowledged match is cancelled when its
// delivery ends without an acknowledgement. See also Find.
func (q *Queue) CancelByID(ctx context.Context, id string, markHeld bool) (r CancelResult, err error) {
	lock := searchLock(q)
	lock.RLock()
	defer lock.RUnlock()
	r.Unindexed, err = q.search(ctx, map[string]uint64{id: q.LastSeq() + 1}, func(matches []BrowsedMessage) bool {
		q.cancelMatches(matches, markHeld, &r)
		return true
	})
	q.annotate(ctx, r.Held)
	return r, err
}

// cancelMatches cancels verified messages and adds the outcome to r.
func (q *Queue) cancelMatches(matches []BrowsedMessage, markHeld bool, r *CancelResult) {
	r.Pos = max(r.Pos, q.runPass(func(w *workspace) {
		if q.closed {
			return
		}
		for _, m := range matches {
			// Dispatching waits for the last command, because it could deliver a later match.
			if q.apply(w, &command{Kind: doCancel, From: m.Seq, More: true}); w.fx.N == 1 {
				r.Cancelled++
				continue
			}
			if markHeld {
				if q.apply(w, &command{Kind: doCancelUnsent, From: m.Seq, More: true}); w.fx.N == 1 {
					// The channel's other queues need the credit, and this one may get no further message.
					sink, ok := q.consumers[w.fx.Slot].opt.Sink.(CreditReturner)
					if ok && q.state.consumers[w.fx.Slot].shared.enabled {
						sink.ReturnCredit()
					}
					r.Cancelled++
					continue
				}
				q.apply(w, &command{Kind: doMarkCancelled, From: m.Seq, More: true})
				r.Marked += w.fx.N
			}
			if e := q.state.index.entry(m.Seq); e != nil && !hasLeft(q.findState(m.Seq, e)) {
				if r.HeldCount++; len(r.Held) < maxHeldReported {
					m.State = q.findState(m.Seq, e)
					m.applyAnnotations(nil, m.annotations)
					m.copyTruncated(0)
					r.Held = append(r.Held, m)
				}
			}
		}
		q.apply(w, &command{Kind: doTick})
	}))
}

// findState is browseState for a search, which also reports messages that are leaving the queue.
func (q *Queue) findState(seq uint64, e *entry) string {
	if state := q.browseState(seq, e); state != "" {
		return state
	}
	return StateFinished
}

// hasLeft reports whether no consumer will receive a message in this state.
func hasLeft(state string) bool { return state == StateFinished || state == StateParked }

// search calls found with groups of matching messages until it returns false. ids maps each wanted
// ID to a sequence number, below which messages match. The contents of the messages are valid only
// during the call. search returns the number of unindexed messages.
func (q *Queue) search(
	ctx context.Context, ids map[string]uint64, found func(matches []BrowsedMessage) bool,
) (unindexed int, _ error) {
	filter, wanted, end := new(hashFilter), map[uint32]bool{}, uint64(0)
	for id, below := range ids {
		hash := idHash(selector.Hash([]byte(id)))
		filter.add(hash)
		wanted[hash], end = true, max(end, below)
	}
	var hits []uint64
	for from, more := uint64(0), true; more; more = from != 0 && from < end {
		if err := ctx.Err(); err != nil {
			return unindexed, err
		}
		q.mu.Lock()
		by, err := q.idSelector()
		if err == nil {
			unindexed = q.state.unindexed()
			hits, from = q.state.work.ids.scan(from, filter, wanted, hits[:0])
		}
		q.mu.Unlock()
		if err != nil || !q.verify(hits, by, ids, found) {
			return unindexed, err
		}
	}
	if q.Deleted() { // the last matches may have been unreadable, or have not been cancelled
		return unindexed, q.errNotFound()
	}
	return unindexed, nil
}

// idSelector returns x-id-by, or an error if the queue cannot be searched. q.mu must be held.
func (q *Queue) idSelector() (selector.Selector, error) {
	switch {
	case q.closed:
		return "", q.errNotFound()
	case q.state.work == nil || q.state.work.IDs == 0:
		return "", message.Errorf(message.PreconditionFailed,
			"%s does not index message IDs; set the argument x-id-by or the policy key id-by",
			queueName{q.opt.VHost, q.opt.Name})
	}
	return q.settings.Work.IDBy, nil
}

// verify reads the messages whose hashes match, and passes those whose IDs match to found. It
// returns false if found did.
func (q *Queue) verify(
	seqs []uint64, by selector.Selector, ids map[string]uint64, found func(matches []BrowsedMessage) bool,
) (more bool) {
	for more = true; more && len(seqs) > 0; {
		var candidates []BrowsedMessage
		candidates, seqs = q.readMessages(seqs)
		matches := slices.DeleteFunc(slices.Clone(candidates), func(m BrowsedMessage) bool {
			return m.Route == nil || m.Seq >= ids[string(by.Key(m.Route, m.Props, m.Native))]
		})
		more = len(matches) == 0 || found(matches)
		releaseBodies(candidates)
	}
	return more
}

// readMessages reads a prefix of the messages seqs that has a bounded size, and returns the rest of
// seqs. It omits messages that have been removed, and leaves unreadable ones without contents. The
// caller must call releaseBodies.
func (q *Queue) readMessages(seqs []uint64) (found []BrowsedMessage, rest []uint64) {
	q.mu.Lock()
	for bytes := 0; len(seqs) > 0 && bytes < maxBrowseStepBytes; seqs = seqs[1:] {
		if e := q.state.index.entry(seqs[0]); e != nil {
			found = append(found, q.newBrowsedMessage(seqs[0], e, q.findState(seqs[0], e)))
			bytes += int(e.size)
		}
	}
	q.mu.Unlock()
	q.readBrowsed(found)
	return found, seqs
}

func releaseBodies(messages []BrowsedMessage) {
	for i := range messages {
		messages[i].Shared.Release()
	}
}

// runCancellations carries out the pending cancellation requests. Those of one kind share a scan.
func (q *Queue) runCancellations() {
	var seqs []uint64
	q.mu.Lock()
	if w := q.state.work; w != nil && q.tasks.cancel {
		for _, r := range w.ids.requests {
			seqs = append(seqs, r.seq)
		}
		q.work.cancelling = true
	}
	q.tasks.cancel = false
	q.mu.Unlock()
	if len(seqs) == 0 {
		return
	}
	ids, heldIDs, last := map[string]uint64{}, map[string]uint64{}, seqs[len(seqs)-1]
	for len(seqs) > 0 {
		var requests []BrowsedMessage
		requests, seqs = q.readMessages(seqs)
		for i := range requests {
			if m := &requests[i]; m.Route != nil {
				wanted := ids
				if selector.IsTrue(m.Props, cancelHeldHeader) {
					wanted = heldIDs
				}
				wanted[string(cancelHeader.Key(m.Route, m.Props, m.Native))] = m.Seq
			} else {
				q.reportUnreadable(m.Seq)
			}
		}
		releaseBodies(requests)
	}
	cancel := func(ids map[string]uint64, markHeld bool) {
		if len(ids) > 0 {
			// The search fails only if the queue was deleted or has lost x-id-by, and then nothing matches.
			_, _ = q.search(context.Background(), ids, func(matches []BrowsedMessage) bool {
				q.cancelMatches(matches, markHeld, new(CancelResult))
				return true
			})
		}
	}
	cancel(heldIDs, true)
	cancel(ids, false)
	q.runPass(func(w *workspace) {
		if !q.closed {
			q.work.cancelling = false
			q.apply(w, &command{Kind: doCancelled, To: last})
		}
	})
}

// reportUnreadable reports a cancellation request that is lost because it cannot be read.
func (q *Queue) reportUnreadable(seq uint64) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.counters.Corrupt++
	q.tasks.corrupt = append(q.tasks.corrupt, readFailure{seq: seq, err: errUnreadableRequest})
}

var errUnreadableRequest = errors.New("the cancellation request cannot be read and has no effect; publish it again")
