package queue

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/leveretmq/leveret/internal/message"
)

// WorkStats is a snapshot of the work queue features of one queue.
type WorkStats struct {
	// Settings holds the settings in force. They are all zero if the queue only has messages left
	// that were scheduled earlier.
	Settings WorkSettings

	Scheduled      int       // messages that wait for their due time; part of Stats.Delayed
	ScheduledBytes int64     // size of their bodies
	NextDue        time.Time // zero if no message is scheduled

	InFlight    int // deliveries that count towards max-in-flight
	Deliverable int // ready messages that group order and all limits allow now
	// Throttle is the limit of the queue that holds ready messages back: ThrottleInFlight,
	// ThrottleRate or "". With ThrottleRate, NextDelivery is when the next one is allowed.
	Throttle       string
	NextDelivery   time.Time
	NoAckConsumers int // consumers that defeat concurrency limits and group order

	Groups          int // groups with a key, including empty ones whose rate limit still matters
	BlockedGroups   int // groups that have ready messages but cannot deliver one
	ThrottledGroups int // part of BlockedGroups: those that wait for the group rate
	// Backlog is the number of unfinished messages that were published before the group settings
	// changed. They count as having no key. In ordered mode, all groups wait until they are finished.
	Backlog int

	Unindexed            int // with id-by: messages that were published before it and cannot be found
	PendingCancellations int // stored cancellation requests that have not been carried out yet
	PendingHistory       int // finished messages that await their copy in the history stream
}

// Reasons why ready messages are not delivered, for WorkStats.Throttle and GroupInfo.Blocked.
const (
	ThrottleInFlight = "in-flight" // the concurrency limit, or an ordered group's unacknowledged message
	ThrottleRate     = "rate"
	ThrottleRetry    = "retry"   // an ordered group's message waits for a delayed retry
	ThrottleHeld     = "held"    // an ordered group's next message is being moved or cancelled, or is unreadable
	ThrottleBacklog  = "backlog" // see WorkStats.Backlog
)

// workStats returns nil if the queue uses no work queue feature. q.mu must be held.
func (q *Queue) workStats() *WorkStats {
	s, w := q.state, q.state.work
	if !s.usesWork() {
		return nil
	}
	st := &WorkStats{Scheduled: w.schedule.Len(), ScheduledBytes: w.schedule.bytes, InFlight: s.unacked,
		Deliverable: s.ready, PendingCancellations: len(w.ids.requests), PendingHistory: w.history.pending.n,
		Unindexed: s.unindexed()}
	if q.settings.Work != nil {
		st.Settings = *q.settings.Work
	}
	if st.Scheduled > 0 {
		st.NextDue = dueTime(w.schedule.Next())
	}
	if g := w.groups; g != nil {
		st.Groups, st.BlockedGroups, st.ThrottledGroups, st.Backlog = g.keyed, g.blocked, g.throttled, g.backlog
		if st.Deliverable = g.deliverable; g.waitsForBacklog() {
			st.Deliverable = g.allowance(g.at(unkeyed))
			st.BlockedGroups += len(g.eligible) - min(st.Deliverable, 1)
		}
	}
	tokens := w.bucket.tokens(&w.Rate, int64(q.opt.Clock.Now().Sub(q.epoch)))
	switch {
	case st.Deliverable == 0:
	case w.MaxInFlight > 0 && s.unacked >= w.MaxInFlight:
		st.Throttle = ThrottleInFlight
	case tokens == 0 || w.nextToken != 0:
		st.Throttle, st.NextDelivery = ThrottleRate, q.wallTime(w.bucket.nextToken(&w.Rate))
	}
	if st.Deliverable = int(min(int64(st.Deliverable), tokens)); w.MaxInFlight > 0 {
		st.Deliverable = min(st.Deliverable, max(w.MaxInFlight-s.unacked, 0))
	}
	for _, cs := range s.consumers {
		if cs != nil && cs.level != nil && cs.noAck {
			st.NoAckConsumers++
		}
	}
	return st
}

// dueTime converts a time in the schedule.
func dueTime(at int64) time.Time { return time.Unix(0, at&^expiresFirst) }

// maxListed limits the results of Upcoming and Groups.
const maxListed = 500

// Upcoming returns up to limit scheduled messages, at most 500, in the order of their due times. For
// a message that expires before it is due, Due is when it expires. Bodies are truncated as with
// BrowseOptions.Truncate. Upcoming may block on disk I/O, and returns fewer messages if ctx ends.
func (q *Queue) Upcoming(ctx context.Context, limit, truncate int) (all []BrowsedMessage) {
	var seqs []uint64
	q.mu.Lock()
	if w := q.state.work; w != nil {
		for _, m := range w.schedule.Earliest(min(limit, maxListed)) {
			seqs = append(seqs, m.Seq)
		}
	}
	q.mu.Unlock()
	for bytes := 0; len(seqs) > 0 && ctx.Err() == nil && bytes < maxFindBytes; {
		var found []BrowsedMessage
		found, seqs = q.readMessages(seqs)
		for _, m := range found {
			if m.Route != nil && m.State == StateScheduled {
				bytes += m.copyTruncated(truncate)
				all = append(all, m)
			}
		}
		releaseBodies(found)
	}
	return all
}

