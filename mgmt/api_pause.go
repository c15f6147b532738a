package mgmt

import (
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/units"
)

// pauseQueueFor stops deliveries from a queue for a duration. The duration is part of the path, because a node of the
// previous release would ignore a parameter, and pause the queue without an end.
func (c *request) pauseQueueFor() error {
	seconds, err := units.Seconds.Parse(c.vars["duration"])
	if err != nil {
		return badField("duration", err.Error())
	}
	if seconds < 1 || seconds > int64(broker.MaxTimedPause/time.Second) {
		return badField("duration", "must be between 1s and 7d")
	}
	return c.respondChange(c.changeTopology(func(s *broker.Session, reply func(error)) {
		s.PauseQueueFor(c.vars["queue"], time.Duration(seconds)*time.Second, func(err error) {
			if e, ok := err.(*broker.OutdatedNodesError); ok {
				err = badRequest(e.Error())
			}
			reply(err)
		})
	}))
}

// pausedUntil returns the field paused_until, which is present only during a timed pause.
func (q *queueRow) pausedUntil() any {
	if end := q.PauseEnd(); end != 0 {
		return end
	}
	return absent{}
}
