package quorum

// OnPeerUp reports a new session with a node. incarnation comes from the node's handshake, and to
// sends frames within the session.
func (n *Node) OnPeerUp(node, incarnation uint64, to Sender) {
	n.mu.Lock()
	p := &peer{sender: to, incarnation: incarnation}
	if old := n.peers[node]; old != nil {
		p.disk = old.disk // an election that waits for this disk must not time out before the next report
	}
	n.peers[node] = p
	for _, e := range n.elections.leaderless { // a majority may be reachable now, so retry quickly
		e.attempt, e.beats = min(e.attempt, 0), maxRetryBeats
	}
	n.mu.Unlock()
	n.resumeWith(node)
}

// resumeWith restores what the groups have missed while a node was unreachable. Its replicas may lack
// entries, and it may lead a queue, or wrongly believe so. The query makes such a leader send
// heartbeats, whose responses depose a stale one.
func (n *Node) resumeWith(node uint64) {
	n.WakeReplicas()
	for _, t := range n.allTrackers() {
		t.ask(node)
	}
}

// SetPeerSuspect reports that a connected node has stopped responding, or has recovered. Replicas
// whose leader is on a suspect node start an election immediately.
func (n *Node) SetPeerSuspect(node uint64, suspect bool) {
	n.mu.Lock()
	if p := n.peers[node]; p != nil {
		p.suspect = suspect
	}
	n.mu.Unlock()
	if suspect {
		n.markLeaderless(node)
	} else {
		n.resumeWith(node)
	}
}

// OnPeerDown reports that the session with a node has ended, so frames in flight will never arrive.
// Replicas whose leader was on that node start an election, and leaders on this node release that
// node's consumers.
func (n *Node) OnPeerDown(node uint64) {
	n.mu.Lock()
	if p := n.peers[node]; p != nil {
		p.sender = nil
	}
	n.mu.Unlock()
	n.markLeaderless(node)
	for _, r := range n.allReplicas() {
		r.mu.Lock()
		l := r.lead
		r.mu.Unlock()
		if l != nil {
			l.closeSession(node)
		}
	}
	for _, t := range n.allTrackers() {
		t.onPeerDown(node)
	}
}

// isReachable reports whether a node is connected and not suspect.
func (n *Node) isReachable(node uint64) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	p := n.peers[node]
	return p != nil && p.sender != nil && !p.suspect
}
