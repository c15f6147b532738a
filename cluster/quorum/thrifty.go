package quorum

import (
	"cmp"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"
)

// An entry commits as soon as the leader and the fastest followers form a majority. The leader
// therefore sends a round immediately only to those followers, which Paxos calls a thrifty quorum.
// It joins the MsgApps for each other follower into one, and sends that on the next beat. Such a lazy follower
// stores many rounds with one wakeup, one fsync and one response.
//
// Every follower still gets every entry, in order, so Raft is unaffected. If a round is not committed within
// 5 to 10 ms, the lazy followers get it too, and the first to respond takes the place of the slow one. The first
// round after each beat goes to all followers immediately, so that a faster one is noticed, and so that a node
// with little traffic delays nothing.

const (
	slowRoundDelay = 5 * time.Millisecond
	// maxHeldBytes limits the footprint of the entries that a lazy follower lacks. They are fewer than maxInSyncLag.
	maxHeldBytes = 64 << 10
)

// heldAppends has the MsgApps that a leader has not sent yet. replica.mu guards it, except for committed.
type heldAppends struct {
	held          []heldAppend  // at most one for each follower
	lazyFollowers []uint64      // the replicas that get the latest round late
	acknowledged  uint64        // the highest index that a follower has acknowledged before it was committed
	committed     atomic.Uint64 // the commit index, for roundWatch
}

type heldAppend struct {
	*pb.Message
	bytes int // the footprint of its entries
}

// chooseLazyFollowers sets the followers that get the new round late. A stream has none, because
// its followers serve readers. r.mu must be held.
func (r *replica) chooseLazyFollowers() {
	r.lazyFollowers = r.lazyFollowers[:0]
	needed, toAll := len(r.conf.GetVoters())/2, &r.n.sendNextRoundToAll
	if r.stream != nil || len(r.conf.GetVoters()) < 3 || toAll.Load() && toAll.Swap(false) {
		return
	}
	r.raw.WithProgress(func(id uint64, kind raft.ProgressType, p tracker.Progress) {
		if id != r.self && kind == raft.ProgressTypePeer && p.State == tracker.StateReplicate {
			r.lazyFollowers = append(r.lazyFollowers, id)
		}
	})
	lastQuorumAck := func(id uint64) uint64 {
		if p := r.n.peer(r.nodeOf[id]); p != nil {
			return p.lastQuorumAck.Load()
		}
		return 0
	}
	slices.SortFunc(r.lazyFollowers, func(a, b uint64) int { return cmp.Compare(lastQuorumAck(a), lastQuorumAck(b)) })
	if r.lazyFollowers = r.lazyFollowers[:max(len(r.lazyFollowers)-needed, 0)]; len(r.lazyFollowers) > 0 {
		r.n.rounds.add(r, r.last.index)
		r.flushOnBeat()
	}
}

// recordQuorumAck prefers the sender's node if m acknowledges entries that are not committed yet. It
// must be called before Raft gets m. r.mu must be held.
func (r *replica) recordQuorumAck(node uint64, m *pb.Message) {
	if m.GetType() != pb.MsgAppResp || m.GetReject() || m.GetIndex() <= r.hard.commit {
		return
	}
	r.acknowledged = max(r.acknowledged, m.GetIndex())
	if p := r.n.peer(node); p != nil {
		p.lastQuorumAck.Store(r.n.quorumAcks.Add(1))
	}
}

// sendOrHold sends a Raft message to another replica, but holds back a round for a lazy follower, and a MsgApp that
// only advances the commit index. That news is not urgent, and each message costs a response, so it travels with
// the next entries or on the next tick.
//
// The commit of a membership change is sent immediately, because a follower applies the change only
// when it learns of the commit. If the leader failed before that, the followers would still use the
// old voters and could wait for the failed leader. So is every commit of a stream, whose followers
// serve readers. r.mu must be held.
func (r *replica) sendOrHold(m *pb.Message) {
	if m.GetType() == pb.MsgApp {
		hold := m.GetCommit() != r.pendingConfIndex && r.stream == nil
		if r.isLargeProbe(m) {
			m.Entries, hold = nil, false
		} else if len(m.GetEntries()) > 0 {
			hold = lastIndexOf(m) == r.roundEnd && slices.Contains(r.lazyFollowers, m.GetTo())
		}
		if size := r.joinHeld(m); hold && size < maxHeldBytes {
			r.held = append(r.held, heldAppend{m, size})
			return
		}
	}
	r.n.sendRaftMessage(r, m)
}

