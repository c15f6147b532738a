package group

import (
	"encoding/binary"
	"slices"
	"time"

	"github.com/leveretmq/leveret/internal/codec"
	"github.com/leveretmq/leveret/internal/stream"
)

// A member is stored from its first generation on. A group can be too large for one write, so the values are ordered
// such that a new coordinator can continue after any one of them:
//
//   - A member is never overwritten. Its new copy gets a higher serial number, and then the old copy is deleted. The
//     newest copy that has all its parts applies.
//   - The group's record announces a rebalance before a member is removed or changes its topics. It announces a
//     generation after the new members, and the state Stable after the assignments.
//   - Members apply only if the group's record has a state. A release that stores no members writes none with its first
//     generation, and Open deletes the stale members before it writes anything else.

const (
	partBytes = 4096 // see maxValuesPerWrite
	// maxStoredMemberBytes limits the sum of storedCost to what offsets and groups leave of the stream's limits.
	maxStoredMemberBytes = 112 << 20
	partOverhead         = 256
)

// storedCopy locates a copy of a member. It is zero for a member that is not stored.
type storedCopy struct {
	serial uint64
	size   int
}

func (s storedCopy) parts() int { return (s.size + partBytes - 1) / partBytes }

func (m *member) isStored() bool { return m.stored != storedCopy{} }

func (g *group) storedCost(s storedCopy) int { return s.size + s.parts()*(partOverhead+len(g.name)) }

const memberKeyPrefix = 1 + 8 + 4

func (g *group) memberKey(s storedCopy, part int) string {
	be := binary.BigEndian
	return string(be.AppendUint32(be.AppendUint64([]byte{kindMember}, s.serial), uint32(part))) + g.name
}

// encode starts with the length of the rest, which reveals missing parts.
func (m *member) encode() []byte {
	b := binary.AppendVarint(nil, int64(m.order))
	for _, s := range [...]string{m.ID, m.InstanceID, m.ClientID, m.Host} {
		b = appendString(b, s)
	}
	b = binary.AppendVarint(b, m.sessionTimeout.Milliseconds())
	b = binary.AppendVarint(b, m.rebalanceTimeout.Milliseconds())
	b = binary.AppendVarint(appendString(b, m.assignment), int64(len(m.protocols)))
	for _, p := range m.protocols {
		b = appendString(appendString(b, p.Name), p.Metadata)
	}
	return appendString(nil, b)
}

// decodeMember returns nil if data is incomplete.
func decodeMember(data []byte) *member {
	r := recordReader{codec.NewReader(data)}
	if size := r.Varint(); size != int64(len(r.Rest())) {
		return nil
	}
	m := &member{order: uint64(r.Varint()), MemberInfo: MemberInfo{r.string(), r.string(), r.string(), r.string()},
		sessionTimeout:   time.Duration(r.Varint()) * time.Millisecond,
		rebalanceTimeout: time.Duration(r.Varint()) * time.Millisecond, assignment: []byte(r.string())}
	for range min(r.Varint(), MaxProtocols) {
		m.protocols = append(m.protocols, Protocol{r.string(), []byte(r.string())})
	}
	if r.Failed() {
		return nil
	}
	return m
}

// save writes a change of the membership.
func (g *group) save(values ...stream.Value) {
	if len(values) > 0 {
		g.stored = g.c.save(values...)
	}
}

// record returns the value that stores the group's record.
func (g *group) record() stream.Value {
	r := groupRecord{generation: g.generation, members: len(g.members), idleSince: g.idleSince,
		protocolType: g.protocolType, protocol: g.protocol, replaced: g.replaced}
	if g.storesMembers {
		r.state = g.state
	}
	if g.leader != nil {
		r.leader = g.leader.order
	}
	return r.value(g.name)
}

// saveMembers writes new copies of members, and then the group's record.
func (g *group) saveMembers(members ...*member) {
	var values []stream.Value
	for _, m := range members {
		if !g.storesMembers {
			break
		}
		g.c.lastSerial++
		data := m.encode()
		next := storedCopy{g.c.lastSerial, len(data)}
		if g.c.storedMemberBytes+g.storedCost(next) > maxStoredMemberBytes {
			values = append(values, g.stopStoringMembers()...)
			break
		}
		for i, part := range slices.Collect(slices.Chunk(data, partBytes)) {
			values = append(values, stream.Value{Key: g.memberKey(next, i), Data: part})
		}
		values = append(values, g.deleteCopy(m)...)
		g.c.storedMemberBytes += g.storedCost(next)
		m.stored = next
	}
	g.save(append(values, g.record())...)
}

