package combination

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"
)

// Times in the ledger count from the start of the run.
const (
	never = 1000 * time.Hour
	// slack bounds how long a healthy broker takes to act on a message or an acknowledgement.
	slack = 300 * time.Millisecond
	// aftermath bounds how long a disturbance has effects once it has ended.
	aftermath = 30 * time.Second
)

type span struct{ from, to time.Duration }

// event is something that clients or operators did or saw, and that concerns all messages.
type event string

const (
	subscribed   event = "a worker is subscribed"
	workerLost   event = "a worker loses its subscription"
	faulty       event = "a fault"
	nodeDown     event = "a node is down"
	interference event = "a command holds up or moves the queue"
	alarmed      event = "an alarm"
	purging      event = "a purge"
	deletion     event = "the queue is deleted"
	mayDelete    event = "a conditional deletion can take effect"
	deadRefusal  event = "the dead-letter route takes no messages"
	unbound      event = "the shovel's destination has no binding"
	noAccess     event = "the workers may not read"
)

// outcome is the broker's answer to a publish.
type outcome string

const (
	unsent     outcome = ""
	unanswered outcome = "unanswered"
	confirmed  outcome = "confirmed"
	refused    outcome = "refused"
)

// entry is what clients know about a message.
type entry struct {
	*message
	outcome        outcome
	sent, answered time.Duration
	due            time.Duration // 0 unless it is scheduled; after a reschedule, the earlier of both times
	postponed      time.Duration // after a reschedule, the latest time at which it can be due
	rescheduled    time.Duration // the time that a successful reschedule has set, or 0
	resends        int           // with QoS 2; the queue counts each one that it drops as a duplicate
	deliveries     []delivery    // from the work queue
	cancelled      bool          // a client has requested its cancellation, or sent a tombstone for its key
	revoked        time.Duration // when a cancellation with held=cancel followed its confirm, or 0
	death          string        // the reason with which the dead-letter queue delivered it
	parkedIn       string        // the queue in which it stayed parked, until the operator's final purge
	browsed        bool          // the audit saw it in some queue
	task           taskRecord
}

type delivery struct {
	at       time.Duration
	reaction reaction
}

func (e *entry) got(r reaction) bool {
	return slices.ContainsFunc(e.deliveries, func(d delivery) bool { return d.reaction == r })
}

// lastSeen returns a time at which the message had not been removed yet.
func (e *entry) lastSeen() time.Duration {
	if n := len(e.deliveries); n > 0 {
		return e.deliveries[n-1].at - slack
	}
	return e.sent
}

// violation is a broken promise. A reduction looks for the same kind.
type violation struct{ kind, text string }

// ledger records what clients saw. Its methods that judge, including all rules, take no lock, and need the
// clients to have stopped.
type ledger struct {
	*plan
	start time.Time

	mu           sync.Mutex // guards the fields below, and the entries
	entries      []*entry   // by ID
	events       map[event][]span
	audited      time.Duration // when all queues were browsed; workers acknowledge everything afterwards
	transactions []transaction // of Kafka
	unreported   []*taskRun    // the runs whose events no client has sent yet
	violations   []violation
	history      []string
}

func newLedger(p *plan) *ledger {
	l := &ledger{plan: p, start: time.Now(), events: map[event][]span{}, audited: never}
	for _, m := range p.messages {
		l.entries = append(l.entries, &entry{message: m})
	}
	return l
}

func (l *ledger) now() time.Duration { return time.Since(l.start) }

func (l *ledger) locked(f func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	f()
}

func (l *ledger) note(format string, a ...any) {
	line := fmt.Sprintf("%9.4f ", l.now().Seconds()) + fmt.Sprintf(format, a...)
	l.locked(func() { l.history = append(l.history, line) })
}

func (l *ledger) violate(kind, format string, a ...any) {
	v := violation{kind, fmt.Sprintf(format, a...)}
	l.note("VIOLATION %s: %s", v.kind, v.text)
	l.locked(func() { l.violations = append(l.violations, v) })
}

// begin records an event that lasts until end is called.
func (l *ledger) begin(what event) (end func()) {
	var i int
	l.note("begin: %s", what)
	l.locked(func() { i, l.events[what] = len(l.events[what]), append(l.events[what], span{l.now(), never}) })
	return func() {
		l.note("end: %s", what)
		l.locked(func() { l.events[what][i].to = l.now() })
	}
}

// count returns how many events of a kind overlap s.
func (l *ledger) count(what event, s span) (n int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, e := range l.events[what] {
		if e.from <= s.to && s.from <= e.to {
			n++
		}
	}
	return n
}

// disturbed reports whether the broker may have been slow or unavailable during s.
func (l *ledger) disturbed(s span) bool {
	s.from -= aftermath
	return l.count(faulty, s)+l.count(interference, s) > 0
}

