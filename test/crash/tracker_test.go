package crash

import (
	"fmt"
	"sync"
	"sync/atomic"
	"time"
)

// tracker records what the clients know about every message across all rounds, and collects
// violations of the broker's guarantees. mu guards the fields that follow it.
type tracker struct {
	losesRedelivered  bool        // the broker may lose redelivered flags, as RabbitMQ 3.10 sometimes does
	keepAcked         atomic.Bool // suspends markAcksDurable
	mu                sync.Mutex
	next              int
	messages          map[int]*message // messages not known to be durably acked
	roundStart        time.Time
	maxConfirmLatency time.Duration // in this round
	durableAcks       int           // number of acks known to be on disk
	violations        []string
}

// message is what its publisher and the consumers know about one message.
type message struct {
	id         int
	publisher  string
	queue      string
	transient  bool
	sent       time.Time
	confirmed  bool
	delivered  bool      // to any consumer, at any time
	acked      time.Time // when the ack was sent; zero means not acked
	generation int       // the last round in which the message was recovered
}

func newTracker() *tracker { return &tracker{messages: map[int]*message{}} }

// publish records a message that is about to be sent and returns its ID.
func (tr *tracker) publish(publisher, queue string, transient bool) int {
	tr.mu.Lock()
	defer tr.mu.Unlock()
	tr.next++
	tr.messages[tr.next] = &message{id: tr.next, publisher: publisher, queue: queue, transient: transient,
		sent: time.Now()}
	return tr.next
}

func (tr *tracker) confirm(id int) {
	tr.mu.Lock()
	defer tr.mu.Unlock()
	m := tr.messages[id]
	if m == nil { // consumed and durably acked before its confirm was processed
		return
	}
	m.confirmed = true
	tr.maxConfirmLatency = max(tr.maxConfirmLatency, time.Since(m.sent))
}

// deliver records a delivery under load.
func (tr *tracker) deliver(id int, queue string, redelivered bool) {
	tr.mu.Lock()
	defer tr.mu.Unlock()
	m := tr.lookupLocked(id, queue)
	if m == nil {
		return
	}
	switch {
	case !m.acked.IsZero():
		tr.reportLocked("%s was acked but delivered again by the same process", m)
	case m.delivered && !redelivered && !tr.losesRedelivered:
		tr.reportLocked("%s was delivered before and is not flagged as redelivered", m)
	}
	m.delivered = true
}

func (tr *tracker) ack(id int) {
	tr.mu.Lock()
	defer tr.mu.Unlock()
	if m := tr.messages[id]; m != nil {
		m.acked = time.Now()
	}
}

// markAcksDurable stops tracking messages whose acks are known to be on disk, because the broker
// has confirmed a publish that it accepted after them.
func (tr *tracker) markAcksDurable(ids []int) {
	tr.mu.Lock()
	defer tr.mu.Unlock()
	if tr.keepAcked.Load() {
		return
	}
	for _, id := range ids {
		delete(tr.messages, id)
	}
	tr.durableAcks += len(ids)
}

// startRound resets the per-round state.
func (tr *tracker) startRound() {
	tr.mu.Lock()
	defer tr.mu.Unlock()
	tr.roundStart, tr.maxConfirmLatency = time.Now(), 0
}

// recordKill stops tracking messages whose acks must have been on disk at the time of the kill, so
// that their reappearance is a violation. An ack waits at most 200 ms for a sync, and a sync takes
// no longer than the slowest confirm.
func (tr *tracker) recordKill(at time.Time) {
	tr.mu.Lock()
	defer tr.mu.Unlock()
	for _, m := range tr.messages {
		if !m.confirmed && m.sent.After(tr.roundStart) {
			tr.maxConfirmLatency = max(tr.maxConfirmLatency, at.Sub(m.sent))
		}
	}
	for id, m := range tr.messages {
		if !m.acked.IsZero() && at.Sub(m.acked) > 300*time.Millisecond+tr.maxConfirmLatency {
			delete(tr.messages, id)
		}
	}
}

// recordRecovered records that a message was found in a queue after the restart. It returns the
// message's publisher, or "" if the message should not exist.
func (tr *tracker) recordRecovered(id int, queue string, redelivered bool, generation int) string {
	tr.mu.Lock()
	defer tr.mu.Unlock()
	m := tr.lookupLocked(id, queue)
	if m == nil {
		return ""
	}
	switch {
	case m.generation == generation:
		tr.reportLocked("%s was recovered twice", m)
	case m.transient:
		tr.reportLocked("%s survived the restart", m)
	case m.delivered && !redelivered && !tr.losesRedelivered:
		tr.reportLocked("%s was delivered before the kill and is not flagged as redelivered", m)
	}
	m.generation, m.delivered = generation, true
	return m.publisher
}

// finishRound checks, after all queues have been read, that every confirmed persistent message was
// recovered unless it was acked.
func (tr *tracker) finishRound(generation int) {
	tr.mu.Lock()
	defer tr.mu.Unlock()
	for id, m := range tr.messages {
		if m.generation == generation {
			m.acked = time.Time{} // the kill undid the ack, if there was one
			continue
		}
		if m.confirmed && !m.transient && m.acked.IsZero() {
			tr.reportLocked("%s was confirmed and is lost", m)
		}
		delete(tr.messages, id)
	}
}

// lookupLocked returns a tracked message. It reports a violation if the message is unknown or was
// sent to another queue.
func (tr *tracker) lookupLocked(id int, queue string) *message {
	m := tr.messages[id]
	if m == nil {
		tr.reportLocked("message %d reappeared in %s after it was settled, or was never sent", id, queue)
		return nil
	}
	if m.queue != queue {
		tr.reportLocked("%s came from %s", m, queue)
	}
	return m
}

func (tr *tracker) report(format string, arguments ...any) {
	tr.mu.Lock()
	defer tr.mu.Unlock()
	tr.reportLocked(format, arguments...)
}

func (tr *tracker) reportLocked(format string, arguments ...any) {
	tr.violations = append(tr.violations, fmt.Sprintf(format, arguments...))
}

func (m *message) String() string {
	text := fmt.Sprintf("message %d of %s in %s", m.id, m.publisher, m.queue)
	for _, flag := range []struct {
		set  bool
		name string
	}{
		{m.transient, "transient"},
		{m.confirmed, "confirmed"},
		{m.delivered, "delivered"},
		{!m.acked.IsZero(), "acked"},
	} {
		if flag.set {
			text += ", " + flag.name
		}
	}
	return text
}
