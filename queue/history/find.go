package history

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/leveretmq/leveret/internal/stream"
	"github.com/leveretmq/leveret/queue"
)

// searchTimeout ends a search for an ID that very many messages have, but that fail the rest of the filter.
const searchTimeout = 10 * time.Second

// Query describes a search. Its Filter must have an ID or a Term.
type Query struct {
	Filter
	Limit    int // the maximum number of matches; at least 1
	Bytes    int // stop once the returned properties and bodies total this many bytes; 0 means no limit
	Truncate int // the maximum number of bytes returned per body; negative means no limit
}

// Match is a finished message. Its Seq is its offset plus 1.
type Match struct {
	queue.BrowsedMessage
	Outcome Outcome
}

// Result holds the newest matches of a Query, oldest first.
type Result struct {
	Matches   []Match
	Truncated bool   // there may be older matches
	Unindexed uint64 // the number of retained messages that were not searched
}

// Find searches the committed messages of the stream with the given queue ID. It blocks on disk I/O, and
// on the archive if a match is there.
func (x *Index) Find(ctx context.Context, id uint64, store *stream.Store, q Query) (Result, error) {
	deadline := time.Now().Add(searchTimeout)
	return search(ctx, x, id, store, func(v *view) (r Result, err error) {
		wanted, bytes := map[entry]int{hashID(cmp.Or(q.ID, q.Term)): 1}, 0
		err = v.candidates(wanted, 0, func(offset uint64) error {
			c, storedAt, err := v.reader.Read(offset)
			outcome, ok := q.Match(&c)
			isFull := len(r.Matches) >= q.Limit || q.Bytes > 0 && bytes >= q.Bytes
			if r.Truncated = ok && isFull || time.Now().After(deadline); r.Truncated {
				clear(wanted)
			} else if ok {
				m := queue.BrowsedMessage{Seq: offset + 1, State: queue.StateFinished, BodyBytes: len(c.Body),
					PublishedAt: time.UnixMilli(storedAt)}
				if q.Truncate >= 0 {
					c.Body = c.Body[:min(len(c.Body), q.Truncate)]
				}
				m.Content = c.Clone()
				r.Matches, bytes = append(r.Matches, Match{m, outcome}), bytes+len(c.Props)+len(c.Native)+len(c.Body)
			}
			return cmp.Or(err, ctx.Err())
		})
		slices.Reverse(r.Matches)
		r.Unindexed = v.unindexed(0)
		return r, cmp.Or(err, ctx.Err())
	})
}

// Entry is an entry of a history stream. Its Content is valid only during the call that receives it.
type Entry struct {
	Seq     uint64 // the offset plus 1
	Outcome Outcome
	Content queue.Content
}

// ErrIndexing means that the index does not cover the stream yet.
var ErrIndexing = errors.New("the index of the history stream is incomplete; if that lasts, see the log of its leader")

// Walk calls visit with the entries that have one of the IDs and a higher Seq than after, newest first, until it
// returns true for each ID. It has the archived messages indexed that the index does not cover. Unless it fails, it has
// missed no committed entry.
func (x *Index) Walk(
	ctx context.Context, id uint64, store *stream.Store, ids []string, after uint64, visit func(*Entry) (done bool),
) error {
	v := x.view(ctx, id, store)
	if v.unindexed(after) > 0 {
		x.mu.Lock()
		defer x.mu.Unlock()
		v.index.wantedFrom = &after
		return cmp.Or(ctx.Err(), ErrIndexing)
	}
	open, wanted := map[string]bool{}, map[entry]int{} // wanted counts the open IDs of each hash
	for _, id := range ids {
		if !open[id] {
			open[id] = true
			wanted[hashID(id)]++
		}
	}
	err := v.candidates(wanted, after, func(offset uint64) error {
		c, _, err := v.reader.Read(offset)
		if err = cmp.Or(err, ctx.Err()); err != nil || len(v.lost) > 0 {
			return cmp.Or(err, ErrIndexing)
		}
		if o, _ := ParseOutcome(c.Props); open[o.ID] && visit(&Entry{offset + 1, o, c}) {
			hash := hashID(o.ID)
			delete(open, o.ID)
			if wanted[hash]--; wanted[hash] == 0 {
				delete(wanted, hash)
			}
		}
		return nil
	})
	if len(v.lost) > 0 {
		err = cmp.Or(err, ErrIndexing)
	}
	return err
}
