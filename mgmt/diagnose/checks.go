package diagnose

import (
	"fmt"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/message"
	"github.com/leveretmq/leveret/queue"
)

// Thresholds from which Explain reports a finding.
const (
	minStallTime        = time.Second      // time for which a consumer's socket has accepted no data
	minUnackedTime      = 10 * time.Second // time for which a delivery has been unacknowledged
	minRequeueCount     = 5                // requeues of one message
	minLoopRedeliveries = 100              // redeliveries, for queues that do not count them per message
	minLoopRatio        = 10               // redeliveries per message that has left the queue
)

// allChecks lists the checks of Explain, most severe first. Each check looks for one problem,
// and returns the zero Finding if it does not apply.
var allChecks = []func(d *facts) Finding{
	findSlowConsumer,
	findStalledSocket,
	findNoConsumers,
	findDeadLetters,
	findRequeueLoop,
	findUndeliverableDeadLetters,
	findParked,
	findRejectingConsumer,
	findPrefetchFull,
	findNoLinkCredit,
	findSingleActiveFull,
	findOverflow,
	findPaused,
	findAlarm,
	findExclusiveConsumer,
	findIdleLowPriorityConsumers,
	findStarvedPriorities,
	findExpiredBehindHead,
	findDelayedInExchange,
	findRetryWaiting,
	findLongDelivery,
}

func findPaused(d *facts) (f Finding) {
	if !d.Paused {
		return f
	}
	return Finding{"paused", time.Time{}, "the queue is paused", evidence("ready", d.Ready), "resume the queue", nil}
}

// lacksConsumers reports whether the queue has ready messages but no consumers.
func (d *facts) lacksConsumers() bool { return d.Ready > 0 && d.Consumers == 0 && !d.hasReaders }

func findNoConsumers(d *facts) (f Finding) {
	switch {
	case !d.lacksConsumers() || d.DeadLetterSources != nil:
		return f
	case d.client.mayBeOffline:
		return Finding{"subscriber_offline", d.NoConsumersSince, "messages are waiting for a subscriber that is offline",
			d.evidenceWithRates(), "no action is needed if the client will reconnect; a policy with max-length or " +
				"message-ttl limits the backlog, and `" + broker.DeleteQueueCommand(d.vhost, d.name) + "` deletes it", nil}
	case d.isDelayQueue:
		return Finding{"delay_queue", time.Time{}, "messages are waiting for their TTL, and then move to another queue",
			d.evidenceWithRates(), "no action is needed, unless this queue should have consumers", nil}
	case d.isStream:
		return Finding{"no_consumers", d.NoConsumersSince, "the stream has no consumers", d.evidenceWithRates(),
			"no action is needed; a stream keeps its messages for later readers, within its retention limits", nil}
	}
	return Finding{"no_consumers", d.NoConsumersSince, "messages are ready, but the queue has no consumers",
		d.evidenceWithRates(), "start a consumer", nil}
}

// activeConsumers returns the consumers that may currently receive messages.
func (d *facts) activeConsumers() (out []queue.ConsumerStatus) {
	for _, cs := range d.ConsumerStatuses {
		if cs.Active {
			out = append(out, cs)
		}
	}
	return out
}

// allAtPrefetchLimit reports whether there are consumers and all of them have reached their
// prefetch limit.
func allAtPrefetchLimit(consumers []queue.ConsumerStatus) bool {
	for _, cs := range consumers {
		if !cs.PrefetchExhausted {
			return false
		}
	}
	return len(consumers) > 0
}

// consumerTags returns the tags of up to 20 consumers for which include returns true.
func consumerTags(consumers []queue.ConsumerStatus, include func(cs *queue.ConsumerStatus) bool) (out message.Array) {
	for i := range consumers {
		if include(&consumers[i]) && len(out) < 20 {
			out = append(out, consumers[i].Tag)
		}
	}
	return out
}

func anyConsumer(*queue.ConsumerStatus) bool { return true }

