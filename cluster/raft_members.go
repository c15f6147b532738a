package cluster

import (
	"slices"
	"time"
)

// membershipInterval is how often the leader checks the members of the metadata Raft group.
const membershipInterval = 500 * time.Millisecond

// membershipLoop keeps the members of the metadata Raft group equal to the nodes in the
// definitions. Only the leader can add and remove members, and it makes one change at a time.
func (n *Node) membershipLoop() {
	t := time.NewTicker(membershipInterval)
	defer t.Stop()
	busy := make(chan struct{}, 1)
	for n.awaitTick(t) {
		n.group.SetZones(raftZones(n.broker.Nodes)) // on every node, because any voter may become the leader
		s := n.group.Status()
		if s.Leader == 0 && len(s.Voters) == 2 {
			// After a crash in forceSingleVoter, the definitions may be stored without the new Raft
			// configuration.
			if id, ok := firstMissing(s.Voters, n.wantedRaftIDs()); ok {
				n.group.ForceSingleVoter(id, func(bool) {})
			}
		}
		if s.Leader != n.ownRaftID() || len(busy) > 0 {
			continue
		}
		done := func(err error) {
			if err != nil {
				n.opt.Logger.Warn("cannot change the members of the metadata Raft group yet; retrying", "err", err)
			}
			<-busy
		}
		members := append(slices.Clone(s.Voters), s.Learners...)
		wanted := n.wantedRaftIDs()
		if id, ok := firstMissing(wanted, members); ok {
			busy <- struct{}{}
			n.group.AddLearner(id, done)
		} else if id, ok := firstMissing(members, wanted); ok {
			busy <- struct{}{}
			n.group.Remove(id, done)
		}
	}
}

// wantedRaftIDs returns the Raft IDs of the nodes in the definitions.
func (n *Node) wantedRaftIDs() (ids []uint64) {
	for _, def := range n.broker.Nodes.List() {
		ids = append(ids, raftID(def.ID, def.StorageEpoch))
	}
	return ids
}

// firstMissing returns the first of ids that is not in set.
func firstMissing(ids, set []uint64) (uint64, bool) {
	for _, id := range ids {
		if !slices.Contains(set, id) {
			return id, true
		}
	}
	return 0, false
}
