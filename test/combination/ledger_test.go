package combination

import (
	"slices"
	"testing"
	"time"
)

// change adds an observation to a ledger, in which e is the message under test.
type change func(l *ledger, e *entry)

// sampleLedger has a message that was confirmed at 100 s and never seen again. 30 other messages were confirmed
// at 95 s, and acknowledged at 200 s.
func sampleLedger(t *testing.T, names string, changes ...change) *ledger {
	l := newLedger(newPlan(1, mustComplete(t, names)))
	l.start, l.audited, l.entries = l.start.Add(-300*time.Second), 190*time.Second, nil
	for id := range 30 {
		l.entries = append(l.entries, &entry{message: &message{id: id}, outcome: confirmed, browsed: true,
			sent: 95 * time.Second, answered: 95 * time.Second, deliveries: []delivery{{200 * time.Second, ack}}})
	}
	e := &entry{message: &message{id: 30}, outcome: confirmed, sent: 100 * time.Second, answered: 100 * time.Second}
	l.entries = append(l.entries, e)
	for _, c := range changes {
		c(l, e)
	}
	return l
}

func during(what event, from, to time.Duration) change {
	return func(l *ledger, _ *entry) {
		l.events[what] = append(l.events[what], span{from * time.Second, to * time.Second})
	}
}

func delivered(at time.Duration, how reaction) change {
	return func(_ *ledger, e *entry) { e.deliveries = append(e.deliveries, delivery{at * time.Second, how}) }
}

func answered(o outcome) change { return func(_ *ledger, e *entry) { e.outcome = o } }

func died(reason string) change {
	return func(_ *ledger, e *entry) { e.death, e.browsed = reason, true }
}

// repeats gives the message the key of an earlier one, to which the changes apply.
func repeats(changes ...change) change {
	return func(l *ledger, e *entry) {
		original := l.entries[0]
		e.key, original.key, original.deliveries = "k", "k", nil
		for _, c := range changes {
			c(l, original)
		}
	}
}

