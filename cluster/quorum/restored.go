package quorum

import (
	"cmp"
	"context"
	"maps"
	"slices"

	"github.com/leveretmq/leveret/internal/stream"
	"github.com/leveretmq/leveret/queue"
	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
)

// The only replica of a queue continues with the data of a restored disk (MarkResynchronized). The
// backup may predate the queue's move to this node. The replica is then empty or a learner, or its
// configuration includes replicas that no longer exist, and it would wait for them forever.

// restoredTimeoutTicks is how long such a replica waits for a leader before it makes itself the
// only voter. A replica that the definition no longer lists may still be the leader, with newer data.
const restoredTimeoutTicks = 2 * electionTicks

// restoration is the state of a restored replica until its group has a leader.
type restoration struct {
	pending    bool // it is the only replica; see MarkResynchronized
	adopted    bool // no other replica runs, and none has newer data; see FinishRestore
	leaderless int  // ticks without a reachable leader on another node
	unanimity  unanimity
}

// Copy describes what a restored node has of a queue. Nodes exchange it as JSON.
type Copy struct {
	Queue, Node, Replica uint64
	Term, Index          uint64   // of the last entry; 0 if the queue was not replicated yet
	Voters               []uint64 // sorted
	Mixed                bool     // a catch-up has left a stream's state incomplete
	Damaged              bool     // the replica cannot start
}

// Copies lists the replicas, except for those that have yet to receive their first snapshot.
func (n *Node) Copies() (all []Copy) {
	for _, r := range n.allReplicas() {
		r.mu.Lock()
		c := Copy{Queue: r.id, Node: n.opts.NodeID, Replica: r.self, Damaged: r.stopErr != nil,
			Voters: slices.Sorted(slices.Values(r.conf.GetVoters())),
			Mixed:  r.stream != nil && r.stream.mixedUntil > r.applied}
		if !r.needsOrigin {
			c.Term, c.Index = r.last.term, r.last.index
		}
		if c.Damaged || r.last.index > 0 {
			all = append(all, c)
		}
		r.mu.Unlock()
	}
	return all
}

// Condition is the result of VerifyCopy. A higher one is better.
type Condition int

// Conditions of a copy.
const (
	Unusable Condition = iota // the replica cannot start
	Corrupt                   // some messages are unreadable
	Intact
)

// VerifyCopy reads all messages of one of the Copies, unless ctx ends. It must precede FinishRestore.
func (n *Node) VerifyCopy(ctx context.Context, id uint64) Condition {
	r := n.replica(id)
	if r == nil {
		return Unusable
	}
	err := r.readAll(ctx)
	if err == nil {
		return Intact
	}
	n.opts.Logger.Warn("cannot read all messages of a restored queue replica; an intact, equally new replica is "+
		"used if one exists", "queue", id, "err", err)
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.stopErr != nil {
		return Unusable
	}
	return Corrupt
}

func (r *replica) readAll(ctx context.Context) error {
	r.lifecycleMu.Lock()
	defer r.lifecycleMu.Unlock()
	r.mu.Lock()
	ranges, applied, err := r.state.ranges(), r.applied, r.stopErr
	r.mu.Unlock()
	if err != nil {
		return err
	}
	var buf []byte
	for _, s := range ranges {
		for seq := s.from; seq <= s.to; seq++ {
			if buf, err = r.appendMessage(seq, applied, buf[:0]); err != nil || ctx.Err() != nil {
				return cmp.Or(err, ctx.Err())
			}
		}
	}
	if r.stream == nil {
		return nil
	}
	return r.stream.verifyFiles(ctx, ranges)
}

// verifyFiles reads the segment files of a replica that has not started. They must reach the records that are still in
// the message store. r.lifecycleMu must be held.
func (s *streamReplica) verifyFiles(ctx context.Context, unflushed []seqRange) error {
	r := s.r
	r.mu.Lock()
	end := r.state.nextSeq - 1
	store, err := s.openFiles(max(1, len(r.conf.GetVoters())))
	if err != nil { // as at the start, which must not open the files a second time
		r.fail(err)
		r.mu.Unlock()
		return err
	}
	start, known := s.recoveredStart(store)
	var jumps stream.Jumps
	for seq := range r.state.streamState {
		if o, _ := queue.StreamOutcome(r.state.attr(seq)); o.State == stream.Jumped {
			jumps = jumps.With(stream.Range{First: o.First, End: o.End})
		}
	}
	r.mu.Unlock()
	if len(unflushed) > 0 {
		end = min(end, jumps.FirstOf(unflushed[0].from-1))
	}
	files := store.Status()
	if end > start && (files.Flushed < end || known && files.LocalStart > start) {
		return stream.ErrGap
	}
	var buf []byte
	for offset := start; offset < files.Flushed && err == nil && ctx.Err() == nil; {
		offset, _, err = store.Verify(offset, files.Flushed, false, &buf)
	}
	return cmp.Or(err, ctx.Err())
}