// GroupInfo describes one group.
type GroupInfo struct {
	// Name is the group's key, cut off after at most 256 bytes. It is read from a message, and is empty for
	// the unkeyed group and if that message has just left the queue.
	Name                       string
	Unkeyed                    bool // the group of the messages without a key, and of the backlog
	Ready, Scheduled, InFlight int
	Blocked                    string    // why it cannot deliver its ready messages: a Throttle constant, or ""
	BlockedSince               time.Time // accurate to a second; zero if unknown or not blocked

	sample uint64 // a message of the group
}

// GroupList is the result of Groups. It covers the groups that have ready messages.
type GroupList struct {
	Largest        []GroupInfo // by ready messages
	LongestBlocked []GroupInfo
}

const maxGroupNameLen = 256

// Groups returns up to limit groups per list, at most 500. It examines the groups in bounded steps,
// and may block on disk I/O. If ctx ends, the lists cover only some of the groups.
func (q *Queue) Groups(ctx context.Context, limit int) (l GroupList) {
	limit = max(min(limit, maxListed), 0)
	var step []GroupInfo
	for from := uint32(unkeyed); from != 0 && ctx.Err() == nil; {
		step, from = q.scanGroups(from, step[:0])
		l.Largest = topGroups(l.Largest, step, limit, func(a, b GroupInfo) int { return cmp.Compare(b.Ready, a.Ready) })
		step = slices.DeleteFunc(step, func(g GroupInfo) bool { return g.Blocked == "" })
		l.LongestBlocked = topGroups(l.LongestBlocked, step, limit, func(a, b GroupInfo) int {
			return a.BlockedSince.Compare(b.BlockedSince)
		})
	}
	q.nameGroups(ctx, l.Largest)
	q.nameGroups(ctx, l.LongestBlocked)
	return l
}

// topGroups merges more into the sorted list top, and keeps the first limit groups.
func topGroups(top, more []GroupInfo, limit int, compare func(a, b GroupInfo) int) []GroupInfo {
	sorted := len(top)
	for _, g := range more {
		if sorted < limit || limit > 0 && compare(g, top[limit-1]) < 0 {
			top = append(top, g)
		}
	}
	slices.SortStableFunc(top, compare)
	return top[:min(len(top), limit)]
}

// scanGroups appends the next groups that have ready messages to found, starting at group number
// from. It returns the number at which to continue, or 0 at the end.
func (q *Queue) scanGroups(from uint32, found []GroupInfo) ([]GroupInfo, uint32) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.state.work == nil || q.state.work.groups == nil {
		return found, 0
	}
	g, epoch := q.state.work.groups, q.wallTime(0)
	for n := from; n < from+maxAnnotateStep; n++ {
		if n >= g.unused {
			return found, 0
		}
		if gr := g.at(n); gr.ready > 0 {
			info := GroupInfo{Unkeyed: n == unkeyed, Ready: int(gr.ready), Scheduled: int(gr.scheduled),
				InFlight: int(gr.inFlight), Blocked: blockedReason(g, gr), sample: g.lane(n).newest()}
			if info.Blocked == ThrottleRetry {
				info.InFlight--
			}
			if gr.blockedSince != 0 {
				info.BlockedSince = epoch.Add(time.Duration(gr.blockedSince-1) * time.Second)
			}
			if !q.state.isReady(info.sample) {
				info.sample = gr.first & rankSeq
			}
			found = append(found, info)
		}
	}
	return found, from + maxAnnotateStep
}

// blockedReason returns GroupInfo.Blocked for a group that has ready messages.
func blockedReason(g *groupSet, gr *group) string {
	_, current := g.member(gr.current)
	switch {
	case gr.hash != 0 && g.waitsForBacklog():
		return ThrottleBacklog
	case gr.place >= 0:
		return ""
	case gr.place == placeThrottled:
		return ThrottleRate
	case g.isOrdered(gr) && current == memberRetrying:
		return ThrottleRetry
	case gr.inFlight > 0:
		return ThrottleInFlight
	}
	return ThrottleHeld
}

// nameGroups reads the name of each group from one of its messages.
func (q *Queue) nameGroups(ctx context.Context, groups []GroupInfo) {
	settings := q.Settings().Work
	for i := 0; i < len(groups) && settings != nil && ctx.Err() == nil; i++ {
		if groups[i].Unkeyed {
			continue
		}
		found, _ := q.readMessages([]uint64{groups[i].sample})
		if len(found) > 0 && found[0].Route != nil {
			key := settings.GroupBy.Key(found[0].Route, found[0].Props, found[0].Native)
			if len(key) > maxGroupNameLen {
				key = message.TrimPartialRune(key[:maxGroupNameLen])
			}
			groups[i].Name = string(key)
		}
		releaseBodies(found)
	}
}
