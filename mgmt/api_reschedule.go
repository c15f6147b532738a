package mgmt

import (
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/history"
	"github.com/leveretmq/leveret/internal/units"
	"github.com/leveretmq/leveret/queue"
)

// reschedule changes the due time of the waiting messages with an ID, and responds once that is durable.
func (c *request) reschedule() error {
	return c.withQueueByID(func(s *broker.Session, q *queue.Queue, query history.Query) error {
		if q.IsStream() {
			return badRequest("the messages of a stream have no due time; reschedule the ID in the queue instead")
		}
		body, err := c.readObject()
		if err != nil {
			return err
		}
		at, err := parseDueTime(body.getText("at"), c.broker().Now())
		if err != nil {
			return err
		}
		r, err := s.Reschedule(c.r.Context(), q, query.ID, at)
		if err != nil {
			return err
		}
		return c.respondByID(q, object{{"rescheduled", r.Rescheduled}, {"unchanged", r.Unchanged}, {"held", r.Held},
			{"unindexed", r.Unindexed}})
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

func rescheduleSpec() operationSpec {
	schema := objectSchema("rescheduled:integer unchanged:integer held:integer unindexed:integer warning:string")
	setMember(schema, "required", list{"rescheduled", "unchanged", "held", "unindexed"})
	return operationSpec{query: "id:string", request: objectSchema("at:time"), status: "200",
		response: schema}
}
