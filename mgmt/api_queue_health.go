package mgmt

import (
	"slices"
	"strings"

	"github.com/leveretmq/leveret/broker"
)

// queueHealthColumns are Leveret's additions to RabbitMQ's fields about replicas.
var queueHealthColumns = []column[*queueRow]{
	{"availability", func(q *queueRow) any { return string(q.health().Availability) }},
	{"replicas", func(q *queueRow) any { return q.ifReplicated(q.health().Replicas) }},
	{"replicas_online", func(q *queueRow) any { return q.ifReplicated(q.health().Online) }},
	{"member_zones", (*queueRow).memberZones},
}

// health returns the health of the loaded row. It is determined once, so that the fields agree.
func (q *queueRow) health() *broker.QueueHealth {
	if q.cache.health.Availability == "" {
		q.cache.health = q.withResponse(q.cache.c.broker().Replicas.HealthOf(&q.Queue))
	}
	return &q.cache.health
}

// withResponse marks h as down if the queue's node did not respond to this request, even though it
// may still be connected.
func (q *queueRow) withResponse(h broker.QueueHealth) broker.QueueHealth {
	if q.down {
		h.Availability = broker.Down
	}
	return h
}

func (q *queueRow) ifReplicated(n int) any {
	if q.health().Replicas == 0 {
		return absent{}
	}
	return n
}

// queueState returns the value of a queue's field "state". "paused" is LavinMQ's term, and the
// other values are RabbitMQ's.
func queueState(h *broker.QueueHealth, kind string, paused bool) string {
	switch {
	case h.Minority && h.Online > 0 && kind == quorum:
		return "minority"
	case h.Availability == broker.Down:
		return "down"
	case paused:
		return "paused"
	}
	return "running"
}

// availabilityParameter is the query parameter that filters a list of queues. Its value is a list
// of availabilities, separated by commas.
const availabilityParameter = "availability"

// availabilityFilter returns the availabilities that the request selects, or nil for all.
func (c *request) availabilityFilter() (wanted []broker.Availability, err error) {
	text := c.query.Get(availabilityParameter)
	if text == "" {
		return nil, nil
	}
	for name := range strings.SplitSeq(text, ",") {
		switch a := broker.Availability(name); a {
		case broker.Available, broker.Degraded, broker.Down:
			if !slices.Contains(wanted, a) {
				wanted = append(wanted, a)
			}
		default:
			return nil, badField(availabilityParameter, "must be ok, degraded or down, or several of them separated by commas")
		}
	}
	return wanted, nil
}

// filterByAvailability returns the rows that have one of the wanted availabilities, or all rows if
// wanted is nil. It modifies rows.
func filterByAvailability(rows []*queueRow, wanted []broker.Availability) []*queueRow {
	if wanted == nil {
		return rows
	}
	return slices.DeleteFunc(rows, func(q *queueRow) bool {
		return !slices.Contains(wanted, q.withResponse(q.ref.Health()).Availability)
	})
}
