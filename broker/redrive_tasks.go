package broker

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/queue"
	"github.com/leveretmq/leveret/queue/history"
	"github.com/leveretmq/leveret/queue/selector"
)

// A replay is a redrive that copies finished messages from a history stream. Like every redrive, it
// ends at the last message that the stream had at the start, so it never replays its own results.
//
// Unless Repeat is set, a replay or a redrive of dead letters runs a task once. A replay first judges each entry by the
// later entries of its task. Then, for both kinds of jobs, the leader of the target queue decides; see tasks.go.

// maxIndexedReplay is the most messages that a replay selects through the index. With more, it scans
// the stream.
const maxIndexedReplay = 1000

// prepareReplay turns Replay, if it is set, into the options that a job applies to each message.
func (o *RedriveOptions) prepareReplay(q *queue.Queue) error {
	if o.Replay == nil {
		return nil
	}
	if !q.IsStream() {
		return message.Errorf(message.PreconditionFailed,
			"queue '%s' in vhost '%s' is not a stream; start the replay on the stream that its x-history-stream names",
			q.Options().Name, q.Options().VHost)
	}
	filter, others, picked, repeat := o.Replay, o.Match, o.Seqs, o.Repeat
	o.picked, o.Copy, o.Match = picked, true, func(c *queue.Content) bool {
		outcome, ok := filter.Match(c)
		isSameRun := outcome.AmendsSeq != 0 && outcome.BodyOmitted || repeat && filter.Replaces(&outcome) ||
			outcome.Result == history.Continued && !repeat && filter.Result == ""
		return ok && (picked != nil || !isSameRun) && (others == nil || others(c))
	}
	return nil
}

// narrowReplay lets a replay skip the parts of the stream that cannot match. After an error, the job
// scans the whole stream, and reports the error if it meets it again.
func (r *redrive) narrowReplay() {
	f := r.opt.Replay
	if f == nil || r.opt.Seqs != nil {
		return
	}
	if f.ID == "" && !r.opt.Repeat {
		r.resolutions, _ = r.s.b.Tasks.Resolutions(r.ctx, r.q)
	}
	if f.Since > 0 {
		if seq, err := r.q.SeqAtTime(time.UnixMilli(f.EarliestStored())); err == nil {
			r.after = seq - 1
		}
	}
	if f.ID == "" {
		return
	}
	found, err := r.s.b.FindFinished(r.ctx, r.q, history.Query{Filter: *f, Limit: maxIndexedReplay})
	if err != nil || found.Truncated || found.Unindexed > 0 {
		return
	}
	r.opt.Seqs = []uint64{}
	for _, m := range found.Matches {
		r.opt.Seqs = append(r.opt.Seqs, m.Seq)
	}
	r.opt.Seqs = slices.DeleteFunc(r.opt.Seqs, func(seq uint64) bool { return seq > r.until })
}

// prepareReplayed removes x-outcome from p, the properties of m, and returns where the message goes. to
// is the destination of an ordinary redrive.
func (r *redrive) prepareReplayed(m *queue.BrowsedMessage, p *message.Properties, to destination) destination {
	p.Headers = history.WithoutOutcome(p.Headers)
	if r.opt.Exchange != nil || r.opt.Queue != nil {
		return to
	}
	exchange, key := message.SplitRoute(m.Route)
	to = destination{exchange: string(exchange), keys: []string{string(key)}}
	if !r.opt.ToExchange {
		outcome, _ := history.ParseOutcome(m.Props)
		to.queue = &outcome.Queue
	}
	return to
}

// replayEntry is an entry that a replay has selected.
type replayEntry struct {
	*queue.BrowsedMessage
	outcome    history.Outcome
	latest     latestEntry // the zero value if no later entry decides the task
	superseded bool        // the job also selects a later entry of the task
	isAmended  bool        // one of those is about the same run, so that nothing is skipped
}

