package metalog

import pb "go.etcd.io/raft/v3/raftpb"

// Promote makes a learner a voter immediately, provided that it has caught up. Outside tests,
// only maybeChangeVoters promotes.
func (g *Group) Promote(id uint64, done func(error)) {
	g.requestConfChange(pb.ConfChangeAddNode, id, done)
}

// WithoutEcho changes a KindStatus frame so that it renews no lease.
func WithoutEcho(body []byte) []byte {
	s, _ := parsePeerStatus(body) // a Group has encoded it
	s.echo = 0
	return s.append(nil)
}

// Slowdown returns how often failed elections have extended the election timeout.
func (g *Group) Slowdown() int {
	result := make(chan int)
	g.enqueue(func() { result <- g.slowdown })
	return <-result
}