func findPrefetchFull(d *facts) (f Finding) {
	consumers := d.activeConsumers()
	if broker.Deliverable(&d.Stats) == 0 || d.SingleActive && d.Consumers > 1 || !allAtPrefetchLimit(consumers) ||
		!d.hasLongWait() {
		return f
	}
	return Finding{"prefetch_full", oldestDelivery(consumers), "every consumer has reached its prefetch limit",
		d.evidenceWithRates("consumers", consumerTags(consumers, anyConsumer)),
		"acknowledge sooner, raise the prefetch limit, or start more consumers", consumers}
}

// findNoLinkCredit finds AMQP 1.0 consumers that get no messages because their clients grant no link credit. Any
// other consumers must have reached their prefetch limit.
func findNoLinkCredit(d *facts) (f Finding) {
	if broker.Deliverable(&d.Stats) == 0 || d.SingleActive && d.Consumers > 1 || !d.hasLongWait() {
		return f
	}
	var consumers []queue.ConsumerStatus
	for _, cs := range d.activeConsumers() {
		if cs.LacksLinkCredit() && (!cs.Stream || cs.Lag > 0) {
			consumers = append(consumers, cs)
		} else if !cs.PrefetchExhausted {
			return f
		}
	}
	if consumers == nil {
		return f
	}
	return Finding{"no_link_credit", oldestDelivery(consumers), "the AMQP 1.0 consumers have no link credit",
		d.evidenceWithRates("consumers", consumerTags(consumers, anyConsumer)),
		"check whether the clients are paused or busy, grant more link credit, or start more consumers", consumers}
}

// oldestDelivery returns the time of the consumers' oldest unacknowledged delivery, or the zero
// time if it is unknown.
func oldestDelivery(consumers []queue.ConsumerStatus) (at time.Time) {
	for _, cs := range consumers {
		if !cs.OldestDeliveredAt.IsZero() && (at.IsZero() || cs.OldestDeliveredAt.Before(at)) {
			at = cs.OldestDeliveredAt
		}
	}
	return at
}

func findSingleActiveFull(d *facts) (f Finding) {
	consumers := d.activeConsumers()
	if broker.Deliverable(&d.Stats) == 0 || !d.SingleActive || d.Consumers < 2 || len(consumers) == 0 ||
		consumers[0].Ready || !d.hasLongWait() {
		return f
	}
	cause := "cannot accept more messages"
	if consumers[0].LacksLinkCredit() {
		cause = "has no link credit"
	}
	return Finding{"sac_active_full", oldestDelivery(consumers),
		"the single active consumer " + cause + ", and the other consumers are on standby",
		evidence("ready", d.Ready, "active", consumers[0].Tag, "unacked", consumers[0].Unacked,
			"waiting", d.Consumers-1, "in", d.In, "out", d.Out, "growth", d.Growth),
		"check the active consumer, or cancel it so that a standby consumer takes over", consumers[:1]}
}

func findExclusiveConsumer(d *facts) (f Finding) {
	if d.Ready == 0 || !d.Exclusive {
		return f
	}
	return Finding{"exclusive_consumer", time.Time{},
		"the queue has an exclusive consumer, so no other consumer can subscribe",
		evidence("ready", d.Ready, "consumers", consumerTags(d.ConsumerStatuses, anyConsumer)),
		"consume without the exclusive flag to share the work", nil}
}

func findStalledSocket(d *facts) (f Finding) {
	var consumers []queue.ConsumerStatus
	for _, cs := range d.ConsumerStatuses {
		if cs.StalledSince.IsZero() || d.Now.Sub(cs.StalledSince) < minStallTime {
			continue
		}
		if consumers = append(consumers, cs); f.Since.IsZero() || cs.StalledSince.Before(f.Since) {
			f.Since = cs.StalledSince
		}
	}
	if consumers == nil {
		return f
	}
	return Finding{"consumer_socket_stalled", f.Since, "a consumer is not reading from its connection",
		evidence("consumers", consumerTags(consumers, anyConsumer)),
		"check whether the client is busy or hung, or its network is slow", consumers}
}

