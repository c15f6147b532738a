package queue

import "github.com/leveretmq/leveret/queue/due"

// With x-group-by, the messages with the same key form a group, and the groups decide which message
// is delivered next. The readyOrder then has no lists, and serves only to find the oldest ready
// message for drop-head.
//
// In ordered mode, a group delivers one message at a time, in sequence number order. In fair mode,
// the group with the fewest messages in flight goes first. Messages without a key form one group
// that has neither an order nor limits. It also takes the backlog: all messages up to the last one
// that was published under different group settings.
//
// The state machine reports every change of a message's status to regroup. All operations take
// O(log groups) time, and none scans blocked messages.

// groupConfig holds the group settings.
type groupConfig struct {
	Fingerprint uint32 // identifies the selector and the mode; 0 if the queue has no groups
	Ordered     bool
	MaxInFlight int32 // 0 means no limit
	MaxLength   int32 // 0 means no limit
	Rate        bucketConfig
	// Seed is a secret that prevents publishers from choosing keys that collide in the groupTable. It
	// has no effect on the state machine's results.
	Seed uint64
}

// MaxGroups is the number of groups that a queue can have. A message that would exceed it is refused.
const MaxGroups = 1 << 24

// memberState is the status of a message as its group sees it.
type memberState uint32

const (
	memberNew       memberState = iota // counted only in group.members
	memberReady                        // in the group's lane
	memberInFlight                     // unacked
	memberRetrying                     // waiting for a delayed retry
	memberScheduled                    // waiting for its due time
	memberHidden                       // reserved or unreadable; it still blocks an ordered group
	memberGone                         // removed, dead-lettered or finished; never stored

	memberBits = 3
	memberMask = 1<<memberBits - 1
)

// isActive reports whether the message is ready, or has been delivered and is not finished.
func (m memberState) isActive() bool { return m >= memberReady && m <= memberRetrying }

// group is the state of one key.
type group struct {
	hash  uint64 // 0 for the unkeyed group and for a free slot
	first uint64 // rank of the first ready message, or 0; see lane
	// current is the message that an ordered group has delivered and that must finish before the
	// next one starts, or 0. In fair mode it is the value of groupSet.served at the last delivery.
	current                             uint64
	bucket                              bucket
	members, ready, scheduled, inFlight int32
	place                               int32  // index in groupSet.eligible, or one of the constants below
	blockedSince                        uint32 // in seconds of state machine time, plus 1; 0 if not blocked
}

const (
	placeNone      = -1
	placeThrottled = -2 // groupSet.wakes has an entry for its next token
)

// groupSet holds the groups of a queue.
type groupSet struct {
	groupConfig
	groupTable
	s        *state
	messages column          // group number and memberState by sequence number
	eligible []eligibleGroup // min-heap of the groups that can deliver; see state_groups_order.go
	// wakes holds the times at which throttled groups get a token, and at which the buckets of
	// empty groups are full. Entry.Seq is a group number. Outdated entries are harmless.
	wakes     due.Heap
	newBucket bucket // the bucket of a new group; it may not be full for a while after recovery
	served    uint64 // counts deliveries and new groups
	building  bool   // regroup only removes messages, because buildGroups will follow

	// started holds, by group number, the delivered messages that follow group.current. An ordered group has some
	// only if they were delivered under other settings or as backlog. Entries of finished messages are harmless.
	started map[uint32]due.Heap

	// masked lists the backlog from its first message that has a key under the present settings; see shrinkBacklog.
	masked      []uint64
	backlogEnd  uint64 // sequence number of the last message of the backlog
	backlog     int    // active messages of the backlog; in ordered mode, they block all keyed groups
	blocked     int    // groups that have ready messages but cannot deliver
	throttled   int    // those of them that wait for their rate limit
	deliverable int    // sum of allowance over all groups
}

func newGroupSet(s *state, c groupConfig) *groupSet {
	return &groupSet{groupConfig: c, groupTable: newGroupTable(c.Seed), s: s, started: map[uint32]due.Heap{}}
}

// member returns the group number and state of a message. The number is 0 if it is in no group.
func (g *groupSet) member(seq uint64) (uint32, memberState) {
	v := g.messages.get(seq)
	return v >> memberBits, memberState(v & memberMask)
}

// isOrdered reports whether gr delivers one message at a time.
func (g *groupSet) isOrdered(gr *group) bool { return g.Ordered && gr.hash != 0 }

// isFull reports whether a new message with the given key must be refused.
func (g *groupSet) isFull(hash uint64) bool {
	if hash == 0 || g.MaxLength == 0 && g.keyed < MaxGroups {
		return false
	}
	n := g.find(hash)
	if n == 0 {
		return g.keyed >= MaxGroups
	}
	return g.MaxLength > 0 && g.at(n).members-g.at(n).inFlight >= g.MaxLength
}

