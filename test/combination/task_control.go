package combination

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// reschedule moves the due times of a few messages while these wait or become due, and runs a few others now, which
// may wait for a retry.
func reschedule(p *plan) {
	round := p.anyRound()
	for i, m := range round.messages[:min(6, len(round.messages))] {
		wait, delay := seconds(p, 0, 1, 2)/2, seconds(p, 0, 0, 1, 15)
		if i%3 != 2 {
			m.schedule = seconds(p, 2, 20)
		}
		p.addCommand(round, func(r *run, n *node) error {
			time.Sleep(wait)
			return r.reschedule(n, r.entries[m.id], delay)
		})
	}
}

func (r *run) reschedule(n *node, e *entry, delay time.Duration) error {
	due, isSent := (r.now() + delay).Truncate(time.Millisecond), false
	if delay > 0 { // the broker would round it to the unit of the header
		due, _ = r.dueTime(due)
	}
	r.locked(func() {
		if isSent = e.outcome != unsent; e.due > 0 {
			e.due, e.postponed = min(e.due, due), max(e.due, due)
		}
	})
	if !isSent { // recordSend would overwrite the due time
		return nil
	}
	path := fmt.Sprintf(":15672/api/leveret/queues/%%2F/%s/messages/reschedule?id=%d", r.queue, e.id)
	response, err := n.Request("POST", path, fmt.Sprintf(`{"at":%d}`, r.start.Add(due).UnixMilli()))
	r.note("#%d is rescheduled to %v: %s, error %v", e.id, due, response, err)
	if err == nil && strings.Contains(string(response), `"rescheduled":1,`) {
		r.locked(func() {
			if e.rescheduled = due; e.due > 0 && !r.has(forwarded) {
				e.postponed = max(due, r.now()) // the old time no longer excuses a wait
			}
		})
	}
	return err
}

// ignoredReschedule reports whether a rescheduled message was delivered at its old time, or beside its copy.
func (l *ledger) ignoredReschedule(e *entry) bool {
	if e.rescheduled == 0 || len(e.deliveries) == 0 || l.has(forwarded) {
		return false
	}
	early := e.deliveries[0].at < e.rescheduled-time.Millisecond && e.deliveries[0].reaction == ack
	first, acked := *e, slices.IndexFunc(e.deliveries, func(d delivery) bool { return d.reaction == ack })
	first.deliveries = e.deliveries[:acked+1]
	return early || len(first.deliveries) < len(e.deliveries) && l.settledBefore(&first, never)
}