func findIdleLowPriorityConsumers(d *facts) (f Finding) {
	var high, low *queue.ConsumerStatus
	for i := range d.ConsumerStatuses {
		cs := &d.ConsumerStatuses[i]
		if cs.Active && cs.Ready && (high == nil || cs.Priority > high.Priority) {
			high = cs
		}
		if cs.Active && cs.Ready && (low == nil || cs.Priority < low.Priority) {
			low = cs
		}
	}
	if high == nil || high.Priority == low.Priority {
		return f
	}
	matches := func(cs *queue.ConsumerStatus) bool { return cs.Active && cs.Ready && cs.Priority < high.Priority }
	return Finding{"lower_priority_waits", time.Time{},
		"lower-priority consumers are idle because higher-priority consumers receive all messages",
		evidence("priority", int64(high.Priority), "consumers", consumerTags(d.ConsumerStatuses, matches)),
		"give the consumers the same priority, or limit the prefetch or link credit of the higher-priority consumers",
		nil}
}

func findStarvedPriorities(d *facts) (f Finding) {
	if len(d.Priorities) < 2 || d.Consumers == 0 {
		return f
	}
	ready := message.Table{}
	for _, l := range d.Priorities {
		ready = append(ready, message.Field{Name: fmt.Sprint(l.Priority), Value: int64(l.Ready)})
	}
	return Finding{"priority_starved", time.Time{},
		"lower-priority messages are waiting behind higher-priority messages", evidence("ready_by_priority", ready),
		"start more consumers, or use fewer priorities", nil}
}

func findExpiredBehindHead(d *facts) (f Finding) {
	if d.ExpiredBehindHead == 0 {
		return f
	}
	return Finding{"ttl_behind_head", d.ExpiredSince, "expired messages stay in the queue until they reach its head",
		evidence("expired", d.ExpiredBehindHead),
		"set x-expire-anywhere, or use the same TTL for all messages in the queue", nil}
}

func findDelayedInExchange(d *facts) (f Finding) {
	names := message.Table{}
	for _, name := range slices.Sorted(maps.Keys(d.delayedIn)) {
		if n := d.delayedIn[name]; n > 0 && len(names) < 20 {
			names = append(names, message.Field{Name: name, Value: int64(n)})
		}
	}
	if len(names) == 0 {
		return f
	}
	return Finding{"delayed", time.Time{}, "delayed messages are waiting in an exchange until they are due",
		evidence("exchanges", names),
		"list the delayed messages, or release them early, with /api/leveret/exchanges/VHOST/NAME/delayed", nil}
}

func findRetryWaiting(d *facts) (f Finding) {
	if d.retrying() == 0 {
		return f
	}
	return Finding{"retry_waiting", time.Time{}, "requeued messages are waiting for their retry delay",
		evidence("waiting", d.retrying(), "next_at", d.NextRetry.UnixMilli()),
		"check why consumers requeue the messages, or lower x-delayed-retry-max", nil}
}

func findRequeueLoop(d *facts) (f Finding) {
	loops := d.Redelivered >= minLoopRedeliveries && d.Redelivered >= minLoopRatio*(d.Settled+1)
	if d.MaxRequeueCount < minRequeueCount && !loops || d.Ready+d.Unacked+d.retrying() == 0 {
		return f
	}
	return Finding{"requeue_loop", time.Time{}, "messages are in a redelivery loop: consumers keep requeueing them",
		evidence("redelivered", int64(d.Redelivered), "left", int64(d.Settled),
			"most_returns", int64(d.MaxRequeueCount)),
		"set a dead-letter exchange so that the messages are not lost, then reject them without requeue or set x-delivery-limit", nil}
}

func findOverflow(d *facts) (f Finding) {
	if !d.Full {
		return f
	}
	f = Finding{"overflow_rejecting", time.Time{}, "the queue is full and rejects new messages",
		d.evidenceWithRates("ready_bytes", d.ReadyBytes),
		"consume messages, or raise max-length or max-length-bytes", nil}
	if d.Limit.Overflow == queue.DropHead {
		f.Code = "overflow_dropping"
		f.Text = "the queue is full and drops its oldest messages to make space for new ones"
	}
	if d.Limit.Length < math.MaxInt64 {
		f.Evidence = append(f.Evidence, message.Field{Name: "limit", Value: d.Limit.Length})
	}
	return f
}

