package broker

import (
	"sync"
	"time"
)

// A client can repeat an action in a loop, and the management UI browses a queue for as long as it shows it. Each user
// therefore gets a limited number of lines per interval for an action on one object. One more line, at the end of the
// interval, has the sum of the rest.
const (
	auditInterval  = time.Minute
	maxAuditLines  = 60
	maxBrowseLines = 1
	// maxAuditSubjects limits the memory of the tallies. Beyond it, the interval ends early.
	maxAuditSubjects = 4096
)

// auditSubject is what a tally counts.
type auditSubject struct {
	by           string
	action       Action
	vhost, queue string
	kind, name   string // the first detail of an action without a queue, such as its exchange
}

type auditTally struct {
	auditSubject
	lines                int // written in this interval
	operations, messages int // that had no line
}

// auditLimiter holds the tallies of the current interval. It has a timer only while it has a tally.
type auditLimiter struct {
	mu        sync.Mutex // guards the following fields; only systemPublisher.mu is taken after it
	bySubject map[auditSubject]*auditTally
	tallies   []*auditTally // in the order of their first lines
	stopTimer func() bool
	closed    bool
}

// admit reports whether an action gets a line of its own, and otherwise adds it to the summary.
func (e *events) admit(subject auditSubject, count int) bool {
	l := &e.limiter
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closed {
		return true
	}
	t := l.bySubject[subject]
	if t == nil {
		if len(l.tallies) == maxAuditSubjects {
			e.summarizeLocked()
		}
		if l.tallies == nil {
			l.bySubject = map[auditSubject]*auditTally{}
			l.stopTimer = e.opt.Clock.AfterFunc(auditInterval, func() { e.summarize(false) })
		}
		t = &auditTally{auditSubject: subject}
		l.bySubject[subject], l.tallies = t, append(l.tallies, t)
	}
	limit := maxAuditLines
	if subject.action == MessagesBrowsed {
		limit = maxBrowseLines
	}
	if t.lines < limit {
		t.lines++
		return true
	}
	if t.operations++; count == Uncounted || t.messages == Uncounted {
		t.messages = Uncounted
	} else {
		t.messages += count
	}
	return false
}

// summarize ends the interval. With isLast, no other interval follows.
func (e *events) summarize(isLast bool) {
	e.limiter.mu.Lock()
	defer e.limiter.mu.Unlock()
	e.limiter.closed = e.limiter.closed || isLast
	e.summarizeLocked()
}

func (e *events) summarizeLocked() {
	l := &e.limiter
	if l.tallies == nil {
		return
	}
	l.stopTimer()
	for _, t := range l.tallies {
		if t.operations > 0 {
			e.record(t.by, t.action, t.vhost, t.queue, t.messages, t.kind, t.name, "operations", t.operations)
		}
	}
	l.bySubject, l.tallies = nil, nil
}