// stopStoringMembers lets a group for which the stream has no room continue in memory until its next generation.
func (g *group) stopStoringMembers() []stream.Value {
	g.c.opt.Logger.Warn("the members of a Kafka consumer group will have to rejoin after a failover, because their "+
		"virtual host has no room to store them; move groups to another virtual host", "group", g.name)
	g.storesMembers = false
	values := []stream.Value{g.record()}
	for _, m := range g.members {
		values = append(values, g.deleteCopy(m)...)
	}
	return values
}

// deleteCopy returns the values that delete a member from the store. The first part has the length, so it goes last.
func (g *group) deleteCopy(m *member) (values []stream.Value) {
	for i := m.stored.parts() - 1; i >= 0; i-- {
		values = append(values, stream.Value{Key: g.memberKey(m.stored, i)})
	}
	g.c.storedMemberBytes -= g.storedCost(m.stored)
	m.stored = storedCopy{}
	return values
}

// loadedMembership collects the records of groups and the parts of members, which arrive sorted by key.
type loadedMembership struct {
	records map[string]groupRecord
	parts   []stream.Value
}

// members returns the newest complete copy of each member, by group and order.
func (l *loadedMembership) members() map[string]map[uint64]*member {
	all := map[string]map[uint64]*member{}
	for rest := l.parts; len(rest) > 0; {
		var data []byte
		serial, name := serialOf(rest[0]), rest[0].Key[memberKeyPrefix:]
		for ; len(rest) > 0 && serialOf(rest[0]) == serial; rest = rest[1:] {
			data = append(data, rest[0].Data...)
		}
		if m := decodeMember(data); m != nil {
			if all[name] == nil {
				all[name] = map[uint64]*member{}
			}
			all[name][m.order], m.stored = m, storedCopy{serial, len(data)}
		}
	}
	return all
}

func serialOf(part stream.Value) uint64 { return binary.BigEndian.Uint64([]byte(part.Key[1:9])) }

// restore restores the groups, and deletes the copies that they do not use. mu must be held.
func (c *Coordinator) restore(l *loadedMembership) {
	members, used := l.members(), map[uint64]bool{}
	for name, record := range l.records {
		g := c.groupNamed(name)
		g.restore(record, members[name])
		for _, m := range g.members {
			used[m.stored.serial] = true
		}
	}
	var stale []stream.Value
	for _, part := range slices.Backward(l.parts) {
		if c.lastSerial = max(c.lastSerial, serialOf(part)); !used[serialOf(part)] {
			stale = append(stale, stream.Value{Key: part.Key})
		}
	}
	c.save(stale...)
}

// restore continues where the previous coordinator has stopped, with all timeouts started afresh.
func (g *group) restore(r groupRecord, members map[uint64]*member) {
	g.recorded, g.generation, g.protocolType = true, r.generation, r.protocolType
	if g.noteActivity(r.idleSince); r.members <= 0 {
		return
	}
	now := time.Now()
	g.phaseStart = now
	isComplete := len(members) == r.members && members[r.leader] != nil
	hasMembers := r.state == PreparingRebalance || (r.state == CompletingRebalance || r.state == Stable) && isComplete
	if !hasMembers {
		g.state, g.awaited, g.notBefore = PreparingRebalance, r.members, now.Add(rejoinTimeout)
		return
	}
	g.state, g.protocol, g.leader, g.replaced = r.state, r.protocol, members[r.leader], r.replaced
	g.storesMembers, g.stored = true, g.c.noWrite()
	for _, m := range members {
		if m.lastSeen, m.synced = now, true; g.state == CompletingRebalance {
			m.assignment, m.synced = nil, m.InstanceID != "" && m != g.leader // a static member may be absent
		}
		if g.members[m.ID] = m; m.InstanceID != "" {
			g.instances[m.InstanceID] = m
		}
		g.joins = max(g.joins, m.order)
		g.c.memberBytes += m.cost()
		g.c.storedMemberBytes += g.storedCost(m.stored)
	}
}
