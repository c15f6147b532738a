package queue

import (
	"context"
	"time"
)

// scanStream is scan for a stream. Like a consumer, it sees only committed messages.
func (q *Queue) scanStream(
	o *BrowseOptions, after uint64, scanned *int,
) (found []BrowsedMessage, last uint64, more bool, err error) {
	store := q.StreamStore()
	if store == nil || o.State != "" && o.State != StateReady {
		return nil, after, false, nil
	}
	end := store.Status().Stable
	if o.Until > 0 {
		end = min(end, o.Until)
	}
	if after >= end { // the sequence number after is the offset of the next message
		return nil, after, false, nil
	}
	var page streamPage
	if err := page.read(store, q.opt.Name, after, nil); err != nil {
		return nil, after, false, err
	}
	for i, m := range page.messages {
		if *scanned++; m.offset < end {
			found = append(found, BrowsedMessage{Content: page.content(i), Seq: m.offset + 1, State: StateReady,
				PublishedAt: time.UnixMilli(m.time), Converted: m.from >= page.rawLen})
		}
	}
	return found, page.end, page.end > after && page.end < end, nil
}

// commitForBrowse waits briefly until the messages that were published to an unreplicated stream are
// committed, which otherwise happens only for a confirm or a consumer.
func (q *Queue) commitForBrowse(ctx context.Context) {
	store := q.StreamStore()
	if store == nil {
		return
	}
	if status := store.Status(); status.Committed < status.End {
		ctx, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		_, _ = store.Next(ctx, status.End-1, new([]byte)) // after a timeout, Browse shows what is committed
	}
}

// SeqAtTime returns the sequence number of the first stream message published at or after t. If
// there is none, it returns the next sequence number. It may block on disk I/O.
func (q *Queue) SeqAtTime(t time.Time) (seq uint64, err error) {
	store := q.StreamStore()
	if store == nil {
		return 0, q.errNotFound()
	}
	offset, err := store.OffsetAtTime(context.Background(), t.UnixMilli())
	return offset + 1, err
}

// position returns the offset of the last message that the consumer of a stream was sent or has
// skipped, and the number of committed messages that it has yet to read. Before the first delivery,
// offset is where the consumer starts. q.mu must be held.
func (s *streamState) position(r *streamReader) (offset, lag uint64) {
	status := s.store.Status()
	if offset = r.next; r.sent > 0 {
		offset--
	}
	if next := max(r.next, status.Start); next < status.Committed && r.since == 0 {
		lag = s.jumps.Messages(next, status.Committed)
	}
	return offset, lag
}

// MaxConsumerLag returns the highest lag among the consumers of a stream. It is 0 for a proxy, and
// for other types of queues.
func (q *Queue) MaxConsumerLag() (highest uint64) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.stream == nil || q.stream.store == nil || q.closed {
		return 0
	}
	for _, c := range q.consumers {
		if c != nil && c.reader != nil && !c.cancelled {
			_, lag := q.stream.position(c.reader)
			highest = max(highest, lag)
		}
	}
	return highest
}
