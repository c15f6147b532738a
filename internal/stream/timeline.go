package stream

import (
	"slices"
	"time"

	"github.com/leveretmq/leveret/internal/clocks"
)

// A batch has the time of its leader's wall clock, which can be wrong. Times never decrease within a segment. If the
// clock is more than MaxClockSkew before the last message, the next message has the earlier time, and begins a segment.
//
// Either the clock was ahead before that step, or it is behind now, and the stream cannot tell which. A stored time is
// therefore never replaced by another reading of the wall clock. The Store notes on the monotonic clock when it
// has reached an offset instead: the earlier messages are at least that old, and the later ones at most.

// MaxClockSkew is how far a stored time may be ahead of the clock without counting as wrong, in milliseconds.
const MaxClockSkew = 60_000

// maxSteps limits the steps that a Store remembers. Without its step, a message counts with its stored time.
const maxSteps = 64

// sighting says that the offsets from first to end had arrived at a time.
type sighting struct {
	first, end uint64
	at         time.Time
	stored     int64 // the time of the message before end
}

// clockState is the part of a Store that judges stored times. Store.mu guards it.
type clockState struct {
	clock   clocks.Clock // if nil, all stored times count
	highest int64        // the latest time of any message since the Store was opened
	last    sighting
	steps   []sighting // ascending by end
}

// SetClock lets the Store detect wrong times, including those in its files.
func (s *Store) SetClock(c clocks.Clock) {
	s.mu.Lock()
	s.clock = c
	s.mu.Unlock()
	s.FindSteps(nil)
}

// sight notes the current end, unless it is known.
func (s *Store) sight() {
	if s.clock != nil && s.last.end != s.end {
		s.last = sighting{end: s.end, at: s.clock.Now(), stored: s.newest}
	}
}

// noteTime is called before a message of the time ms is appended.
func (s *Store) noteTime(ms int64) {
	if s.highest = max(s.highest, ms); s.clock == nil || s.newest-ms <= MaxClockSkew {
		return
	}
	s.sight()
	s.addStep(s.last)
	if s.stores != nil {
		s.stores.opt.Logger.Warn("a stream's new messages have an earlier time than its previous ones, because a "+
			"clock was ahead or is behind; retention uses their real age; check the clocks of all nodes",
			"vhost", s.name.VHost, "stream", s.name.Stream, "offset", s.end,
			"previous_time", time.UnixMilli(s.newest), "new_time", time.UnixMilli(ms))
	}
}

func (s *Store) addStep(step sighting) {
	i := slices.IndexFunc(s.steps, func(other sighting) bool { return other.end >= step.end })
	if i < 0 {
		s.steps = append(s.steps, step)
	} else if s.steps[i].end > step.end {
		s.steps = slices.Insert(s.steps, i, step)
	} else if s.steps[i].first == step.end { // from RestoreStep
		s.steps[i] = step
	}
	s.steps = s.steps[max(len(s.steps)-maxSteps, 0):]
}

// RestoreStep tells the Store that the time once fell from before to after at an offset. The messages from there on
// then count as no older than before. If that is in the future, either clock may be the wrong one, and they count as no
// older than they are by the present clock, whatever it shows later.
func (s *Store) RestoreStep(offset uint64, before, after int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.clock == nil {
		return
	}
	now := s.clock.Now()
	if before > now.UnixMilli()+MaxClockSkew {
		before = after
	}
	age := time.Duration(max(now.UnixMilli()-before, 0)) * time.Millisecond
	s.addStep(sighting{first: offset, end: offset, at: now.Add(-age)})
}

// FindSteps dates the segments whose times are in the future by the segments that follow them. archived, unless nil,
// describes the objects of the stream's archive, oldest first.
func (s *Store) FindSteps(archived []Segment) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.clock == nil {
		return
	}
	local := s.segments
	for len(archived) > 0 && len(local) > 0 && local[0].End <= archived[len(archived)-1].End {
		local = local[1:]
	}
	now := s.clock.Now()
	var ahead sighting // the current run of such segments, if end is not 0
	var found []sighting
	for _, g := range slices.Concat(archived, local) {
		switch s.highest = max(s.highest, g.Newest); {
		case g.Newest > now.UnixMilli()+MaxClockSkew:
			if ahead.end == 0 {
				ahead.first = g.Start
			}
			ahead.end, ahead.stored, ahead.at = g.End, g.Newest, now
		case ahead.end > 0 && g.Newest > 0:
			if g.Oldest == 0 {
				g.Oldest = g.Newest
			}
			ahead.at = now.Add(time.Duration(min(g.Oldest-now.UnixMilli(), 0)) * time.Millisecond)
			found, ahead = append(found, ahead), sighting{}
		}
	}
	if ahead.end > 0 { // the clock may be behind now, and then the earlier runs prove nothing
		found = []sighting{ahead}
	}
	for _, step := range found {
		s.addStep(step)
	}
	s.sight()
}

// Timeline corrects the stored times of a Store, as of one reading of the clock. It is usually empty.
type Timeline []bound

// bound is a sighting in terms of the present wall clock.
type bound struct {
	first, end uint64
	ms         int64
	isAhead    bool // the times before end are wrong
	isStep     bool
}

// Timeline returns the corrections at the time now.
func (s *Store) Timeline(now time.Time) Timeline {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.timelineLocked(now)
}

func (s *Store) timelineLocked(now time.Time) (t Timeline) {
	add := func(seen sighting, isStep bool) {
		ms := now.UnixMilli() - now.Sub(seen.at).Milliseconds()
		if isAhead := seen.stored-ms > MaxClockSkew; isAhead || isStep {
			t = append(t, bound{seen.first, seen.end, ms, isAhead, isStep})
		}
	}
	for _, step := range s.steps {
		add(step, true)
	}
	if s.sight(); s.last.end > 0 {
		add(s.last, false)
	}
	return t
}

// Arrival returns when the message before the offset end has arrived, given its stored time.
func (t Timeline) Arrival(end uint64, stored int64) int64 {
	ms := stored
	for _, b := range t {
		switch {
		case b.end < end && b.isStep && stored > 0 && b.ms-ms > MaxClockSkew: // the clock was behind
			ms = b.ms
		case b.first < end && end <= b.end && ms-b.ms > MaxClockSkew:
			return b.ms
		}
	}
	return ms
}

// Correct returns g with the times of its arrival.
func (t Timeline) Correct(g Segment) Segment {
	g.Oldest, g.Newest = t.Arrival(g.End, g.Oldest), t.Arrival(g.End, g.Newest)
	return g
}

// offsetAtTime is OffsetAtTime. search returns the first offset from from on whose stored time is at least ms.
func (s *Store) offsetAtTime(ms int64, search func(from uint64) (uint64, error)) (uint64, error) {
	var t Timeline
	s.mu.Lock()
	if s.clock != nil {
		// A client that asks for the future may have a better clock than this node.
		if now := s.clock.Now(); ms <= now.UnixMilli()+MaxClockSkew {
			t = s.timelineLocked(now)
		}
	}
	first := s.firstLocked()
	s.mu.Unlock()
	for _, b := range slices.Backward(t) {
		if !b.isAhead || b.end <= first {
			continue
		}
		// If the message at b.end is too old, so are all before it.
		if offset, err := search(b.end); err != nil || b.ms < ms || offset > b.end {
			return offset, err
		}
	}
	return search(0)
}
