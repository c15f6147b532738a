package queue

import (
	"cmp"
	"hash/maphash"
	"iter"
	"sync"
	"sync/atomic"
)

// The defaults of Parking.SetLimits.
const (
	DefaultParkedQueueBytes = 64 << 20
	DefaultParkedNodeBytes  = 256 << 20
)

// Parking knows the queues of a node that have parked messages (see state_parked.go). It tells them when a route that
// they wait for may have appeared, and keeps their limited messages within the limit of the node. It never locks a
// queue: it leaves a request in the queue's parkingSpot, and schedules its tasks. The zero value is ready to use.
type Parking struct {
	queueBytes, nodeBytes int64
	evicted               atomic.Uint64
	version               atomic.Uint64 // counts the calls of RouteAdded; changes only under mu

	mu       sync.Mutex // guards the fields below; taken after Broker.mu and after a queue's mutex
	spots    map[*parkingSpot]bool
	waiters  map[RouteID]map[*parkingSpot]bool
	addedAt  [256]uint64  // the version of the last RouteAdded, by the low byte of the RouteID
	bytes    int64        // the sum of parkingSpot.bytes
	evicting *parkingSpot // the queue that must make room next, or nil
}

// parkingSpot is the entry of one queue in Parking. It changes only while Parking.mu is held.
type parkingSpot struct {
	q        *Queue
	waitsFor map[RouteID]bool
	woken    bool
	// These fields change only while q.mu is held too.
	bytes  int64 // parkedSet.limitedBytes
	oldest int64 // when the oldest limited message was parked, in Unix seconds
}

// RouteID names something whose creation can give a message a route: an exchange with its bindings, or a queue as a
// key of the default exchange. It is a hash, so a collision causes a needless sweep.
type RouteID uint64

// anyRoute stands for all routes if a queue waits for more than maxAwaitedRoutes.
const anyRoute RouteID = 0

const maxAwaitedRoutes = 256

var routeSeed = maphash.MakeSeed() // read-only

// RouteOf returns the RouteID of an exchange. Only the default exchange has one for each key.
func RouteOf(vhost, exchange, key string) RouteID {
	if exchange != "" {
		key = ""
	}
	return RouteID(maphash.Comparable(routeSeed, [3]string{vhost, exchange, key}))
}

// SetLimits sets how many bytes the messages that a TTL or a length limit has removed may have while they are parked,
// in each queue and in all together. 0 selects the default. It must be called before the first queue is created.
func (p *Parking) SetLimits(queueBytes, nodeBytes int64) {
	p.queueBytes, p.nodeBytes = queueBytes, nodeBytes
}

// Evicted returns the number of parked messages that have given way to those limits.
func (p *Parking) Evicted() uint64 { return p.evicted.Load() }

// Queues returns the queues that have parked messages.
func (p *Parking) Queues() (all []*Queue) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for spot := range p.spots {
		all = append(all, spot.q)
	}
	return all
}

// RouteAdded wakes the queues that wait for a route. Routing must already find it, or must wait for the caller's lock.
func (p *Parking) RouteAdded(id RouteID) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.addedAt[uint8(id)] = p.version.Add(1)
	for _, id := range [...]RouteID{id, anyRoute} {
		for spot := range p.waiters[id] {
			p.stopWaitingLocked(spot) // its sweep finds out what it still waits for
			spot.woken = true
			spot.q.opt.Scheduler.ScheduleTasks(spot.q)
		}
	}
}

// await makes a queue wait for routes. It returns false if one of them may have been added since the given version.
func (p *Parking) await(spot *parkingSpot, routes []RouteID, version uint64) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, id := range routes {
		if p.addedAt[uint8(id)] > version {
			return false
		}
		if len(spot.waitsFor) >= maxAwaitedRoutes && !spot.waitsFor[id] {
			id = anyRoute
		}
		if p.waiters[id] == nil {
			p.waiters[id] = map[*parkingSpot]bool{}
		}
		p.waiters[id][spot], spot.waitsFor[id] = true, true
	}
	return true
}

func (p *Parking) stopWaitingLocked(spot *parkingSpot) {
	for id := range spot.waitsFor {
		if delete(p.waiters[id], spot); len(p.waiters[id]) == 0 {
			delete(p.waiters, id)
		}
	}
	clear(spot.waitsFor)
}

func (p *Parking) add(q *Queue) *parkingSpot {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.spots == nil {
		p.spots, p.waiters = map[*parkingSpot]bool{}, map[RouteID]map[*parkingSpot]bool{}
	}
	spot := &parkingSpot{q: q, waitsFor: map[RouteID]bool{}}
	p.spots[spot] = true
	return spot
}