// join adds a message to the group of its key as memberNew.
func (g *groupSet) join(seq, hash uint64) {
	n := uint32(unkeyed)
	if hash != 0 {
		if n = g.find(hash); n == 0 {
			n = g.insert(hash)
			g.at(n).bucket = g.newBucket
		}
	}
	gr := g.at(n)
	if gr.members++; gr.members == 1 && !g.Ordered { // it counts as just served
		g.served++
		gr.current = g.served
	}
	g.messages.set(seq, n<<memberBits)
}

// release frees an empty group. The table is rebuilt when its last group is freed, because it never
// shrinks.
func (g *groupSet) release(n uint32) {
	g.noteBucket(g.at(n))
	if g.remove(n); g.keyed == 0 && g.messages.n == 0 && g.unused > maxIdleRingSize {
		g.groupTable, g.eligible, g.wakes = newGroupTable(g.Seed), nil, nil
	}
}

// regroup tells the groups, if the queue has any, that a message has a new state.
func (s *state) regroup(seq uint64, to memberState) {
	if s.work != nil && s.work.groups != nil {
		s.work.groups.update(seq, to)
	}
}

// update implements regroup.
func (g *groupSet) update(seq uint64, to memberState) {
	if g.move(seq, to); to == memberGone && seq == g.backlogEnd {
		g.shrinkBacklog()
	}
}

// shrinkBacklog returns to their groups the messages that no message with an unknown key follows any more. Recovery
// would not count them as backlog either.
func (g *groupSet) shrinkBacklog() {
	for i := len(g.masked) - 1; i >= 0; i-- {
		seq := g.masked[i]
		n, state := g.member(seq)
		if n == 0 {
			continue
		}
		hash, ok := g.s.work.dormantGroups.take(seq, g.Fingerprint)
		if !ok {
			g.masked, g.backlogEnd = g.masked[:i+1], seq
			return
		}
		g.move(seq, memberGone)
		g.backlogEnd = seq - 1
		g.join(seq, hash)
		g.resume(seq, state)
	}
	g.masked = nil
}

// resume gives a message that has joined its group the state that it already has in the queue.
func (g *groupSet) resume(seq uint64, state memberState) {
	// A delivery is logged, so the current message is the oldest one that has a redelivery state.
	if n, _ := g.member(seq); n != 0 && state != memberGone && g.isOrdered(g.at(n)) {
		wasDelivered := state == memberInFlight || g.s.index.entry(seq).meta&(metaRequeued|metaSentLogged) != 0
		if gr := g.at(n); wasDelivered && gr.current == 0 {
			gr.current = seq
		} else if wasDelivered {
			others := g.started[n]
			others.Push(due.Entry{Seq: max(seq, gr.current)})
			g.started[n], gr.current = others, min(seq, gr.current)
		}
	}
	g.move(seq, state)
}

// nextStarted takes the oldest unfinished message of group n from started, or returns 0.
func (g *groupSet) nextStarted(n uint32) uint64 {
	others, ok := g.started[n]
	for len(others) > 0 {
		seq := others.Pop().Seq
		if in, _ := g.member(seq); in == n {
			g.started[n] = others
			return seq
		}
	}
	if ok {
		delete(g.started, n)
	}
	return 0
}

// suspendKey makes the key of a message dormant, if the message is in a group.
func (g *groupSet) suspendKey(seq uint64) {
	if n, _ := g.member(seq); n != 0 {
		g.s.work.dormantGroups.add(seq, g.Fingerprint, g.at(n).hash)
	}
}

// hasKey reports whether a message that buildGroups has not placed yet was published under the present settings.
func (g *groupSet) hasKey(seq uint64) bool {
	return g.messages.get(seq) != 0 || g.s.work.dormantGroups.fingerprints.get(seq) == g.Fingerprint
}

// move changes the state of a message.
func (g *groupSet) move(seq uint64, to memberState) {
	n, from := g.member(seq)
	if n == 0 || g.building && to != memberGone {
		return
	}
	gr := g.at(n)
	g.deliverable -= g.allowance(gr)
	g.count(gr, seq, from, -1)
	g.count(gr, seq, to, 1)
	if to == memberGone {
		g.messages.remove(seq)
		gr.members--
	} else {
		g.messages.set(seq, n<<memberBits|uint32(to))
	}
	switch was, is := g.isInLane(gr, from), g.isInLane(gr, to); {
	case is && !was:
		g.addToLane(n, g.laneRank(gr, seq))
	case was && !is:
		g.dropStale(n, gr)
	}
	switch {
	case to == memberInFlight && from == memberReady:
		g.noteDelivery(gr, seq)
	case to == memberGone && g.isOrdered(gr) && gr.current == seq:
		gr.current = g.nextStarted(n)
	}
	g.place(n, gr)
}

// count adds delta to the counters of a message in the given state.
func (g *groupSet) count(gr *group, seq uint64, state memberState, delta int32) {
	switch state {
	case memberReady:
		gr.ready += delta
	case memberInFlight:
		gr.inFlight += delta
	case memberRetrying:
		if g.isOrdered(gr) { // it blocks the group like a message in flight
			gr.inFlight += delta
		}
	case memberScheduled:
		gr.scheduled += delta
	}
	if seq <= g.backlogEnd && state.isActive() {
		g.backlog += int(delta)
	}
}

