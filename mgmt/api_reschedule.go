package mgmt

import (
	"encoding/json"
	"net/http"

	"github.com/leveretmq/leveret/broker"
	gated "github.com/leveretmq/leveret/broker/feature"
	"github.com/leveretmq/leveret/history"
	"github.com/leveretmq/leveret/queue"
	keyselector "github.com/leveretmq/leveret/queue/selector"
)

// forwardTaskControl checks the feature first, because an older leader would not name the cause.
func (r *route) forwardTaskControl(c *request) error {
	isPlainCancel := r.method == http.MethodDelete && !c.query.Has("held")
	if refusal := c.broker().Features.WhyNot(gated.TaskControl); refusal != "" && !isPlainCancel {
		return badRequest(refusal)
	}
	return r.forwardToLeader(c)
}

// reschedule changes the due time of the waiting messages with an ID, and responds once that is durable.
func (c *request) reschedule() error {
	return c.withQueueByID(func(s *broker.Session, q *queue.Queue, query history.Query) error {
		if len(c.query) > 1 { // another parameter would look like a condition
			return badField("id", "must be the only parameter, because all waiting matches are rescheduled")
		}
		if q.IsStream() {
			return badRequest("the messages of a stream have no due time; reschedule the ID in the queue instead")
		}
		body, err := c.readObject()
		if err != nil {
			return err
		}
		if len(body) > 1 {
			return badField("at", "must be the only member of the body")
		}
		at, err := parseDueTime(body["at"])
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

// minDueTime is in 1973. A smaller number is probably in seconds, and would run the task immediately.
const minDueTime = 1e11

// parseDueTime returns the time in a JSON string or number in Unix milliseconds, and 0 for "now".
func parseDueTime(raw json.RawMessage) (int64, error) {
	text := string(raw)
	if json.Unmarshal(raw, &text) == nil && text == "now" {
		return 0, nil
	}
	if ms, ok := keyselector.ParseTime([]byte(text)); ok && ms >= minDueTime {
		return ms, nil
	}
	return 0, badField("at", "must be now, an ISO 8601 time such as 2030-05-01T08:00:00Z, or a Unix time in milliseconds")
}

func rescheduleSpec() operationSpec {
	schema := objectSchema("rescheduled:integer unchanged:integer held:integer unindexed:integer warning:string")
	setMember(schema, "required", list{"rescheduled", "unchanged", "held", "unindexed"})
	return operationSpec{query: "id:string", request: objectSchema("", field{"at", anySchema()}), status: "200",
		response: schema}
}
