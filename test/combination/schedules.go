package combination

import (
	"context"
	"fmt"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
)

// recurring runs a schedule beside the work queue. Its own queue must get each run that the schedule counts as
// published, once and in order, and every planned time must have a result.
func recurring(p *plan) {
	const name = device + "-polls"
	every, kind := pick(p, time.Second, 3*time.Second), pick(p, "classic", "quorum")
	if p.has("hours") {
		every = time.Minute
	}
	value := object{"every": every.String(), "missed": pick(p, "all", "latest")}
	value[pick(p, "queue", "exchange")] = name
	var first int64 // a time before the first run
	p.prepare = append(p.prepare, func(r *run) {
		r.declareQueue(name, object{"x-queue-type": kind})
		r.declareExchange(name, "fanout", nil)
		r.bind(name, name, "")
		time.Sleep(time.Until(time.Now().Truncate(every).Add(every + time.Millisecond)))
		first = time.Now().Truncate(every).UnixMilli()
		r.define("PUT", "parameters/schedule/%2F/"+name, object{"value": value})
	})
	p.verify = append(p.verify, func(r *run) {
		var s struct {
			Error             string
			Last              struct{ Time int64 }
			Published, Missed int64
		}
		now := time.Now().UnixMilli()
		time.Sleep(every)
		r.await("schedule", func() error {
			if err := r.get("leveret/schedules/%2F/"+name, &s); err != nil || s.Last.Time <= now || s.Error != "" {
				return fmt.Errorf("the schedule does not continue: %+v, %v", s, err)
			}
			return nil
		})
		if planned := (s.Last.Time - first) / every.Milliseconds(); s.Published+s.Missed != planned ||
			value["missed"] == "all" && s.Missed > 0 {
			r.violate("schedule", "%d runs were planned: %+v", planned, s)
		}
		if stored := r.countRuns(name, s.Last.Time); stored < s.Published {
			r.violate("schedule", "the queue has %d runs: %+v", stored, s)
		}
	})
}

// countRuns takes the runs up to a planned time from a queue.
func (r *run) countRuns(queue string, until int64) (count int64) {
	ctx, drop := context.WithCancel(r.t.Context())
	defer drop()
	ch, err := openChannel(ctx, r.nodes[0])
	for last, found := int64(0), err == nil; found && last < until; {
		var d amqp.Delivery
		if d, found, err = ch.Get(queue, true); found {
			planned, _ := d.Headers["x-schedule-time"].(int64)
			if planned <= last {
				r.violate("schedule", "the run of %d follows that of %d", planned, last)
			}
			last, count = planned, count+1
		}
	}
	if err != nil {
		r.abort("stuck", "reading %s: %v", queue, err)
	}
	return count
}
