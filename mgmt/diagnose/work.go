package diagnose

import (
	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/queue"
)

// This file explains the effects of the work queue settings: scheduled delivery, limits, groups,
// cancellation and history.

// retrying returns the number of messages that wait for a delayed retry.
func (d *facts) retrying() int { return d.Delayed - broker.Scheduled(&d.Stats) }

// workChecks continues queueChecks for a queue whose Stats have Work.
var workChecks = []check{
	{find: findNoAckConsumer, warns: unlessPaused},
	{find: findMissingHistoryStream, warns: unlessPaused},
	{find: findGroupBacklog, warns: unlessPaused},
	{find: findThrottle, warns: unlessPaused, stricter: findLongThrottle},
	{find: findBlockedGroups},
	{find: findFullGroups},
	{find: findScheduled},
	{find: findPendingCancellations},
	{find: findPendingHistory},
	{find: findDroppedHistory},
}

func (d *facts) hasOrderedGroups() bool {
	return d.Work.Settings.GroupBy != "" && d.Work.Settings.GroupMode != queue.GroupFair
}

func findNoAckConsumer(d *facts) (f Finding) {
	set := &d.Work.Settings
	hasLimit := set.MaxInFlight != 0 || set.GroupBy != "" && set.GroupMaxInFlight != 0
	if d.Work.NoAckConsumers == 0 || !hasLimit && !d.hasOrderedGroups() {
		return f
	}
	consumers := d.consumersWhere(func(cs *queue.ConsumerStatus) bool { return cs.NoAck })
	return d.findingAbout(consumers, "no_ack_consumer", "ordered", d.hasOrderedGroups())
}

func findThrottle(d *facts) (f Finding) {
	switch w := d.Work; w.Throttle {
	case queue.ThrottleInFlight:
		return d.finding("in_flight_limit", "in_flight", w.InFlight, "limit", w.Settings.MaxInFlight)
	case queue.ThrottleRate:
		r := w.Settings.Rate
		return d.finding("rate_limit", "limit", r.Count, "period_ms", r.Period.Milliseconds(),
			"next_at", w.NextDelivery.UnixMilli())
	}
	return f
}

// findLongThrottle is findThrottle for a queue in which new messages wait for a long time.
func findLongThrottle(d *facts) (f Finding) {
	if !d.hasLongWait() {
		return f
	}
	return findThrottle(d)
}

// waitsForBacklog reports whether groups wait for messages that are older than the group settings.
func (d *facts) waitsForBacklog() bool {
	return d.hasOrderedGroups() && d.Work.Backlog > 0 && d.Work.BlockedGroups > 0
}

func findGroupBacklog(d *facts) (f Finding) {
	if !d.waitsForBacklog() {
		return f
	}
	return d.finding("group_backlog", "backlog", d.Work.Backlog, "blocked_groups", d.Work.BlockedGroups)
}

func findBlockedGroups(d *facts) (f Finding) {
	w := d.Work
	if w.BlockedGroups == 0 || d.waitsForBacklog() {
		return f
	}
	f = d.finding("groups_blocked", "deliverable", w.Deliverable, "groups", w.Groups, "blocked_groups", w.BlockedGroups,
		"rate_limited_groups", w.ThrottledGroups)
	if w.ThrottledGroups == w.BlockedGroups {
		return f.As("rate")
	}
	return f
}

func findFullGroups(d *facts) (f Finding) {
	if d.GroupRefused == 0 || d.Work.Settings.GroupBy == "" {
		return f
	}
	return d.finding("group_full", "refused", d.GroupRefused, "limit", d.Work.Settings.GroupMaxLength,
		"groups", d.Work.Groups)
}

func findScheduled(d *facts) (f Finding) {
	if d.Work.Scheduled == 0 {
		return f
	}
	return d.finding("scheduled", "waiting", d.Work.Scheduled, "next_at", d.Work.NextDue.UnixMilli())
}

func findPendingCancellations(d *facts) (f Finding) {
	if d.Work.PendingCancellations == 0 {
		return f
	}
	return d.finding("cancellations_pending", "waiting", d.Work.PendingCancellations, "cancelled", d.Cancelled)
}

func findMissingHistoryStream(d *facts) (f Finding) {
	if !d.historyMissing {
		return f
	}
	return d.finding("history_stream_missing", "stream", d.Work.Settings.HistoryStream,
		"waiting", d.Work.PendingHistory, "dropped", d.HistoryDropped)
}

func findPendingHistory(d *facts) (f Finding) {
	if d.Work.PendingHistory == 0 {
		return f
	}
	return d.finding("history_pending", "stream", d.Work.Settings.HistoryStream, "waiting", d.Work.PendingHistory)
}

func findDroppedHistory(d *facts) (f Finding) {
	if d.HistoryDropped == 0 || d.Work.Settings.HistoryStream == "" {
		return f
	}
	return d.finding("history_dropped", "stream", d.Work.Settings.HistoryStream, "dropped", d.HistoryDropped)
}
