package archive

import (
	"cmp"
	"time"
)

// maxRetentionWait keeps the sum of a time and an age limit from overflowing.
const maxRetentionWait = 365 * 24 * time.Hour

// retain is the step that applies total and local retention.
func (a *streamArchive) retain() (time.Duration, error) {
	verified := a.isVerified() // first, because verify removes descriptors
	policy, s := a.snapshot()
	now, status := a.n.clock.Now(), a.store.Status()
	next := untilWoken
	wakeAt := func(oldest, before int64) {
		wait := time.Duration(min(oldest-before+1, maxRetentionWait.Milliseconds())) * time.Millisecond
		if oldest != 0 && (next < 0 || wait < next) {
			next = max(wait, time.Millisecond)
		}
	}
	maxBytes, before := policy.Total.At(now)
	first, oldest := a.Expired(maxBytes, before)
	if policy.Total.MaxAge > 0 {
		wakeAt(oldest, before)
	}

	localStart := first
	switch {
	case policy.Archive == "" || a.invalid != nil || !verified:
	case !a.n.writable(): // the objects may belong to another cluster, which may delete them
		next = untilWritable
	default:
		maxBytes, before = policy.Local.At(now)
		expired, oldest := a.store.Expired(maxBytes, before)
		wakeAt(oldest, before)
		stored := s.objects.end() // invariant 1
		if policy.Export != "" {
			stored = min(stored, s.export.End)
		}
		localStart = max(first, min(expired, stored))
	}

	if first <= status.Start && localStart <= status.LocalStart {
		return next, nil
	}
	return again, a.call(func(done func(error)) { a.leader.Retain(first, localStart, done) })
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