// FinishRestore reports that the node has current definitions after MarkRestored, and starts the replicas if they were
// held. The definitions then take all Copies into account: a replica that they give up never runs, and one that they
// leave alone needs no votes.
func (n *Node) FinishRestore() {
	n.mu.Lock()
	held := n.restore.held
	n.restore.marked = false
	n.mu.Unlock()
	if !held {
		return
	}
	var discardedPos uint64
	for _, r := range n.allReplicas() {
		if !r.isListed() {
			discardedPos = max(discardedPos, r.remove())
		}
		r.mu.Lock()
		switch {
		case r.stopErr != nil:
		case slices.Contains(r.lost, r.self):
			r.fail(errLost)
		case r.isOnlyReplica():
			r.restored.pending, r.restored.adopted = true, true
		}
		r.mu.Unlock()
	}
	n.log.Notify(discardedPos, make(durableSignal)) // requests the fsync
	n.mu.Lock()
	n.restore = restoreStage{discardedPos: discardedPos}
	queues := slices.Collect(maps.Values(n.queues))
	n.mu.Unlock()
	for _, q := range queues {
		n.startReplica(q)
	}
}

// isOnlyReplica reports whether all other replicas in the definition are lost and leaving. r.mu must be held.
func (r *replica) isOnlyReplica() bool {
	return slices.Equal(r.wanted, []uint64{r.self}) && sameIDs(r.leaving, r.lost)
}

// tickRestored makes a restored only replica the sole voter, without consensus, after
// restoredTimeoutTicks without a leader. It is called on each tick. r.mu must be held.
func (r *replica) tickRestored() {
	if !r.restored.pending {
		return
	}
	alone := &pb.ConfState{Voters: []uint64{r.self}}
	if !r.isOnlyReplica() || r.lead != nil && sameMembers(r.conf, alone) && !r.hasUnappliedChange() {
		r.restored = restoration{unanimity: r.restored.unanimity}
		return
	}
	st := r.raw.BasicStatus()
	if st.Lead != raft.None && st.Lead != r.self && r.n.isReachable(r.nodeOf[st.Lead]) {
		r.restored.leaderless = 0
		return
	}
	r.restored.leaderless++
	if r.restored.leaderless < restoredTimeoutTicks && !r.restored.adopted || sameMembers(r.conf, alone) {
		return
	}
	if r.hasUnappliedChange() { // it would undo the changes below, or remove the last voter
		r.commitAll()
		return
	}
	if !r.restored.adopted || r.applied == 0 {
		r.logRestored()
	}
	if r.applied == 0 {
		r.bootstrap(alone)
		return // Raft campaigns when the snapshot is durable and the election timeout has passed
	}
	r.writeState() // so that recovery replays no earlier change; see trackChanges
	r.changeMember(pb.ConfChangeAddNode, r.self)
	for _, id := range slices.Concat(r.conf.GetVoters(), r.conf.GetLearners()) {
		if id != r.self {
			r.changeMember(pb.ConfChangeRemoveNode, id)
		}
	}
	r.writeState()
}

// hasUnappliedChange reports whether the log has a membership change that is not applied. r.mu must be held.
func (r *replica) hasUnappliedChange() bool {
	return slices.ContainsFunc(r.unapplied(), func(e *pb.Entry) bool { return e.GetType() != pb.EntryNormal })
}

// commitAll commits the whole log, as the leader of a new term would. r.mu must be held.
func (r *replica) commitAll() {
	last := r.last
	// Step cannot fail for this message.
	_ = r.raw.Step(&pb.Message{Type: pb.MsgApp.Enum(), From: &r.self, To: &r.self, Term: new(r.hard.term + 1),
		LogTerm: &last.term, Index: &last.index, Commit: &last.index})
	r.processReady()
}

// logRestored tells the operator which queue lacks messages. r.mu must be held.
func (r *replica) logRestored() {
	r.n.mu.Lock()
	q := r.n.queues[r.id]
	r.n.mu.Unlock()
	if q != nil {
		r.n.opts.Logger.Warn("this node's data predates the move of a queue or a change of its replicas; the queue "+
			"continues with only the messages on this node, and a backup of a former node may have the others",
			"vhost", q.VHost, "queue", q.Name, "messages", r.state.liveMessages())
	}
}

// bootstrap gives a replica that never received a snapshot one of its own, with the messages that
// it had copied so far. Replicas that are added later learn the members only from a snapshot, so
// the log must not begin at index 1. r.mu must be held.
func (r *replica) bootstrap(conf *pb.ConfState) {
	sm := snapshotManifest{index: originIndex, term: 1, ranges: r.state.ranges(), watermarks: r.state.watermarks}
	for _, s := range sm.ranges {
		sm.advance(&op{kind: opStore, x: s.to})
	}
	snapshot := snapshotAt(sm.index, sm.term, conf)
	snapshot.Data = sm.append(nil)
	// Step cannot fail for this message.
	_ = r.raw.Step(&pb.Message{Type: pb.MsgSnap.Enum(), From: &r.self, To: &r.self,
		Term: new(r.hard.term + 1), Snapshot: snapshot})
	r.processReady()
}
