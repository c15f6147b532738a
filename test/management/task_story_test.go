package management

import (
	"encoding/json"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/message/amqp10"
	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/internal/testkit/streamtest"
	"github.com/leveretmq/leveret/mgmt/api"
	"github.com/leveretmq/leveret/server/servertest"
)

// story returns the status and the events of each task that a search as guest finds.
func (b *taskNode) story(term string) string {
	b.t.Helper()
	var found api.TaskSearch
	a, err := b.request(b.t.Context(), "GET", "/api/leveret/tasks/%2F?q="+url.QueryEscape(term), "guest", nil, nil)
	if err != nil || json.Unmarshal(a.body, &found) != nil || a.status != 200 || len(found.Unsearched) > 0 {
		b.t.Fatalf("searching for %s: %s, %v", term, a.body, err)
	}
	var text strings.Builder
	for _, s := range found.Items {
		fmt.Fprintf(&text, "%s %s:", *s.ID, s.Status)
		for _, e := range s.Timeline {
			text.WriteString(strings.TrimRight(fmt.Sprintf(" %s %s%s%s", e.Event, e.User, e.By, e.Error), " "))
		}
		text.WriteString(";")
	}
	return text.String()
}

func (b *taskNode) awaitStory(term, want string) {
	b.t.Helper()
	testkit.Await(b.t, want, func() string { return b.story(term) }, func(got string) bool { return got == want })
}

func TestSearchTellsTheStoryOfAnOrder(t *testing.T) {
	const trace = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01"
	b := startTaskNode(t, servertest.Options{})
	b.must(t, "PUT", "/api/policies/%2F/q", `{"pattern":"^q$","definition":{"key-by":"header:order","history-bodies":"failed"}}`)
	b.declareTasks(amqp.Table{"x-schedule-header": "eta"})
	b.submit(amqp.Publishing{MessageId: "a", Body: []byte("private"), Headers: amqp.Table{"order": 4711, "traceparent": trace}})
	b.finish(requeueTask)
	b.finish(rejectTask)
	const failed = "published delivered guest delivered guest rejected"
	b.awaitStory(trace, "a failed: "+failed+";")
	b.replay(`{"filter":{"result":"failed"}}`)
	if d := b.finish(ackTask); string(d.Body) != "private" {
		t.Errorf("the replay has the body %q", d.Body)
	}
	b.submit(amqp.Publishing{MessageId: "b", Headers: amqp.Table{"order": "4711", "eta": time.Now().Add(time.Hour)}})
	b.awaitStory(" 4711 ", "a succeeded: "+failed+" replayed guest delivered guest succeeded;"+
		"b scheduled: published scheduled waiting;")

	entries := b.must(t, "GET", messagesByID("h", "a"), "")["items"].([]any)
	if got := entries[1].(map[string]any); got["payload"] != "" {
		t.Errorf("the history has kept the body of a success: %v", got)
	}
	if job := b.replay(`{"filter":{"result":"acked"}}`); job["moved"] != 0.0 || job["skipped"].(map[string]any)["no_body"] != 1.0 {
		t.Errorf("the replay of an entry without a body: %v", job)
	}
	for query, want := range map[string]int{"tasks?result=failed": 0, "tasks?result=failed&resolved=true": 1, "failures": 0} {
		if got := b.must(t, "GET", "/api/leveret/queues/%2F/h/"+query, "")["items"].([]any); len(got) != want {
			t.Errorf("%s lists %v", query, got)
		}
	}
}

