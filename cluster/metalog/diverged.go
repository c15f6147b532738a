package metalog

import (
	"bytes"
	"encoding/binary"
	"errors"
	"slices"
	"time"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
)

// After force_boot, a majority with old data can continue without entries that an absent node has committed. Raft never
// compares committed entries, so that node would acknowledge entries that it does not have, or install a snapshot that
// deletes its queues. It must stop instead, at each of its starts.
//
// A forced node therefore skips far beyond the terms of its log. The first entry after such a skip is a fork. A leader
// sends either the fork, or a snapshot that lists all forks in Context, which Raft does not use there. Before others
// elect it, it skips again by the clock, so that two forced starts from the same data reach different terms. If a sole
// voter or an unforced node wins both, only the data of the entries can reveal a difference.

// forcedTerms is the unit of the skip, and far more than a group needs for its elections.
const forcedTerms = 1 << 32

// entryID identifies a log entry.
type entryID struct{ index, term uint64 }

// errDiverged is not ErrStopped, after which the node would discard what may be the newest data of its cluster.
var errDiverged = errors.New("the cluster has continued without metadata changes that this node has committed; " +
	"restore all snapshots again and start the newest first, or give up this node's data with forget_cluster_node " +
	"and reset")

// force must precede start. Raft stores the new term before it votes or follows a leader.
func (r *replica) force(applied uint64) error {
	r.skipsByClock = true
	last, _ := r.log.LastIndex()
	if applied <= last { // the commit index is stored without an fsync
		r.forcedCommit = applied
	}
	term, err := r.log.Term(last)
	if term = (term/forcedTerms + 1) * forcedTerms; err != nil || term <= r.hardState.GetTerm() {
		return err
	}
	return r.log.SetHardState(&pb.HardState{Term: &term, Commit: r.hardState.Commit})
}

// noteCommitted records a committed entry if it is a new fork.
func (r *replica) noteCommitted(index, term uint64) {
	latest := uint64(0)
	if len(r.forks) > 0 {
		latest = r.forks[len(r.forks)-1].term
	}
	if term/forcedTerms > latest/forcedTerms {
		r.forks = append(r.forks, entryID{index, term})
	}
}

// addForks completes a message or a record that has a snapshot.
func (r *replica) addForks(m *pb.Message) {
	if m.Snapshot == nil {
		return
	}
	for _, f := range r.forks {
		m.Context = binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(m.Context, f.index), f.term)
	}
}

func forksOf(m *pb.Message) (all []entryID) {
	for b := m.Context; m.Snapshot != nil && len(b) >= 16; b = b[16:] {
		all = append(all, entryID{binary.BigEndian.Uint64(b), binary.BigEndian.Uint64(b[8:])})
	}
	return all
}

func (r *replica) noteForks(m *pb.Message) {
	for _, f := range forksOf(m) {
		r.noteCommitted(f.index, f.term)
	}
}

// receive steps a message of another node, or stops the replica if the logs have diverged.
func (r *replica) receive(m *pb.Message) {
	if r.err == nil && r.contradicts(m) {
		r.err = errDiverged
	}
	r.noteForks(m)
	if !r.skipsByClock || !r.skipByClock(m) {
		r.step(m)
	}
}

// skipByClock restarts the election in a higher term, and returns true, if m grants a pre-vote. The sender then has no
// leader; an earlier skip would let every late node depose one.
func (r *replica) skipByClock(m *pb.Message) bool {
	status := r.node.BasicStatus()
	granted := status.RaftState == raft.StatePreCandidate && m.GetType() == pb.MsgPreVoteResp && !m.GetReject()
	r.skipsByClock = !granted && status.Lead == raft.None
	term := uint64(min(max(time.Now().Unix(), 0), 0xF000_0000)) * forcedTerms // a wrong clock must leave some terms
	if !granted || term <= m.GetTerm() {
		return false
	}
	reject := true // Raft adopts the term of a rejection
	r.step(&pb.Message{Type: m.Type, From: m.From, To: m.To, Term: &term, Reject: &reject})
	r.guard(func() { _ = r.node.Campaign() }) // or the election timeout starts it
	return true
}

// bypasses reports whether a log with these forks has continued without the forced start that led to term.
func bypasses(forks []entryID, term uint64) bool {
	for _, f := range forks {
		if f.term/forcedTerms >= term/forcedTerms {
			return term >= forcedTerms && f.term/forcedTerms > term/forcedTerms
		}
	}
	return false
}

// contradicts reports whether a leader's message differs from the committed entries.
func (r *replica) contradicts(m *pb.Message) bool {
	if m.GetType() != pb.MsgApp && m.GetType() != pb.MsgSnap || m.GetTerm() < r.hardState.GetTerm() {
		return false
	}
	last, _ := r.log.LastIndex()
	commit := min(max(r.hardState.GetCommit(), r.forcedCommit), last)
	commitTerm, err := r.log.Term(commit)
	// Terms never decrease along a log, so this also works for compacted entries.
	conflicts := func(e entryID) bool {
		return err == nil && (e.index <= commit && e.term > commitTerm || e.index >= commit && e.term < commitTerm)
	}
	base, forks := entryID{m.GetIndex(), m.GetLogTerm()}, forksOf(m)
	if s := m.GetSnapshot().GetMetadata(); s != nil {
		base = entryID{s.GetIndex(), s.GetTerm()}
	}
	if conflicts(base) || slices.ContainsFunc(forks, conflicts) || bypasses(forks, commitTerm) {
		return true
	}
	return slices.ContainsFunc(m.GetEntries(), func(e *pb.Entry) bool {
		if e.GetIndex() > commit {
			return false
		}
		if own, err := r.log.Entries(e.GetIndex(), e.GetIndex()+1, 0); err == nil {
			return own[0].GetTerm() != e.GetTerm() || !bytes.Equal(own[0].GetData(), e.GetData())
		}
		return conflicts(entryID{e.GetIndex(), e.GetTerm()})
	})
}