func lastIndexOf(m *pb.Message) uint64 { return m.GetIndex() + uint64(len(m.GetEntries())) }

// joinHeld removes the MsgApp that is held for the receiver of m. It puts its entries in front of those of m if m
// continues it, and sends them otherwise. It returns the footprint of the entries of m. r.mu must be held.
func (r *replica) joinHeld(m *pb.Message) (size int) {
	for _, e := range m.GetEntries() {
		size += footprint(e)
	}
	m.Entries = slices.Clip(m.Entries) // the array belongs to Raft
	i := slices.IndexFunc(r.held, func(h heldAppend) bool { return h.GetTo() == m.GetTo() })
	if i < 0 {
		return size
	}
	h := r.held[i]
	switch r.held = slices.Delete(r.held, i, i+1); {
	case len(h.Entries) == 0:
	case h.GetTerm() == m.GetTerm() && lastIndexOf(h.Message) == m.GetIndex():
		m.Index, m.LogTerm, m.Entries = h.Index, h.LogTerm, append(h.Entries, m.Entries...)
		size += h.bytes
	default:
		r.n.sendRaftMessage(r, h.Message)
	}
	return size
}

// sendHeldEntries brings the lazy followers up to date. r.mu must be held.
func (r *replica) sendHeldEntries() {
	r.lazyFollowers = r.lazyFollowers[:0]
	r.held = slices.DeleteFunc(r.held, func(h heldAppend) bool {
		if len(h.Entries) > 0 {
			r.n.sendRaftMessage(r, h.Message)
		}
		return len(h.Entries) > 0
	})
}

// sendHeldCommits sends all messages that sendOrHold has held back. A follower that has the whole
// log needs none, because the heartbeat of the same tick carries the commit index. r.mu must be held.
func (r *replica) sendHeldCommits() {
	for _, h := range r.held {
		if id := h.GetTo(); !r.isCaughtUp(id) || !r.hasStored(id, r.last.index) {
			r.n.sendRaftMessage(r, h.Message)
		}
	}
	r.held = nil
}

// transferTo starts a leadership transfer, which waits until the successor has the whole log. r.mu must be held.
func (r *replica) transferTo(successor uint64) {
	r.sendHeldEntries()
	r.raw.TransferLeader(successor)
}

// roundWatch finds the rounds that are not committed within slowRoundDelay, with one timer for the whole node.
type roundWatch struct {
	timer *time.Timer // runs while rounds is not empty; the driver waits for it

	mu     sync.Mutex     // guards rounds; no lock is taken while it is held
	rounds []watchedRound // oldest first
}

type watchedRound struct {
	r     *replica
	index uint64
	began time.Time
}

func (w *roundWatch) add(r *replica, index uint64) {
	now := time.Now()
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.rounds = append(w.rounds, watchedRound{r, index, now}); len(w.rounds) == 1 {
		w.timer.Reset(slowRoundDelay)
	}
}

// busyRounds is the number of rounds in flight at which a node starts further ones in passes. One queue has fewer.
const busyRounds = 4

// isBusy estimates whether busyRounds are in flight. Rounds usually end in the order in which they began.
func (w *roundWatch) isBusy() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	i := len(w.rounds) - busyRounds
	return i >= 0 && w.rounds[i].r.committed.Load() < w.rounds[i].index
}

// takeSlow is called when the timer has fired. It returns the replicas whose rounds are overdue.
func (w *roundWatch) takeSlow() (slow []*replica) {
	w.mu.Lock()
	defer w.mu.Unlock()
	now, done := time.Now(), 0
	for _, round := range w.rounds {
		if round.r.committed.Load() < round.index {
			left := slowRoundDelay - now.Sub(round.began)
			if done > 0 && len(slow) == 0 { // it may only be waiting for its turn
				left = slowRoundDelay
			}
			if left > 0 {
				w.timer.Reset(left)
				break
			}
			slow = append(slow, round.r)
		}
		done++
	}
	w.rounds = slices.Delete(w.rounds, 0, done)
	return slow
}
