package mgmt

import (
	"cmp"
	"maps"
	"slices"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/mgmt/api"
	"github.com/leveretmq/leveret/queue"
	"github.com/leveretmq/leveret/queue/history"
	keyselector "github.com/leveretmq/leveret/queue/selector"
)

// taskRun is the story of one queued message, or of one entry of a history stream. Its timeline is never empty.
type taskRun struct {
	api.TaskStory
	IsQueued bool
	// Celery copies the headers of a replay into the task's retries. These members tell such a copy from a replay.
	Retries, PublishedAt int64
}

// The statuses of queued messages.
const (
	statusRunning      = "running"
	statusWaiting      = "waiting"
	statusDeadLettered = "dead_lettered"
)

// The events with which a run begins.
const (
	eventPublished = "published"
	eventReplayed  = "replayed"
)

// statusOrder ranks what a task does in several queues. The first status is the one that an operator needs to know.
var statusOrder = []string{statusRunning, statusWaiting, queue.StateScheduled, queue.StateParked, history.Failed,
	history.Dismissed, history.Cancelled, history.Finished, history.Succeeded, statusDeadLettered}

// runBuilder collects the events of one message.
type runBuilder struct {
	taskRun
	place api.TaskEvent // the members that all events have
}

func newRunBuilder(place api.TaskEvent, c *queue.Content, id, key string) *runBuilder {
	return &runBuilder{place: place, taskRun: taskRun{TaskStory: api.TaskStory{ID: nonZero(id), Key: nonZero(key),
		Name: nonZero(history.Name(c, "")), TraceID: nonZero(string(history.TraceID(c.Props)))}}}
}

func (b *runBuilder) add(at int64, event string, e api.TaskEvent) {
	e.At, e.Event, e.Queue, e.Stream, e.Seq = nonZero(at), event, b.place.Queue, b.place.Stream, b.place.Seq
	b.Timeline = append(b.Timeline, e)
}

// addArrival adds how the message came into its queue, and reports whether it is a dead letter of another queue.
func (b *runBuilder) addArrival(c *queue.Content, work queue.WorkSettings, publishedAt int64) (isDeadLetter bool) {
	p, _ := message.ParseProperties(c.Props)
	deaths, _ := p.Headers.Get("x-death")
	redrivenAt, _ := p.Headers.Get(history.RedriveAtHeader)
	if list, _ := deaths.(message.Array); len(list) > 0 {
		death, _ := list[0].(message.Table)
		v, _ := death.Get("time")
		seconds, _ := v.(message.Timestamp)
		e := api.TaskEvent{From: textOf(death, "queue"), Reason: textOf(death, "reason")}
		b.add(cmp.Or(publishedAt, 1000*int64(seconds)), statusDeadLettered, e)
		isDeadLetter = work.HistoryStream == "" || e.Reason != "expired" // or else it is back from a retry queue
	} else if at, ok := message.Int(redrivenAt); ok {
		b.Retries, b.PublishedAt = int64(history.Retries(c.Props)), publishedAt
		b.add(at, eventReplayed, api.TaskEvent{By: textOf(p.Headers, history.RedriveByHeader),
			From: textOf(p.Headers, queue.RedriveFromHeader)})
	} else if publishedAt != 0 {
		b.add(publishedAt, eventPublished, api.TaskEvent{})
	}
	if due, ok := keyselector.DueTime(c.Props, work.ScheduleHeader); ok && publishedAt != 0 && due > publishedAt {
		b.add(publishedAt, queue.StateScheduled, api.TaskEvent{DueAt: due})
	}
	return isDeadLetter
}

func textOf(t message.Table, name string) string {
	v, _ := t.Get(name)
	text, _ := v.(string)
	return text
}

// addDeliveries adds the last of count deliveries.
func (b *runBuilder) addDeliveries(last []history.Attempt, count int64) {
	for i, a := range last {
		b.add(a.DeliveredAt, "delivered", api.TaskEvent{Attempt: max(count-int64(len(last)), 0) + int64(i) + 1,
			Worker: api.Worker(a.Worker), Error: a.Error})
	}
}

// finishedRun describes an entry of a history stream.
func finishedRun(l *broker.TaskLayout, stream string, m *history.Match) taskRun {
	o := &m.Outcome
	b := newRunBuilder(api.TaskEvent{Queue: o.Queue, Stream: stream, Seq: m.Seq}, &m.Content, o.ID, o.Key)
	status := history.Status(o.Result, &m.Content)
	if o.Decides() {
		b.Status = status
	}
	if o.AmendsSeq != 0 {
		e := api.TaskEvent{AmendsSeq: o.AmendsSeq, By: o.By, Error: o.Error, Traceback: o.Traceback}
		if o.Result == history.Dismissed {
			e.Error = "" // the failure's own event has it
		}
		b.add(o.AmendedAt, o.Result, e)
		return b.taskRun
	}
	b.addArrival(&m.Content, l.Queues[o.Queue], o.PublishedAt)
	if last := o.Attempt; last != (history.Attempt{}) {
		if o.Failed() {
			last.Error = "" // it belongs to the result
		}
		b.addDeliveries(append(o.Earlier, last), o.Attempts)
	}
	if o.Failed() {
		b.add(o.FinishedAt, o.Result, api.TaskEvent{Error: o.Error})
	} else {
		b.add(o.FinishedAt, status, api.TaskEvent{})
	}
	return b.taskRun
}

