package quorum

import (
	"bytes"
	"fmt"
	"slices"

	pb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"
)

// Invariant: replicas at the same applied index have the same members. Otherwise two majorities
// need not overlap. Two rules maintain it.
//
// A trailer stores the commit index, but the members as of the last applied entry, and recovery
// treats all entries up to the commit index as applied. So recovery replays the committed
// membership changes that the newest trailer does not include (recovery.members).
//
// The leader also writes its whole member list to the Raft log (announceMembers), and a replica
// that has a different list adopts it (repairMembers). That repairs a stored list that
// lacks a change, and learners that did not see a forced removal (forceSingleVoter).

// memberChange is a decoded membership entry.
type memberChange struct {
	index uint64
	kind  pb.ConfChangeType
	id    uint64        // the replica that it changes; 0 in an announcement
	all   *pb.ConfState // the members, if the entry is an announcement
}

// parseMemberChange decodes an EntryConfChange, which either changes one replica or announces the
// whole member list.
func parseMemberChange(e *pb.Entry) (memberChange, error) {
	if e.GetType() != pb.EntryConfChange {
		return memberChange{}, fmt.Errorf("entry %d has the unsupported type %v", e.GetIndex(), e.GetType())
	}
	c := &pb.ConfChange{}
	if err := proto.Unmarshal(e.GetData(), c); err != nil {
		return memberChange{}, fmt.Errorf("decode the membership change in entry %d: %w", e.GetIndex(), err)
	}
	change := memberChange{index: e.GetIndex(), kind: c.GetType(), id: c.GetNodeId()}
	if change.id != 0 {
		return change, nil
	}
	var err error
	if change.all, err = parseConf(c.GetContext()); err != nil || len(change.all.GetVoters()) == 0 {
		return memberChange{}, fmt.Errorf("entry %d has an invalid member list", e.GetIndex())
	}
	return change, nil
}

// apply returns the members after the change, sorted as the Raft library sorts them. It does not
// modify before.
func (c memberChange) apply(before *pb.ConfState) *pb.ConfState {
	after := proto.CloneOf(before)
	if c.all != nil {
		after.Voters, after.Learners = c.all.GetVoters(), c.all.GetLearners()
		return after
	}
	changed := func(id uint64) bool { return id == c.id }
	after.Voters, after.Learners = slices.DeleteFunc(after.Voters, changed), slices.DeleteFunc(after.Learners, changed)
	switch c.kind {
	case pb.ConfChangeAddNode:
		after.Voters = append(after.Voters, c.id)
	case pb.ConfChangeAddLearnerNode:
		after.Learners = append(after.Learners, c.id)
	}
	slices.Sort(after.Voters)
	slices.Sort(after.Learners)
	return after
}

// sameMembers reports whether a and b have the same voters and learners. It ignores the order,
// because the first member list of a queue is in the order of its definition.
func sameMembers(a, b *pb.ConfState) bool {
	return sameIDs(a.GetVoters(), b.GetVoters()) && sameIDs(a.GetLearners(), b.GetLearners())
}

func sameIDs(a, b []uint64) bool {
	return len(a) == len(b) && !slices.ContainsFunc(a, func(id uint64) bool { return !slices.Contains(b, id) })
}

// trackChanges updates rec.changes for the next trailer. replayTrailer calls it before it updates
// rec.entries.
//
// Replaying a change twice is harmless by itself, but it would undo a later forced removal. So
// changes are dropped as soon as a trailer includes them.
func (rec *recovery) trackChanges(t *trailer) {
	switch old := rec.entries[t.index]; {
	case t.kind == trailerSnapshot:
		rec.changes = nil
	case t.kind == trailerEntry && (old == nil || old.term != t.term):
		rec.changes = slices.DeleteFunc(rec.changes, func(c memberChange) bool { return c.index >= t.index })
		if len(t.change) == 0 {
			return
		}
		c, err := parseMemberChange(entryOf(t, nil))
		if err != nil {
			rec.err = err
			return
		}
		rec.changes = append(rec.changes, c)
	case t.kind == trailerState && len(rec.changes) > 0:
		if _, replayed, err := rec.members(t.conf, t.commit); err == nil && !replayed {
			rec.changes = slices.DeleteFunc(rec.changes, func(c memberChange) bool { return c.index <= t.commit })
		}
	}
}

