package broker

import (
	"slices"
	"time"

	"github.com/leveretmq/leveret/history"
	"github.com/leveretmq/leveret/message"
	"github.com/leveretmq/leveret/queue"
)

// A replay is a redrive that copies finished messages from a history stream. Like every redrive, it
// ends at the last message that the stream had at the start, so it never replays its own results.

const (
	// maxIndexedReplay is the most messages that a replay selects through the index. With more, it scans
	// the stream.
	maxIndexedReplay = 1000
	// replayClockSkew is how far the clock of a queue's node may be ahead of that of the stream's node.
	replayClockSkew = 10 * time.Minute
)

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
	filter, others := o.Replay, o.Match
	o.Copy, o.Match = true, func(c *queue.Content) bool {
		_, ok := filter.Match(c.Props)
		return ok && (others == nil || others(c))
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
	if f.Since > 0 {
		if seq, err := r.q.SeqAtTime(time.UnixMilli(f.Since).Add(-replayClockSkew)); err == nil {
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
