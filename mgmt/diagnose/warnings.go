package diagnose

import (
	"time"

	"github.com/leveretmq/leveret/queue"
)

// Thresholds from which a finding is worth a warning, because it is unlikely to resolve itself
// soon.
const (
	warnWaitTime       = 30 * time.Second // expected wait of a new message
	warnStallTime      = 10 * time.Second // time for which a consumer's socket has been stalled
	warnUnconsumedTime = time.Minute      // time for which a message has waited without a consumer
	warnRejects        = 20               // consecutive rejections by one consumer
)

// largeBacklog is the number of ready messages from which a queue without consumers is a problem
// even if it does not grow.
const largeBacklog = 1000

// findUnconsumedBacklog is findNoConsumers for a queue that appears to need a consumer. It ignores
// streams, which are read occasionally, and queues that an application drains every few seconds.
func findUnconsumedBacklog(d *facts) (f Finding) {
	waits := !d.QueueRates.Oldest.IsZero() && d.Now.Sub(d.QueueRates.Oldest) >= warnUnconsumedTime &&
		d.Now.Sub(d.NoConsumersSince) >= warnUnconsumedTime
	if d.isStream || d.isSmallBacklog() && !waits {
		return f
	}
	return findNoConsumers(d)
}

// findLongStall is findStalledSocket for a stall that is too long for a consumer that is merely
// busy.
func findLongStall(d *facts) (f Finding) {
	if f = findStalledSocket(d); f.Since == nil || d.Now.Sub(time.UnixMilli(*f.Since)) < warnStallTime {
		return Finding{}
	}
	return f
}

// findDeadLetters reports the messages in a dead-letter queue. Such a queue is not expected to have
// consumers; operators inspect its messages and redrive them.
func findDeadLetters(d *facts) (f Finding) {
	if !d.lacksConsumers() || d.DeadLetterSources == nil {
		return f
	}
	f = d.finding("dead_letters", "from", firstNames(d.DeadLetterSample.Sources), "sampled", d.DeadLetterSample.Messages).
		StartedAt(d.QueueRates.Oldest)
	switch {
	case d.In > 0:
		return f.As("arriving")
	case d.isStream: // it also retains those that were dealt with
		return f.As("stream")
	}
	return f
}

// findRejectingConsumer finds a consumer that rejects every message, usually because one of its
// dependencies is unavailable. It also applies to an empty queue, because the messages leave as
// fast as they arrive.
func findRejectingConsumer(d *facts) (f Finding) {
	worst := queue.ConsumerStatus{Rejected: warnRejects - 1}
	for _, cs := range d.ConsumerStatuses {
		if cs.Rejected > worst.Rejected {
			worst = cs
		}
	}
	if worst.Rejected < warnRejects {
		return f
	}
	return d.findingAbout([]queue.ConsumerStatus{worst}, "rejects_all", "rejected", worst.Rejected)
}

// hasLongWait reports whether a new message would probably wait for a long time. A full prefetch
// window alone is not a problem, because it is normal when consumers work as fast as they can. The
// messages that a stream retains are not a backlog, because a consumer may read it from the
// beginning.
func (d *facts) hasLongWait() bool {
	return d.Out == 0 || !d.isStream && float64(d.Ready)/d.Out >= warnWaitTime.Seconds()
}
