package queue

import (
	"cmp"
	"time"

	"github.com/leveretmq/leveret/internal/stream"
	"github.com/leveretmq/leveret/internal/units"
)

// A stream whose settings name a store, or have ever done so, hands its retention to a stream.Archive
// for the rest of the leadership. The Archive is one more session of the queue.

// ArchiveSettings holds the settings of a stream's archive and export. Only policies set them, because
// any client can choose a queue's arguments.
type ArchiveSettings struct {
	Store       string        // archive; "" means none
	Export      string        // export; "" means none
	LocalMaxAge time.Duration // local-max-age; 0 means one day
	LocalBytes  *int64        // local-max-length-bytes; nil means no limit
	Overflow    string        // archive-overflow; "" means that retention waits only for the export
	argument    stream.ArgumentLimit
}

const (
	defaultLocalMaxAge       = 24 * time.Hour
	defaultArchiveSegmentAge = time.Hour
	minDerivedSegmentBytes   = 1_000_000
	maxStoreNameBytes        = 64
)

// archive returns the settings of the archive, which other queues do not spend memory on.
func (s *Settings) archive() ArchiveSettings {
	if s.Archive == nil {
		return ArchiveSettings{}
	}
	return *s.Archive
}

// editArchive gives s its own copy of the archive's settings, because copies of s share them.
func (s *Settings) editArchive() *ArchiveSettings {
	s.Archive = new(s.archive())
	return s.Archive
}

// isStoreName reports whether name could name a store. Whether one exists depends on each node's
// configuration.
func isStoreName(name string) bool {
	for _, c := range []byte(name) {
		if !('a' <= c && c <= 'z' || 'A' <= c && c <= 'Z' || '0' <= c && c <= '9' || c == '_' || c == '-') {
			return false
		}
	}
	return name != "" && len(name) <= maxStoreNameBytes
}

// extendArchive lets the limits of a policy with an archive exceed the arguments, which then limit the local
// disk. A declared argument cannot change, so its stream could otherwise never have a longer archive. s has the lower
// of each argument and its policy key.
func (s *Settings) extendArchive(policy map[string]any) {
	if s.archive().Store == "" {
		return
	}
	a := s.editArchive()
	text, _ := policy["max-age"].(string)
	age, hasAge := units.ParseAge(text)
	bytes, hasBytes := policy["max-length-bytes"].(int64)
	switch {
	case s.MaxAge == 0:
	case !hasAge:
		a.argument = stream.ArgumentLimit{Key: "max-age", Conflicts: hasBytes}
	case age > s.MaxAge:
		a.LocalMaxAge, s.MaxAge = min(cmp.Or(a.LocalMaxAge, defaultLocalMaxAge), s.MaxAge), age
	}
	switch local := s.MaxLengthBytes; {
	case local == nil:
	case !hasBytes:
		a.argument = stream.ArgumentLimit{Key: "max-length-bytes", Conflicts: hasAge}
	case bytes > *local:
		if s.MaxLengthBytes = new(bytes); isLowerLimit(local, a.LocalBytes) {
			a.LocalBytes = local
		}
	}
}

// isFull reports whether a stream refuses publishes until its stores have caught up.
func (s *streamState) isFull() bool { return s.archive != nil && s.archive.Full() }

func (a ArchiveSettings) namesStore() bool { return a.Store != "" || a.Export != "" }

// adjust applies the defaults of an archived stream to the limits of its segments. The newest segment
// always stays on the local disk, so it must be small in relation to local retention.
func (a ArchiveSettings) adjust(l *stream.Limits, hasSegmentBytes bool) {
	if a.namesStore() {
		l.SegmentAge = cmp.Or(l.SegmentAge, defaultArchiveSegmentAge)
	}
	if a.Store != "" && a.LocalBytes != nil && !hasSegmentBytes {
		l.SegmentBytes = min(l.SegmentBytes, max(*a.LocalBytes/4, minDerivedSegmentBytes))
	}
}

func (q *Queue) archivePolicy() stream.ArchivePolicy {
	s, a := &q.settings, q.settings.archive()
	return stream.ArchivePolicy{Archive: a.Store, Export: a.Export, SegmentAge: s.StreamLimits().SegmentAge,
		Total: q.retention(s), Argument: a.argument, Stale: q.opt.Retention.Stale,
		AwaitsExport: a.Overflow != "drop-head", AwaitsArchive: a.Overflow == "reject-publish",
		Local: stream.Retention{MaxBytes: a.LocalBytes, MaxAge: cmp.Or(a.LocalMaxAge, defaultLocalMaxAge)}}
}

