package metalog

import (
	"bytes"
	"encoding/binary"
	"errors"
	"slices"

	pb "go.etcd.io/raft/v3/raftpb"
)

// After force_boot, a majority with old data can continue without entries that an absent node has committed. Raft never
// compares committed entries, so that node would acknowledge entries that it does not have, or install a snapshot that
// deletes its queues. It must stop instead, at each of its starts.
//
// A forced node therefore skips far beyond the terms of its log. The first entry after such a skip is a fork. A leader
// sends either the fork, or a snapshot that lists all forks in Context, which Raft does not use there. Only two forced
// starts from the same data can reach the same term, and then only the data of the entries can reveal a difference.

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
	r.step(m)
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
	isTooNew := func(e entryID) bool { return err == nil && e.index <= commit && e.term > commitTerm }
	if isTooNew(entryID{m.GetIndex(), m.GetLogTerm()}) || slices.ContainsFunc(forksOf(m), isTooNew) {
		return true
	}
	return slices.ContainsFunc(m.GetEntries(), func(e *pb.Entry) bool {
		if e.GetIndex() > commit {
			return false
		}
		if own, err := r.log.Entries(e.GetIndex(), e.GetIndex()+1, 0); err == nil {
			return own[0].GetTerm() != e.GetTerm() || !bytes.Equal(own[0].GetData(), e.GetData())
		}
		return isTooNew(entryID{e.GetIndex(), e.GetTerm()})
	})
}
