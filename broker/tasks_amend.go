package broker

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/queue"
	"github.com/leveretmq/leveret/queue/history"
)

// An amendment gives a finished run another result. It is stored as a copy of the run's entry, so that every reader of
// the history needs only the newest entry of a task.
type amendment struct {
	ID               []byte
	Result           string
	Seq              uint64 // the entry to dismiss; for an event, the task's latest entry or an earlier one
	At               int64  // Unix milliseconds
	By               string
	User             string `json:",omitempty"` // the publisher of an event, as Session.Worker names it
	Running          []int  `json:",omitempty"` // the history.Retries of the task's unacknowledged messages
	DryRun           bool   `json:",omitempty"`
	Error, Traceback string `json:",omitempty"`
}

// amendments asks the leader of a history stream to store those of one queue.
type amendments struct {
	Queue string
	Items []amendment
}

// report amends the tasks whose runs have ended. The caller holds the decision lock. SkipRunning means that the entry
// of the run may be still to come.
func (t *Tasks) report(ctx context.Context, q *queue.Queue, items []amendment) ([]Verdict, error) {
	present, err := queue.Presences(ctx, q, idsOf(items))
	if errors.As(err, new(*message.Error)) && !q.Deleted() { // it has lost its id-by, so no later entry has an ID
		err = nil
	}
	all, ready := make([]Verdict, len(items)), amendments{Queue: q.Options().Name}
	var sent []int
	for i, a := range items {
		switch p := present[string(a.ID)]; {
		case p.Result != "" || p.Running && a.Result != history.Retried: // a retry runs under the same ID
			all[i] = SkipRunning
		case (p.Waiting || p.Parked) && a.Result == history.Dismissed:
			all[i] = SkipWaiting
		case a.DryRun:
		default:
			for _, props := range p.RunningProps {
				a.Running = append(a.Running, history.Retries(props))
			}
			sent, ready.Items = append(sent, i), append(ready.Items, a)
		}
	}
	// The next leader would copy an entry again, after its amendment, unless it knows that the copy is done.
	if err = awaitChange(t.b, q, 0, err); err != nil || len(sent) == 0 {
		return all, err
	}
	reply, ok, err := t.callHistory(ctx, taskCall{VHost: q.Options().VHost, Name: HistoryStreamOf(q), Amend: &ready})
	for n, i := range sent {
		if all[i] = SkipSuperseded; ok {
			all[i] = reply.Verdicts[n]
		}
	}
	return all, err
}

func idsOf(items []amendment) []string {
	ids := make([]string, len(items))
	for i := range items {
		ids[i] = string(items[i].ID)
	}
	return ids
}

// How many entries before a task's latest one are searched for the run of an event.
const (
	retryWindow    = 100_000 // for a retry, whose successor may have finished long after it
	overtakeWindow = 4096    // for a result, whose run may have been acknowledged just before an earlier one
)

// searchAfter returns the Seq after which the entry to amend is. An event does not reach into the archive for it.
func (a *amendment) searchAfter(localStart uint64) uint64 {
	window := uint64(overtakeWindow)
	switch a.Result {
	case history.Dismissed:
		window = 0
	case history.Retried:
		window = retryWindow
	}
	return min(a.Seq-1, max(a.Seq-min(a.Seq, window), localStart))
}

// pastRun is an entry of the history without its message.
type pastRun struct {
	Seq     uint64
	Outcome history.Outcome
	retries int
}

// overtook reports whether r is a retry that has finished while an earlier run of its task was unacknowledged. Celery
// sends the acknowledgements of one pass of its event loop in any order. The times rule out a reuse of the ID.
func (r *pastRun) overtook(earlier *pastRun) bool {
	return r.retries > earlier.retries && r.Seq < earlier.Seq && r.Outcome.FinishedAt >= earlier.Outcome.DeliveredAt
}

