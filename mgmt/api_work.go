package mgmt

import (
	"cmp"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/mgmt/api"
	"github.com/leveretmq/leveret/queue"
)

// This file shows a queue's scheduled messages, limits and message groups.

// work returns a queue's field "work", in which each feature that is off is null.
func (q *queueRow) work() any {
	w := q.Stats.Work
	if w == nil {
		return absent{}
	}
	set := &w.Settings
	var schedule, limits, groups, ids, history any
	if set.ScheduleHeader != "" || w.Scheduled > 0 {
		schedule = object{{"header", orNull(set.ScheduleHeader)}, {"messages", w.Scheduled},
			{"next_due_at", unixMillisOrNull(w.NextDue)}, {"invalid", q.InvalidSchedules}}
	}
	if set.MaxInFlight > 0 || set.Rate.Count > 0 {
		limits = object{{"max_in_flight", orNull(set.MaxInFlight)}, {"rate", rateObject(set.Rate)},
			{"throttled_by", throttleNames[w.Throttle]}, {"next_delivery_at", unixMillisOrNull(w.NextDelivery)}}
	}
	if set.GroupBy != "" {
		var maxInFlight any
		if set.GroupMode == queue.GroupFair {
			maxInFlight = orNull(set.GroupMaxInFlight)
		}
		groups = object{{"by", string(set.GroupBy)}, {"mode", groupMode(set)}, {"max_in_flight", maxInFlight},
			{"max_length", orNull(set.GroupMaxLength)}, {"rate", rateObject(set.GroupRate)}, {"count", w.Groups},
			{"blocked", w.BlockedGroups}, {"refused", q.GroupRefused}, {"backlog", w.Backlog}}
	}
	if set.IDBy != "" {
		ids = object{{"by", string(set.IDBy)}, {"cancel_by_publish", set.CancelByPublish}, {"unindexed", w.Unindexed},
			{"pending_cancellations", w.PendingCancellations}, {"cancelled", q.Cancelled}}
	}
	if name := set.HistoryStream; name != "" {
		history = object{{"stream", name}, {"stream_exists", q.cache.c.broker().Views.HasStream(q.VHost, name)},
			{"pending", w.PendingHistory}, {"copied", q.HistoryCopied}, {"dropped", q.HistoryDropped}}
	}
	return object{{"in_flight", w.InFlight}, {"no_ack_consumers", w.NoAckConsumers}, {"schedule", schedule},
		{"limits", limits}, {"groups", groups}, {"ids", ids}, {"history", history}}
}

// timeHistograms returns a queue's field "time_histograms".
func (q *queueRow) timeHistograms() any {
	if !q.MeasuresTimes() {
		return absent{}
	}
	t := q.Times()
	return object{{"bounds", numberList(queue.TimeBounds[:])},
		{"wait", object{{"counts", numberList(t.Wait.Counts[:])}, {"sum", t.Wait.Sum}}},
		{"processing", object{{"counts", numberList(t.Processing.Counts[:])}, {"sum", t.Processing.Sum}}}}
}

func numberList[T uint64 | float64](numbers []T) (all list) {
	for _, n := range numbers {
		all = append(all, n)
	}
	return all
}

// throttleNames and blockedNames give the values of the fields throttled_by and blocked_by, which are
// null if there is no cause.
var (
	throttleNames = map[string]any{queue.ThrottleInFlight: "max_in_flight", queue.ThrottleRate: "rate"}
	blockedNames  = map[string]string{queue.ThrottleInFlight: "in_flight", queue.ThrottleRate: "rate",
		queue.ThrottleRetry: "retry", queue.ThrottleBacklog: "backlog", queue.ThrottleHeld: "held"}
)

func groupMode(set *queue.WorkSettings) string { return cmp.Or(set.GroupMode, queue.GroupOrdered) }

func rateObject(r queue.Rate) any {
	if r.Count == 0 {
		return nil
	}
	return object{{"count", r.Count}, {"period_ms", r.Period.Milliseconds()}, {"burst", r.BucketSize()}}
}

// readableQueue returns the queue in the path, if it is on this node and the user may read its
// messages.
func (c *request) readableQueue() (*queue.Queue, error) {
	s, err := c.openSession()
	if err != nil {
		return nil, err
	}
	defer s.Close()
	q, err := s.LocalQueue(c.vars["queue"], broker.Read)
	return q, fromAMQPError(err)
}

// listScheduled lists the next scheduled messages of a queue in order of due time.
func (c *request) listScheduled(in *api.Excerpt) (*api.Counted[api.Message], error) {
	q, err := c.readableQueue()
	if err != nil {
		return nil, err
	}
	upcoming, stats := q.Upcoming(c.r.Context(), in.Limit, valueOr(in.Truncate, -1)), q.Stats()
	return &api.Counted[api.Message]{Items: mapped(upcoming, c.messageViewer(q)), Total: broker.Scheduled(&stats)}, nil
}

// listGroups lists the largest and the longest-blocked groups of a queue. Their names are taken from
// messages, so it requires the same permission as browsing.
func (c *request) listGroups(in *api.GroupQuery) (*api.Groups, error) {
	q, err := c.readableQueue()
	if err != nil {
		return nil, err
	}
	w := cmp.Or(q.Stats().Work, &queue.WorkStats{})
	by, l := string(w.Settings.GroupBy), q.Groups(c.r.Context(), in.Limit)
	return &api.Groups{By: nonZero(by), Mode: known(groupMode(&w.Settings), by != ""), Total: w.Groups,
		Blocked: w.BlockedGroups, Largest: mapped(l.Largest, groupOf),
		LongestBlocked: mapped(l.LongestBlocked, groupOf)}, nil
}

func groupOf(g *queue.GroupInfo) api.Group {
	name := payloadOf([]byte(g.Name), len(g.Name))
	return api.Group{Name: nonZero(name.Text), NameEncoding: name.PayloadEncoding, Unkeyed: g.Unkeyed, Ready: g.Ready,
		Scheduled: g.Scheduled, InFlight: g.InFlight, BlockedBy: nonZero(blockedNames[g.Blocked]),
		BlockedSince: millis(g.BlockedSince)}
}