// findUndeliverableDeadLetters warns before the first message is parked. Afterwards, findParked takes over.
func findUndeliverableDeadLetters(d *facts) (f Finding) {
	var text string
	switch {
	case d.deadLetterExchange == nil || d.Parked.Messages > 0:
		return f
	case d.deadLetterFault == broker.DeadLetterExchangeMissing:
		text = "the dead-letter exchange does not exist"
	case d.deadLetterFault == broker.DeadLetterKeyUnroutable:
		text = "the dead-letter exchange routes the dead-letter routing key to no queue"
	case d.deadLetterFault == broker.DeadLetterExchangeUnbound:
		text = "the dead-letter exchange has no bindings"
	default:
		return f
	}
	return Finding{"dead_letter_undeliverable", time.Time{}, text,
		evidence("exchange", *d.deadLetterExchange),
		"declare the dead-letter exchange and bind a queue to it", nil}
}

func findAlarm(d *facts) (f Finding) {
	for _, a := range d.alarms {
		if f.Code == "" {
			f = Finding{"alarm", a.since, "publishers are blocked by a resource alarm", nil,
				"free memory or disk space, or adjust the alarm threshold; consumers are not blocked", nil}
		}
		f.Evidence = append(f.Evidence, message.Field{Name: a.name, Value: a.since.UnixMilli()})
	}
	return f
}

// isOverdue reports whether a consumer has used up half of its consumer timeout on one delivery.
// The timeout is the application's own statement of how long a job may take, so a consumer without
// a timeout is never overdue.
func (d *facts) isOverdue(cs *queue.ConsumerStatus) bool {
	return cs.Timeout > 0 && d.deliveryAge(cs) >= max(cs.Timeout/2, minUnackedTime)
}

// deliveryAge returns for how long a consumer's oldest delivery has been unacknowledged at least.
func (d *facts) deliveryAge(cs *queue.ConsumerStatus) time.Duration {
	if cs.Unacked == 0 || cs.OldestDeliveredAt.IsZero() {
		return 0
	}
	return d.Now.Sub(cs.OldestDeliveredAt)
}

// deliveryFinding returns a finding about the consumers for which matches returns true, with the
// age of their oldest delivery appended to text.
func (d *facts) deliveryFinding(code, text, fix string, matches func(*queue.ConsumerStatus) bool) Finding {
	var consumers []queue.ConsumerStatus
	for i := range d.ConsumerStatuses {
		if matches(&d.ConsumerStatuses[i]) {
			consumers = append(consumers, d.ConsumerStatuses[i])
		}
	}
	if consumers == nil {
		return Finding{}
	}
	slices.SortStableFunc(consumers, func(x, y queue.ConsumerStatus) int {
		return x.OldestDeliveredAt.Compare(y.OldestDeliveredAt)
	})
	oldest := &consumers[0]
	age := d.deliveryAge(oldest)
	text += fmt.Sprintf(": a delivery has been unacknowledged for at least %v", age.Truncate(time.Second))
	if oldest.Timeout > 0 {
		text += fmt.Sprintf(", and the consumer timeout is %v", oldest.Timeout)
	}
	return Finding{code, oldest.OldestDeliveredAt, text,
		d.evidenceWithRates("consumers", consumerTags(consumers, anyConsumer), "held", oldest.Unacked,
			"age_ms", age.Milliseconds(), "timeout_ms", oldest.Timeout.Milliseconds()), fix, consumers}
}

func findSlowConsumer(d *facts) Finding {
	return d.deliveryFinding("slow_consumer", "a consumer is approaching its timeout",
		"if the job takes this long, raise the consumer timeout; close the connection only if the consumer is hung, "+
			"because its messages are then delivered and processed again", d.isOverdue)
}

// findLongDelivery explains an unacknowledged message that is no reason for concern yet.
func findLongDelivery(d *facts) Finding {
	return d.deliveryFinding("long_running_delivery", "a consumer is still processing a message",
		"no action is needed if jobs take this long; a lower prefetch limit or link credit leaves more messages for "+
			"other consumers",
		func(cs *queue.ConsumerStatus) bool { return d.deliveryAge(cs) >= minUnackedTime && !d.isOverdue(cs) })
}
