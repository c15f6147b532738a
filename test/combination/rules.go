package combination

import (
	"cmp"
	"slices"
	"time"
)

// rule is a way in which a user lets messages leave without an acknowledgement.
type rule struct {
	reason      string // as in x-death and messages_removed
	deadLetters bool   // the message must go to the dead-letter exchange, if there is one
	// applies reports whether the rule's condition can have been true for a message, by all that clients saw.
	applies func(*ledger, *entry) bool
}

// Limits that both the features and the rules know.
const (
	cacheMillis  = 10_000
	maxAge       = 20 * time.Second
	segmentBytes = 2000
	segmentKey   = "stream-max-segment-size-bytes"
	sourceLimit  = 10 // the delivery limit of a link's source
)

var ( // read-only
	rejected = rule{reason: "rejected", deadLetters: true,
		applies: func(_ *ledger, e *entry) bool { return e.got(reject) }}
	expired           = rule{reason: "expired", deadLetters: true, applies: (*ledger).mayExpire}
	overLength        = rule{reason: "maxlen", deadLetters: true, applies: (*ledger).mayOverflow}
	overDeliveryLimit = rule{reason: "delivery_limit", deadLetters: true,
		applies: func(l *ledger, e *entry) bool { return l.mostFailures(e) > l.number("delivery-limit") }}
	// Delayed retry implies a limit, and so does a quorum queue at level 4.3. Nobody has asked for it, so it never
	// drops.
	overDefaultLimit = rule{reason: "delivery_limit", deadLetters: true, applies: func(l *ledger, e *entry) bool {
		implied := l.has("retry") || l.has("level-4.3") && l.has("quorum")
		return implied && l.mostFailures(e) > 20
	}}
	cancelled = rule{reason: "cancelled", applies: func(_ *ledger, e *entry) bool { return e.cancelled }}
	purged    = rule{reason: "purged",
		applies: func(l *ledger, e *entry) bool { return l.storedDuring(purging, e) }}
	deleted   = rule{reason: "deleted", applies: func(l *ledger, e *entry) bool { return l.storedDuring(deletion, e) }}
	duplicate = rule{reason: duplicateReason, applies: func(l *ledger, e *entry) bool {
		return slices.ContainsFunc(l.entries, func(original *entry) bool { return l.maySuppress(original, e) })
	}}
	// As in RabbitMQ, a message is confirmed and not returned if its queue is deleted while it is on its way.
	racedDeletion = rule{reason: "deleted", applies: func(l *ledger, e *entry) bool {
		return len(e.deliveries) == 0 && l.count(mayDelete, span{e.sent, e.answered}) > 0
	}}
	lostInRestart = rule{reason: transientReason, applies: func(l *ledger, e *entry) bool {
		classic := l.mayHaveOneCopy() || l.has("exchange-shovel") && l.has("standalone")
		if e.transient && l.has("dead-full-dlx") && l.has("standalone") { // that target is always classic
			classic = classic || slices.ContainsFunc(l.applicable(e, transientReason, duplicateReason),
				func(r *rule) bool { return r.deadLetters })
		}
		return e.transient && classic && l.storedDuring(nodeDown, e)
	}}
	sentWithoutAck = rule{reason: noAckReason, applies: func(l *ledger, e *entry) bool {
		noAck := l.has("consume-no-ack") || e.transient // MQTT delivers a transient message with QoS 0
		return noAck && (e.got(disconnect) || l.storedDuring(workerLost, e) || l.storedDuring(faulty, e))
	}}
	// A link's own retries are no failed deliveries.
	overSourceLimit = rule{reason: "source", applies: func(l *ledger, e *entry) bool {
		return l.count(faulty, span{e.sent, never}) > sourceLimit
	}}
	// Without dest-unroutable, a shovel holds the message instead.
	droppedByShovel = rule{reason: "unroutable", applies: func(l *ledger, e *entry) bool {
		return l.count(unbound, span{e.sent - slack, never}) > 0
	}}
	overAge = rule{reason: "retention", applies: func(l *ledger, e *entry) bool {
		return l.now()-e.sent >= maxAge && l.isOldest(e)
	}}
	overSize = rule{reason: "retention", applies: (*ledger).mayExceedSize}
)

const duplicateReason, transientReason, noAckReason = "duplicate", "transient", "no_ack"

// applies is r.applies, except that a message which is parked on arrival meets no TTL, limit or worker.
func (l *ledger) applies(r *rule, e *entry) bool {
	beforeArrival := r == &overLength && l.has("reject-publish-dlx") || r == &expired && l.has(relayed) && e.ttl > 0
	if l.neverReady(e) && (r.deadLetters || r.reason == noAckReason) && !beforeArrival {
		return false
	}
	return r.applies(l, e)
}

// stay returns the time in which a message can have been in the work queue since it was last seen. It ends when
// the queue must have handed the message to an idle worker. waited is false if that worker was there all along.
func (l *ledger) stay(e *entry) (s span, waited bool) {
	s = l.sinceSeen(e)
	if l.has(throttled) || l.has(forwarded) || len(e.deliveries) > 0 || l.has(keepsDead) || e.invalidDue != "" {
		return s, true
	}
	ready := span{max(e.sent, e.due), max(e.answered, e.due, e.postponed)}
	for _, worker := range l.events[subscribed] {
		idle := span{max(worker.from, ready.from), max(worker.from, ready.to) + slack}
		if idle.to < worker.to && !l.disturbed(idle) && l.count(workerLost, span{idle.from - slack, idle.to}) == 0 {
			return span{s.from, idle.to}, worker.from+slack > ready.from
		}
	}
	return s, true
}

