package migrate

import (
	"cmp"
	"fmt"
	"strings"
	"time"
)

// state is the stage of a queue's migration. A queue can fall back to an earlier state.
type state int

const (
	failed state = iota
	checking
	blocked
	copying
	switchConsumers
	switchPublishers
	done
)

func (s state) String() string {
	return [...]string{"failed", "checking", "blocked", "copying", "switch consumers", "switch publishers", "done"}[s]
}

// maxLag is the backlog above which a queue that had caught up counts as copying again.
const maxLag = 1000

// sample is what one poll has found out about a queue. The fields are read in this order, which makes the verdict
// done safe: total is at most 5 s older than at, and any message that arrived after it shows in ready or in shovel.
type sample struct {
	at    time.Time
	total *int64 // ready and unacknowledged messages on RabbitMQ; nil if not read or not reported
	// listed counts the consumers in RabbitMQ's statistics, except the shovel. It is read only if needsStatistics.
	listed int64

	deleted          bool  // RabbitMQ no longer has the queue
	err              error // why RabbitMQ has not reported the following figures
	ready, consumers int64 // from the queue itself; consumers includes the shovel

	shovel *shovelStatus // nil if there is none
	target *queueInfo    // nil if Leveret does not have the queue
}

// queue is a queue on RabbitMQ, and what the polls have shown about it.
type queue struct {
	queueInfo
	skip      string // why its messages do not move, or ""
	hasShovel bool

	state state
	note  string

	last       sample
	backlog    int64 // messages that the shovel has not yet received
	others     int64 // consumers on RabbitMQ, except the shovel
	moved      int64
	missing    int64 // offsets of a stream that RabbitMQ has not delivered, although the shovel has asked for them
	caughtUp   bool
	arrivals   bool      // a message has arrived or moved since the first sample
	runSince   time.Time // when the shovel was first seen in its present run
	idleSince  time.Time // since when the shovel has neither held nor moved a message
	quietSince time.Time // since when the queue is empty and unused; zero if it is not
}

func (q *queue) isStream() bool { return q.Type == "stream" }

// needsStatistics reports whether the queue itself gives incomplete figures. A stream reports no consumers and an old
// message count, and a quorum queue with a single active consumer may report only that one.
func (q *queue) needsStatistics() bool {
	return q.isStream() || q.Type == "quorum" && q.isSingleActive()
}

func (q *queue) isSingleActive() bool { return q.Arguments["x-single-active-consumer"] == true }

// isDue reports whether the queue has been empty and unused for the whole quiet period.
func (q *queue) isDue(now time.Time, quietPeriod time.Duration) bool {
	return !q.quietSince.IsZero() && now.Sub(q.quietSince) >= quietPeriod
}

// forget resets the state and the quiet period, which are valid only while no sample is missed.
func (q *queue) forget() {
	q.state, q.note, q.quietSince, q.runSince = checking, "", time.Time{}, time.Time{}
}