// openArchive opens the stream's Archive if it needs one. Only an Archive changes the values of
// SpaceArchive, so they are all committed. q.mu must be held.
func (q *Queue) openArchive() {
	s, archiver := q.stream, q.opt.Retention.Archiver
	if s.archive != nil || q.deposed || archiver == nil || !q.settings.archive().namesStore() &&
		!s.wasArchived {
		return
	}
	session := &streamSession{q: q, store: s.store}
	s.archive = archiver.Open(q.opt.ID, stream.Name{VHost: q.opt.VHost, Stream: q.opt.Name}, session,
		s.table.values(stream.SpaceArchive), q.archivePolicy())
	if session.events = s.archive; s.sessions == nil {
		s.sessions = map[*streamSession]bool{}
	}
	s.sessions[session] = true
}

// restoreArchive passes the first retained offset to the Store after recovery.
func (s *streamState) restoreArchive() {
	first, ok := s.table.get(stateKey{kind: stateFirst})
	if s.wasArchived = ok || s.table.spaces[stream.SpaceArchive].values > 0; ok {
		s.store.SetFirst(first)
		s.store.Trim(first)
	}
}

// Retain implements stream.ArchiveLeader.
func (c *streamSession) Retain(first, localStart uint64, done func(error)) {
	var apply func()
	c.run(func(w *workspace) bool {
		c.confirmLeadership(w)
		apply = c.logRetention(first, localStart)
		return true
	}, func(err error) {
		if err == nil {
			apply()
		}
		done(err)
	})
}

// OpenArchive implements stream.LocalLeader.
func (c *streamSession) OpenArchive() error {
	c.q.mu.Lock()
	defer c.q.mu.Unlock()
	switch s := c.q.stream; {
	case c.err != nil || s.archive != nil:
	case s.end > 0:
		return stream.ErrNotEmpty
	default:
		s.wasArchived = true
		c.q.openArchive()
	}
	return c.err
}

// Attach implements stream.ArchiveLeader. It leaves the state of a stream whose local retention has removed everything.
func (c *streamSession) Attach(r stream.AttachedRange, v stream.Value, accepted func(), done func(error)) {
	var refusal error
	var apply func()
	c.run(func(w *workspace) bool {
		s := c.q.stream
		if c.confirmLeadership(w); s.end > 0 {
			refusal = stream.ErrNotEmpty
		} else if s.suspensions.Load() > 0 {
			refusal = stream.ErrUnavailable
		}
		if refusal != nil {
			return true
		}
		accepted()
		apply = c.logRetention(r.First, r.End)
		s.end, s.lastTime, s.countedStart, s.active = r.End, r.Newest, r.First, true
		s.table.raise(stateKey{kind: stateFloor}, r.End)
		s.table.raise(stateKey{kind: stateLead}, r.Lead)
		s.table.setTimeSpans(r.TimeSpans)
		s.table.setData(stateKey{stateSpace + stateKind(stream.SpaceArchive), v.Key}, string(v.Data))
		if c.q.opt.Replicated {
			w.append().Control(ControlSettle, c.q.opt.ID, r.End, r.End) // tells the replicas the next offset
		} else {
			c.store.SetFirst(r.First) // a publish can move the local start before apply
		}
		for _, j := range r.Jumps {
			c.q.Loss().setJump(j)
		}
		// The original stream may have had messages that it has not uploaded.
		if keeper := c.q.opt.Retention.Losses; keeper != nil && keeper.MayJump() {
			c.q.storeState(w) // a replica must move its start before it gets the batch
			c.q.Loss().jump(w)
		}
		return true
	}, func(err error) {
		if err = cmp.Or(err, refusal); err == nil {
			apply()
		}
		done(err)
	})
}

// logRetention logs the start offsets of an archived stream, and returns the function that changes the
// Store once they are committed. The first offset precedes the local start in the entry, so a replica
// never takes archived messages for removed ones.
func (c *streamSession) logRetention(first, localStart uint64) (apply func()) {
	t, archive := &c.q.stream.table, c.q.stream.archive
	logged, ok := t.get(stateKey{kind: stateFirst})
	if !ok { // until now, the local start was also the first offset
		floor, _ := t.get(stateKey{kind: stateFloor})
		logged = max(floor, c.store.Status().Start)
		// If a salvage has lost the record instead, the Archive has given the Store the first offset.
		if start, _ := t.get(stateKey{kind: stateStart}); !c.q.stream.wasArchived {
			logged = max(logged, start)
		}
	}
	if first = max(first, logged); !ok || first > logged {
		t.set(stateKey{kind: stateFirst}, first)
	}
	if localStart = max(localStart, first); c.q.opt.Replicated {
		t.raise(stateKey{kind: stateStart}, localStart)
	} else if first == c.q.stream.end { // see removeAll
		t.raise(stateKey{kind: stateFloor}, first)
	}
	return func() {
		c.store.SetFirst(first)
		c.store.Trim(localStart)
		archive.Wake() // SetFirst has woken it before the Store reported the new start
	}
}

// StreamFirst is StreamStart for the first retained offset of an archived stream.
func StreamFirst(attr []byte) (first uint64, ok bool) { return stateNumber(attr, stateFirst) }