func (l *ledger) storedDuring(what event, e *entry) bool {
	s, _ := l.stay(e)
	// A node that is down also strikes the dead-letter queue, and a parked message stays beside an idle worker.
	mayBeParked := !l.has("at-most-once") && l.count(deadRefusal, l.sinceSeen(e)) > 0
	if l.has("dead-letter") && (what == nodeDown || mayBeParked && l.mayDie(e)) {
		s.to = never
	}
	return l.count(what, s) > 0
}

// mayDie reports whether a rule may have taken a message from the workers, to be dead-lettered or parked.
func (l *ledger) mayDie(e *entry) bool {
	for _, f := range l.combination {
		if r := f.permits; r != nil && r.deadLetters && l.applies(r, e) {
			return true
		}
	}
	return false
}

// deadline returns when a message expires if it has arrived at the given time.
func (l *ledger) deadline(e *entry, arrival time.Duration) time.Duration {
	return min(arrival+cmp.Or(e.ttl, never), max(arrival, e.due)+cmp.Or(l.duration("message-ttl"), never))
}

func (l *ledger) mayExpire(e *entry) bool {
	s, _ := l.stay(e)
	return l.deadline(e, e.sent) <= min(s.to, l.now())
}

func (l *ledger) mayOverflow(e *entry) bool {
	s, waited := l.stay(e)
	switch {
	case l.has("reject-publish"):
		return false
	case l.has("reject-publish-dlx"): // a refused attempt to forward or resend can leave a copy, but must not lose it
		return e.outcome != confirmed || (l.has(forwarded) || e.resends > 0) &&
			(e.death != "" || e.parkedIn != "" && l.consumed(e))
	case l.has(forwarded): // copies can fill the queue at any time
		return true
	}
	others := 0
	for _, o := range l.entries {
		if o != e && o.outcome != unsent && o.sent <= s.to && !l.settledBefore(o, e.sent) {
			others++
		}
	}
	return waited && (l.has("max-length") && others >= l.number("max-length") ||
		l.has("max-bytes") && (others+1)*l.bodySize > l.number("max-length-bytes"))
}

// settledBefore reports whether a worker has certainly removed a message from the work queue before t.
func (l *ledger) settledBefore(e *entry, t time.Duration) bool {
	if len(e.deliveries) == 0 {
		return false
	}
	last := e.deliveries[len(e.deliveries)-1]
	s := span{last.at - slack, last.at + slack}
	return (last.reaction == ack || last.reaction == reject) && s.to < t &&
		!l.disturbed(s) && l.count(workerLost, s) == 0
}

// mostFailures bounds the failed deliveries of a message. Each lost worker and each fault can hide one.
func (l *ledger) mostFailures(e *entry) int {
	s, _ := l.stay(e)
	s.from = max(e.sent, e.due)
	n := l.count(workerLost, s) + l.count(faulty, s)
	for _, d := range e.deliveries {
		if d.reaction != ack || l.disturbed(span{d.at, d.at + slack}) {
			n++
		}
	}
	return n
}

// maySuppress reports whether e may be dropped as a duplicate of original. The original must have been stored at
// least as safely, and its key must still have been in use.
func (l *ledger) maySuppress(original, e *entry) bool {
	if e.key == "" || original.key != e.key || original == e || original.outcome == unsent ||
		l.certainlyRefused(original) && !l.has("redrive") && !l.has("replay") {
		return false
	}
	except := []string{duplicateReason}
	if !e.transient {
		except = append(except, transientReason)
	}
	switch {
	case !l.accounted(original, except...), l.neverReady(original) && !l.has("dedup-exchange"):
		return false
	case l.has(forwarded): // the times of arrival are unknown
		return true
	case len(e.deliveries) > 0 || original.sent > e.answered:
		return false
	case l.has(keyCache):
		return e.sent < original.answered+cacheMillis*time.Millisecond+slack
	}
	// A message does not expire while a worker has it.
	expired := l.deadline(original, original.answered)+slack < e.sent && l.mostFailures(original) == 0 &&
		len(original.deliveries) == 0 && original.postponed == 0
	return !expired && !l.settledBefore(original, e.sent)
}

// isOldest reports whether the stream has kept no message from before e. Retention leaves no holes.
func (l *ledger) isOldest(e *entry) bool {
	return l.has(forwarded) || !slices.ContainsFunc(l.entries, func(o *entry) bool {
		return o.outcome == confirmed && o.answered < e.sent && l.consumed(o)
	})
}

func (l *ledger) mayExceedSize(e *entry) bool {
	const overhead = 300 // bounds the stored headers and framing of a message
	bytes := l.number(segmentKey)
	for _, o := range l.entries {
		if o.outcome != unsent && (o.answered >= e.sent || l.has(forwarded) || l.disturbed(span{o.sent, e.sent})) {
			bytes += l.bodySize + overhead
		}
		if o.cancelled { // by a tombstone
			bytes += overhead
		}
	}
	return bytes > l.number("max-length-bytes") && l.isOldest(e)
}