func TestEventsNeedThePermissionsOfTheTask(t *testing.T) {
	b := startTaskNode(t, servertest.Options{})
	b.must(t, "PUT", "/api/policies/%2F/q", `{"pattern":"^q$","definition":{"task-events":"amq.topic"}}`)
	b.declareTasks(amqp.Table{})
	for _, id := range []string{"forged", "real"} {
		b.submit(amqp.Publishing{MessageId: id, Headers: amqp.Table{"task": "charge"}})
		b.finish(ackTask)
		b.awaitFound(id, "acked 1")
	}
	event := func(id string) amqp.Publishing {
		return amqp.Publishing{Body: []byte(`{"type":"task-failed","uuid":"` + id + `","exception":"Oops()"}`)}
	}
	for user, read := range map[string]string{"stranger": "^other$", "colleague": "."} {
		b.must(t, "PUT", "/api/users/"+user, `{"password":"`+user+`","tags":"management"}`)
		b.must(t, "PUT", "/api/permissions/%2F/"+user, `{"configure":"","write":".","read":"`+read+`"}`)
		ch := client.Open(t, strings.Replace(b.URL(), "guest:guest", user+":"+user, 1))
		if err := ch.Confirm(false); err != nil {
			t.Fatal(err)
		}
		ch.PublishTo("amq.topic", "task.failed", false, event("forged"))
	}
	b.PublishTo("amq.direct", "task.failed", false, event("forged"))
	b.PublishTo("amq.topic", "task.failed", false, event("real"))
	b.awaitStory("real", "real failed: published delivered guest finished raised Oops();")
	b.awaitStory("forged", "forged finished: published delivered guest finished;")

	const failures = "/api/leveret/queues/%2F/h/failures"
	for _, c := range []struct {
		user, method, path, body string
		status                   int
		text                     string
	}{
		{"stranger", "GET", "/api/leveret/tasks/%2F?q=real", "", 200, `"items":[],"unsearched":[{"queue":"q","reason":"you need`},
		{"stranger", "GET", failures, "", 401, ""},
		{"stranger", "DELETE", failures + "?all=true", "", 401, ""},
		{"guest", "DELETE", failures, "", 400, "all=true"},
		{"guest", "DELETE", failures + "?name_by=type", "", 400, "requires name"},
		{"guest", "GET", failures + "?group=7", "", 400, "group must"},
		{"guest", "GET", "/api/leveret/tasks/%2F?q=%20", "", 400, "q must"},
		{"guest", "PUT", "/api/policies/%2F/q", `{"pattern":"^q$","definition":{"task-events":"e","history-bodies":"failed"}}`,
			400, "needs the body"},
		{"colleague", "DELETE", failures + "?all=true", "", 200, `"dismissed":1`},
	} {
		a, err := b.request(t.Context(), c.method, c.path, c.user, []byte(c.body), nil)
		if err != nil || a.status != c.status || !strings.Contains(string(a.body), c.text) {
			t.Errorf("%s %s as %s: %d %s %v; want %d and %q", c.method, c.path, c.user, a.status, a.body, err, c.status, c.text)
		}
	}
	b.awaitStory("real", "real dismissed: published delivered guest finished raised Oops() dismissed colleague;")
}