// dropResolved returns the entries of a replay whose tasks need another run, as far as the stream knows.
func (r *redrive) dropResolved(items []queue.BrowsedMessage, tally *RedriveJob) ([]queue.BrowsedMessage, error) {
	if r.opt.Replay == nil {
		return items, nil
	}
	// Such a message has not passed distrustOutcome, and the index ignores it too.
	items = slices.DeleteFunc(items, func(m queue.BrowsedMessage) bool { return m.Converted })
	if len(items) == 0 {
		return nil, nil
	}
	entries := make([]replayEntry, len(items))
	err := retry(r.ctx, func() error {
		if r.checkQueue() != nil {
			return errNoSuchQueue
		}
		return r.findLaterEntries(items, entries)
	})
	if err != nil {
		return nil, cmp.Or(r.checkQueue(), fmt.Errorf("cannot tell which tasks still need to run: %w", err))
	}
	var kept []queue.BrowsedMessage
	for i := range entries {
		if v := r.judgeEntry(&entries[i]); v == verdictDone {
			kept = append(kept, items[i])
		} else if !entries[i].isAmended {
			tally.Skipped[v]++
		}
	}
	return kept, nil
}

// findLaterEntries fills entries, which has one element for each item.
func (r *redrive) findLaterEntries(items []queue.BrowsedMessage, entries []replayEntry) error {
	byID, after := map[string][]*replayEntry{}, ^uint64(0)
	recent := map[string][]*replayEntry{} // only entries from after the start of the job can supersede these
	for i := range items {
		e := &entries[i]
		*e = replayEntry{BrowsedMessage: &items[i]}
		if e.outcome, _ = history.ParseOutcome(e.Props); e.outcome.ID != "" && !r.opt.Repeat {
			if r.resolutions.IsLatest(e.Seq) {
				recent[e.outcome.ID] = append(recent[e.outcome.ID], e)
			} else {
				byID[e.outcome.ID], after = append(byID[e.outcome.ID], e), min(after, e.Seq)
			}
		}
	}
	if len(recent) > 0 {
		if err := r.findEntriesAfter(r.resolutions.Last, recent); err != nil {
			return err
		}
	}
	return r.findEntriesAfter(after, byID)
}

// findEntriesAfter updates the selected entries of some tasks by those with a higher Seq than after.
func (r *redrive) findEntriesAfter(after uint64, byID map[string][]*replayEntry) error {
	if len(byID) == 0 {
		return nil
	}
	return r.s.b.walkHistory(r.ctx, r.q, slices.Collect(maps.Keys(byID)), after, func(later *history.Entry) bool {
		o, done := &later.Outcome, true
		_, isPicked := slices.BinarySearch(r.opt.picked, later.Seq)
		isSelected := later.Seq <= r.until && (isPicked || r.opt.picked == nil) && r.opt.Match(&later.Content)
		for _, e := range byID[o.ID] {
			if later.Seq > e.Seq && o.Queue == e.outcome.Queue && o.Decides() {
				e.latest = cmp.Or(e.latest, latestEntry{later.Seq, o.Queue, o.Result})
				e.superseded = e.superseded || isSelected
				e.isAmended = e.isAmended || isSelected && uint64(o.AmendsSeq) == e.Seq
			}
			done = done && (e.superseded || later.Seq <= e.Seq)
		}
		return done
	})
}

// judgeEntry returns verdictDone if an entry is to be replayed.
func (r *redrive) judgeEntry(e *replayEntry) Verdict {
	o, filter := &e.outcome, r.opt.Replay
	result := cmp.Or(e.latest.Result, o.Result)
	skip := skipFor(result, &e.Content)
	// Asking for a result, or for one entry, is asking to run it, unless the task has changed since.
	isWanted := (r.opt.picked != nil || filter.Result == o.Result) && !o.Failed() &&
		(result == o.Result || result == history.Succeeded && o.Result == history.Acked)
	switch {
	case o.ID == "" || r.opt.Repeat:
	case e.superseded:
		return SkipSuperseded
	case e.latest.Seq > r.until, e.latest.Seq != 0 && filter.Group != 0, !history.IsFailure(result) && !isWanted:
		return skip
	}
	if o.BodyOmitted {
		return SkipNoBody
	}
	return verdictDone
}

// taskTarget is a target queue whose leader decides whether it gets a message.
type taskTarget struct {
	name  string
	id    []byte
	after uint64 // see candidate.After
}

