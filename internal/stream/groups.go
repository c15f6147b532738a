package stream

import "slices"

// Groups holds the single active consumer groups of one leadership. The groups exist only in its
// memory; after a failover the consumers join again. The zero value is ready for use, and the caller
// provides the locking.
//
// Invariant: a group has at most one member that was told to consume and has not stopped.
type Groups struct {
	byName   map[string]*group
	byMember map[Member]*group
}

// Member identifies a consumer by its session and its ID in that session. Session must be
// comparable.
type Member struct {
	Session interface {
		SetActive(member uint64, active bool)
	}
	ID uint64
}

type group struct {
	name      string
	partition int      // see Leader.Join
	members   []Member // in the order in which they joined
	active    Member   // the zero value if there is none
	stopping  bool     // active was told to stop
}

// Join adds m to a group, unless m is already in one.
func (gs *Groups) Join(m Member, name string, partition int) {
	if gs.byMember[m] != nil {
		return
	}
	if gs.byName == nil {
		gs.byName, gs.byMember = map[string]*group{}, map[Member]*group{}
	}
	g := gs.byName[name]
	if g == nil {
		g = &group{name: name, partition: partition}
		gs.byName[name] = g
	}
	if g.partition < 0 { // a rolling update can add the index without ever emptying the group
		g.partition = partition
	}
	g.members, gs.byMember[m] = append(g.members, m), g
	g.rebalance()
}

// Deactivated records that m has stopped consuming as it was told to.
func (gs *Groups) Deactivated(m Member) {
	if g := gs.byMember[m]; g != nil && g.active == m && g.stopping {
		g.active, g.stopping = Member{}, false
		g.rebalance()
	}
}

// Leave removes members from their groups. It activates successors only afterwards, so none of
// members becomes active on the way.
func (gs *Groups) Leave(members ...Member) {
	var changed []*group
	for _, m := range members {
		g := gs.byMember[m]
		if g == nil {
			continue
		}
		delete(gs.byMember, m)
		if g.members = slices.DeleteFunc(g.members, func(o Member) bool { return o == m }); len(g.members) == 0 {
			delete(gs.byName, g.name)
		}
		if g.active == m {
			g.active, g.stopping = Member{}, false
		}
		changed = append(changed, g)
	}
	for _, g := range changed {
		g.rebalance()
	}
}

// rebalance takes the next step towards activating the right member. As in RabbitMQ, that is the
// first one, or in a super stream the one at the partition's index, which spreads the partitions
// over the members.
func (g *group) rebalance() {
	if len(g.members) == 0 {
		return
	}
	switch want := g.members[max(g.partition, 0)%len(g.members)]; {
	case g.active == Member{}:
		g.active = want
		want.Session.SetActive(want.ID, true)
	case g.active != want && !g.stopping:
		g.stopping = true
		g.active.Session.SetActive(g.active.ID, false)
	}
}