func (l *ledger) recordSend(m *message, due time.Duration) {
	l.note("#%d sent %+v", m.id, *m)
	l.locked(func() {
		e := l.entries[m.id]
		e.outcome, e.sent, e.answered, e.due = unanswered, l.now(), never, due
	})
}

func (l *ledger) recordAnswer(m *message, accepted bool) {
	o := refused
	if accepted {
		o = confirmed
	}
	l.note("#%d %s", m.id, o)
	l.locked(func() { l.entries[m.id].outcome, l.entries[m.id].answered = o, l.now() })
}

// identify returns the entry for the first size bytes of a body. If they were not published, it records a violation
// and returns an entry outside of the ledger. A tombstone or the amendment of a success also gets such an entry.
func (l *ledger) identify(body string, size int) (e *entry) {
	if body == "" && (l.has("tombstones") || l.has("task-events")) {
		return &entry{message: &message{id: -1}}
	}
	number, _, _ := strings.Cut(body, " ")
	id, err := strconv.Atoi(number)
	l.locked(func() {
		if err == nil && id >= 0 && id < len(l.entries) && l.entries[id].outcome != unsent {
			e = l.entries[id]
		}
	})
	if e == nil || body != l.body(id)[:size] {
		l.violate("corrupt", "no client has published the body %.40q of %d bytes", body, len(body))
		return &entry{message: &message{id: -1}}
	}
	return e
}

// recordDelivery returns what the worker must do with a delivery from the work queue.
func (l *ledger) recordDelivery(body string) reaction {
	e, how := l.identify(body, l.bodySize), ack
	l.locked(func() {
		if n := len(e.deliveries); n < len(e.reactions) && l.audited == never {
			how = e.reactions[n]
		}
		e.deliveries = append(e.deliveries, delivery{l.now(), how})
	})
	l.note("#%d delivered: %s", e.id, how)
	return how
}

func (l *ledger) recordDeadLetter(body, reason string) {
	e := l.identify(body, l.bodySize)
	l.note("#%d is a dead letter: %s", e.id, reason)
	l.locked(func() { e.death = reason })
}

// consumed reports whether a worker has finished a message. A stream keeps such messages, so only the last
// reading counts there.
func (l *ledger) consumed(e *entry) bool {
	return e.got(ack) && (!l.has("stream") || l.deliveredAfterAudit(e))
}

func (l *ledger) deliveredAfterAudit(e *entry) bool {
	return slices.ContainsFunc(e.deliveries, func(d delivery) bool { return d.at > l.audited })
}

// applicable returns the chosen rules that may have removed a message, other than those for the given reasons.
func (l *ledger) applicable(e *entry, except ...string) (all []*rule) {
	for _, f := range l.combination {
		if r := f.permits; r != nil && !slices.Contains(except, r.reason) && l.applies(r, e) {
			all = append(all, r)
		}
	}
	return all
}

// accounted reports whether a message has reached a consumer, or was allowed to disappear.
func (l *ledger) accounted(e *entry, except ...string) bool {
	mayDrop := func(r *rule) bool { return !r.deadLetters || l.mayDropDeadLetter(e, r) }
	return l.consumed(e) || e.death != "" || e.parkedIn != "" ||
		slices.ContainsFunc(l.applicable(e, except...), mayDrop)
}

func (l *ledger) mayDropDeadLetter(e *entry, r *rule) bool {
	switch {
	case !l.has("dead-letter"):
		return r != &overDefaultLimit
	case l.has(relayed) && r.reason == expired.reason && e.ttl > 0 && len(e.deliveries) == 0:
		return true // the source has no dead-letter exchange
	case !l.has("at-most-once"):
		return false
	case l.has("dead-cycle"): // only a rejection allows a dead letter to return
		return r.reason != rejected.reason
	}
	return l.count(deadRefusal, l.sinceSeen(e)) > 0
}

// sinceSeen returns the time in which a message can have disappeared.
func (l *ledger) sinceSeen(e *entry) span {
	if l.disturbed(span{e.sent, e.lastSeen() + slack}) { // its delivery may have been on the way for long
		return span{e.sent, never}
	}
	return span{e.lastSeen(), never}
}

// certainlyRefused excludes the refusals that only mean that the outcome is unknown.
func (l *ledger) certainlyRefused(e *entry) bool {
	return e.outcome == refused && !l.disturbed(span{e.sent, e.answered})
}

