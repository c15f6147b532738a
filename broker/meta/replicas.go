package meta

// UsableReplicas reports whether a node has a usable copy of a queue, and returns the usable
// replicas on other nodes. A replica is unusable if its node was removed or has lost data, and so
// is the target of a move until it has taken over.
func (s *State) UsableReplicas(q *Queue, node uint64) (on bool, others []Replica) {
	if q.Unreplicated() {
		return q.Home == node, nil
	}
	m, _ := q.Move()
	for _, r := range q.Replicas {
		switch n := s.Nodes[r.Node]; {
		case r.Lost, m.Phase == MoveCopying && r.Node == m.To:
		case r.Node == node:
			on = true
		case n != nil && !n.Forgotten:
			others = append(others, r)
		}
	}
	return on, others
}

// SurvivesRestart reports whether a queue's messages outlive a stop of the node that hosts them.
func (q *Queue) SurvivesRestart() bool { return !q.Unreplicated() || q.Durable && !q.Exclusive }
