package cluster

import "slices"

// HasMajority reports whether this node and its responsive peers are a majority of the voters of
// the metadata Raft group. It may be called after Join has returned.
func (n *Node) HasMajority() bool {
	voters := n.group.Status().Voters
	n.mu.Lock()
	defer n.mu.Unlock()
	reachable := 0
	if slices.Contains(voters, n.ownRaftID()) {
		reachable++
	}
	for _, p := range n.peersByName {
		if p.isResponsive() && slices.Contains(voters, p.raftID()) {
			reachable++
		}
	}
	return reachable > len(voters)/2
}

// isolatedAfterSeconds is how long a node must have been without a majority to count as isolated. It is less than
// the time after which the node drops the consumers of unreachable nodes.
const isolatedAfterSeconds = 3

// Isolated implements broker.IsolationReporter. Consumers cannot reach a node that waits for redundancy either.
func (n *Node) Isolated() bool {
	return n.minoritySeconds.Load() >= isolatedAfterSeconds || n.delaysClients.Load()
}

// trackIsolation is called once a second.
func (n *Node) trackIsolation() {
	if !n.HasMajority() {
		n.minoritySeconds.Add(1)
		return
	}
	if n.Isolated() {
		n.broker.PeerBackend().RestartExpiry()
	}
	n.minoritySeconds.Store(0)
}
