package mgmt

import (
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/units"
	"github.com/leveretmq/leveret/mgmt/api"
	"github.com/leveretmq/leveret/queue"
)

// reschedule changes the due time of the waiting messages with an ID, and responds once that is durable.
func (c *request) reschedule(in *api.RescheduleRequest) (*api.Rescheduling, error) {
	return withQueueByID(c, in.ID, func(s *broker.Session, q *queue.Queue) (*api.Rescheduling, error) {
		if q.IsStream() {
			return nil, badRequest("the messages of a stream have no due time; reschedule the ID in the queue instead")
		}
		at, err := parseDueTime(string(in.At), c.broker().Now())
		if err != nil {
			return nil, err
		}
		r, err := s.Reschedule(c.r.Context(), q, in.ID, at)
		if r.Rescheduled > 0 {
			s.Audit(broker.MessagesRescheduled, c.vars["queue"], r.Rescheduled, "id", in.ID, "at", in.At, "error", err)
		}
		return &api.Rescheduling{Rescheduled: r.Rescheduled, Unchanged: r.Unchanged, Held: r.Held,
			Unindexed: r.Unindexed, Warning: c.celeryWarning(q)}, err
	})
}

// parseDueTime returns a time in Unix milliseconds, and 0 for "now".
func parseDueTime(text string, now time.Time) (int64, error) {
	switch ms, err := units.ParseFutureTime(text, now); {
	case text == "now":
		return 0, nil
	case err != nil:
		return 0, badField("at", err.Error())
	case ms == 0: // probably an unset variable
		return 0, badField("at", "must not be 0; to run the messages immediately, use now")
	default:
		return ms, nil
	}
}
