package group

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"slices"
	"strings"
	"time"

	"github.com/leveretmq/leveret/internal/quota"
)

// Protocol is a protocol that a member supports. For a consumer, it is an assignment strategy and the
// member's subscription.
type Protocol struct {
	Name     string
	Metadata []byte
}

// MemberInfo identifies a member.
type MemberInfo struct {
	ID         string // empty in the first join of a member
	InstanceID string // empty unless the member is static
	ClientID   string
	Host       string
}

// JoinRequest is a request to join a group, or to take part in its next generation.
type JoinRequest struct {
	Group string
	MemberInfo
	// RequireMemberID makes a dynamic member without an ID get one with ErrMemberIDRequired. A client that
	// gives up and retries then leaves no member behind for which the next rebalance would wait.
	RequireMemberID                  bool
	CanSkipAssignment                bool // the client knows JoinResult.SkipAssignment
	SessionTimeout, RebalanceTimeout time.Duration
	ProtocolType                     string
	Protocols                        []Protocol // in the order of preference
}

// JoinResult describes a generation to one of its members.
type JoinResult struct {
	MemberID   string // also set with ErrMemberIDRequired
	Generation int32
	Protocol   string
	Leader     string
	Members    []Member // only for the leader, which computes the assignments
	// SkipAssignment tells the new process of a static leader that the assignments exist already (KIP-814).
	SkipAssignment bool
}

// SyncRequest is a member's request for its assignment.
type SyncRequest struct {
	Identity
	ProtocolType, Protocol string            // each must be empty, or that of the generation
	Assignments            map[string][]byte // from the leader, by member ID
}

// SyncResult is a member's assignment.
type SyncResult struct {
	ProtocolType, Protocol string
	Assignment             []byte
}

// Identity names the sender of a request. A consumer that commits without being a member has no MemberID
// and a negative Generation.
type Identity struct {
	Group, MemberID, InstanceID string
	Generation                  int32
}

func (r *JoinRequest) validate() error {
	switch {
	case r.SessionTimeout < MinSessionTimeout || r.SessionTimeout > MaxSessionTimeout:
		return ErrSessionTimeout
	case r.ProtocolType == "" || len(r.Protocols) == 0:
		return ErrProtocol
	case len(r.Protocols) > MaxProtocols || len(r.ProtocolType) > MaxNameBytes || len(r.InstanceID) > MaxNameBytes ||
		slices.ContainsFunc(r.Protocols, func(p Protocol) bool { return len(p.Name) > MaxNameBytes }):
		return ErrInvalid
	}
	return nil
}

// Join waits until the group has a generation that includes the member. If ctx ends first, the member
// stays in the group until its session expires.
func (c *Coordinator) Join(ctx context.Context, r *JoinRequest) (JoinResult, error) {
	if err := r.validate(); err != nil {
		return JoinResult{}, err
	}
	replies := make(chan joinReply, 1)
	if err := c.withGroup(r.Group, r.ID == "", func(g *group) error {
		if g == nil {
			return ErrUnknownMember
		}
		return g.join(r, replies)
	}); err != nil {
		return JoinResult{}, c.confirm(ctx, err)
	}
	reply, err := await(ctx, c, replies)
	if err = cmp.Or(err, reply.err); err != nil {
		return JoinResult{MemberID: reply.MemberID}, c.confirm(ctx, err)
	}
	if err := reply.stored.Wait(ctx); err != nil {
		return JoinResult{}, err
	}
	return reply.JoinResult, nil
}

// join implements Join. Unless it returns an error, replies gets the response now or later.
func (g *group) join(r *JoinRequest, replies chan joinReply) (err error) {
	var m *member // nil for a new member
	_, isPending := g.pending[r.ID]
	if r.ID == "" {
		m = g.instances[r.InstanceID]
	} else if !isPending || r.InstanceID != "" {
		if m, err = g.findMember(r.ID, r.InstanceID); err != nil {
			return err
		}
	}
	if err := g.admit(r, m, isPending); err != nil {
		return err
	}
	switch {
	case m != nil:
		g.rejoin(m, r, replies)
	case r.ID == "" && r.InstanceID == "" && r.RequireMemberID:
		id := newMemberID(r)
		g.pending[id] = time.Now().Add(r.SessionTimeout)
		g.c.memberBytes += memberOverhead
		replies <- joinReply{JoinResult: JoinResult{MemberID: id}, err: ErrMemberIDRequired}
	default:
		g.add(r, replies)
	}
	return nil
}

// admit checks the protocols and the limits for a join of m, which is nil for a new member.
func (g *group) admit(r *JoinRequest, m *member, isPending bool) error {
	growth := protocolBytes(r.Protocols)
	switch {
	case len(g.members) > 0 && (r.ProtocolType != g.protocolType || len(g.commonProtocols(r.Protocols, m)) == 0):
		return ErrProtocol
	case m != nil:
		growth -= protocolBytes(m.protocols)
	case isPending:
	case len(g.members)+len(g.pending) >= MaxMembers:
		return ErrGroupFull
	default:
		growth += memberOverhead
	}
	if g.c.memberBytes+growth > MaxMemberBytes {
		return g.c.limitReached(g.name, "memory of members")
	}
	return g.c.admit(quota.KafkaMembers, g, g.name, growth)
}

