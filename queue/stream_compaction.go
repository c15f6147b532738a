package queue

import (
	"math"

	"github.com/leveretmq/leveret/internal/stream"
)

// The state records of a stream.Purge. They are read-only.
var (
	purgeBelowKey = stateKey{statePurge, ""}
	purgeCleanKey = stateKey{statePurge, "clean"}
	purgeNextKey  = stateKey{statePurge, "next"}
	purgeSinceKey = stateKey{statePurge, "since"}
)

// compactionSession implements stream.CompactionLeader. Its user polls, and so needs no events.
type compactionSession struct{ streamSession }

func (*compactionSession) SetActive(uint64, bool) {}
func (*compactionSession) Ended(error)            {}

// openCompaction hands a compacted stream to the node's stream.Compactor. q.mu must be held.
func (s *streamState) openCompaction(q *Queue) {
	if q.settings.Compaction == nil || s.compacting || q.deposed || q.opt.Retention.Compactor == nil {
		return
	}
	c := &compactionSession{streamSession{q: q, store: s.store}}
	if c.events = c; s.sessions == nil {
		s.sessions = map[*streamSession]bool{}
	}
	s.sessions[&c.streamSession], s.compacting = true, true
	purged, _ := s.table.get(purgeBelowKey)
	s.store.SetPurge(purged)
	q.opt.Retention.Compactor.Lead(q.opt.ID, stream.Name{VHost: q.opt.VHost, Stream: q.opt.Name}, c)
}

// Compaction implements stream.CompactionLeader.
func (c *compactionSession) Compaction() (state stream.CompactionState, ok bool) {
	c.q.mu.Lock()
	defer c.q.mu.Unlock()
	s, policy := c.q.stream, c.q.settings.Compaction
	if c.err == nil && policy == nil {
		c.close()
		s.compacting = false
	}
	if c.err != nil {
		return state, false
	}
	since, _ := s.table.get(purgeSinceKey)
	state = stream.CompactionState{Policy: *policy, Purge: stream.Purge{Since: int64(since)}, Exported: math.MaxUint64}
	state.Purge.Clean, _ = s.table.get(purgeCleanKey)
	state.Purge.Below, _ = s.table.get(purgeBelowKey)
	state.Purge.Next, _ = s.table.get(purgeNextKey)
	if s.archive != nil {
		state.Exported, state.Archived = s.archive.Needs()
	}
	if c.q.opt.Retention.isStale() { // no further message or tombstone becomes due
		state.Exported, state.Policy.TombstoneRetention = 0, math.MaxInt64
	}
	return state, true
}

// SetPurge implements stream.CompactionLeader.
func (c *compactionSession) SetPurge(p stream.Purge, done func(error)) {
	c.run(func(w *workspace) bool {
		t := &c.q.stream.table
		t.raise(purgeCleanKey, p.Clean)
		t.raise(purgeBelowKey, p.Below)
		t.set(purgeNextKey, p.Next)
		if t.set(purgeSinceKey, uint64(p.Since)); t.producers != nil {
			u := newUpkeep(c.q, w)
			u.forgetAborts()
		}
		return true
	}, func(err error) {
		if err == nil {
			c.store.ForgetAborts(p.Clean)
			c.store.SetPurge(p.Below)
		}
		done(err)
	})
}

// StreamPurge is StreamStart for stream.Purge.Below.
func StreamPurge(attr []byte) (below uint64, ok bool) {
	below, ok = stateNumber(attr, statePurge)
	return below, ok && parseAttribute(attr).state.stateKey == purgeBelowKey
}

// StreamClean is StreamStart for stream.Purge.Clean.
func StreamClean(attr []byte) (below uint64, ok bool) {
	below, ok = stateNumber(attr, statePurge)
	return below, ok && parseAttribute(attr).state.stateKey == purgeCleanKey
}