func TestRetryQueueAddsNoFailure(t *testing.T) {
	b := startTaskNode(t, servertest.Options{})
	b.declareTasks(amqp.Table{"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "retry"})
	b.Declare("retry", true, amqp.Table{"x-id-by": "message-id", "x-history-stream": "h", "x-message-ttl": 1,
		"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "q"})
	b.submit(amqp.Publishing{MessageId: "1"})
	b.finish(rejectTask)
	b.awaitFound("1", "ready 0, rejected 1")
	const dismiss = "/api/leveret/queues/%2F/h/failures?all=true&dry_run=true"
	if got := b.must(t, "DELETE", dismiss, ""); got["dismissed"] != 0.0 || got["skipped"] != 1.0 {
		t.Errorf("a dismissal of a waiting task would have the result %v", got)
	}
	b.finish(ackTask)
	testkit.Eventually(t, "all runs are recorded", func() bool { return strings.Count(b.find("h", "1"), ",") == 2 })
	if job := b.replay(`{"filter":{"result":"failed"}}`); job["moved"] != 0.0 {
		t.Errorf("the replay has run the task again: %v", job)
	}
}

func TestEventAmendsOnlyTheRunOfItsUser(t *testing.T) {
	b := startTaskNode(t, servertest.Options{})
	b.must(t, "PUT", "/api/policies/%2F/q", `{"pattern":"^q$","definition":{"task-events":"amq.topic"}}`)
	b.must(t, "PUT", "/api/users/other", `{"password":"other","tags":""}`)
	b.must(t, "PUT", "/api/permissions/%2F/other", `{"configure":"","write":".","read":"."}`)
	b.declareTasks(amqp.Table{})
	for _, id := range []string{"shared", "own", "shared"} {
		b.submit(amqp.Publishing{MessageId: id})
	}
	b.finish(rejectTask)
	b.finish(rejectTask)
	if err := client.Open(t, strings.Replace(b.URL(), "guest:guest", "other:other", 1)).Pull("q").Reject(false); err != nil {
		t.Fatal(err)
	}
	b.awaitFound("shared", "rejected 1, rejected 1")
	b.PublishTo("amq.topic", "task.multi", false, amqp.Publishing{
		Body: []byte(`[{"type":"task-succeeded","uuid":"shared"},{"type":"task-succeeded","uuid":"own"}]`)})
	b.awaitFound("own", "rejected 1, succeeded 1")
	if got := b.find("q", "shared"); got != "rejected 1, rejected 1" {
		t.Errorf("the event has changed another user's run: %s", got)
	}
}

func TestDelayQueueAddsNoFailure(t *testing.T) {
	clock := servertest.NewClock(time.UnixMilli(1_800_000_000_000))
	b := startTaskNode(t, servertest.Options{Clock: clock})
	b.declareTasks(amqp.Table{})
	b.Declare("dead", true, nil)
	for name, target := range map[string]string{"delay": "q", "unattended": "dead"} {
		b.Declare(name, true, amqp.Table{"x-id-by": "message-id", "x-history-stream": "h", "x-message-ttl": 1000,
			"x-dead-letter-exchange": "", "x-dead-letter-routing-key": target})
		b.PublishTo("", name, true, amqp.Publishing{MessageId: name})
		if err := b.Pull(name).Reject(true); err != nil { // an operator looks at it
			t.Fatal(err)
		}
		b.Ready(name)
	}
	clock.Advance(time.Minute)
	testkit.Eventually(t, "both have expired", func() bool { return b.find("h", "delay") != "" && b.find("h", "unattended") != "" })
	checkText(t, "failures", b.itemFields("h/failures", "id", "result"), "unattended expired")
}

func TestLateAcknowledgementKeepsTheFailureOfItsRetry(t *testing.T) {
	b := startTaskNode(t, servertest.Options{})
	b.declareTasks(amqp.Table{})
	for _, id := range []string{"retried", "duplicated"} {
		m := amqp.Publishing{MessageId: id}
		b.submit(m)
		original := b.Pull("q")
		if id == "retried" {
			m.Headers = amqp.Table{"retries": 1}
		}
		b.submit(m)
		b.finish(rejectTask)
		if err := original.Ack(false); err != nil {
			t.Fatal(err)
		}
	}
	b.awaitFound("duplicated", "rejected 1, acked 1")
	checkText(t, "failures", b.itemFields("h/failures", "id"), "retried")
}

// A Celery worker sends the acknowledgements of one pass of its event loop in any order.
func TestEventsAmendTheRunThatSentThem(t *testing.T) {
	// A step is an event, a millisecond, or what happens to the run with a name. A name starts with the run's retries.
	for name, c := range map[string]struct{ steps, want string }{
		"failure":       {"get 0, get 1, ack 1, ack 0, retried, failed", "0 retried, 1 raised"},
		"success":       {"get 0, get 1, ack 1, ack 0, retried, succeeded", "0 retried, 1 succeeded"},
		"early retry":   {"get 0, get 1, ack 1, retried, ack 0, failed", "0 retried, 1 raised"},
		"late retry":    {"get 0, get 1, ack 1, ack 0, failed, retried", "0 retried, 1 raised"},
		"reversed runs": {"get 0, get 1, get 2, ack 2, ack 1, ack 0, retried, failed", "0 retried, 1 acked, 2 raised"},
		"redelivery":    {"get 0, get 1, tick, requeue 0, ack 0, retried, ack 1, failed", "0 retried, 1 raised"},
		"duplicate":     {"get 0a, get 0b, ack 0b, get 1, retried, ack 0a", "0a acked, 0b retried"},
		"reused ID":     {"get 1, ack 1, tick, get 0, ack 0, failed", "0 raised, 1 acked"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			clock := servertest.NewClock(time.UnixMilli(1_800_000_000_000))
			b := startTaskNode(t, servertest.Options{Clock: clock})
			b.must(t, "PUT", "/api/policies/%2F/q", `{"pattern":"^q$","definition":{"task-events":"amq.topic"}}`)
			b.declareTasks(amqp.Table{})
			runs := map[string]amqp.Delivery{}
			for step := range strings.SplitSeq(c.steps, ", ") {
				switch step, run, _ := strings.Cut(step, " "); step {
				case "get":
					b.submit(amqp.Publishing{MessageId: "t", Headers: amqp.Table{"task": run, "retries": int(run[0] - '0')}})
					runs[run] = b.Pull("q")
				case "requeue":
					testkit.Check(t, runs[run].Reject(true))
					runs[run] = b.Pull("q")
				case "ack":
					testkit.Check(t, runs[run].Ack(false))
					b.Ready("q")
				case "tick":
					clock.Advance(time.Millisecond)
				default: // the event of another task follows, and shows when the broker has tried this one
					b.submit(amqp.Publishing{MessageId: step})
					b.finish(ackTask)
					testkit.Eventually(t, "the entries are stored", func() bool { return b.find("h", step) != "" })
					b.PublishTo("amq.topic", "task.multi", false, amqp.Publishing{Body: fmt.Appendf(nil,
						`[{"type":"task-%s","uuid":"t"},{"type":"task-succeeded","uuid":"%[1]s"}]`, step)})
					b.awaitFound(step, "acked 1, succeeded 1")
				}
			}
			testkit.Await(t, c.want, func() string {
				results := strings.Split(b.itemFields("h/tasks", "name", "result"), ", ")
				results = slices.DeleteFunc(results, func(r string) bool { return strings.HasPrefix(r, "q ") })
				return strings.Join(slices.Sorted(slices.Values(results)), ", ")
			}, func(got string) bool { return got == c.want })
		})
	}
}

func TestPublishedOutcomeNeedsTheReadPermission(t *testing.T) {
	b := startTaskNode(t, servertest.Options{})
	b.declareTasks(amqp.Table{})
	b.must(t, "PUT", "/api/users/sender", `{"password":"sender","tags":""}`)
	b.must(t, "PUT", "/api/permissions/%2F/sender", `{"configure":"","write":".","read":"^own$"}`)
	sender := client.Open(t, strings.Replace(b.URL(), "guest:guest", "sender:sender", 1))
	if err := sender.Confirm(false); err != nil {
		t.Fatal(err)
	}
	for id, publisher := range map[string]*client.Channel{"forged": sender, "copied": b.Channel} {
		b.submit(amqp.Publishing{MessageId: id})
		b.finish(rejectTask)
		b.awaitFound(id, "rejected 1")
		publisher.PublishTo("", "h", true, amqp.Publishing{
			Headers: amqp.Table{"x-outcome": amqp.Table{"id": id, "queue": "q", "result": "acked"}}})
	}
	checkText(t, "failures", b.itemFields("h/failures", "id"), "forged")
}

func TestStoryOfCeleryTaskIgnoresRepliesAndEarlierQueues(t *testing.T) {
	b := startTaskNode(t, servertest.Options{})
	b.Declare("h", true, amqp.Table{"x-queue-type": "stream"})
	b.must(t, "PUT", "/api/policies/%2F/celery", `{"pattern":"^(first|q)$","definition":{"id-by":"correlation-id",
		"history-stream":"h","task-events":"amq.topic"}}`)
	for _, name := range []string{"first", "q"} {
		b.Declare(name, true, nil)
		b.PublishTo("", name, true, amqp.Publishing{CorrelationId: "7", Headers: amqp.Table{"task": "charge"}})
		if err := b.Pull(name).Ack(false); err != nil {
			t.Fatal(err)
		}
		testkit.Eventually(t, name+" has its entry", func() bool { return b.find(name, "7") == "acked 1" })
	}
	b.Declare("replies", true, nil)
	b.PublishTo("", "replies", true, amqp.Publishing{CorrelationId: "7"})
	b.PublishTo("amq.topic", "task.succeeded", false, amqp.Publishing{Body: []byte(`{"type":"task-succeeded","uuid":"7"}`)})
	const run = " published delivered guest finished"
	b.awaitStory("7", "7 succeeded:"+run+run+" succeeded;")
}

func TestDeadLetterFollowsItsFailureInTheTimeline(t *testing.T) {
	b := startTaskNode(t, servertest.Options{Clock: servertest.NewClock(time.UnixMilli(1_800_000_000_500))})
	b.Declare("dead", true, nil)
	b.declareTasks(amqp.Table{"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "dead"})
	b.submit(amqp.Publishing{MessageId: "1"})
	b.finish(rejectTask)
	b.awaitStory("1", "1 failed: published delivered guest rejected dead_lettered waiting;")
	story := b.must(t, "GET", "/api/leveret/tasks/%2F?q=1", "")["items"].([]any)[0].(map[string]any)
	if death := story["timeline"].([]any)[3].(map[string]any); death["at"] != 1_800_000_000_500.0 {
		t.Errorf("the dead letter has the event %v", death)
	}
}

func TestEnabledHistoryReportsItsRealRetention(t *testing.T) {
	b := startTaskNode(t, servertest.Options{})
	b.Declare("q", true, nil)
	b.must(t, "PUT", "/api/policies/%2F/short", `{"pattern":"history$","definition":{"max-age":"1h"}}`)
	if got := b.must(t, "PUT", "/api/leveret/queues/%2F/q/history", `{}`)["stream"]; got.(map[string]any)["max_age"] != "1h" {
		t.Errorf("the stream is %v", got)
	}
}

func TestReplayIgnoresOutcomesFromTheStreamProtocol(t *testing.T) {
	b := startTaskNode(t, servertest.Options{Stream: "127.0.0.1:0"})
	b.declareTasks(amqp.Table{})
	m, annotations := amqp10.Begin(amqp10.AppendDescriptor(nil, amqp10.SectionMessageAnnotations))
	m, outcome := amqp10.Begin(amqp10.AppendSymbol(m, "x-outcome"))
	for _, text := range []string{"queue", "q", "result", "rejected"} {
		m = amqp10.AppendString(m, text)
	}
	m = amqp10.EndMap(amqp10.EndMap(m, outcome, 2), annotations, 1)
	u, _ := url.Parse(b.StreamURL())
	c, err := streamtest.Dial(t.Context(), u.Host)
	testkit.Check(t, err)
	defer c.Close()
	testkit.Check(t, c.DeclarePublisher("h", ""))
	testkit.Check(t, c.PublishEncoded(1, amqp10.AppendBinary(amqp10.AppendDescriptor(m, amqp10.SectionData), "forged")))
	_, err = c.Confirm()
	testkit.Check(t, err)
	if job := b.replay(`{"filter":{"result":"failed"}}`); job["scanned"] != 1.0 || job["moved"] != 0.0 {
		t.Errorf("the replay has the result %v", job)
	}
}

func TestSlowDeadLetterDoesNotUndoALaterSuccess(t *testing.T) {
	b := startTaskNode(t, servertest.Options{})
	b.declareTasks(amqp.Table{"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "dead"})
	for _, id := range []string{"done", "open"} {
		b.submit(amqp.Publishing{MessageId: id})
		b.finish(rejectTask)
		b.awaitFound(id, "parked 1")
	}
	b.submit(amqp.Publishing{MessageId: "done"})
	b.finish(ackTask)
	b.Declare("dead", true, nil)
	b.awaitFound("open", "rejected 1")
	checkText(t, "runs", b.find("q", "done"), "acked 1, continued 1")
	checkText(t, "failures", b.itemFields("h/failures", "id"), "open")
}