// noteDelivery records that gr delivered seq.
func (g *groupSet) noteDelivery(gr *group, seq uint64) {
	if gr.hash != 0 {
		gr.bucket.take(&g.Rate, g.s.now)
		g.noteBucket(gr)
	}
	if g.served++; g.Ordered {
		gr.current = seq
	} else {
		gr.current = g.served
	}
}

// wake re-examines the groups whose timers are due.
func (g *groupSet) wake(now int64) {
	for len(g.wakes) > 0 && g.wakes[0].At <= now {
		e := g.wakes.Pop()
		// An empty group whose bucket is full only later has another entry for that time.
		if gr := g.at(uint32(e.Seq)); gr.hash != 0 && (gr.members > 0 || int64(gr.bucket) <= e.At) {
			g.refresh(uint32(e.Seq))
		}
	}
}

// refresh re-examines a group that has not changed, because time has passed.
func (g *groupSet) refresh(n uint32) {
	gr := g.at(n)
	g.deliverable -= g.allowance(gr)
	g.unplace(gr)
	g.place(n, gr)
}

// configureGroups applies the group settings.
func (s *state) configureGroups() {
	w := s.work
	switch g := w.groups; {
	case g == nil && w.Groups.Fingerprint == 0:
	case g != nil && g.Fingerprint == w.Groups.Fingerprint:
		g.setLimits(w.Groups)
	case w.Groups.Fingerprint == 0:
		s.dropGroups()
		s.rebuildOrder()
	default:
		s.dropGroups()
		w.groups = newGroupSet(s, w.Groups)
		s.rebuildOrder()
		s.buildGroups()
	}
}

// dropGroups removes the groups, if there are any, and keeps the keys of their messages.
func (s *state) dropGroups() {
	if g := s.work.groups; g != nil {
		for seq, e := s.index.nextLive(g.backlogEnd + 1); e != nil; seq, e = s.index.nextLive(seq + 1) {
			g.suspendKey(seq)
		}
	}
	s.work.groups = nil
}

// setLimits changes the limits of the existing groups.
func (g *groupSet) setLimits(c groupConfig) {
	old := g.groupConfig
	if old == c {
		return
	}
	g.groupConfig, g.wakes, g.deliverable = c, nil, 0
	g.newBucket = g.newBucket.convert(&old.Rate, &c.Rate, g.s.now)
	for n := uint32(unkeyed); n < g.unused; n++ {
		if gr := g.at(n); gr.hash != 0 || n == unkeyed {
			gr.bucket = gr.bucket.convert(&old.Rate, &c.Rate, g.s.now)
			g.unplace(gr)
			g.place(n, gr)
		}
	}
}

// rebuildOrder rebuilds the readyOrder after groups were turned on or off. Requeued messages of a
// quorum queue return to the places of their sequence numbers.
func (s *state) rebuildOrder() {
	s.requeued, s.lists, s.stale = nil, nil, 0
	s.readyOrder.init(&s.config)
	for seq, st := range s.redeliveries { // map order does not affect the result
		if st.placement >= placeFront {
			st.placement = placeBySeq
			s.redeliveries[seq] = st
		}
	}
	for seq, e := s.index.nextLive(1); e != nil && s.lists != nil; seq, e = s.index.nextLive(seq + 1) {
		s.lists.add(seq, e.meta)
	}
}

// memberStateOf derives the memberState of a message from its entry.
func (s *state) memberStateOf(seq uint64, e *entry) memberState {
	switch {
	case e.meta&statusMask == statusReady:
		return memberReady
	case e.meta&statusMask == statusUnacked:
		return memberInFlight
	case e.meta&metaDelayed == 0:
		return memberGone
	case s.reserved[seq] != 0 && s.reserved[seq] != reservedWhileDelayed:
		return memberHidden
	case s.isScheduled(seq):
		return memberScheduled
	}
	return memberRetrying
}

// buildGroups fills a new or restored groupSet, whose messages are all memberNew or in no group.
func (s *state) buildGroups() {
	g := s.work.groups
	g.building, g.backlogEnd = false, 0
	for seq, e := s.index.nextLive(1); e != nil; seq, e = s.index.nextLive(seq + 1) {
		if !g.hasKey(seq) && s.memberStateOf(seq, e) != memberGone {
			g.backlogEnd = seq
		}
	}
	for seq, e := s.index.nextLive(1); e != nil; seq, e = s.index.nextLive(seq + 1) {
		state := s.memberStateOf(seq, e)
		if seq <= g.backlogEnd && state != memberGone {
			if g.suspendKey(seq); g.hasKey(seq) || len(g.masked) > 0 {
				g.masked = append(g.masked, seq)
			}
			g.move(seq, memberGone)
			g.join(seq, 0)
		} else if hash, ok := s.work.dormantGroups.take(seq, g.Fingerprint); ok {
			g.join(seq, hash)
		}
		g.resume(seq, state)
	}
}