// newMemberID returns an ID that no coordinator has used, so a removed member stays fenced. As
// in Kafka, it starts with the instance ID or the client ID, because assignors sort members by ID.
func newMemberID(r *JoinRequest) string {
	return shorten(cmp.Or(r.InstanceID, r.ClientID)) + "-" + strings.ToLower(rand.Text())
}

func shorten(name string) string {
	return strings.Clone(strings.ToValidUTF8(name[:min(len(name), MaxNameBytes)], ""))
}

// findMember returns a member. It fails with ErrFenced if another member has taken over its instance ID.
func (g *group) findMember(id, instanceID string) (*member, error) {
	m := g.members[id]
	if instanceID != "" {
		if m = g.instances[instanceID]; m != nil && m.ID != id {
			return nil, ErrFenced
		}
	}
	if m == nil {
		return nil, ErrUnknownMember
	}
	return m, nil
}

// add adds a member, and starts a rebalance.
func (g *group) add(r *JoinRequest, replies chan joinReply) {
	id := r.ID
	if id == "" {
		id = newMemberID(r)
	} else {
		g.removePending(id)
	}
	g.joins++
	m := &member{MemberInfo: MemberInfo{ID: id, InstanceID: r.InstanceID}, order: g.joins, joining: replies}
	g.c.memberBytes += memberOverhead
	g.update(m, r)
	g.members[id], g.protocolType = m, r.ProtocolType
	if m.InstanceID != "" {
		g.instances[m.InstanceID] = m
	}
	initial := g.state == Empty || g.awaited == 0 && !g.notBefore.IsZero()
	g.prepareRebalance()
	if initial {
		g.notBefore = time.Now().Add(min(g.c.opt.InitialDelay, time.Until(g.phaseEnd())))
	}
}

// update copies a join request into a member.
func (g *group) update(m *member, r *JoinRequest) {
	g.c.memberBytes += protocolBytes(r.Protocols) - protocolBytes(m.protocols)
	m.protocols = make([]Protocol, len(r.Protocols))
	for i, p := range r.Protocols {
		m.protocols[i] = Protocol{p.Name, bytes.Clone(p.Metadata)}
	}
	m.ClientID, m.Host, m.lastSeen = shorten(r.ClientID), r.Host, time.Now()
	if m.sessionTimeout, m.rebalanceTimeout = r.SessionTimeout, r.RebalanceTimeout; m.rebalanceTimeout <= 0 {
		m.rebalanceTimeout = r.SessionTimeout // version 0 of the request has none
	}
}

// rejoin handles the join of an existing member, or of the new process of a static member.
func (g *group) rejoin(m *member, r *JoinRequest, replies chan joinReply) {
	var current joinReply
	var keepsGeneration bool
	if r.ID == "" {
		current, keepsGeneration = g.replace(m, r)
	} else {
		m.fail(ErrRebalancing) // the client has given up on its earlier request
		unchanged := slices.EqualFunc(m.protocols, r.Protocols, func(x, y Protocol) bool {
			return x.Name == y.Name && bytes.Equal(x.Metadata, y.Metadata)
		})
		g.update(m, r)
		// The member has lost a response. The leader of a stable group, however, joins to have new
		// partitions assigned.
		keepsGeneration = unchanged && (g.state == CompletingRebalance || g.state == Stable && m != g.leader)
		if keepsGeneration {
			current = g.currentGeneration(m)
		}
	}
	if !keepsGeneration {
		m.joining = replies
		g.prepareRebalance()
	}
	if m.isStored() {
		g.saveMembers(m)
	}
	if current.stored = g.stored; keepsGeneration {
		replies <- current
	}
}

// replace gives a static member a new ID, which fences its earlier process. If the group needs no
// rebalance, it returns the response to the join.
func (g *group) replace(m *member, r *JoinRequest) (reply joinReply, keepsGeneration bool) {
	m.fail(ErrFenced)
	before, _ := m.metadata(g.protocol)
	if g.state == Stable {
		// For a client that cannot skip the assignment, the response names the leader by its old ID. A new process
		// that took itself for the leader would compute assignments that a stable group does not distribute.
		reply = g.currentGeneration(m)
	}
	delete(g.members, m.ID)
	m.ID = newMemberID(r)
	g.members[m.ID], g.replaced = m, true
	g.update(m, r)
	reply.MemberID, reply.Members = m.ID, nil
	if r.CanSkipAssignment && m == g.leader {
		reply.Leader, reply.Members, reply.SkipAssignment = m.ID, g.describeMembers(), true
	}
	after, _ := m.metadata(g.protocol)
	return reply, g.state == Stable && g.selectProtocol() == g.protocol &&
		slices.Equal(subscribedTopics(g.protocolType, before), subscribedTopics(g.protocolType, after))
}

