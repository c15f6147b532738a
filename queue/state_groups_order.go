package queue

import (
	"time"

	"github.com/leveretmq/leveret/queue/due"
)

// This file orders the ready messages within a group, and the groups among each other.

// A rank orders messages by priority, highest first, and then by sequence number.
const (
	rankShift = 56
	rankSeq   = 1<<rankShift - 1
)

// lane refers to the ranks of a group's ready messages. Only first is always up to date: the others
// may be stale or duplicates, and are dropped when they would become first.
type lane struct {
	first *uint64   // the lowest rank; 0 if the lane is empty
	rest  *laneRest // may be nil if it would be empty
}

// laneRest holds all ranks of a lane but the first.
type laneRest struct {
	sorted deque[uint64] // ranks that arrived in ascending order, as nearly all do
	others seqHeap
}

func (l lane) add(rank uint64) {
	if *l.first == 0 {
		*l.first = rank
		return
	}
	if rank < *l.first {
		rank, *l.first = *l.first, rank
	}
	switch d := &l.rest.sorted; {
	case d.n == 0 || *d.at(d.n - 1) <= rank:
		d.push(rank)
	case rank <= *d.front():
		d.pushFront(rank)
	default:
		l.rest.others.push(rank)
	}
}

// pop removes the first rank.
func (l lane) pop() {
	switch r := l.rest; {
	case r == nil || r.sorted.n == 0 && len(r.others) == 0:
		*l.first = 0
	case r.sorted.n == 0 || len(r.others) > 0 && r.others[0] < *r.sorted.front():
		*l.first = r.others[0]
		r.others.pop()
	default:
		*l.first = *r.sorted.front()
		r.sorted.pop()
	}
}

// newest returns the sequence number of a message near the end of the lane. It may be stale.
func (l lane) newest() uint64 {
	if l.rest == nil || l.rest.sorted.n == 0 {
		return *l.first & rankSeq
	}
	return *l.rest.sorted.at(l.rest.sorted.n - 1) & rankSeq
}

// visit visits the sequence numbers in the lane, roughly in order, until f returns false.
func (l lane) visit(f func(seq uint64) bool) {
	if *l.first == 0 || !f(*l.first&rankSeq) || l.rest == nil {
		return
	}
	for i := range l.rest.sorted.n {
		if !f(*l.rest.sorted.at(i) & rankSeq) {
			return
		}
	}
	for _, rank := range l.rest.others {
		if !f(rank & rankSeq) {
			return
		}
	}
}

// invertedPriority returns a value that is lower for messages of a higher priority.
func (g *groupSet) invertedPriority(seq uint64) uint8 {
	if top := g.s.config.MaxPriority; top > 0 {
		return top - g.s.index.entry(seq).priority()
	}
	return 0
}

// laneRank returns the rank of a message in its group. Priorities never reorder an ordered group.
func (g *groupSet) laneRank(gr *group, seq uint64) uint64 {
	if g.isOrdered(gr) {
		return seq
	}
	return uint64(g.invertedPriority(seq))<<rankShift | seq
}

// isInLane reports whether messages in the given state belong in the lane of gr.
func (g *groupSet) isInLane(gr *group, state memberState) bool {
	return state == memberReady || state == memberHidden && g.isOrdered(gr)
}

// dropStale restores the lane's invariant after a message has left it.
func (g *groupSet) dropStale(n uint32, gr *group) {
	isLive := func(rank uint64) bool {
		number, state := g.member(rank & rankSeq)
		return number == n && g.isInLane(gr, state)
	}
	l := g.lane(n)
	for gr.first != 0 && !isLive(gr.first) {
		l.pop()
	}
	if r := l.rest; r != nil && r.sorted.n+len(r.others) > 4*int(gr.members)+blockLen {
		// Rebuilding the lane in order also removes duplicates.
		first, rest := gr.first, *r
		gr.first, *r = 0, laneRest{}
		for old, last := (lane{&first, &rest}), uint64(0); first != 0; old.pop() {
			if first != last && isLive(first) {
				last = first
				l.add(last)
			}
		}
	}
}

// next returns the message that gr delivers next, or 0 if its order or its concurrency limit allows
// none.
func (g *groupSet) next(gr *group) uint64 {
	seq := gr.first & rankSeq
	switch {
	case gr.ready == 0:
		return 0
	case gr.hash == 0:
	case !g.Ordered:
		if g.MaxInFlight > 0 && gr.inFlight >= g.MaxInFlight {
			return 0
		}
	case gr.inFlight > 0:
		return 0
	default:
		if gr.current != 0 {
			seq = gr.current
		}
		if _, state := g.member(seq); state != memberReady {
			return 0
		}
	}
	return seq
}

// allowance returns the number of messages that gr could deliver now.
func (g *groupSet) allowance(gr *group) int {
	switch n := gr.ready; {
	case gr.place < 0:
		return 0
	case gr.hash == 0:
		return int(n)
	case g.Ordered:
		return 1
	default:
		if g.MaxInFlight > 0 {
			n = min(n, g.MaxInFlight-gr.inFlight)
		}
		if g.Rate.interval > 0 {
			n = min(n, int32(g.Rate.size))
		}
		return int(n)
	}
}

