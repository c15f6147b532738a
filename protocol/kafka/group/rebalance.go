package group

import (
	"bytes"
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/leveretmq/leveret/internal/stream"
)

// State is the state of a group, with Kafka's name.
type State string

// A rebalance takes a group through PreparingRebalance and CompletingRebalance to Stable.
const (
	Empty               State = "Empty"
	PreparingRebalance  State = "PreparingRebalance"  // waiting for the members to join
	CompletingRebalance State = "CompletingRebalance" // waiting for the leader's assignments
	Stable              State = "Stable"
	Dead                State = "Dead" // the group does not exist
)

const (
	// rejoinTimeout is how long a new coordinator waits for members that were not stored. They notice the
	// failover with their next heartbeat, which clients send every 3 seconds by default. An earlier
	// rebalance would give their partitions to others while they still consume them.
	rejoinTimeout = 10 * time.Second
	// unusedRetention is how long an empty group without offsets stays visible. It is the interval at
	// which Kafka removes such groups.
	unusedRetention = 10 * time.Minute
)

// group is a consumer group. Coordinator.mu guards it.
type group struct {
	c    *Coordinator
	name string

	state        State
	generation   int32
	protocolType string
	protocol     string
	leader       *member // nil until the next generation if the leader has left
	members      map[string]*member
	instances    map[string]*member   // the static members, by instance ID
	pending      map[string]time.Time // IDs that were handed out and not used yet, with their expiry
	joins        uint64               // the number of members that were ever added
	// replaced is set once a static member has restarted in this generation; see rebalanceUnassigned.
	replaced bool

	// phaseStart is when the current wait for the members' joins or syncs began.
	phaseStart time.Time
	// A rebalance does not complete before notBefore, unless awaited is positive and the group has
	// that many members.
	notBefore time.Time
	awaited   int

	offsets   map[uint64]Offset // by stream ID
	unstable  map[uint64]Staged // by stream ID
	idleSince time.Time         // the later of when the group became empty and its last commit
	recorded  bool              // the group has a groupRecord
	stored    Write             // the last change of the membership; valid while a generation has members
	// storesMembers is set if the store has every member that has been part of a generation.
	storesMembers bool

	timer *time.Timer
	due   time.Time // when timer fires, or zero
}

// member is a member of a group.
type member struct {
	MemberInfo
	order                            uint64 // the value of group.joins when it was added
	protocols                        []Protocol
	sessionTimeout, rebalanceTimeout time.Duration
	lastSeen                         time.Time
	assignment                       []byte
	synced                           bool // it has asked for its assignment in this generation
	stored                           storedCopy
	// joining and syncing receive the response to a waiting request, and have room for it. The session
	// of a member does not expire while it waits.
	joining chan joinReply
	syncing chan syncReply
}

type joinReply struct {
	JoinResult
	stored Write
	err    error
}

type syncReply struct {
	SyncResult
	stored Write
	err    error
}

func (m *member) replyJoin(r joinReply) {
	if m.joining != nil {
		m.joining <- r
		m.joining, m.lastSeen = nil, time.Now()
	}
}

func (m *member) replySync(r syncReply) {
	if m.syncing != nil {
		m.syncing <- r
		m.syncing, m.lastSeen = nil, time.Now()
	}
}

// fail responds to the member's waiting requests with an error.
func (m *member) fail(err error) {
	m.replyJoin(joinReply{err: err})
	m.replySync(syncReply{err: err})
}

// metadata returns what the member has sent for a protocol, or false if it does not support it.
func (m *member) metadata(protocol string) ([]byte, bool) {
	for _, p := range m.protocols {
		if p.Name == protocol {
			return p.Metadata, true
		}
	}
	return nil, false
}

// protocolBytes returns the share of a member's protocols in MaxMemberBytes.
func protocolBytes(all []Protocol) (n int) {
	for _, p := range all {
		n += protocolOverhead + len(p.Name) + len(p.Metadata)
	}
	return n
}

// cost returns the share of a member in MaxMemberBytes.
func (m *member) cost() int { return memberOverhead + protocolBytes(m.protocols) + len(m.assignment) }

