package diagnose

import (
	"fmt"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/queue"
)

// This file explains the effects of the work queue settings: scheduled delivery, limits, groups,
// cancellation and history.

// retrying returns the number of messages that wait for a delayed retry.
func (d *facts) retrying() int { return d.Delayed - broker.Scheduled(&d.Stats) }

// workChecks and workWarningChecks continue allChecks and warningChecks for a queue whose Stats have
// Work.
var (
	workChecks = []func(d *facts) Finding{
		findNoAckConsumer,
		findMissingHistoryStream,
		findGroupBacklog,
		findThrottle,
		findBlockedGroups,
		findFullGroups,
		findScheduled,
		findPendingCancellations,
		findPendingHistory,
		findDroppedHistory,
	}
	workWarningChecks = []func(d *facts) Finding{
		findNoAckConsumer,
		findMissingHistoryStream,
		findGroupBacklog,
		findLongThrottle,
	}
)

// runWork is run for checks that require d.Work.
func (d *facts) runWork(checks []func(*facts) Finding) []Finding {
	if d.Work == nil {
		return nil
	}
	return d.run(checks)
}

func (d *facts) hasOrderedGroups() bool {
	return d.Work.Settings.GroupBy != "" && d.Work.Settings.GroupMode != queue.GroupFair
}

func findNoAckConsumer(d *facts) (f Finding) {
	lost, set := "the concurrency limit", &d.Work.Settings
	switch {
	case d.Work.NoAckConsumers == 0:
		return f
	case d.hasOrderedGroups():
		lost = "the order within groups"
	case set.MaxInFlight == 0 && (set.GroupBy == "" || set.GroupMaxInFlight == 0):
		return f
	}
	var consumers []queue.ConsumerStatus
	for _, cs := range d.ConsumerStatuses {
		if cs.NoAck {
			consumers = append(consumers, cs)
		}
	}
	return Finding{"no_ack_consumer", time.Time{},
		"a consumer uses automatic acknowledgement, so " + lost + " does not apply to its processing",
		evidence("consumers", consumerTags(consumers, anyConsumer)),
		"consume with manual acknowledgement, and acknowledge each message after processing it", consumers}
}

func findThrottle(d *facts) (f Finding) {
	switch w := d.Work; w.Throttle {
	case queue.ThrottleInFlight:
		return Finding{"in_flight_limit", time.Time{},
			fmt.Sprintf("the queue has reached its concurrency limit of %d", w.Settings.MaxInFlight),
			d.evidenceWithRates("in_flight", w.InFlight, "limit", w.Settings.MaxInFlight),
			"if the wait is too long, acknowledge sooner or raise max-in-flight; more consumers do not help", nil}
	case queue.ThrottleRate:
		r := w.Settings.Rate
		return Finding{"rate_limit", time.Time{},
			fmt.Sprintf("the queue has reached its rate limit of %d per %v", r.Count, r.Period),
			d.evidenceWithRates("limit", r.Count, "period_ms", r.Period.Milliseconds(),
				"next_at", w.NextDelivery.UnixMilli()),
			"if the wait is too long, raise delivery-rate; more consumers do not help", nil}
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
	return Finding{"group_backlog", time.Time{},
		"ordered groups are waiting until the messages from before the group settings are settled",
		d.evidenceWithRates("backlog", d.Work.Backlog, "blocked_groups", d.Work.BlockedGroups),
		"let consumers finish the backlog; check for old messages that are unacknowledged or keep being retried", nil}
}

func findBlockedGroups(d *facts) (f Finding) {
	w := d.Work
	if w.BlockedGroups == 0 || d.waitsForBacklog() {
		return f
	}
	text := "groups are waiting for an earlier message to be settled"
	switch {
	case w.ThrottledGroups == w.BlockedGroups:
		text = "groups have reached their rate limit"
	case w.ThrottledGroups > 0:
		text += ", or have reached their rate limit"
	}
	return Finding{"groups_blocked", time.Time{}, text,
		evidence("ready", d.Ready, "deliverable", w.Deliverable, "groups", w.Groups, "blocked_groups", w.BlockedGroups,
			"rate_limited_groups", w.ThrottledGroups),
		"no action is needed unless a group stays blocked; list them with `leveret queues list_groups QUEUE --blocked`", nil}
}

func findFullGroups(d *facts) (f Finding) {
	if d.GroupRefused == 0 || d.Work.Settings.GroupBy == "" {
		return f
	}
	return Finding{"group_full", time.Time{},
		"the queue has rejected messages because their group was full, or it had too many groups",
		evidence("refused", int64(d.GroupRefused), "limit", d.Work.Settings.GroupMaxLength, "groups", d.Work.Groups),
		"find the largest groups with `leveret queues list_groups QUEUE`, or raise group-max-length", nil}
}

func findScheduled(d *facts) (f Finding) {
	if d.Work.Scheduled == 0 {
		return f
	}
	return Finding{"scheduled", time.Time{}, "scheduled messages are waiting for their due time",
		evidence("waiting", d.Work.Scheduled, "next_at", d.Work.NextDue.UnixMilli()),
		"no action is needed; list them with `leveret queues list_scheduled QUEUE`", nil}
}

func findPendingCancellations(d *facts) (f Finding) {
	if d.Work.PendingCancellations == 0 {
		return f
	}
	return Finding{"cancellations_pending", time.Time{}, "the queue is searching for cancelled messages to remove them",
		evidence("waiting", d.Work.PendingCancellations, "cancelled", int64(d.Cancelled)),
		"no action is needed; if cancellations are nacked, publish fewer of them at a time", nil}
}

func findMissingHistoryStream(d *facts) (f Finding) {
	name := d.Work.Settings.HistoryStream
	if !d.historyMissing {
		return f
	}
	return Finding{"history_stream_missing", time.Time{},
		fmt.Sprintf("finished messages are not recorded, because there is no history stream %q", name),
		evidence("stream", name, "waiting", d.Work.PendingHistory, "dropped", int64(d.HistoryDropped)),
		"declare a queue of that name with x-queue-type stream, or remove the setting history-stream", nil}
}

func findPendingHistory(d *facts) (f Finding) {
	if d.Work.PendingHistory == 0 {
		return f
	}
	return Finding{"history_pending", time.Time{}, "finished messages are waiting to be copied to the history stream",
		evidence("stream", d.Work.Settings.HistoryStream, "waiting", d.Work.PendingHistory),
		"deliveries are not affected; if the number grows, check that the stream exists and is available", nil}
}

func findDroppedHistory(d *facts) (f Finding) {
	if d.HistoryDropped == 0 || d.Work.Settings.HistoryStream == "" {
		return f
	}
	return Finding{"history_dropped", time.Time{},
		"the history is incomplete, because the stream did not accept finished messages in time",
		evidence("stream", d.Work.Settings.HistoryStream, "dropped", int64(d.HistoryDropped)),
		"check that the stream exists and is available, and that no node has a disk alarm", nil}
}
