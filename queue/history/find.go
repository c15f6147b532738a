package history

import (
	"context"
	"slices"
	"time"

	"github.com/leveretmq/leveret/internal/stream"
	"github.com/leveretmq/leveret/queue"
)

const (
	// updateWait is how long a search waits for the index to catch up with the stream.
	updateWait = 2 * time.Second
	// searchTimeout ends a search for an ID that very many messages have, but that fail the rest of the
	// filter.
	searchTimeout = 10 * time.Second
)

// Query describes a search. Its Filter must have an ID.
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
// on the archive if a match is there. x may be nil if the stream has no disk.
func (x *Index) Find(ctx context.Context, id uint64, store *stream.Store, q Query) (Result, error) {
	s := search{Query: q, ctx: ctx, store: store, deadline: time.Now().Add(searchTimeout)}
	var err error
	if store.Stores() == nil {
		err = s.scan()
	} else if err = s.lookUp(x, id); err == nil && s.lostFile { // the update rebuilds the file
		s = search{Query: q, ctx: ctx, store: store, deadline: s.deadline}
		err = s.lookUp(x, id)
	}
	slices.Reverse(s.Matches)
	return s.Result, err
}

// search is the state of one Find. It collects the matches newest first.
type search struct {
	Query
	Result
	ctx      context.Context
	store    *stream.Store
	deadline time.Time
	page     stream.Page // the last one that was read
	buf      []byte      // holds page
	bytes    int
	lostFile bool
}

// scan searches a stream that is in memory, and so has no index.
func (s *search) scan() error {
	var offsets []uint64
	for b, err := range localBatches(s.ctx, s.store, span{0, s.store.Status().Committed}) {
		if err != nil {
			return err
		}
		if string(idOf(propertiesOf(b))) == s.ID {
			offsets = append(offsets, b.Offset)
		}
	}
	for _, offset := range slices.Backward(offsets) {
		if err := s.verify(offset); err != nil || s.Truncated {
			return err
		}
	}
	return nil
}

// lookUp searches the index.
func (s *search) lookUp(x *Index, id uint64) error {
	status := s.store.Status()
	retained := span{status.Start, max(status.Start, status.Committed)}
	index, c := x.awaitUpdate(s.ctx, id)
	if c.store != s.store {
		c = contents{}
	}
	jumps := s.store.Jumps()
	messagesIn := func(r span) uint64 { return jumps.Messages(max(r.start, retained.start), min(r.end, retained.end)) }
	s.Unindexed = messagesIn(retained) - messagesIn(c.tail.span)
	for _, r := range c.runs {
		s.Unindexed -= messagesIn(r)
	}
	hash := hashID(s.ID)
	err := s.verifyEntries(c.tail.start, c.tail.entries, hash)
	for _, r := range slices.Backward(c.runs) {
		if err != nil || s.Truncated {
			return err
		}
		entries, readErr := readEntries(x.dir, fileName(id, r), hash)
		if readErr != nil {
			s.Unindexed, s.lostFile = s.Unindexed+messagesIn(r), true
			x.mu.Lock()
			index.unreadable = append(index.unreadable, r)
			x.mu.Unlock()
		}
		err = s.verifyEntries(r.start, entries, hash)
	}
	if err != nil {
		return err
	}
	return s.ctx.Err()
}

// awaitUpdate returns the index of a stream after an update, or as it is after updateWait.
func (x *Index) awaitUpdate(ctx context.Context, id uint64) (*streamIndex, contents) {
	x.mu.Lock()
	index, updated := x.requestUpdateLocked(id)
	x.mu.Unlock()
	ctx, cancel := context.WithTimeout(ctx, updateWait)
	defer cancel()
	select {
	case <-updated:
	case <-ctx.Done():
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	return index, index.contents
}

// verifyEntries verifies the entries that have the hash, of the run that begins at start.
func (s *search) verifyEntries(start uint64, entries []entry, hash entry) error {
	for _, e := range slices.Backward(entries) {
		if e.hash() != hash {
			continue
		}
		if err := s.verify(start + e.distance()); err != nil || s.Truncated {
			return err
		}
	}
	return nil
}

// verify adds the message at offset if it is retained and matches. If the result is full, it sets
// Truncated instead.
func (s *search) verify(offset uint64) (err error) {
	if s.Truncated = time.Now().After(s.deadline); s.Truncated || s.ctx.Err() != nil {
		return s.ctx.Err()
	}
	if offset < s.page.Offset || offset >= s.page.End {
		if s.page, err = s.store.Read(offset, &s.buf); err != nil {
			return err
		}
	}
	for b := range s.page.Batches() { // the page starts at offset, unless retention has removed it
		if b.Offset == offset {
			s.add(b)
		}
		if b.Offset >= offset {
			break
		}
	}
	return nil
}

func (s *search) add(b *stream.Batch) {
	if b.Format != stream.FormatMessage {
		return
	}
	c := queue.MessageContent(b)
	outcome, ok := s.Match(&c)
	if !ok {
		return
	}
	if s.Truncated = len(s.Matches) >= s.Limit || s.Bytes > 0 && s.bytes >= s.Bytes; s.Truncated {
		return
	}
	m := queue.BrowsedMessage{Seq: b.Offset + 1, State: queue.StateFinished, BodyBytes: len(c.Body),
		PublishedAt: time.UnixMilli(b.Time)}
	if s.Truncate >= 0 {
		c.Body = c.Body[:min(len(c.Body), s.Truncate)]
	}
	m.Content = c.Clone()
	s.Matches, s.bytes = append(s.Matches, Match{m, outcome}), s.bytes+len(c.Props)+len(c.Native)+len(c.Body)
}
