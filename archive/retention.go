package archive

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/leveretmq/leveret/internal/stream"
)

const (
	// maxRetentionWait keeps the sum of a time and an age limit from overflowing.
	maxRetentionWait = 365 * 24 * time.Hour
	// storeGrace is how long total retention waits for a store. A small limit expires a segment at the moment
	// at which it becomes due, so without a wait no store would be fast enough.
	storeGrace = 5 * time.Minute
	// policyGrace is how long total retention pauses when a stream loses the policy key archive or export. The
	// limits that apply then were usually meant for the disk, and would delete the archive or the export's backlog.
	policyGrace = 24 * time.Hour
)

// untilExpiry returns how long it takes until the time oldest, which may be 0 for none, is below before.
func untilExpiry(oldest, before int64) time.Duration {
	if oldest == 0 {
		return untilWoken
	}
	return time.Duration(max(min(oldest-before+1, maxRetentionWait.Milliseconds()), 1)) * time.Millisecond
}

// retentionPause keeps the messages from an offset on, because their stream has lost a policy key.
type retentionPause struct {
	from  uint64
	until time.Time
}

// pauses returns the pauses that apply at the time now. The first keeps the most messages.
func (s *state) pauses(now time.Time) []retentionPause {
	until := func(since int64) time.Time {
		if since > now.UnixMilli()+stream.MaxClockSkew { // a clock was ahead, or is behind
			return s.openedAt.Add(policyGrace)
		}
		return time.UnixMilli(since).Add(policyGrace)
	}
	return slices.DeleteFunc([]retentionPause{
		{0, until(s.header.PolicyRemoved)},
		{s.export.End, until(s.header.ExportRemoved)},
	}, func(p retentionPause) bool { return !p.until.After(now) })
}

// retain is the step that applies total retention. It makes no requests, so a store delays it only as
// awaitStores decides.
func (a *streamArchive) retain() (time.Duration, error) {
	if policy, _ := a.snapshot(); policy.Stale != nil && policy.Stale() { // before the snapshot that counts
		return stream.StaleInterval, nil
	}
	policy, s := a.snapshot()
	start, now := a.store.Status().Start, a.n.clock.Now()
	if policy.Archive != "" && start < s.attachment.End && !s.header.HadPolicy && a.invalid == nil {
		_, err := a.editHeader(func(h *header) { h.HadPolicy = true })
		return again, err
	}
	hadPolicy := s.objects.end() > start && (s.header.HadPolicy || s.objects.end() > s.attachment.End)
	if removed := policy.Archive == "" && hadPolicy; removed != (s.header.PolicyRemoved != 0) {
		return again, a.recordPolicy("archive", removed, func(h *header) *int64 { return &h.PolicyRemoved })
	}
	// An export that retention has long passed has lost its key under an earlier version, and needs no pause.
	hasExport := s.hasExport && (s.header.ExportRemoved != 0 || s.export.Planned != nil || s.export.next() >= start)
	if removed := policy.Export == "" && hasExport; removed != (s.header.ExportRemoved != 0) {
		return again, a.recordPolicy("export", removed, func(h *header) *int64 { return &h.ExportRemoved })
	}
	cutoff := policy.Total.At(now)
	expired, oldest := a.Expired(cutoff)
	var paused time.Duration
	if p := s.pauses(now); len(p) > 0 && expired > max(start, p[0].from) {
		// No change of an ordinary policy may lift an operator's limit.
		policy.Total.MaxAge, policy.Total.MaxBytes = 0, a.n.meta.OperatorLimit(a.id)
		forced, _ := a.Expired(policy.Total.At(now))
		expired, paused = max(forced, p[0].from), p[0].until.Sub(now)
	}
	first, wait := a.awaitStores(policy, s, start, expired)
	switch {
	case first > start:
		return again, a.call(func(done func(error)) { a.leader.Retain(first, first, done) })
	case paused > 0 && (wait == untilWoken || paused < wait):
		return paused, nil
	case first < expired:
		return wait, nil
	case policy.Total.MaxAge > 0:
		return untilExpiry(oldest, cutoff.Before), nil
	}
	return untilWoken, nil
}