func (p *Parking) remove(spot *parkingSpot) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.stopWaitingLocked(spot)
	if delete(p.spots, spot); p.evicting == spot {
		p.evicting = nil
	}
	p.bytes -= spot.bytes
	p.makeRoomLocked()
}

func (p *Parking) report(spot *parkingSpot, bytes, oldest int64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.bytes += bytes - spot.bytes
	spot.bytes, spot.oldest = bytes, oldest
	p.makeRoomLocked()
}

func (p *Parking) isOverLimitLocked() bool {
	return p.bytes > cmp.Or(p.nodeBytes, DefaultParkedNodeBytes)
}

// makeRoomLocked asks the queue with the oldest limited message to drop some, if the node is over its limit. The
// virtual host that has most gives way, so that it cannot displace the messages of the others.
func (p *Parking) makeRoomLocked() {
	if p.evicting != nil || !p.isOverLimitLocked() {
		return
	}
	byVHost, most := map[string]int64{}, int64(0)
	for spot := range p.spots {
		byVHost[spot.q.opt.VHost] += spot.bytes
		most = max(most, byVHost[spot.q.opt.VHost])
	}
	for spot := range p.spots {
		if spot.bytes > 0 && byVHost[spot.q.opt.VHost] == most &&
			(p.evicting == nil || spot.oldest < p.evicting.oldest) {
			p.evicting = spot
		}
	}
	p.evicting.q.opt.Scheduler.ScheduleTasks(p.evicting.q)
}

// takeRequests returns what a queue has been asked to do. If it must evict, its next report continues the eviction.
func (p *Parking) takeRequests(spot *parkingSpot) (sweep, evict bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if sweep, spot.woken = spot.woken, false; p.evicting == spot {
		if p.evicting, evict = nil, spot.bytes > 0 && p.isOverLimitLocked(); !evict {
			p.makeRoomLocked()
		}
	}
	return sweep, evict
}

// evictedShare is the inverse of the part of its limited messages that a queue drops for the node at a time. Dropping
// them one by one would cost a search of all queues for each.
const evictedShare = 32

// Reasons yields the reasons that have messages, with their number.
func (s *ParkedStats) Reasons() iter.Seq2[ParkReason, int] {
	return func(yield func(ParkReason, int) bool) {
		for reason, n := range s.ByReason {
			if n > 0 && !yield(ParkReason(reason), n) {
				return
			}
		}
	}
}

// ParkedMessages is the part of a queue that connects its parked messages to Parking, the broker and the log.
type ParkedMessages struct{ q *Queue }

// Parked returns the ParkedMessages of the queue.
func (q *Queue) Parked() ParkedMessages { return ParkedMessages{q} }

// serve carries out the requests of Parking, and takes up to limit messages from a running sweep.
func (pm ParkedMessages) serve(limit int) {
	q := pm.q
	if q.mu.Lock(); q.spot == nil {
		q.mu.Unlock()
		return
	}
	q.runPassAndUnlock(func(w *workspace) {
		sweep, evict := q.opt.Memory.Parking.takeRequests(q.spot)
		if evict {
			keep := q.spot.bytes - 1 - q.spot.bytes/evictedShare
			q.apply(w, &command{Kind: doEvictParked, Now: q.now(w), To: uint64(keep)})
		}
		if sweep {
			q.apply(w, &command{Kind: doRetryParked, Now: q.now(w)})
		}
		if room := limit - len(q.tasks.deadLetters); room > 0 && q.state.parked.isSweeping() {
			q.apply(w, &command{Kind: doSweepParked, Now: q.now(w), To: uint64(room)})
		}
	})
}

// Retry offers the parked messages to the broker again, as if their routes had appeared.
func (pm ParkedMessages) Retry() {
	q := pm.q
	q.runPass(func(w *workspace) { q.apply(w, &command{Kind: doRetryParked, Now: q.now(w)}) })
}

// Purge removes the parked messages. It returns the log position that must be durable before that is reported.
func (pm ParkedMessages) Purge() (pos uint64) {
	q := pm.q
	for from, more := uint64(1), true; more; {
		pos = max(pos, q.runPass(func(w *workspace) {
			s := q.state
			for range maxPurgeStep {
				if more = s.parked != nil && !q.closed; more {
					from, _ = s.index.nextLive(from)
					more = from <= s.parked.last
				}
				if !more {
					return
				}
				if from++; s.parked.has(from - 1) {
					q.apply(w, &command{Kind: doMove, From: from - 1, To: uint64(removedByPurge)})
				}
			}
		}))
	}
	return pos
}