// rebalanceUnassigned starts a rebalance in each group in which a static member has restarted, and a
// subscribed partition has no owner. Clients leave that to the member that has noticed it: the leader watches
// for new partitions, and a cooperative member joins again after it has given up a partition. Its new process
// may miss both. count returns the number of a topic's partitions, and is called without mu.
func (c *Coordinator) rebalanceUnassigned(count func(topic string) int) {
	var candidates []Description
	c.mu.Lock()
	for _, g := range c.groups {
		if g.replaced && g.state == Stable {
			candidates = append(candidates, g.describe())
		}
	}
	c.mu.Unlock()
	for _, d := range candidates {
		topic, found := d.incompleteTopic(count)
		if !found {
			continue
		}
		_ = c.withGroup(d.Name, false, func(g *group) error { // the next coordinator checks again
			if g != nil && g.generation == d.Generation && g.state == Stable {
				c.opt.Logger.Info("rebalancing a Kafka consumer group, because a partition has no consumer after the "+
					"restart of a static member", "group", g.name, "topic", topic)
				g.prepareRebalance()
			}
			return nil
		})
	}
}

// withMember calls f with a member of the current generation, and renews the member's session.
func (c *Coordinator) withMember(ctx context.Context, id Identity, f func(g *group, m *member) error) error {
	return c.confirm(ctx, c.withGroup(id.Group, false, func(g *group) error {
		m, err := g.authenticate(id)
		if err != nil {
			return err
		}
		return f(g, m)
	}))
}

// authenticate returns the member of the current generation that id names, and renews its session. g may
// be nil.
func (g *group) authenticate(id Identity) (*member, error) {
	if g == nil {
		return nil, ErrUnknownMember
	}
	m, err := g.findMember(id.MemberID, id.InstanceID)
	if err != nil {
		return nil, err
	}
	if id.Generation != g.generation {
		return nil, ErrGeneration
	}
	m.lastSeen = time.Now()
	return m, nil
}

// Sync returns a member's assignment, and waits for the leader to provide it.
func (c *Coordinator) Sync(ctx context.Context, r SyncRequest) (SyncResult, error) {
	replies := make(chan syncReply, 1)
	if err := c.withMember(ctx, r.Identity, func(g *group, m *member) error {
		if cmp.Or(r.ProtocolType, g.protocolType) != g.protocolType || cmp.Or(r.Protocol, g.protocol) != g.protocol {
			return ErrProtocol
		}
		if g.state == PreparingRebalance {
			return ErrRebalancing
		}
		if g.state == CompletingRebalance && m == g.leader {
			if err := g.assign(r.Assignments); err != nil {
				return err
			}
		}
		m.replySync(syncReply{err: ErrRebalancing}) // the client has given up on its earlier request
		if m.syncing, m.synced = replies, true; g.state == Stable {
			m.replySync(g.currentAssignment(m))
		}
		return nil
	}); err != nil {
		return SyncResult{}, err
	}
	reply, err := await(ctx, c, replies)
	if err = cmp.Or(err, reply.err); err == nil {
		err = reply.stored.Wait(ctx)
	}
	if err != nil {
		return SyncResult{}, c.confirm(ctx, err)
	}
	return reply.SyncResult, nil
}

func (g *group) currentAssignment(m *member) syncReply {
	return syncReply{SyncResult: SyncResult{g.protocolType, g.protocol, m.assignment}, stored: g.stored}
}

// assign distributes the leader's assignments, which completes the rebalance.
func (g *group) assign(assignments map[string][]byte) error {
	size := 0
	for id := range g.members {
		size += len(assignments[id])
	}
	if g.c.memberBytes+size > MaxMemberBytes {
		return g.c.limitReached(g.name, "memory of members")
	}
	if err := g.c.admit(quota.KafkaMembers, g, g.name, storedCopies*size); err != nil {
		return err
	}
	g.state = Stable
	for id, m := range g.members {
		g.setAssignment(m, assignments[id])
	}
	g.saveMembers(g.sortedMembers()...)
	for _, m := range g.members {
		m.replySync(g.currentAssignment(m))
	}
	g.c.opt.Logger.Info("Kafka consumer group has rebalanced", "group", g.name, "generation", g.generation,
		"members", len(g.members))
	return nil
}

// Heartbeat renews a member's session. ErrRebalancing tells the member to join again.
func (c *Coordinator) Heartbeat(ctx context.Context, id Identity) error {
	return c.withMember(ctx, id, func(g *group, _ *member) error {
		if g.state == PreparingRebalance {
			return ErrRebalancing
		}
		return nil
	})
}

// Leave removes a member, whatever its generation. An administrator may name a static member by its
// instance ID alone. The caller must wait for a Barrier before it responds.
func (c *Coordinator) Leave(id Identity) error {
	return c.withGroup(id.Group, false, func(g *group) error {
		if g == nil {
			return ErrUnknownMember
		}
		if _, isPending := g.pending[id.MemberID]; isPending {
			g.removePending(id.MemberID)
			return nil
		}
		if static := g.instances[id.InstanceID]; static != nil && id.MemberID == "" {
			id.MemberID = static.ID
		}
		m, err := g.findMember(id.MemberID, id.InstanceID)
		if err == nil {
			g.removeMember(m)
		}
		return err
	})
}
