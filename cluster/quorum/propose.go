package quorum

import (
	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
)

// A round of the group costs the same for one entry as for a hundred: messages, syncs, and goroutines that wake up on all
// nodes. So an entry is written to the log at once, and waits for the library while a round is under way.
//
// No other replica can have an entry with the index and term of one that waits: this one leads, and proposes it before anything
// else of the term. If it leads no more, nobody has seen the entry. It is void when another one takes its place, and a start may
// find it: as any that the library had, and no other replica.

// proposals is what the queue has appended, and the group has not.
type proposals struct {
	waiting []*pb.Entry            // in the log, behind those of the library
	octets  int                    // of waiting
	urgent  bool                   // somebody waits for one of them
	later   bool                   // the next beat makes them urgent
	round   uint64                 // the last index of the newest round
	before  uint64                 // and of the one before
	commits map[uint64]*pb.Message // for other replicas, see pass
}

// Acknowledgements do not begin a round: they go with the next one, or wait for a beat. Else a consumer that acknowledges each
// message would cost as much as its publisher.

// roundMost is how many octets wait at most while a round is under way.
const roundMost = 256 << 10

// stage writes an append of the queue as the next entry.
func (r *replica) stage(a *appending) (base uint64) {
	index, term := r.last.index+1, r.hard.term
	e := &pb.Entry{Index: &index, Term: &term, Data: a.data}
	r.waiting = append(r.waiting, e)
	r.octets += len(a.data)
	if !a.patient || a.o.gate.isOpen() {
		r.urgent = true
	} else if !r.later && !r.urgent {
		r.later = true
		r.n.postpone(r)
	}
	return r.finish(a.a, a.w, e, a.from)
}

// hurry has the entries proposed that nobody waits for.
func (r *replica) hurry() {
	r.later = false
	r.urgent = r.urgent || len(r.waiting) > 0
}

// propose gives the library what waits, if now is set or it is time for a round. It returns whether that has changed anything. While
// another replica is about to lead the library takes nothing: the next tick tries again.
func (r *replica) propose(now bool) bool {
	if len(r.waiting) == 0 || !now && r.octets < roundMost && (!r.urgent || r.busy()) {
		return false
	}
	if st := r.node.BasicStatus(); st.RaftState != raft.StateLeader || st.GetTerm() != r.waiting[0].GetTerm() {
		return false
	}
	es := make([]*pb.Entry, len(r.waiting))
	for i, e := range r.waiting {
		es[i] = &pb.Entry{Data: e.GetData()}
	}
	if r.node.Step(&pb.Message{Type: pb.MsgProp.Enum(), From: &r.self, Entries: es}) != nil {
		return false
	}
	r.before, r.round, r.urgent = r.round, r.last.index, false
	return true
}

// smallRound is how many entries a round has at most that goes beside another small one. At 2,000 messages a second, half of them waited for
// more than a millisecond without that; with large rounds it would only make more of them.
const smallRound = 4

// busy says whether what waits has to wait for a round under way.
func (r *replica) busy() bool {
	small := r.round-r.before <= smallRound && len(r.waiting) <= smallRound
	return r.before > r.applied || r.round > r.applied && !small
}

// proposed returns whether entries of the library are in the log already, and notes that they wait no more.
func (r *replica) proposed(es []*pb.Entry) bool {
	if len(r.waiting) > 0 && r.waiting[0].GetIndex() == es[0].GetIndex() && r.waiting[0].GetTerm() == es[0].GetTerm() {
		for _, e := range es {
			r.octets -= len(e.GetData())
		}
		clear(r.waiting[:len(es)]) // the array would keep their data alive after compaction
		r.waiting = r.waiting[len(es):]
		return true
	}
	r.waiting, r.octets = nil, 0
	return false
}

// termAt returns the term of an entry that is in the log, or just before.
func (r *replica) termAt(index uint64) uint64 {
	if len(r.waiting) > 0 && index >= r.waiting[0].GetIndex() {
		return r.waiting[0].GetTerm()
	}
	term, err := r.entries.Term(index)
	if err != nil {
		panic(err)
	}
	return term
}

// pass sends a message to another replica. One that says only how far the group is waits for the next entries, which say
// it too, or for the next tick: nobody is in a hurry to hear it, and each costs an answer. But a change of the members counts for a replica
// only when it hears that it is committed. If the leader died before, the others would not know who has a vote, and wait for it.
func (r *replica) pass(m *pb.Message) {
	if m.GetType() == pb.MsgApp {
		delete(r.commits, m.GetTo())
		if len(m.GetEntries()) == 0 && m.GetCommit() != r.changing {
			r.commits[m.GetTo()] = m
			return
		}
		if r.isLargeProbe(m) {
			m.Entries = nil
		}
	}
	r.n.send(r, m)
}

func (r *replica) tellCommits() {
	for _, m := range r.commits {
		r.n.send(r, m)
	}
	clear(r.commits)
}