// mayBeOutsideQueues reports whether a message may be in an exchange, or only in a link's buffer. A link keeps
// its copy when it loses its source, where the original can then expire. A follower of a stream can apply
// retention and compaction later than the leader, which browsing reads.
func (l *ledger) mayBeOutsideQueues(e *entry) bool {
	return l.has(inExchange) || l.has(relayed) && e.ttl > 0 && e.sent+e.ttl < l.audited ||
		l.has("cluster") && l.has("consume-stream") && l.has("max-age") && e.sent+maxAge < l.audited ||
		l.has("cluster") && l.has("compaction") && (superseded.applies(l, e) || e.cancelled)
}

// outlivedCancellation reports whether a revoked message had a delivery that cannot have been on its way already.
func (l *ledger) outlivedCancellation(e *entry) bool {
	return e.revoked > 0 && e.lastSeen() > e.revoked && !l.has(forwarded) &&
		!l.disturbed(span{e.revoked, e.revoked + slack})
}

// judge checks every message, after consumers have emptied all queues.
func (l *ledger) judge() {
	for _, e := range l.entries {
		switch {
		case e.outcome == confirmed && !l.accounted(e):
			l.violate("lost", "#%d was confirmed, no consumer has finished it, and no rule let it disappear", e.id)
		case e.death != "" && !slices.ContainsFunc(l.applicable(e), func(r *rule) bool { return r.reason == e.death }):
			l.violate("dead-lettered", "#%d has the reason %s, which did not apply to it", e.id, e.death)
		case e.parkedIn != "" && e.invalidDue == "" && !l.mayDie(e):
			l.violate("parked", "#%d was parked in %s, although no rule took it from the workers", e.id, e.parkedIn)
		case l.certainlyRefused(e) && len(e.deliveries) > 0 && !l.has(forwarded):
			l.violate("refused", "#%d was refused and yet delivered", e.id)
		case l.outlivedCancellation(e):
			l.violate("cancelled", "#%d was delivered after its cancellation", e.id)
		case l.deliveredEarly(e):
			l.violate("early", "#%d was delivered before its due time, or with an invalid one", e.id)
		case l.deliveredWithoutAccess(e):
			l.violate("access", "#%d was delivered to a worker whose permission was revoked", e.id)
		case l.ignoredReschedule(e):
			l.violate("rescheduled", "#%d was delivered before its new due time, or twice", e.id)
		case e.outcome == confirmed && e.answered < l.audited && !e.browsed && !l.mayBeOutsideQueues(e) &&
			(l.deliveredAfterAudit(e) || e.death != ""):
			l.violate("hidden", "#%d was stored, but browsing did not show it", e.id)
		}
	}
}

// droppedDeadLetter stands for all reasons with this prefix in messages_removed.
const droppedDeadLetter = "dead_letter"

// removalReasons returns the reasons under which the work queue may have counted a message.
func (l *ledger) removalReasons(e *entry) map[string]bool {
	if e.death != "" {
		return map[string]bool{e.death: true}
	}
	if e.parkedIn == l.queue {
		return map[string]bool{purged.reason: true}
	}
	reasons := map[string]bool{}
	for _, r := range l.applicable(e) {
		deadLettered := r.deadLetters && l.has("dead-letter")
		if deadLettered && l.has("at-most-once") {
			reasons[droppedDeadLetter] = true
		}
		if !deadLettered || l.has("dead-full-dlx") { // that target takes the dead letter, and parks it
			reasons[r.reason] = true
		}
	}
	return reasons
}

// judgeRemovals compares the work queue's counts of removals with the ledger. They must cover the whole run.
func (l *ledger) judgeRemovals(counted map[string]int) {
	const total = "any reason"
	type bounds struct{ least, counted, most int }
	all := map[string]bounds{}
	add := func(reason string, b bounds) {
		sum := all[reason]
		all[reason] = bounds{sum.least + b.least, sum.counted + b.counted, sum.most + b.most}
	}
	for reason, n := range counted {
		add(reason, bounds{counted: n})
		add(total, bounds{counted: n})
	}
	ofResends := []string{total, duplicateReason}
	if l.has("reject-publish-dlx") { // each refused attempt is dead-lettered
		ofResends = append(ofResends, overLength.reason, droppedDeadLetter, purged.reason)
	}
	for _, e := range l.entries {
		for _, reason := range ofResends {
			add(reason, bounds{most: e.resends})
		}
		if e.outcome == unsent || l.consumed(e) && l.settledBefore(e, never) {
			continue
		}
		reasons, b := l.removalReasons(e), bounds{most: 1}
		if e.outcome == confirmed && !l.consumed(e) && !reasons[sentWithoutAck.reason] {
			b.least = 1
		}
		if add(total, b); len(reasons) > 1 {
			b.least = 0
		}
		for reason := range reasons {
			add(reason, b)
		}
	}
	for reason, b := range all {
		if b.counted < b.least || b.counted > b.most {
			l.violate("count", "%d removals are counted for %s, want %d to %d", b.counted, reason, b.least, b.most)
		}
	}
}