// observe updates the queue from a sample that was complete at now.
func (q *queue) observe(s sample, now time.Time, o *options) {
	var before, shovel shovelStatus
	if q.last.shovel != nil {
		before = *q.last.shovel
	}
	if s.shovel != nil {
		shovel = *s.shovel
	}
	progress := shovel.Forwarded - before.Forwarded
	if progress < 0 || shovel.Node != before.Node { // the counter has started again
		progress = shovel.Forwarded
	}
	q.moved += progress
	q.arrivals = q.arrivals || progress > 0 && !q.last.at.IsZero()
	// Unless the shovel was connected before the consumers were counted, it is unknown whether it is among them.
	steady := !q.runSince.IsZero() && shovel.shovelRun == before.shovelRun
	if !steady {
		q.runSince = now
	}
	if !steady || shovel.Pending > 0 || progress > 0 {
		q.idleSince = now
	}
	q.last, q.backlog, q.others = s, s.ready, s.consumers
	if shovel.State == "running" || shovel.State == "blocked" {
		q.others--
	}
	q.others = max(q.others, s.listed, 0)
	if q.isStream() && s.target != nil {
		// The length of the copy is a last resort: it also reflects publishers, duplicates and retention on Leveret.
		copied := *cmp.Or(shovel.Copied, &s.target.Ready)
		q.backlog, q.missing = max(s.ready-copied-shovel.Skipped, 0), shovel.Skipped
		if shovel.State == "running" && now.Sub(q.idleSince) >= o.quietPeriod {
			q.backlog, q.missing = 0, q.missing+q.backlog
		}
	}
	q.caughtUp = steady && (q.backlog == 0 || q.caughtUp && q.backlog <= maxLag)

	var hasProblem bool
	q.state, q.note, hasProblem = q.problem(s, steady)
	switch {
	case hasProblem || progress > 0 || q.backlog > 0 || q.others > 0 || shovel.Pending > 0:
		q.quietSince = time.Time{}
	case q.quietSince.IsZero():
		q.quietSince = now
	}
	switch {
	case hasProblem:
	case q.missing > 0 && !o.mayLeave(leaveStreams):
		q.state, q.note = blocked, fmt.Sprintf("RabbitMQ has not delivered %s: compressed sub-batches, retention, "+
			"a stall, or harmless tracking records (one per segment or stored consumer offset); copy what you need "+
			"with a stream client, and pass --leave-behind streams", count(q.missing, "offset"))
	default:
		q.state, q.note = q.stage(s, o.quietPeriod)
	}
}

// problem returns the state of a queue whose progress cannot be measured, for example because its shovel has failed.
func (q *queue) problem(s sample, steady bool) (_ state, note string, found bool) {
	switch shovel := s.shovel; {
	case s.deleted:
		return done, "deleted on RabbitMQ", true
	case s.err != nil:
		return failed, "RabbitMQ: " + s.err.Error(), true
	case s.target == nil:
		return failed, "Leveret does not have the queue; declare it, pass --reimport, or skip it with --exclude", true
	case shovel == nil && q.backlog > 0:
		return failed, "no shovel moves its messages; run the command without --finish, or skip it with --exclude", true
	case shovel == nil:
		return 0, "", false
	case shovel.State == "starting":
		return checking, "", true
	case shovel.State == "blocked":
		return blocked, shovel.Reason, true
	case shovel.State == "paused":
		return blocked, "the shovel is paused; resume it with `leveret ctl resume_shovel`", true
	case shovel.State == "failed" && strings.Contains(shovel.Reason, "in exclusive use"):
		return switchConsumers, "the shovel starts when the exclusive consumer has left RabbitMQ", true
	case shovel.State != "running":
		return failed, shovel.Reason, true
	case !steady:
		return checking, "", true
	case s.consumers == 0 && !q.isStream():
		return failed, "the shovel is connected, but not to this RabbitMQ; pass --cancel, and start again with an " +
			"--amqp-uri that Leveret's nodes resolve to RabbitMQ", true
	}
	return 0, "", false
}

// stage returns the state of a queue that has no problem.
func (q *queue) stage(s sample, quietPeriod time.Duration) (state, string) {
	switch {
	case q.others > 0 && q.isSingleActive():
		return switchConsumers, "single active consumer: the backlog moves when all consumers have left RabbitMQ"
	case !q.caughtUp && q.backlog > 0:
		return copying, ""
	case q.needsStatistics() && s.at.Sub(q.runSince) < quietPeriod:
		return checking, "waiting for RabbitMQ's statistics"
	case q.others > 0:
		return switchConsumers, ""
	case !q.isDue(s.at, quietPeriod) && s.target.Consumers == 0:
		return switchPublishers, "no consumers on Leveret"
	case !q.isDue(s.at, quietPeriod):
		return switchPublishers, ""
	case q.missing > 0:
		return done, "the copy lacks " + count(q.missing, "offset")
	case q.isStream():
		return done, ""
	case s.total == nil:
		return checking, "RabbitMQ does not report the unacknowledged messages"
	case *s.total > 0:
		return switchConsumers, fmt.Sprintf("a client on RabbitMQ has not acknowledged %s", count(*s.total, "message"))
	}
	return done, ""
}