func TestLedger(t *testing.T) {
	type saw = []change
	idle, crash := during(subscribed, 90, 150), during(nodeDown, 110, 111)
	transient := func(_ *ledger, e *entry) { e.transient = true }
	scheduled := func(_ *ledger, e *entry) { e.due = 120 * time.Second }
	shortLived := func(_ *ledger, e *entry) { e.ttl = time.Second }
	alone := func(l *ledger, e *entry) { l.entries = []*entry{e} }
	revoked := func(_ *ledger, e *entry) { e.cancelled, e.revoked = true, 105*time.Second }
	parked := func(l *ledger, e *entry) { e.parkedIn, e.browsed = l.queue, true }
	invalid := func(_ *ledger, e *entry) { e.invalidDue = "soon" }
	denied := during(noAccess, 105, 120)
	limitOne := func(l *ledger, _ *entry) { l.settings["delivery-limit"] = 1 }
	for _, c := range []struct {
		name, features string
		saw            saw
		want           string // the kind of violation
	}{
		{"vanished", "", nil, "lost"},
		{"acknowledged", "", saw{delivered(101, ack)}, ""},
		{"only requeued", "requeue", saw{delivered(101, requeue)}, "lost"},
		{"unconfirmed", "", saw{answered(unanswered)}, ""},
		{"refused but delivered", "", saw{answered(refused), delivered(101, ack)}, "refused"},
		{"invisible", "", saw{delivered(200, ack)}, "hidden"},
		{"expired", "message-ttl", nil, ""},
		{"expired beside an idle worker", "message-ttl", saw{idle}, "lost"},
		{"expired without a TTL", "expiration", nil, "lost"},
		{"expired before it was due", "expiration,schedule", saw{idle, scheduled, shortLived}, ""},
		{"dropped", "max-length", nil, ""},
		{"dropped below the limit", "max-length", saw{alone}, "lost"},
		{"dropped beside an idle worker", "max-length,schedule", saw{idle, scheduled}, "lost"},
		{"dropped during a fault", "max-length", saw{idle, during(faulty, 99, 101)}, ""},
		{"dropped instead of refused", "reject-publish,delayed-exchange", nil, "lost"},
		{"spilled instead of kept", "reject-publish-dlx,delayed-exchange", nil, "lost"},
		{"at the delivery limit", "delivery-limit", saw{limitOne, delivered(101, requeue)}, "lost"},
		{"over the delivery limit", "delivery-limit", saw{limitOne, delivered(101, requeue), delivered(102, requeue)}, ""},
		{"used up by a link", "source-limits", nil, "lost"},
		{"purged", "purge", saw{during(purging, 110, 111)}, ""},
		{"published after the purge", "purge", saw{during(purging, 98, 99)}, "lost"},
		{"seen after the purge", "purge", saw{during(purging, 110, 111), delivered(120, requeue)}, "lost"},
		{"confirmed before if-empty", "delete-if-empty", saw{during(mayDelete, 101, 102)}, "lost"},
		{"on its way during if-empty", "delete-if-empty", saw{during(mayDelete, 99, 101)}, ""},
		{"not the cancelled one", "cancel", nil, "lost"},
		{"cancelled while held", "cancel-held", saw{delivered(101, ignore), revoked}, ""},
		{"delivered after its cancellation", "cancel-held", saw{revoked, delivered(110, ack)}, "cancelled"},
		{"acknowledged by a refused transaction", "reject-publish,tx-relay", nil, "lost"},
		{"transient in a crash", "transient", saw{transient, crash}, ""},
		{"persistent in a crash", "transient", saw{crash}, "lost"},
		{"transient in a quorum queue", "quorum,transient", saw{transient, crash}, "lost"},
		{"transient dead letter", "quorum,transient,reject,dead-full-dlx", saw{transient, delivered(101, reject), crash}, ""},
		{"transient, and no dead letter", "quorum,transient,reject,dead-full-dlx", saw{transient, crash}, "lost"},
		{"dead-lettered", "reject,dead-letter", saw{delivered(101, reject), died("rejected")}, ""},
		{"dead-lettered without cause", "reject,dead-letter", saw{died("rejected")}, "dead-lettered"},
		{"missing dead letter", "reject,dead-letter", saw{delivered(101, reject)}, "lost"},
		{"unroutable", "shovel-unbound", saw{during(unbound, 0, 190)}, "lost"},
		{"dropped on request", "drop-unroutable", saw{during(unbound, 0, 190)}, ""},
		{"at most once", "reject,dead-unbound,at-most-once", saw{delivered(101, reject), during(deadRefusal, 0, 190)}, ""},
		{"dropped instead of parked", "reject,dead-unbound", saw{delivered(101, reject), during(deadRefusal, 0, 190)}, "lost"},
		{"dropped in a cycle", "message-ttl,dead-cycle", nil, "lost"},
		{"parked", "reject,dead-cycle", saw{delivered(101, reject), parked}, ""},
		{"parked without cause", "reject,dead-cycle", saw{parked}, "parked"},
		{"before its due time", "due-in-seconds", saw{scheduled, delivered(119, ack)}, "early"},
		{"parked for its due time", "invalid-due-time", saw{invalid, parked}, ""},
		{"delivered instead of parked", "invalid-due-time", saw{invalid, delivered(101, ack)}, "early"},
		{"removed while parked", "invalid-due-time,message-ttl,max-length", saw{invalid}, "lost"},
		{"duplicate of a parked message", "invalid-due-time,dedup", saw{repeats(invalid, parked)}, "lost"},
		{"held during a revocation", "revoke-access", saw{delivered(101, ignore), denied, delivered(121, ack)}, ""},
		{"lost in a revocation", "revoke-access", saw{delivered(101, ignore), denied}, "lost"},
		{"delivered without access", "revoke-access", saw{denied, delivered(110, ack)}, "access"},
		{"access after a restart", "revoke-access,kill", saw{denied, during(faulty, 104, 108), delivered(110, ack)}, "access"},
		{"dropped at the default limit", "requeue,retry", slices.Repeat(saw{delivered(101, requeue)}, 21), "lost"},
		{"at least once", "reject,at-least-once", saw{delivered(101, reject), during(deadRefusal, 0, 190)}, "lost"},
		{"duplicate", "dedup", saw{repeats(delivered(110, ack))}, ""},
		{"duplicate of a finished message", "dedup", saw{repeats(delivered(96, ack))}, "lost"},
		{"duplicate in the cache", "dedup-cache", saw{repeats(delivered(96, ack))}, ""},
		{"duplicate of a refused message", "dedup-exchange", saw{repeats(answered(refused))}, "lost"},
		{"duplicate of an expired message", "dedup,expiration", saw{repeats(shortLived)}, "lost"},
		{"duplicate of a transient message", "dedup,transient", saw{repeats(transient), crash}, "lost"},
		{"read once from a stream", "stream", saw{delivered(101, ack)}, "lost"},
		{"retention", "max-age", saw{alone}, ""},
		{"hole in a stream", "max-age", nil, "lost"},
		{"retention below the size", "stream-bytes", saw{alone}, "lost"},
	} {
		l := sampleLedger(t, c.features, c.saw...)
		l.judge()
		got := ""
		for _, v := range l.violations {
			got += v.kind
		}
		if got != c.want {
			t.Errorf("%s: got %v, want %q", c.name, l.violations, c.want)
		}
	}
}

func TestLedgerChecksRemovalCounts(t *testing.T) {
	for _, c := range []struct {
		counted map[string]int
		right   bool
	}{
		{map[string]int{"rejected": 1}, true},
		{map[string]int{}, false},
		{map[string]int{"rejected": 2}, false},
		{map[string]int{"rejected": 1, "expired": 1}, false},
	} {
		l := sampleLedger(t, "reject", delivered(101, reject))
		if l.judgeRemovals(c.counted); c.right != (len(l.violations) == 0) {
			t.Errorf("%v: got the violations %v", c.counted, l.violations)
		}
	}
}

func TestLedgerChecksBodies(t *testing.T) {
	l := sampleLedger(t, "")
	for i, body := range []string{l.body(3), l.body(3)[:50], l.body(31), "text"} {
		if l.recordDelivery(body); len(l.violations) != i {
			t.Fatalf("after %q: got %v, want %d violations", body, l.violations, i)
		}
	}
}
