package metalog

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/cluster/balance"
	"github.com/leveretmq/leveret/cluster/internal/raftutil"
	pb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"
)

// Status is one node's view of the group. Nodes are identified by their Raft IDs.
type Status struct {
	Leader   uint64 // 0 means no known leader
	Applied  uint64 // index of the last applied entry
	Voters   []uint64
	Learners []uint64 // members that receive the log but do not vote
}

// Status returns this node's current view of the group.
func (g *Group) Status() Status {
	g.inbox.mu.Lock()
	defer g.inbox.mu.Unlock()
	return g.inbox.status
}

// Applied returns Status().Applied without taking a lock.
func (g *Group) Applied() uint64 { return g.inbox.applied.Load() }

func (g *Group) publishStatus() {
	s := Status{g.leader, g.applied, g.conf.GetVoters(), g.conf.GetLearners()}
	g.inbox.mu.Lock()
	defer g.inbox.mu.Unlock()
	g.inbox.status = s
	g.inbox.applied.Store(s.Applied)
}

// ErrNotLeader is the result of a membership change on a node other than Status.Leader.
var ErrNotLeader = errors.New("this node is not the leader of the metadata Raft group")

// confChange is a membership change in flight.
type confChange struct {
	kind        pb.ConfChangeType
	id          uint64
	requestedAt time.Time
	done        func(error)
	demotes     bool // the new learner is a voter
}

// SetZones sets the zones, by Raft ID, across which the leader spreads the voters. nil means that there are none.
func (g *Group) SetZones(z meta.Zones) { g.zones.Store(&z) }

// promotionDelay is how long a learner must keep up before it is promoted to voter.
const promotionDelay = 10 * time.Second

// AddLearner adds a node that receives the log but does not vote. The leader promotes it once it
// has kept up for 10 s, if the group needs another voter. Learners that bring the group to three
// voters do not wait.
//
// Like Remove, AddLearner works only on the leader, and only while no other membership change is in
// flight. After ErrNoMajority the change may still commit; check Status.
func (g *Group) AddLearner(id uint64, done func(error)) {
	g.requestConfChange(pb.ConfChangeAddLearnerNode, id, done)
}

// Remove removes a node from the group. Its ID must never be reused.
func (g *Group) Remove(id uint64, done func(error)) {
	g.requestConfChange(pb.ConfChangeRemoveNode, id, done)
}

func (g *Group) requestConfChange(kind pb.ConfChangeType, id uint64, done func(error)) {
	if !g.enqueue(func() {
		if err := g.proposeConfChange(confChange{kind: kind, id: id, requestedAt: time.Now(), done: done}); err != nil {
			done(err)
		}
	}) {
		done(ErrClosed)
	}
}

// proposeConfChange validates a membership change and proposes it.
func (g *Group) proposeConfChange(r confChange) error {
	err := g.checkConfChange(r)
	if err != nil {
		return err
	}
	g.guard(func() { err = g.node.ProposeConfChange(&pb.ConfChange{Type: r.kind.Enum(), NodeId: new(r.id)}) })
	if err == nil {
		g.pendingConf = &r
	}
	return err
}

// maybeChangeVoters promotes one learner that has kept up, or demotes one voter; see balance.NextVoterChange.
func (g *Group) maybeChangeVoters() {
	voters, learners, zones := g.conf.GetVoters(), g.conf.GetLearners(), *g.zones.Load()
	if g.leader != g.opt.ID || len(learners) == 0 && zones == nil {
		return
	}
	isBehind := func(id uint64) bool { return id != g.opt.ID && (!g.isReachable(id) || g.peers[id].lagging) }
	ready := slices.DeleteFunc(slices.Clone(learners), isBehind)
	// If the group tolerates no failure, even unreliable voters help.
	if len(voters) >= raftutil.MinRedundant || len(voters)+len(ready) < raftutil.MinRedundant {
		ready = slices.DeleteFunc(ready,
			func(id uint64) bool { return time.Since(g.peers[id].caughtUpAt) < promotionDelay })
	}
	// Every voter must have applied the last change. Two changes behind, the majority that supports its lease need not
	// overlap with the leader's.
	healthy := !slices.ContainsFunc(voters, func(id uint64) bool {
		return isBehind(id) || id != g.opt.ID && g.peers[id].applied < g.confIndex
	})
	id, ok := balance.NextVoterChange(balance.Group{Leader: g.leader, Voters: voters, Learners: learners,
		Ready: ready, Healthy: healthy, Zones: zones})
	if !ok {
		return
	}
	change := confChange{kind: pb.ConfChangeAddNode, id: id, requestedAt: time.Now(), done: func(error) {}}
	if slices.Contains(voters, id) {
		change.kind, change.demotes = pb.ConfChangeAddLearnerNode, true
	}
	_ = g.proposeConfChange(change) // A failure is retried at the next tick.
}

// checkConfChange returns an error if the membership change is not allowed now. Raft does not
// report these cases itself: it silently replaces a second concurrent change with an empty entry,
// and panics if no voter remains.
func (g *Group) checkConfChange(r confChange) error {
	switch kind, id := r.kind, r.id; {
	case g.err != nil:
		return g.err
	case g.leader != g.opt.ID:
		return ErrNotLeader
	case g.pendingConf != nil || g.appliedTerm != g.hardState.GetTerm():
		return errors.New("another membership change may be in progress; try again")
	case kind == pb.ConfChangeAddLearnerNode && g.isMember(id) && !r.demotes:
		return fmt.Errorf("node %d is already a member", id)
	case kind == pb.ConfChangeAddNode && !slices.Contains(g.conf.GetLearners(), id):
		return fmt.Errorf("node %d is not a learner", id)
	case kind == pb.ConfChangeAddNode && (!g.isReachable(id) || g.peers[id].lagging):
		return fmt.Errorf("node %d has not caught up", id)
	case kind == pb.ConfChangeRemoveNode && slices.Equal(g.conf.GetVoters(), []uint64{id}):
		return fmt.Errorf("node %d is the only voter", id)
	}
	return nil
}

// applyConfChange applies a committed membership change.
func (g *Group) applyConfChange(e *pb.Entry) {
	change, voters := &pb.ConfChange{}, g.conf.GetVoters()
	g.confIndex = e.GetIndex()
	g.guard(func() {
		if err := proto.Unmarshal(e.GetData(), change); err != nil {
			panic(err)
		}
		g.conf = g.node.ApplyConfChange(change)
	})
	// This syncs the commit index, without which a restart would return to the former voters.
	g.persist(&pb.Message{}, func(err error) { g.enqueue(func() { g.fail(err) }) })
	if change.GetType() == pb.ConfChangeAddLearnerNode && !slices.Contains(voters, change.GetNodeId()) {
		g.snapshotConfStale = true
		if p := g.peers[change.GetNodeId()]; p != nil {
			p.lagging = true // a new learner starts with an empty log
		}
	}
	if r := g.pendingConf; r != nil && r.kind == change.GetType() && r.id == change.GetNodeId() {
		g.finishConfChange(nil)
	}
}

// finishConfChange reports the result of the pending membership change, if there is one.
func (g *Group) finishConfChange(err error) {
	if r := g.pendingConf; r != nil {
		g.pendingConf = nil
		r.done(err)
	}
}

func (g *Group) isMember(id uint64) bool {
	return slices.Contains(g.conf.GetVoters(), id) || slices.Contains(g.conf.GetLearners(), id)
}

// isVoter reports whether this node is a voter.
func (g *Group) isVoter() bool { return slices.Contains(g.conf.GetVoters(), g.opt.ID) }