// queuedRun describes a message in a queue.
func queuedRun(l *broker.TaskLayout, name string, m *queue.BrowsedMessage) taskRun {
	id, key := l.Identify(name, &m.Content)
	b := newRunBuilder(api.TaskEvent{Queue: name, Seq: m.Seq}, &m.Content, string(id), string(key))
	isDeadLetter := b.addArrival(&m.Content, l.Queues[name], valueOr(millis(m.EnqueuedAt), 0))
	b.addDeliveries(mapped(m.Deliveries, history.AttemptOf), int64(m.Attempts))
	now, event := api.TaskEvent{DueAt: valueOr(millis(m.Due), 0)}, ""
	switch b.IsQueued, b.Status = true, statusWaiting; {
	case m.State == queue.StateUnacked:
		b.Status = statusRunning
	case m.State == queue.StateParked:
		b.Status, now.Reason = m.State, m.Parked.Reason.String()
	case m.State == queue.StateScheduled:
		b.Status, event = m.State, statusWaiting
	case m.State == queue.StateDelayed:
		event = "retrying"
	case m.Result != "": // the history does not have it yet
		if b.Status = history.Status(m.Result, &m.Content); b.Status == history.Failed {
			event = m.Result
		}
	}
	if b.add(0, cmp.Or(event, b.Status), now); isDeadLetter && b.Status == statusWaiting {
		b.Status = statusDeadLettered
	}
	return b.taskRun
}

// storiesOf merges the runs of each task. The entries of one stream are in its order.
func storiesOf(runs []taskRun) (stories []api.TaskStory) {
	byID := map[string][]taskRun{}
	for _, r := range runs {
		if r.ID == nil {
			stories = append(stories, storyOf([]taskRun{r}))
		} else {
			byID[*r.ID] = append(byID[*r.ID], r)
		}
	}
	for _, runs := range byID {
		stories = append(stories, storyOf(runs))
	}
	slices.SortStableFunc(stories, func(a, b api.TaskStory) int {
		return cmp.Or(cmp.Compare(valueOr(a.Timeline[0].At, 0), valueOr(b.Timeline[0].At, 0)),
			cmp.Compare(valueOr(a.ID, ""), valueOr(b.ID, "")))
	})
	return stories
}

// correctRetries turns the replays that a task's retries have only inherited into publishes.
func correctRetries(runs []taskRun) {
	fewest := map[int64]int64{} // the retries of the replayed message, by the time of the replay
	for _, r := range runs {
		if e := r.Timeline[0]; e.Event == eventReplayed {
			if n, ok := fewest[valueOr(e.At, 0)]; !ok || r.Retries < n {
				fewest[valueOr(e.At, 0)] = r.Retries
			}
		}
	}
	for _, r := range runs {
		if e := &r.Timeline[0]; e.Event == eventReplayed && r.Retries > fewest[valueOr(e.At, 0)] {
			e.At, e.Event, e.By, e.From = nonZero(r.PublishedAt), eventPublished, "", ""
		}
	}
}

// storyOf merges the runs of one task. In each queue, a queued message decides the status, or else the newest entry.
func storyOf(runs []taskRun) (s api.TaskStory) {
	correctRetries(runs)
	var finished, queued []taskRun
	for _, r := range runs {
		if r.IsQueued {
			queued = append(queued, r)
		} else {
			finished = append(finished, r)
		}
	}
	byQueue, rank := map[string]string{}, func(status string) int { return slices.Index(statusOrder, status) }
	for _, r := range finished {
		byQueue[r.Timeline[0].Queue] = cmp.Or(r.Status, byQueue[r.Timeline[0].Queue])
	}
	ordered, isQueued := orderRuns(finished, queued), map[string]bool{}
	if n := len(ordered); ordered[n-1].Status == history.Succeeded { // Celery retries a task in any queue
		maps.DeleteFunc(byQueue, func(_, status string) bool { return status == history.Finished })
	}
	for _, r := range queued {
		if name := r.Timeline[0].Queue; !isQueued[name] || rank(r.Status) < rank(byQueue[name]) {
			byQueue[name], isQueued[name] = r.Status, true
		}
	}
	for _, status := range byQueue {
		if s.Status == "" || status != "" && rank(status) < rank(s.Status) {
			s.Status = status
		}
	}
	s.Status = cmp.Or(s.Status, history.Finished) // only the event of a retry is left
	for _, r := range ordered {
		s.ID, s.Name, s.Key = r.ID, cmp.Or(s.Name, r.Name), cmp.Or(s.Key, r.Key)
		s.TraceID, s.Timeline = cmp.Or(s.TraceID, r.TraceID), append(s.Timeline, r.Timeline...)
	}
	return s
}

// orderRuns sorts runs by the times of their first events. The clocks of nodes differ, so the entries of one stream
// keep its order.
func orderRuns(finished, queued []taskRun) (all []taskRun) {
	type timedRun struct {
		taskRun
		at int64
	}
	var timed []timedRun
	var lastFinished int64
	latest := map[string]int64{} // by stream
	for _, r := range slices.Concat(finished, queued) {
		first := r.Timeline[0]
		at := valueOr(first.At, 1<<62)
		if !r.IsQueued {
			at = max(valueOr(first.At, 0), latest[first.Stream])
			latest[first.Stream] = at
			lastFinished = max(lastFinished, valueOr(r.Timeline[len(r.Timeline)-1].At, 0))
		} else if first.Event == statusDeadLettered && at%1000 == 0 { // x-death has only whole seconds
			r.Timeline[0].At, at = new(min(at+999, max(at, lastFinished))), at+999
		}
		timed = append(timed, timedRun{r, at})
	}
	slices.SortStableFunc(timed, func(a, b timedRun) int { return cmp.Compare(a.at, b.at) })
	return mapped(timed, func(r *timedRun) taskRun { return r.taskRun })
}