// recordPolicy begins or ends the pause for a policy key. Its start is committed in a field of the header, so that
// a new leader neither shortens nor extends it.
func (a *streamArchive) recordPolicy(key string, removed bool, field func(*header) *int64) error {
	var since int64
	if now := a.n.clock.Now(); removed {
		since = now.UnixMilli()
		a.mu.Lock()
		a.openedAt = now
		a.mu.Unlock()
		a.n.opt.Logger.Warn("a stream has lost a policy key, so its retention pauses; restore the policy, or the "+
			"stream's current limits will apply to its archived and unexported messages",
			"vhost", a.name.VHost, "stream", a.name.Stream, "key", key, "until", now.Add(policyGrace))
	}
	if a.invalid != nil { // the stored header must not change
		a.mu.Lock()
		defer a.mu.Unlock()
		*field(&a.header) = since
		return nil
	}
	_, err := a.editHeader(func(h *header) { *field(h) = since })
	return err
}

// awaitStores returns the offset below which the expired messages, from start to expired, may be removed now,
// and how long the others wait. It also decides whether the stream is full.
func (a *streamArchive) awaitStores(policy stream.ArchivePolicy, s state, start, expired uint64) (first uint64,
	wait time.Duration) {
	first = expired
	if policy.Export != "" {
		first = min(first, max(s.export.End, start))
	}
	if policy.Archive != "" && policy.AwaitsArchive {
		archived, _ := s.objects.gap(a.store.Status().LocalStart)
		first = min(first, archived)
	}
	if first == expired {
		a.awaited = 0
		a.setFull(false)
		return first, untilWoken
	}
	now := a.n.clock.Now()
	if first >= a.awaited {
		a.awaited, a.awaitedUntil = expired, now.Add(storeGrace)
		if policy.Total.TimeSpans != nil && a.overdue.Swap(expired) < expired {
			a.Wake()
		}
	}
	if wait = a.awaitedUntil.Sub(now); wait <= 0 {
		if wait = untilWoken; !policy.AwaitsExport {
			first = min(expired, a.awaited)
		}
	}
	bySize := policy.Total.At(now)
	bySize.Before = math.MinInt64 // refusing publishes makes no message younger
	needed, _ := a.Expired(bySize)
	a.setFull(policy.AwaitsExport && needed > first && (wait == untilWoken || a.cannotWrite()))
	return first, wait
}

// cannotWrite reports whether the last upload or export has failed, or none may begin.
func (a *streamArchive) cannotWrite() bool {
	a.mu.Lock()
	failing := a.failures[OpUpload] != nil || a.failures[OpExport] != nil
	a.mu.Unlock()
	return failing || !a.n.writable()
}

func (a *streamArchive) setFull(full bool) {
	if was := a.full.Swap(full); full && !was {
		a.n.opt.Logger.Warn("a stream at its size limit refuses publishes until its oldest messages are archived "+
			"and exported; run leveret doctor for the cause", "vhost", a.name.VHost, "stream", a.name.Stream)
	}
}

// Full implements stream.Archive.
func (a *streamArchive) Full() bool { return a.full.Load() }

// Expired implements stream.Archive. An object counts towards the size only once none of its messages
// is in a local segment, so no message counts twice.
func (a *streamArchive) Expired(c stream.Cutoff) (first uint64, oldest int64) {
	c = c.For(a.store)
	status := a.store.Status()
	oldestSegment, _ := a.store.EndSegments()
	_, s := a.snapshot()
	objects := s.objects.from(status.Start)
	isYoung := func(d *descriptor) bool { return d.First < status.LocalStart && d.latest(c) >= c.Before }
	expired, oldest := a.store.Expired(c)
	// Unlike times of arrival, the timestamps in the archive can be later than the local ones.
	if c.ByTimestamp && status.Start < status.LocalStart && slices.ContainsFunc(objects, isYoung) {
		bySize := c
		bySize.Before, oldest = math.MinInt64, 0
		expired, _ = a.store.Expired(bySize)
	}
	if expired > a.store.Status().LocalStart { // the local messages alone exceed a limit
		return expired, oldest
	}
	if status.Segments == 0 {
		oldestSegment.Start = status.LocalStart
	}
	first, at := objects.expired(c, status, min(oldestSegment.Start, status.LocalStart))
	return first, min(cmp.Or(at, oldest), cmp.Or(oldest, at))
}