// members returns the members at the index commit, given the encoded members of a trailer. replayed
// reports that they differ from the stored ones.
func (rec *recovery) members(stored []byte, commit uint64) (conf *pb.ConfState, replayed bool, err error) {
	before, err := parseConf(stored)
	if err != nil {
		return nil, false, err
	}
	conf = before
	for _, c := range rec.changes {
		if c.index <= commit {
			conf = c.apply(conf)
		}
	}
	return conf, !sameMembers(before, conf), nil
}

// mustAnnounce reports whether announceMembers is due. It is due once per member list.
// The leader waits until its members match the queue's definition, because its own list may
// be the stale one; reconcileMembers corrects that first. A moving queue announces nothing, because an
// entry that is pending when the move is aborted would add the target again. r.mu must be held.
func (r *replica) mustAnnounce() bool {
	if !r.isLeader || r.pendingConfIndex > r.applied || len(r.wanted) < 2 || r.moving ||
		!sameMembers(r.conf, &pb.ConfState{Voters: r.wanted}) {
		return false
	}
	return !bytes.Equal(r.confBytes, r.announced)
}

// announceMembers proposes the member list. r.mu must be held.
func (r *replica) announceMembers() {
	if r.propose(true) {
		r.processReady()
	}
	if len(r.staged) > 0 { // staged entries already have the next indexes
		return
	}
	// The Raft library ignores a change of replica 0.
	if r.raw.ProposeConfChange(&pb.ConfChange{Type: pb.ConfChangeUpdateNode.Enum(), Context: r.confBytes}) == nil {
		r.processReady()
		r.pendingConfIndex = r.last.index
	}
}

// applyMembers applies a committed membership entry to Raft and to r.conf. r.mu must be held.
func (r *replica) applyMembers(e *pb.Entry) {
	c, err := parseMemberChange(e)
	switch {
	case err != nil:
		panic(err)
	case c.all == nil:
		r.changeMember(c.kind, c.id)
	case !sameMembers(r.conf, c.all):
		r.repairMembers(c.all)
	}
	if c.all != nil {
		r.announced = r.confBytes // also on followers, so that a failover needs no announcement
	}
}

// membersDurable reports whether a restart would find the present members. A leader reports a
// removal only then: if it is the survivor of two replicas and restarts with both as voters, it
// needs the vote of the removed one, which must not have deleted its data. r.mu must be held.
func (r *replica) membersDurable() bool { return r.membersPos == 0 || r.membersPos < r.n.log.Durable() }

// sendRemovedWhenDurable tells a replica of its removal as soon as membersDurable holds. r.mu must
// be held.
func (r *replica) sendRemovedWhenDurable(id uint64) {
	node := r.nodeOf[id]
	send := func() { r.n.tasks.add(func() { r.n.sendRemoved(node, r.id, id) }) }
	if r.n.log.Notify(r.membersPos, durableFunc(send)) {
		send()
	}
}

// changeMember applies one membership change to Raft and to r.conf, without writing it. r.mu must
// be held.
func (r *replica) changeMember(kind pb.ConfChangeType, id uint64) {
	r.setConf(r.raw.ApplyConfChange(&pb.ConfChange{Type: kind.Enum(), NodeId: &id}))
}

// repairMembers adopts the leader's member list. It adds before it removes, because Raft rejects a
// configuration without voters. r.mu must be held.
func (r *replica) repairMembers(all *pb.ConfState) {
	r.n.opts.Logger.Warn("queue replica had a stale member list; adopted the leader's list",
		"queue", r.id, "voters_before", r.conf.GetVoters(), "voters", all.GetVoters())
	for _, id := range all.GetVoters() {
		r.changeMember(pb.ConfChangeAddNode, id)
	}
	for _, id := range slices.Concat(r.conf.GetVoters(), r.conf.GetLearners()) {
		if !slices.Contains(all.GetVoters(), id) { // an announcement has no learners
			r.changeMember(pb.ConfChangeRemoveNode, id)
		}
	}
}