func (g *group) setAssignment(m *member, assignment []byte) {
	g.c.memberBytes += len(assignment) - len(m.assignment)
	m.assignment = bytes.Clone(assignment)
}

func (g *group) noteActivity(t time.Time) {
	if t = notAhead(t); t.After(g.idleSince) || notAhead(g.idleSince) != g.idleSince {
		g.idleSince = t
	}
}

// notAhead replaces a time from a clock that was ahead by the present. Expiry would otherwise wait for that time.
func notAhead(t time.Time) time.Time {
	if now := time.Now(); t.Sub(now).Milliseconds() > stream.MaxClockSkew {
		return now
	}
	return t
}

// sortedMembers returns the members in the order in which they were added.
func (g *group) sortedMembers() []*member {
	return slices.SortedFunc(maps.Values(g.members), func(x, y *member) int { return cmp.Compare(x.order, y.order) })
}

// removeMember removes a member, and starts a rebalance.
func (g *group) removeMember(m *member) {
	m.fail(ErrUnknownMember)
	g.prepareRebalance()
	g.save(g.deleteCopy(m)...)
	g.c.memberBytes -= m.cost()
	delete(g.members, m.ID)
	delete(g.instances, m.InstanceID)
	if g.leader == m {
		g.leader = nil
	}
}

func (g *group) removePending(id string) {
	delete(g.pending, id)
	g.c.memberBytes -= memberOverhead
}

// prepareRebalance makes all members join again. They learn of it from their next heartbeat. Until then
// they keep their assignments and may commit, which cooperative rebalancing relies on.
func (g *group) prepareRebalance() {
	if g.state == PreparingRebalance {
		return
	}
	for _, m := range g.members {
		m.replySync(syncReply{err: ErrRebalancing})
	}
	g.state, g.phaseStart = PreparingRebalance, time.Now()
	if g.storesMembers {
		g.save(g.record())
	}
}

// phaseEnd returns when the members that have not joined or synced yet are removed.
func (g *group) phaseEnd() time.Time {
	var longest time.Duration
	for _, m := range g.members {
		longest = max(longest, m.rebalanceTimeout)
	}
	return g.phaseStart.Add(longest)
}

// advance does whatever is due, and sets the timer for what is due next. It follows every change.
func (g *group) advance() {
	now := time.Now()
	for id, expiry := range g.pending {
		if !now.Before(expiry) {
			g.removePending(id)
		}
	}
	lateSync := g.state != PreparingRebalance && !now.Before(g.phaseEnd())
	for _, m := range g.members {
		if expiry, ok := m.expiry(); ok && !now.Before(expiry) {
			g.evict(m, "it sent no heartbeat within its session timeout")
		} else if lateSync && !m.synced {
			g.evict(m, "it did not ask for its assignment within the rebalance timeout")
		}
	}
	if g.state == PreparingRebalance && g.endJoinPhase(now) {
		g.nextGeneration(now)
	}
	if len(g.offsets) == 0 && g.isOverdue(now) {
		g.c.remove(g)
		return
	}
	g.c.report()
	g.setTimer(now)
}

func (g *group) evict(m *member, reason string) {
	g.c.opt.Logger.Info("removing a member from a Kafka consumer group", "group", g.name, "member", m.ID,
		"host", m.Host, "reason", reason)
	g.removeMember(m)
}

// expiry returns when the member's session expires, or false while it waits for a response.
func (m *member) expiry() (time.Time, bool) {
	return m.lastSeen.Add(m.sessionTimeout), m.joining == nil && m.syncing == nil
}

// expiry returns from when an empty group may be deleted.
func (g *group) expiry() time.Time {
	if len(g.offsets) == 0 {
		return g.idleSince.Add(unusedRetention)
	}
	return g.idleSince.Add(Retention)
}

// endJoinPhase reports whether the next generation can start. At the rebalance timeout it removes the
// dynamic members that have not joined. As in Kafka, static members stay until their sessions expire.
func (g *group) endJoinPhase(now time.Time) bool {
	if now.Before(g.notBefore) && (g.awaited == 0 || len(g.members) < g.awaited) {
		return false
	}
	timedOut, joined := !now.Before(g.phaseEnd()), 0
	for _, m := range g.members {
		if m.joining != nil {
			joined++
		} else if timedOut && m.InstanceID == "" {
			g.evict(m, "it did not join again within the rebalance timeout")
		}
	}
	return joined == len(g.members) || timedOut && joined > 0
}

