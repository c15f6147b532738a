package combination

import (
	"fmt"
	"time"
)

// dueTime rounds a time to the unit in which publishers send it, and also returns the value of the header.
func (l *ledger) dueTime(at time.Duration) (due time.Duration, header string) {
	if l.has("due-in-seconds") {
		t := l.start.Add(at + time.Second).Truncate(time.Second)
		return t.Sub(l.start), fmt.Sprint(t.Unix())
	}
	due = at.Truncate(time.Millisecond)
	return due, fmt.Sprint(l.start.Add(due).UnixMilli())
}

// assignInvalidDue gives a message a due time that is unparsable, or in microseconds.
func assignInvalidDue(p *plan, m *message) { m.invalidDue = pick(p, "tomorrow", "1800000000000000") }

// mayBeRedriven reports whether a command can publish a message again, which overrides its due time.
func (l *ledger) mayBeRedriven() bool { return l.has("redrive") || l.has("replay") }

// neverReady reports whether a message must stay parked for its due time. Only a refusal dead-letters it, and only a
// refusal or a cancellation puts it in the history.
func (l *ledger) neverReady(e *entry) bool {
	return e.invalidDue != "" && !(l.mayBeRedriven() && (l.has("reject-publish-dlx") || e.cancelled))
}

func (l *ledger) deliveredEarly(e *entry) bool {
	return len(e.deliveries) > 0 &&
		(l.neverReady(e) || e.deliveries[0].at < e.due-time.Millisecond && !l.mayBeRedriven())
}
