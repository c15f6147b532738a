package broker

import (
	"cmp"
	"slices"
)

// The connection limits of virtual hosts and users, and the channel limits of users, apply to the
// whole cluster. No node tracks the clients of another. Instead, a node that wants to admit a
// limited connection or channel counts it provisionally, and then asks the other nodes for their
// counts. A node that is down does not answer, so its clients no longer count.
//
// Concurrent applicants on different nodes would count each other, and could all be refused. So
// each has a ticket from a Lamport clock, and counts only the provisional applicants with earlier
// tickets. Of two applicants, the later one always sees the earlier one: if its query had arrived
// before the other ticket was drawn, it would have advanced that node's clock beyond its own.

// UsageCounter is implemented by a Cluster whose nodes share their limits.
type UsageCounter interface {
	// PeerUsage returns the sum of Limits.LocalUsage over the other nodes that respond in time.
	PeerUsage(UsageQuery) Usage
}

// UsageQuery asks for the clients that precede an applicant.
type UsageQuery struct {
	Ticket      Ticket
	VHost, User string
}

// Usage counts the clients of a virtual host and of a user.
type Usage struct{ VHostConnections, UserConnections, UserChannels int64 }

// Add adds other to u.
func (u *Usage) Add(other Usage) {
	u.VHostConnections += other.VHostConnections
	u.UserConnections += other.UserConnections
	u.UserChannels += other.UserChannels
}

// Ticket orders the applicants of a cluster.
type Ticket struct{ Clock, Node uint64 }

func (t Ticket) after(other Ticket) bool {
	return cmp.Or(cmp.Compare(t.Clock, other.Clock), cmp.Compare(t.Node, other.Node)) > 0
}

// admissions holds the applicants of this node. Broker.mu guards it.
type admissions struct {
	clock   uint64
	pending []*applicant
}

// applicant is a connection or channel that is counted but not admitted yet.
type applicant struct {
	UsageQuery
	isChannel bool
}

// LocalUsage responds to the query of another node.
func (ls *Limits) LocalUsage(q UsageQuery) Usage {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	ls.admissions.clock = max(ls.admissions.clock, q.Ticket.Clock)
	return ls.usageBefore(q)
}

// usageBefore counts this node's admitted clients, and its applicants with tickets before that of q.
// mu must be held.
func (ls *Limits) usageBefore(q UsageQuery) (u Usage) {
	if v := ls.vhosts[q.VHost]; v != nil {
		u.VHostConnections = int64(len(v.sessions))
	}
	if p := ls.usageByUser[q.User]; p != nil {
		u.UserConnections, u.UserChannels = int64(len(p.sessions)), p.channels.Load()
	}
	for _, a := range ls.admissions.pending {
		if q.Ticket.after(a.Ticket) {
			continue
		}
		if !a.isChannel && a.VHost == q.VHost {
			u.VHostConnections--
		}
		if a.User == q.User && a.isChannel {
			u.UserChannels--
		} else if a.User == q.User {
			u.UserConnections--
		}
	}
	// The sessions of a deleted virtual host may still be pending.
	return Usage{max(u.VHostConnections, 0), max(u.UserConnections, 0), max(u.UserChannels, 0)}
}

// clusterUsage returns the clients of all nodes that precede a connection or channel of the session,
// which must be counted already. mu must be held. It is released while the other nodes respond.
func (s *Session) clusterUsage(peers UsageCounter, isChannel bool) Usage {
	b := s.b
	b.Limits.admissions.clock++
	ticket := Ticket{b.Limits.admissions.clock, b.opt.Cluster.NodeID()}
	a := &applicant{UsageQuery{ticket, s.vhost.name, s.opt.User.Name()}, isChannel}
	b.Limits.admissions.pending = append(b.Limits.admissions.pending, a)
	b.mu.Unlock()
	u := peers.PeerUsage(a.UsageQuery)
	b.mu.Lock()
	u.Add(b.Limits.usageBefore(a.UsageQuery))
	b.Limits.admissions.pending = slices.DeleteFunc(b.Limits.admissions.pending, func(other *applicant) bool {
		return other == a
	})
	return u
}

// admitToCluster checks a newly registered session against the connection limits of the cluster, and
// unregisters it if it is refused. mu must be held. It is released meanwhile if a limit is set.
func (s *Session) admitToCluster() error {
	b, user := s.b, s.opt.User.Name()
	peers, clustered := b.opt.Cluster.(UsageCounter)
	if !clustered || s.opt.Close == nil {
		return nil
	}
	_, vhostLimited := b.Limits.vhostLimit(s.vhost.name, "max-connections")
	if _, userLimited := b.Limits.userLimit(user, "max-connections"); !vhostLimited && !userLimited {
		return nil
	}
	err := b.Limits.checkSharedLimits(s.vhost.name, user, s.clusterUsage(peers, false))
	if err != nil {
		s.unregister()
	}
	return err
}

// reserveChannel checks a new channel against the user's limit in the cluster. If the channel is
// admitted, it counts from now on, so that no other node gives its place away before NewPublisher.
func (s *Session) reserveChannel(peers UsageCounter, limit int64) bool {
	s.b.mu.Lock()
	defer s.b.mu.Unlock()
	s.releaseChannel()
	s.usage.channels.Add(1)
	s.channelReserved.Store(true)
	if s.clusterUsage(peers, true).UserChannels >= limit {
		s.releaseChannel()
		return false
	}
	return true
}

// releaseChannel undoes a reserveChannel that no channel has used.
func (s *Session) releaseChannel() {
	if s.channelReserved.Swap(false) {
		s.usage.channels.Add(-1)
	}
}
