package mgmt

import (
	"errors"
	"slices"
	"sync"

	"github.com/leveretmq/leveret/broker"
)

// This file has the endpoints behind stream_status, restart_stream and reset_offset, which RabbitMQ
// offers only as commands.

// streamReplica is one node's report on its replica of a stream. Nil means that the node has not
// responded, or has not created the replica yet.
type streamReplica struct {
	Offset   *int64 `json:"offset"` // of the last message; -1 if there is none
	Commit   *int64 `json:"committed_offset"`
	First    *int64 `json:"first_offset"`
	Readers  *int   `json:"readers"`
	Segments *int   `json:"segments"`
	// Only the leader knows the Raft term, and the nodes of the voters.
	Epoch  *uint64  `json:"epoch"`
	Voters []string `json:"voters"`
}

// streamReplicas lists the replicas of a stream, sorted by node. It asks each node, so it also works
// while the stream has no leader.
func (c *request) streamReplicas() error {
	q, err := c.findStreamQueue()
	if err != nil {
		return err
	}
	if c.peer != nil {
		own := c.localStreamReplica(&q)
		return c.respond(append(own.fields(), field{"epoch", valueOrNull(own.Epoch)}, field{"voters", own.Voters}))
	}
	members, online := c.broker().Nodes.MembersOf(&q.Queue)
	members = slices.Sorted(slices.Values(members))
	reports := make([]streamReplica, len(members))
	var requests sync.WaitGroup
	for i, node := range members {
		if node == c.srv.nodeName() {
			reports[i] = c.localStreamReplica(&q)
		} else if slices.Contains(online, node) {
			requests.Go(func() {
				_ = c.getFromPeer(node, c.r.URL.EscapedPath(), "", &reports[i]) // the report stays empty on error
			})
		}
	}
	requests.Wait()
	var leader streamReplica
	leaderName := c.broker().Nodes.LeaderOf(&q.Queue)
	if at := slices.Index(members, leaderName); at >= 0 {
		leader = reports[at]
	}
	rows := list{}
	for i, node := range members {
		role, membership := "replica", any(nil)
		if node == leaderName {
			role = "writer"
		}
		if slices.Contains(leader.Voters, node) {
			membership = "voter"
		} else if leader.Epoch != nil {
			membership = "promotable"
		}
		rows = append(rows, append(object{{"role", role}, {"node", node}, {"membership", membership},
			{"epoch", valueOrNull(leader.Epoch)}}, reports[i].fields()...))
	}
	return c.respond(rows)
}

func (r *streamReplica) fields() object {
	return object{{"offset", valueOrNull(r.Offset)}, {"committed_offset", valueOrNull(r.Commit)},
		{"first_offset", valueOrNull(r.First)}, {"readers", valueOrNull(r.Readers)}, {"segments", valueOrNull(r.Segments)}}
}

func valueOrNull[T any](p *T) any {
	if p == nil {
		return nil
	}
	return *p
}

// localStreamReplica describes this node's replica. Its readers are the node's stream protocol
// consumers and, on the leader, the AMQP 0-9-1 consumers of all nodes.
func (c *request) localStreamReplica(q *broker.QueueView) streamReplica {
	s, ok := c.broker().LocalStreamStatus(q.ID)
	if !ok {
		return streamReplica{}
	}
	r := streamReplica{Offset: new(int64(s.End) - 1), Commit: new(int64(s.Committed) - 1), First: new(int64(s.Start)),
		Readers: new(0), Segments: &s.Segments}
	self := c.srv.nodeName()
	if c.broker().Nodes.LeaderOf(&q.Queue) != self {
		*r.Readers = c.countSubscriptions(q)
		return r
	}
	*r.Readers = q.Consumers
	for _, elsewhere := range q.Stream.PeerReaders {
		*r.Readers -= elsewhere
	}
	r.Epoch, r.Voters = new(uint64(1)), []string{self} // as for an unreplicated stream
	for _, other := range c.broker().Nodes.ReplicasOf(&q.Queue) {
		if *r.Epoch = other.Term; other.IsVoter && !other.IsLeader {
			r.Voters = append(r.Voters, other.Name)
		}
	}
	return r
}

// countSubscriptions returns the number of this node's consumers that read a stream by offset.
func (c *request) countSubscriptions(q *broker.QueueView) (n int) {
	for _, k := range consumersByQueue(c.srv.opt.Clients.Channels())[resourceName{q.VHost, q.Name}] {
		if k.Channel.Protocol.UsesOffsets() {
			n++
		}
	}
	return n
}

// restartStream transfers the leadership of a stream to the node in the body, or to any follower,
// and responds with the new leader.
func (c *request) restartStream() error {
	b, err := c.readObject()
	if err != nil {
		return err
	}
	preferred, err := b.getString("node")
	if err != nil {
		return err
	}
	q, err := c.findStreamQueue()
	if err != nil {
		return err
	}
	leader, err := c.broker().Replicas.RestartStream(c.r.Context(), &q.Queue, preferred)
	if err != nil {
		return unavailable(err.Error())
	}
	return c.respond(object{{"leader", leader}})
}

// resetOffset sets a stored offset to 0. Like storing an offset with the stream protocol, it needs
// the write permission.
func (c *request) resetOffset() error {
	b, err := c.readObject("reference")
	if err != nil {
		return err
	}
	reference, err := b.getString("reference")
	if err != nil {
		return err
	}
	if len(reference) > maxNameBytes {
		return badField("reference", "must not be longer than 255 bytes")
	}
	s, err := c.openSession()
	if err != nil {
		return err
	}
	defer s.Close()
	st, err := s.Stream(c.vars["queue"], broker.Write)
	if err != nil {
		return fromAMQPError(err)
	}
	switch err := st.ResetOffset(c.r.Context(), reference); {
	case errors.Is(err, broker.ErrNoStoredOffset):
		return badRequest("There is no stored offset for this reference, no need to reset") // RabbitMQ's text
	case err != nil:
		return unavailable(err.Error())
	}
	return c.respondNoContent()
}