// place makes a group that has changed eligible, throttled or blocked, or frees it. The caller must
// have subtracted the group's earlier allowance from g.deliverable.
func (g *groupSet) place(n uint32, gr *group) {
	now, seq := g.s.now, g.next(gr)
	switch {
	case seq == 0:
		g.unplace(gr)
	case gr.hash == 0 || gr.bucket.nextToken(&g.Rate) <= now:
		g.makeEligible(n, gr, seq)
	case gr.place != placeThrottled:
		g.unplace(gr)
		gr.place = placeThrottled
		g.throttled++
		g.wakes.Push(due.Entry{At: gr.bucket.nextToken(&g.Rate), Seq: uint64(n)})
	}
	g.deliverable += g.allowance(gr)
	switch isBlocked := gr.ready > 0 && gr.place < 0; {
	case isBlocked && gr.blockedSince == 0:
		gr.blockedSince = uint32(now/int64(time.Second)) + 1
		g.blocked++
	case !isBlocked && gr.blockedSince != 0:
		gr.blockedSince = 0
		g.blocked--
	}
	switch {
	case gr.members > 0 || gr.hash == 0:
	case int64(gr.bucket) > max(now, int64(g.newBucket)): // a new group would get more tokens
		g.wakes.Push(due.Entry{At: int64(gr.bucket), Seq: uint64(n)})
	default:
		g.release(n)
	}
}

// unplace makes a group neither eligible nor throttled.
func (g *groupSet) unplace(gr *group) {
	switch i, last := int(gr.place), len(g.eligible)-1; {
	case i == placeThrottled:
		g.throttled--
	case i >= 0:
		moved := g.eligible[last]
		if g.eligible = g.eligible[:last]; i < last {
			g.sift(i, moved)
		}
	}
	gr.place = placeNone
}

// eligibleGroup is an entry of groupSet.eligible. Groups are ordered by class, and then by age.
type eligibleGroup struct {
	age    uint64 // ordered mode: sequence number of the next message; fair mode: when it was last served
	class  uint32 // inverted priority of the next message and, in fair mode, the messages in flight
	number uint32
}

func (e eligibleGroup) before(other eligibleGroup) bool {
	return e.class < other.class || e.class == other.class && e.age < other.age
}

// makeEligible adds a group whose next message is seq to the heap, or updates its position.
func (g *groupSet) makeEligible(n uint32, gr *group, seq uint64) {
	const priorityBit = 24
	e := eligibleGroup{age: seq, class: uint32(g.invertedPriority(seq)) << priorityBit, number: n}
	if !g.Ordered {
		e.age, e.class = gr.current, e.class|uint32(min(gr.inFlight, 1<<priorityBit-1))
	}
	if gr.place < 0 {
		g.unplace(gr)
		g.eligible = append(g.eligible, e)
		g.sift(len(g.eligible)-1, e)
	} else if g.eligible[gr.place] != e {
		g.sift(int(gr.place), e)
	}
}

// heapArity is the number of children per node of the heap. Every level costs a write to a group
// that is probably not in the CPU's cache, so the heap is wide.
const heapArity = 4

// sift stores e in the heap, starting from the vacant index i.
func (g *groupSet) sift(i int, e eligibleGroup) {
	h := g.eligible
	put := func(i int, e eligibleGroup) { h[i], g.at(e.number).place = e, int32(i) }
	for ; i > 0 && e.before(h[(i-1)/heapArity]); i = (i - 1) / heapArity {
		put(i, h[(i-1)/heapArity])
	}
	for first := heapArity*i + 1; first < len(h); first = heapArity*i + 1 {
		child := first
		for k := first + 1; k < min(first+heapArity, len(h)); k++ {
			if h[k].before(h[child]) {
				child = k
			}
		}
		if !h[child].before(e) {
			break
		}
		put(i, h[child])
		i = child
	}
	put(i, e)
}

// waitsForBacklog reports whether the keyed groups must wait. Any message of the backlog may belong
// to any of them.
func (g *groupSet) waitsForBacklog() bool { return g.Ordered && g.backlog > 0 }

// pick returns the next message of the first eligible group.
func (g *groupSet) pick(now int64) (seq uint64, ok bool) {
	g.wake(now)
	switch {
	case g.waitsForBacklog():
		seq = g.next(g.at(unkeyed))
	case len(g.eligible) > 0:
		seq = g.next(g.at(g.eligible[0].number))
	}
	return seq, seq != 0
}

// visitEligible visits the numbers of the eligible groups in order until f returns false.
func (g *groupSet) visitEligible(f func(n uint32) bool) {
	if g.waitsForBacklog() {
		f(unkeyed)
		return
	}
	// The frontier of a best-first search through the heap. The key keeps the low bits of the age,
	// which is exact enough for reading ahead.
	var frontier due.Heap
	push := func(i int) {
		if i < len(g.eligible) {
			e := g.eligible[i]
			class := e.class>>24<<12 | min(e.class&(1<<24-1), 1<<12-1)
			frontier.Push(due.Entry{At: int64(class)<<43 | int64(e.age&(1<<43-1)), Seq: uint64(i)})
		}
	}
	for push(0); len(frontier) > 0; {
		i := int(frontier.Pop().Seq)
		if !f(g.eligible[i].number) {
			return
		}
		for k := range heapArity {
			push(heapArity*i + 1 + k)
		}
	}
}

// lacksOtherGroups reports whether all ready messages are in blocked groups, and the queue has room to look for other
// keys upstream. That can bring any number of blocked messages, so it stops at half of the length limit, and leaves the
// other half for those that are on their way.
func (s *state) lacksOtherGroups() bool {
	if s.work == nil || s.work.groups == nil {
		return false
	}
	g, l := s.work.groups, s.config.Limit
	return g.deliverable == 0 && !g.waitsForBacklog() && (l == nil || !l.exceeded(2*s.ready, 2*s.readyBytes))
}