// amend serves amendments.
func (t *Tasks) amend(ctx context.Context, st *queue.Queue, c *amendments) ([]Verdict, error) {
	store := st.StreamStore()
	if store == nil {
		return nil, ErrLeaderChanged
	}
	after, entries := ^uint64(0), map[string][]pastRun{} // newest first
	localStart := store.Status().LocalStart
	for _, a := range c.Items {
		after = min(after, a.searchAfter(localStart))
	}
	err := t.b.walkHistory(ctx, st, idsOf(c.Items), after, func(e *history.Entry) bool {
		o := &e.Outcome
		if o.Queue != c.Queue {
			return false
		}
		entries[o.ID] = append(entries[o.ID], pastRun{e.Seq, *o, history.Retries(e.Content.Props)})
		return o.Decides() && o.AmendsSeq == 0 && len(entries[o.ID]) > 2*queue.MaxEarlierAttempts
	})
	if err != nil {
		return nil, err
	}
	if st.StreamStore() != store {
		return nil, ErrLeaderChanged
	}
	all := make([]Verdict, len(c.Items))
	w := amendmentWriter{t: t, st: st, entries: history.NewReader(store), batch: queue.NewBatch()}
	for i, a := range c.Items {
		id := string(a.ID)
		var e *pastRun
		if e, all[i] = a.choose(entries[id]); all[i] != verdictDone {
			continue
		}
		o := a.applyTo(e)
		if err := w.add(ctx, e.Seq, o); err != nil {
			return nil, err
		}
		entries[id] = slices.Insert(entries[id], 0, pastRun{e.Seq, o, e.retries}) // for the task's next event
	}
	return all, w.flush(ctx)
}

// choose returns the entry to amend, from those of the task, which are newest first.
func (a *amendment) choose(entries []pastRun) (*pastRun, Verdict) {
	runs := a.unreported(entries)
	if a.Result == history.Retried { // the first run, which may be one that is still unacknowledged
		var first *pastRun
		for _, r := range runs {
			if first == nil || first.overtook(r) {
				first = r
			}
		}
		if first == nil || len(a.Running) > 0 && slices.Min(a.Running) < first.retries {
			return nil, SkipRunning
		}
		return first, verdictDone
	}
	at := slices.IndexFunc(entries, func(e pastRun) bool { return e.Outcome.Decides() })
	if at < 0 {
		return nil, SkipSuperseded
	}
	e, applies := &entries[at], false
	switch result := e.Outcome.Result; a.Result {
	case history.Dismissed:
		applies = e.Seq == a.Seq
	case history.Succeeded: // also after a failure, because a redelivered task can run twice
		applies = result == history.Acked || history.IsFailure(result)
	case history.Raised:
		applies = result == history.Acked || history.IsFailure(result) && e.Outcome.AmendsSeq == 0
	default:
		applies = result == history.Acked
	}
	if !applies || !a.mayAmend(&e.Outcome) {
		return nil, SkipSuperseded
	}
	last := e
	for _, r := range runs {
		if e.Outcome.Result == history.Acked && r.overtook(e) && r.retries > last.retries {
			last = r
		}
	}
	return last, verdictDone
}

// unreported returns the acknowledged runs of which nothing else is known, oldest first.
func (a *amendment) unreported(entries []pastRun) (runs []*pastRun) {
	for i, e := range slices.Backward(entries) {
		isAmended := func(later pastRun) bool { return uint64(later.Outcome.AmendsSeq) == e.Seq }
		if e.Outcome.Result == history.Acked && a.mayAmend(&e.Outcome) && !slices.ContainsFunc(entries[:i], isAmended) {
			runs = append(runs, &entries[i])
		}
	}
	return runs
}

// mayAmend reports whether a is a dismissal, or an event from the user to whom the task was delivered. A failover loses
// that user.
func (a *amendment) mayAmend(o *history.Outcome) bool {
	return a.Result == history.Dismissed || o.Attempts > 0 && (o.User == "" || o.User == a.User)
}

// applyTo returns the amended outcome of an entry. A message that no replay will need gets no second copy of its body.
func (a *amendment) applyTo(e *pastRun) history.Outcome {
	o := e.Outcome
	o.Amendment = history.Amendment{AmendsSeq: int64(e.Seq), AmendsResult: o.Result, AmendedAt: a.At, By: a.By,
		Traceback: a.Traceback}
	if o.Result = a.Result; a.Result != history.Dismissed {
		o.Error = a.Error
	}
	o.BodyOmitted = o.BodyOmitted || a.Result == history.Succeeded || a.Result == history.Retried
	return o
}

// amendmentWriter appends amendments to a stream that this node leads, in batches of a bounded size.
type amendmentWriter struct {
	t       *Tasks
	st      *queue.Queue
	entries *history.Reader
	batch   *queue.Batch
	size    int
}