// park keeps a message whose dead letter not every target has accepted. Later attempts skip those that did.
func (pm ParkedMessages) park(w *workspace, task *Task) {
	q := pm.q
	reason, acceptedBy := task.Obstacle, task.AcceptedBy
	c := parkCommand(task.Seq, task.cause, reason)
	c.Now, c.Meta, c.Kept = q.now(w), uint32(task.missed), len(acceptedBy) > 0 || task.Awaits != 0
	q.apply(w, c)
	p := q.state.parked
	m := p.get(task.Seq)
	if m.reason == 0 || q.spot == nil {
		return
	}
	if len(acceptedBy) > 0 {
		if p.acceptedBy == nil {
			p.acceptedBy = map[uint64][]uint64{}
		}
		p.acceptedBy[task.Seq] = acceptedBy
	}
	// A change during the attempt has found no waiting queue, or its sweep has skipped this message.
	if !reason.isRetried() && (task.revision != q.tasks.revision ||
		!q.opt.Memory.Parking.await(q.spot, task.WaitsFor, task.routeVersion)) {
		m.flags |= parkedBusy
		p.messages[task.Seq] = m
		q.tasks.deadLetters = append(q.tasks.deadLetters, deadLetter{Seq: task.Seq, Reason: m.cause, isRetry: true})
	}
}

// note carries out effects.Parked and effects.Evicted.
func (pm ParkedMessages) note(w *workspace) {
	q := pm.q
	q.opt.Memory.Parking.evicted.Add(uint64(w.fx.Evicted))
	for _, seq := range w.fx.Parked {
		m := q.state.parked.get(seq)
		if m.reason == 0 {
			continue
		}
		if m.since == sinceNow {
			m.since = int32(q.now(w) / 1e9)
			q.state.parked.messages[seq] = m
		}
		if e := q.state.index.entry(seq); e.meta&metaPersistent != 0 && inLog(e.loc) && q.logged {
			w.append().Control(ControlDeadLettered, q.opt.ID, seq, pm.loggedCause(seq))
		}
	}
	pm.needSpot()
}

// needSpot enters the queue into Parking if it has parked messages.
func (pm ParkedMessages) needSpot() {
	q := pm.q
	if q.spot == nil && q.state.parked != nil && !q.deposed {
		q.spot = q.opt.Memory.Parking.add(q)
	}
}

// updateSpot tells Parking what has changed. The queue must have a spot.
func (pm ParkedMessages) updateSpot() {
	q := pm.q
	p, parking := q.state.parked, &q.opt.Memory.Parking
	if q.tasks.sweeping = q.state.parked.isSweeping(); p == nil || q.closed || q.deposed {
		parking.remove(q.spot)
		q.spot, q.tasks.sweeping = nil, false
		return
	}
	p.thinOutBlocks(&q.state.index)
	var oldest int64
	if p.limitedBytes > 0 {
		oldest = q.epoch.Unix() + int64(p.messages[p.oldestLimited()].since)
	}
	if p.limitedBytes != q.spot.bytes || oldest != q.spot.oldest {
		parking.report(q.spot, p.limitedBytes, oldest)
	}
}

// From the low bits up, the y argument of a ControlDeadLettered has the cause and, if the message is parked, the
// ParkReason, the flags, since when in Unix seconds, and Task.Awaits. Data format 8 reads only the cause, and so makes
// an attempt.
const (
	parkReasonShift  = 8
	parkedFlagsShift = 12
	parkedSinceShift = 16
	awaitsShift      = 48
	loggedParkFlags  = parkedLimited | parkedAtLeastOnce
)

// loggedCause returns the y argument of the ControlDeadLettered that recovery needs for a message, or 0.
func (pm ParkedMessages) loggedCause(seq uint64) uint64 {
	q := pm.q
	m := q.state.parked.get(seq)
	if m.reason == 0 {
		return uint64(q.state.loggedResult(seq))
	}
	if m.reason == ParkedUncopied { // so that it is not dead-lettered again
		m.cause += finishedReason
	}
	since := q.wallTime(int64(m.since) * 1e9).Unix()
	return uint64(m.cause) | uint64(m.reason)<<parkReasonShift | uint64(m.flags&loggedParkFlags)<<parkedFlagsShift |
		uint64(uint32(max(since, 0)))<<parkedSinceShift | uint64(m.awaits)<<awaitsShift
}

// restoreCause decodes a result of loggedCause.
func (pm ParkedMessages) restoreCause(seq, y uint64) {
	m := parkedMessage{cause: deadLetterReason(y)}
	if reason := ParkReason(y >> parkReasonShift & 0xf); reason != 0 && reason < parkReasonEnd {
		m.reason, m.flags = reason, uint8(y>>parkedFlagsShift)&loggedParkFlags
		m.since, m.awaits = int32(int64(uint32(y>>parkedSinceShift))-pm.q.epoch.Unix()), TargetSet(y>>awaitsShift)
		if reason == ParkedUncopied {
			m.cause -= finishedReason
		}
	}
	pm.q.state.noteCause(seq, m)
}