// nextGeneration ends the join phase, and responds to the members once the generation is stored.
func (g *group) nextGeneration(now time.Time) {
	g.generation = max(g.generation+1, 1) // a negative generation means none
	g.notBefore, g.awaited, g.phaseStart, g.recorded, g.replaced = time.Time{}, 0, now, true, false
	g.noteActivity(now)
	if g.storesMembers = len(g.members) > 0; !g.storesMembers {
		g.state, g.protocol = Empty, ""
		g.save(g.record())
		return
	}
	members := g.sortedMembers()
	if g.leader == nil || g.leader.joining == nil {
		g.leader = members[slices.IndexFunc(members, func(m *member) bool { return m.joining != nil })]
	}
	g.state, g.protocol = CompletingRebalance, g.selectProtocol()
	g.saveMembers(slices.DeleteFunc(slices.Clone(members), (*member).isStored)...)
	for _, m := range members {
		g.setAssignment(m, nil)
		m.synced = m.joining == nil // an absent static member is only subject to its session timeout
		m.replyJoin(g.currentGeneration(m))
	}
}

// currentGeneration returns the response to a member's join. Only the leader is told of the members.
func (g *group) currentGeneration(m *member) joinReply {
	r := JoinResult{MemberID: m.ID, Generation: g.generation, Protocol: g.protocol, Leader: g.leader.ID}
	if m == g.leader {
		r.Members = g.describeMembers()
	}
	return joinReply{JoinResult: r, stored: g.stored}
}

// commonProtocols returns the names of those protocols that every member except one supports.
func (g *group) commonProtocols(offered []Protocol, except *member) (names []string) {
next:
	for _, p := range offered {
		for _, m := range g.members {
			if _, ok := m.metadata(p.Name); !ok && m != except {
				continue next
			}
		}
		names = append(names, p.Name)
	}
	return names
}

// selectProtocol lets each member vote for its first choice among the protocols that all support. The
// leader's order breaks a tie. Join ensures that there is a candidate.
func (g *group) selectProtocol() string {
	candidates, votes := g.commonProtocols(g.leader.protocols, nil), map[string]int{}
	for _, m := range g.members {
		first := slices.IndexFunc(m.protocols, func(p Protocol) bool { return slices.Contains(candidates, p.Name) })
		votes[m.protocols[first].Name]++
	}
	return slices.MaxFunc(candidates, func(x, y string) int { return cmp.Compare(votes[x], votes[y]) })
}

// setTimer makes sure that advance runs at the group's next deadline. A timer that is too early is left
// alone, so a heartbeat does not touch it.
func (g *group) setTimer(now time.Time) {
	var next time.Time
	consider := func(t time.Time) {
		if t.After(now) && (next.IsZero() || t.Before(next)) {
			next = t
		}
	}
	for _, expiry := range g.pending {
		consider(expiry)
	}
	for _, m := range g.members {
		if expiry, ok := m.expiry(); ok {
			consider(expiry)
		}
	}
	consider(g.notBefore)
	consider(g.phaseEnd())
	if g.state == Empty {
		consider(g.expiry())
	}
	if next.IsZero() || !g.due.IsZero() && !next.Before(g.due) {
		return
	}
	if g.due = next; g.timer == nil {
		g.timer = time.AfterFunc(next.Sub(now), g.onTimer)
	} else {
		g.timer.Reset(next.Sub(now))
	}
}

// onTimer has no effect after Coordinator.Close, which therefore need not wait for it.
func (g *group) onTimer() {
	g.c.mu.Lock()
	defer g.c.mu.Unlock()
	if g.due = (time.Time{}); !g.c.hasEnded() && g.c.groups[g.name] == g {
		g.advance()
	}
}

func (g *group) stopTimer() {
	if g.timer != nil {
		g.timer.Stop()
	}
}