// add copies the entry seq with another outcome, unless retention has removed it.
func (w *amendmentWriter) add(ctx context.Context, seq uint64, o history.Outcome) error {
	c, _, err := w.entries.Read(seq - 1)
	if err = cmp.Or(err, ctx.Err()); err != nil || len(c.Props) == 0 {
		return err
	}
	c = o.Copy(new([]byte), c)
	c = c.Clone() // the batch outlives the reader's page
	w.batch.Publish(queue.Message{Content: c, Persistent: true, Republished: true, TTL: -1}, []*queue.Queue{w.st})
	if w.size += len(c.Props) + len(c.Body) + len(c.Native); w.size >= redriveBatchBytes {
		return w.flush(ctx)
	}
	return nil
}

// flush stores the batch. Like an admission, it must not reach the next leader, which may have later entries.
func (w *amendmentWriter) flush(ctx context.Context) error {
	b, size := w.t.b, w.size
	if w.size = 0; size == 0 {
		return nil
	}
	if b.opt.Streams.Wait(ctx.Done()); ctx.Err() != nil { // the caller's lock has ended
		return ctx.Err()
	}
	if slices.Contains(b.Alarms.Raised(), DiskAlarm) || b.throttleMove(size) {
		return errHistoryDiskFull
	}
	pos, err := b.commitAsLeader(w.st, w.batch)
	if err == nil && len(w.batch.Refused()) > 0 {
		return errHistoryNotStored
	}
	return awaitChange(b, w.st, pos, err)
}

// Dismissal is the result of Session.Dismiss.
type Dismissal struct {
	Dismissed  int
	Skipped    int    // the failures whose tasks are in their queues again, or have a newer outcome
	NextBefore uint64 // see history.FailurePage
}

// Dismiss resolves one page of the unresolved failures of a history stream that this node leads. The user needs the
// read permission on their queues, as for a cancellation.
func (s *Session) Dismiss(
	ctx context.Context, st *queue.Queue, query history.FailureQuery, dryRun bool,
) (d Dismissal, err error) {
	t := s.b.Tasks
	if s.b.Version.MixedCluster() {
		return d, message.Errorf(message.PreconditionFailed,
			"failures can be dismissed only when all cluster nodes run a version that supports it; finish the upgrade")
	}
	page, err := t.Failures(ctx, st, query)
	byQueue := map[string][]amendment{}
	for _, f := range page.Items {
		byQueue[f.Queue] = append(byQueue[f.Queue], amendment{ID: []byte(f.ID), Result: history.Dismissed, Seq: f.Seq,
			At: s.b.Now().UnixMilli(), By: s.opt.User.Name(), DryRun: dryRun})
	}
	for name := range byQueue {
		if err == nil {
			err = s.CheckQueueAccess(name, Read)
		}
	}
	if d.NextBefore = page.NextBefore; err != nil {
		return d, err
	}
	for name, items := range byQueue {
		all, err := t.dismiss(ctx, st, amendments{name, items})
		if err != nil {
			return d, fmt.Errorf("%w: %w", ErrQueueUnreachable, err)
		}
		n := len(all)
		all = slices.DeleteFunc(all, func(v Verdict) bool { return v != verdictDone })
		if d.Dismissed, d.Skipped = d.Dismissed+len(all), d.Skipped+n-len(all); len(all) > 0 && !dryRun {
			s.Audit(FailuresDismissed, name, len(all), "stream", st.Options().Name, "id", query.ID)
		}
	}
	return d, nil
}

// ErrQueueUnreachable means that the leader of a task's queue has not decided.
var ErrQueueUnreachable = errors.New("cannot reach the queue of a task")

// dismiss asks the queue's leader, unless the queue no longer writes to the stream.
func (t *Tasks) dismiss(ctx context.Context, st *queue.Queue, c amendments) (all []Verdict, err error) {
	o := st.Options()
	if t.WorkSettings(o.VHost, c.Queue).HistoryStream != o.Name {
		if c.Items[0].DryRun {
			return make([]Verdict, len(c.Items)), nil
		}
		return t.amend(ctx, st, &c)
	}
	err = retry(ctx, func() error {
		reply, err := t.call(ctx, taskCall{VHost: o.VHost, Name: c.Queue, Report: c.Items})
		all = reply.Verdicts
		return err
	})
	return all, err
}
