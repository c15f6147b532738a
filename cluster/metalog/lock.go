package metalog

import (
	"encoding/binary"
	"time"

	"github.com/leveretmq/leveret/internal/codec"
)

// lockState is the state of the write lock. It is derived from the log alone, so all nodes agree on
// it at a given applied index.
type lockState struct {
	grantIndex uint64 // log index of the current grant; 0 means none yet
	holder     uint64 // Raft ID of the node that received the grant
	lastSeq    uint64 // sequence number of the last change accepted under the grant
}

// applyGrant applies a grant entry and reports whether it took effect. It ignores a grant that does
// not succeed the current one: the leader proposed it twice, or did not know of a later grant.
func (s *lockState) applyGrant(index uint64, e entry) bool {
	if e.y != s.grantIndex {
		return false
	}
	*s = lockState{grantIndex: index, holder: e.x}
	return true
}

// acceptChanges reports whether a changes entry is the next in sequence under the current grant,
// and counts it if so. Any other entry is a duplicate, follows a gap, or belongs to an earlier
// grant. It must be ignored, because it was computed from a state other than the current one.
func (s *lockState) acceptChanges(e entry) bool {
	if e.x != s.grantIndex || e.y != s.lastSeq+1 {
		return false
	}
	s.lastSeq++
	return true
}

// append appends the encoded state to b. Every snapshot starts with it.
func (s *lockState) append(b []byte) []byte {
	b = binary.AppendUvarint(b, s.grantIndex)
	b = binary.AppendUvarint(b, s.holder)
	return binary.AppendUvarint(b, s.lastSeq)
}

// parse decodes the state at the start of a snapshot and returns the state machine's data.
func (s *lockState) parse(b []byte) (rest []byte, err error) {
	r := codec.NewReader(b)
	s.grantIndex, s.holder, s.lastSeq = r.Uvarint(), r.Uvarint(), r.Uvarint()
	if r.Failed() {
		return nil, errMalformed
	}
	return r.Rest(), nil
}

// grantState is what the leader needs to schedule grants of the write lock.
type grantState struct {
	grantedAt       time.Time // when this node applied the current grant
	supersededGrant uint64    // index of the last grant for which this node proposed a successor
	grantProposedAt time.Time // when it proposed that successor
}

// isLockContended reports whether another reachable member has requested the lock.
func (g *Group) isLockContended() bool {
	for id, p := range g.peers {
		if id != g.opt.ID && p.wantsLock && p.sender != nil && g.isMember(id) {
			return true
		}
	}
	return false
}

// maybeGrantLock proposes a grant to the node that has waited longest, if this node is the leader
// and the current grant may be revoked. A late or duplicate proposal is harmless, because lockState
// ignores it.
func (g *Group) maybeGrantLock() {
	if g.leader != g.opt.ID {
		return
	}
	now := time.Now()
	if g.supersededGrant == g.grantIndex && now.Sub(g.grantProposedAt) < resendInterval {
		return
	}
	next := uint64(0)
	for id, p := range g.peers {
		holdsLock := id == g.holder && p.releasedIndex < g.grantIndex // the node may not have applied its grant yet
		if p.wantsLock && !holdsLock && g.isMember(id) &&
			(next == 0 || p.requestedAt.Before(g.peers[next].requestedAt)) {
			next = id
		}
	}
	if next == 0 || !g.canRevokeLock(now, g.peers[next].requestedAt) {
		return
	}
	e := entry{kind: entryGrant, x: next, y: g.grantIndex}
	if g.propose(e.encode()) {
		g.supersededGrant, g.grantProposedAt = g.grantIndex, now
	}
}

// canRevokeLock reports whether the current grant may be revoked for a request made at requestedAt.
// That is the case if the holder has released the lock, is unreachable, has left the group, or has
// held the contended lock for maxContendedHold.
func (g *Group) canRevokeLock(now, requestedAt time.Time) bool {
	if requestedAt.Before(g.grantedAt) {
		requestedAt = g.grantedAt
	}
	p := g.peers[g.holder]
	return p == nil || p.releasedIndex >= g.grantIndex || !g.isReachable(g.holder) || !g.isMember(g.holder) ||
		now.Sub(requestedAt) >= maxContendedHold
}
