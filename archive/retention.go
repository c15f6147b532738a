package archive

import (
	"cmp"
	"time"
)

// maxRetentionWait keeps the sum of a time and an age limit from overflowing.
const maxRetentionWait = 365 * 24 * time.Hour

// untilExpiry returns how long it takes until the time oldest, which may be 0 for none, is below before.
func untilExpiry(oldest, before int64) time.Duration {
	if oldest == 0 {
		return untilWoken
	}
	return time.Duration(max(min(oldest-before+1, maxRetentionWait.Milliseconds()), 1)) * time.Millisecond
}

// retain is the step that applies total retention. It makes no requests, so no store can delay it.
func (a *streamArchive) retain() (time.Duration, error) {
	policy, _ := a.snapshot()
	start := a.store.Status().Start
	maxBytes, before := policy.Total.At(a.n.clock.Now())
	first, oldest := a.Expired(maxBytes, before)
	switch {
	case first > start:
		return again, a.call(func(done func(error)) { a.leader.Retain(first, first, done) })
	case policy.Total.MaxAge > 0:
		return untilExpiry(oldest, before), nil
	}
	return untilWoken, nil
}

// Expired implements stream.Archive. An object counts towards the size only once none of its messages
// is in a local segment, so no message counts twice.
func (a *streamArchive) Expired(maxBytes, before int64) (first uint64, oldest int64) {
	status := a.store.Status()
	oldestSegment, _ := a.store.EndSegments()
	expired, oldest := a.store.Expired(maxBytes, before)
	if expired > a.store.Status().LocalStart { // the local messages alone exceed a limit
		return expired, oldest
	}
	_, s := a.snapshot()
	objects, bytes := s.objects.from(status.Start), status.Bytes
	remoteOnly := min(oldestSegment.Start, status.LocalStart)
	for _, d := range objects {
		if d.last().End <= remoteOnly {
			bytes += d.last().Limit
		}
	}
	first = status.Start
	for _, d := range objects {
		last := d.last()
		if first >= status.LocalStart {
			break
		}
		if last.Newest >= before && (bytes <= maxBytes || last.End > remoteOnly) {
			return first, min(last.Newest, cmp.Or(oldest, last.Newest))
		}
		first, bytes = min(last.End, status.LocalStart), bytes-last.Limit
	}
	return first, oldest
}