func (d *descriptor) latest(c stream.Cutoff) int64 {
	return c.Latest(d.First, d.last().End, d.last().Newest)
}

// expired returns the first offset that cutoff retains of the objects below the local start, and the time of the
// object there, or 0. No local segment has the offsets below remoteOnly.
func (c catalog) expired(cutoff stream.Cutoff, status stream.Status, remoteOnly uint64) (first uint64, oldest int64) {
	bytes := status.Bytes
	for _, d := range c {
		if d.last().End <= remoteOnly {
			bytes += d.last().Limit
		}
	}
	first = status.Start
	for _, d := range c {
		last := d.last()
		if first >= status.LocalStart {
			break
		}
		if at := d.latest(cutoff); at >= cutoff.Before && (cutoff.Keeps(bytes, last.Limit) || last.End > remoteOnly) {
			return first, at
		}
		first, bytes = min(last.End, status.LocalStart), bytes-last.Limit
	}
	return first, 0
}

// maxCheckedPerStep bounds the requests that precede one move of the local start.
const maxCheckedPerStep = 64

// retainLocally is the step that removes archived messages from the local disk; see invariant 1.
func (a *streamArchive) retainLocally() (time.Duration, error) {
	policy, s := a.snapshot()
	// Without the policy's store, which the upload job reports, check could not replace what it forgets.
	if a.n.buckets[policy.Archive] == nil || a.invalid != nil {
		return untilWoken, nil
	}
	from := a.store.Status().LocalStart
	cutoff := policy.Local.At(a.n.clock.Now())
	expired, oldest := a.store.Expired(cutoff)
	archived, _ := s.objects.gap(from)
	to := min(expired, archived)
	if policy.Export != "" {
		to = min(to, s.export.End)
	}
	if to <= from {
		return untilExpiry(oldest, cutoff.Before), nil
	}
	if wait, ok := a.mayWrite(); !ok { // the objects may belong to another cluster, which may delete them
		return wait, nil
	}
	objects := s.objects.from(from)
	objects = objects[:min(len(objects), len(objects)-len(objects.from(to-1))+1, maxCheckedPerStep)]
	if err := a.check(objects); err != nil {
		return 0, err
	}
	to = min(to, objects.end())
	return again, a.call(func(done func(error)) { a.leader.Retain(0, to, done) })
}

// check fails unless the stores still have all of objects. A lifecycle rule or an operator may have
// deleted some; check then has their local messages uploaded again.
func (a *streamArchive) check(objects catalog) (lost error) {
	for _, d := range objects {
		b, err := a.n.bucket(d.Store)
		if err == nil {
			err = b.check(a.ctx, d)
		}
		if err == nil {
			continue
		}
		if !slices.Contains([]Cause{NotFound, Corrupt, NotConfigured}, CauseOf(err)) {
			return err
		}
		if d.last().End <= a.store.Status().LocalStart { // total retention has removed the object meanwhile
			continue
		}
		a.n.opt.Logger.Warn("an object of a stream's archive is missing or truncated; uploading its local messages again",
			"vhost", a.name.VHost, "stream", a.name.Stream, "store", d.Store, "key", d.Key, "err", err)
		if err := a.forgetLocalPart(d); err != nil {
			return err
		}
		lost = err
	}
	return lost
}

// forgetLocalPart makes the local messages of an object count as not archived. The descriptor stays for
// the messages that have left the disk, because an operator may restore the object.
func (a *streamArchive) forgetLocalPart(d *descriptor) error {
	if _, err := a.claim(); err != nil {
		return err
	}
	values, status := []stream.Value{{Key: d.valueKey()}}, a.store.Status()
	var rest *descriptor
	if max(d.First, status.Start) < status.LocalStart {
		rest = d.truncated(status.LocalStart)
		values = append(values, encodeValue(rest.valueKey(), rest))
	}
	if err := a.commit(values...); err != nil {
		return err
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.objects = slices.DeleteFunc(slices.Clone(a.objects), func(other *descriptor) bool { return other == d })
	if rest != nil {
		a.objects = a.objects.with(rest)
	}
	a.Wake()
	return nil
}