// splitTargets separates the queues that must admit a message from the others. p is the properties of m. hasHistory
// reports whether any target has a history stream.
func (r *redrive) splitTargets(
	m *queue.BrowsedMessage, p *message.Properties, targets []*queue.Queue,
) (deciding []taskTarget, others []*queue.Queue, hasHistory bool) {
	_, isDeadLetter := p.Headers.Get("x-death")
	for _, q := range targets {
		name := q.Options().Name
		work, ok := r.settings[name]
		if !ok {
			work = r.s.b.Tasks.WorkSettings(r.VHost, name)
			r.settings[name] = work
		}
		hasHistory = hasHistory || work.HistoryStream != ""
		isTask := r.opt.Replay != nil || isDeadLetter && m.Parked == nil && work.HistoryStream != "" && name != r.Queue
		id := work.IDBy.Key(m.Route, m.Props, m.Native)
		if !isTask || len(id) == 0 || len(id) > history.MaxIDBytes || r.opt.Repeat || r.s.b.Version.MixedCluster() {
			others = append(others, q)
			continue
		}
		t := taskTarget{name: name, id: id}
		if o, _ := history.ParseOutcome(m.Props); r.opt.Replay != nil && o.Queue == name && o.ID == string(id) {
			t.after = r.until
		}
		deciding = append(deciding, t)
	}
	return deciding, others, hasHistory
}

// maxSentTasks bounds redrive.sent. Beyond it, a job can run a task again that has failed again during the job.
const maxSentTasks = 1 << 20

// admit offers the moves to the queues that decide about them, and sets their verdicts. A move is done if one of its
// queues has admitted it, and none has refused it.
func (r *redrive) admit(moves []twoPhaseMove) error {
	requests, indexes := map[string]*admission{}, map[string][]int{}
	for i := range moves {
		x := &moves[i]
		for _, t := range x.deciding {
			if x.verdict = SkipSuperseded; !r.markSent(t) {
				continue
			}
			if requests[t.name] == nil {
				requests[t.name] = &admission{DryRun: r.DryRun, Stream: r.Queue}
			}
			c := &x.out
			requests[t.name].Messages = append(requests[t.name].Messages,
				candidate{t.id, c.Route, c.Props, c.Body, c.Native, c.Persistent, c.Priority, c.TTL, t.after})
			indexes[t.name] = append(indexes[t.name], i)
		}
	}
	if ls := leaderSchedulerOf(r.q); ls != nil && len(requests) > 0 && !ls.waitReplicated(r.q) {
		return queueNotOnNode()
	}
	for _, name := range slices.Sorted(maps.Keys(requests)) {
		for n, v := range r.askToAdmit(name, requests[name]) {
			if x := &moves[indexes[name][n]]; v == verdictRefused || x.verdict > verdictRefused {
				x.verdict = v
			}
			if v == verdictDone && r.DryRun {
				r.counts[name]++
			}
		}
	}
	return nil
}

// markSent reports whether the job meets a task for the first time.
func (r *redrive) markSent(t taskTarget) bool {
	key := selector.Hash(append([]byte(t.name+"\x00"), t.id...))
	if r.sent[key] {
		return false
	}
	if len(r.sent) >= maxSentTasks {
		clear(r.sent)
	}
	r.sent[key] = true
	return true
}

// askToAdmit returns the verdicts of a queue. A queue that cannot decide refuses its messages for the rest of the job,
// so that it does not hold up those of other queues.
func (r *redrive) askToAdmit(name string, a *admission) (all []Verdict) {
	err := r.undecided[name]
	if err == nil {
		ctx := context.WithoutCancel(r.ctx) // a cancelled job must still get the result of the call
		err = retry(r.ctx, func() error {
			reply, err := r.s.b.Tasks.call(ctx, taskCall{VHost: r.VHost, Name: name, Admit: a})
			all = reply.Verdicts
			return err
		})
	}
	if err != nil {
		r.undecided[name] = err
		return slices.Repeat([]Verdict{verdictRefused}, len(a.Messages))
	}
	return all
}

// whyRefused returns why a queue could not decide about its tasks, or "".
func (r *redrive) whyRefused() string {
	for _, name := range slices.Sorted(maps.Keys(r.undecided)) {
		return fmt.Sprintf("cannot tell which tasks of queue '%s' still need to run: %v", name, r.undecided[name])
	}
	return ""
}

// countVerdict counts a move that ends with its verdict.
func (t *RedriveJob) countVerdict(v Verdict) {
	switch v {
	case verdictDone:
		t.Moved++
	case verdictRefused:
		t.Refused++
	default:
		t.Skipped[v]++
	}
}
