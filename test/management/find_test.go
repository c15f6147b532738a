package management

import (
	"bytes"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"path/filepath"
	"strings"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/persistence"
	"github.com/leveretmq/leveret/server/servertest"
)

// taskNode is a broker for the tests of find, cancel, history and replay.
type taskNode struct {
	*node
	*client.Channel
	t *testing.T
}

func startTaskNode(t *testing.T, o servertest.Options) *taskNode {
	t.Helper()
	o.HTTP = "127.0.0.1:0"
	s := servertest.Start(t, o)
	b := &taskNode{&node{Server: s, url: "http://" + s.HTTPAddr(), client: &http.Client{}}, client.Open(t, s.URL()), t}
	t.Cleanup(b.client.CloseIdleConnections)
	if err := b.Confirm(false); err != nil {
		t.Fatal(err)
	}
	return b
}

// declareTasks declares the stream h, and the queue q whose history it keeps.
func (b *taskNode) declareTasks(args amqp.Table) {
	b.Declare("h", true, amqp.Table{"x-queue-type": "stream"})
	args["x-id-by"], args["x-history-stream"] = "message-id", "h"
	b.Declare("q", true, args)
}

// submit publishes a persistent message to q, and waits for its confirm.
func (b *taskNode) submit(m amqp.Publishing) {
	b.t.Helper()
	m.DeliveryMode = amqp.Persistent
	b.PublishTo("", "q", true, m)
}

// finish takes the next message of q, settles it, and waits until the broker has processed that.
func (b *taskNode) finish(settle func(amqp.Delivery) error) amqp.Delivery {
	b.t.Helper()
	d := b.Pull("q")
	if err := settle(d); err != nil {
		b.t.Fatal(err)
	}
	b.Ready("q")
	return d
}

func ackTask(d amqp.Delivery) error     { return d.Ack(false) }
func rejectTask(d amqp.Delivery) error  { return d.Reject(false) }
func requeueTask(d amqp.Delivery) error { return d.Reject(true) }

func messagesByID(queue, id string) string {
	return "/api/leveret/queues/%2F/" + queue + "/messages?id=" + url.QueryEscape(id)
}

// find returns the state or result, and the attempts, of each match.
func (b *taskNode) find(queue, id string) string {
	b.t.Helper()
	var all []string
	for _, item := range b.must(b.t, "GET", messagesByID(queue, id), "")["items"].([]any) {
		m := item.(map[string]any)
		if outcome, ok := m["outcome"].(map[string]any); ok && m["state"] == "finished" {
			m["state"] = outcome["result"]
		}
		all = append(all, fmt.Sprint(m["state"], " ", m["attempts"]))
	}
	return strings.Join(all, ", ")
}

// awaitFound waits until a search of q has the given result.
func (b *taskNode) awaitFound(id, want string) {
	b.t.Helper()
	testkit.Await(b.t, id+" is "+want, func() string { return b.find("q", id) },
		func(got string) bool { return got == want })
}

// replay runs a redrive of h to its end, and returns the job.
func (b *taskNode) replay(body string) map[string]any {
	b.t.Helper()
	const path = "/api/leveret/queues/%2F/h/redrive"
	id := int64(b.must(b.t, "POST", path, body)["id"].(float64))
	for {
		if job := b.must(b.t, "GET", fmt.Sprint(path, "/", id), ""); job["state"] != "running" {
			return job
		}
	}
}

func TestFindAndCancel(t *testing.T) {
	for _, kind := range []string{"classic", "quorum"} {
		t.Run(kind, func(t *testing.T) {
			const id = "a/b &ü"
			dir := t.TempDir()
			b := startTaskNode(t, servertest.Options{Dir: dir})
			b.declareTasks(amqp.Table{"x-queue-type": kind, "x-schedule-header": "eta", "x-delayed-retry-min": 3_600_000})
			for range 4 {
				b.submit(amqp.Publishing{MessageId: id})
			}
			b.submit(amqp.Publishing{MessageId: id, Headers: amqp.Table{"eta": time.Now().Add(time.Hour)}})
			b.submit(amqp.Publishing{MessageId: "other"})
			b.finish(ackTask)
			b.finish(requeueTask)
			b.Pull("q")
			b.awaitFound(id, "retrying 1, unacknowledged 1, ready 0, scheduled 0, acked 1")
			if got := fmt.Sprint(b.must(t, "DELETE", messagesByID("q", id), "")); got != "map[cancelled:3 held:1 unindexed:0]" {
				t.Errorf("the cancellation returned %s", got)
			}
			const finished = "acked 1, cancelled 1, cancelled 0, cancelled 0"
			b.awaitFound(id, "unacknowledged 1, "+finished)
			if err := b.Shutdown(t.Context()); err != nil {
				t.Fatal(err)
			}
			b = startTaskNode(t, servertest.Options{Dir: dir})
			if got := b.find("h", id); got != finished {
				t.Errorf("after a restart, the stream has %q", got)
			}
			if got := b.must(t, "DELETE", messagesByID("q", id), ""); got["cancelled"] != 1.0 {
				t.Errorf("after a restart, the cancellation returned %v", got)
			}
			if left := b.Drain("q"); len(left) != 1 || left[0].MessageId != "other" {
				t.Errorf("the queue has %v", left)
			}
		})
	}
}

func TestHistoryRecordsEveryResult(t *testing.T) {
	b := startTaskNode(t, servertest.Options{})
	b.Declare("dlq", true, nil)
	b.declareTasks(amqp.Table{"x-queue-type": "quorum", "x-max-length": 1, "x-delivery-limit": 0, "x-cancel-by-publish": true,
		"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "dlq"})
	started := time.Now().UnixMilli()
	b.submit(amqp.Publishing{MessageId: "acked", Headers: amqp.Table{"x-outcome": "forged", "own": "kept"}})
	deliveries, err := b.Consume("q", "worker", false, false, false, false, nil)
	if err != nil || client.Take(t, deliveries, 1)[0].Ack(false) != nil || b.Cancel("worker", false) != nil {
		t.Fatal("cannot consume", err)
	}
	b.submit(amqp.Publishing{MessageId: "rejected"})
	b.finish(rejectTask)
	b.submit(amqp.Publishing{MessageId: "delivery_limit"})
	b.finish(requeueTask)
	b.submit(amqp.Publishing{MessageId: "expired", Expiration: "1"})
	b.awaitFound("expired", "expired 0")
	b.submit(amqp.Publishing{MessageId: "purged"})
	b.must(t, "DELETE", "/api/queues/%2F/q/contents", "")
	b.submit(amqp.Publishing{MessageId: "cancelled"})
	b.submit(amqp.Publishing{Headers: amqp.Table{"x-cancel-id": "cancelled"}})
	b.awaitFound("cancelled", "cancelled 0")
	b.submit(amqp.Publishing{MessageId: "maxlen"})
	b.submit(amqp.Publishing{MessageId: "newest"})
	for id, want := range map[string]string{"acked": "acked 1", "rejected": "rejected 1", "delivery_limit": "delivery_limit 1",
		"maxlen": "maxlen 0", "purged": ""} {
		b.awaitFound(id, want)
	}
	if n, _ := b.Ready("dlq"); n != 4 {
		t.Errorf("%d messages were dead-lettered, want 4", n)
	}

	b.Prefetch(1)
	if deliveries, err = b.Consume("h", "", false, false, false, false, amqp.Table{"x-stream-offset": "first"}); err != nil {
		t.Fatal(err)
	}
	d := client.Take(t, deliveries, 1)[0]
	o, _ := d.Headers["x-outcome"].(amqp.Table)
	if d.Headers["own"] != "kept" || d.RoutingKey != "q" || o["queue"] != "q" || o["consumer"] != "worker" {
		t.Errorf("the first copy has the routing key %q and the headers %v", d.RoutingKey, d.Headers)
	}
	for _, name := range []string{"published-at", "delivered-at", "finished-at"} {
		if ms, _ := o[name].(int64); ms < started-1000 || ms > time.Now().UnixMilli()+1000 {
			t.Errorf("%s is %v, but the test started at %d", name, o[name], started)
		}
	}
}

func TestHistoryReplay(t *testing.T) {
	clock := servertest.NewClock(time.UnixMilli(1_800_000_000_000))
	b := startTaskNode(t, servertest.Options{Dir: t.TempDir(), Clock: clock})
	b.declareTasks(amqp.Table{"x-message-deduplication": true})
	body := make([]byte, 300_000)
	for i := range body {
		body[i] = byte(i * i >> 3)
	}
	for i, settle := range []func(amqp.Delivery) error{ackTask, rejectTask, rejectTask} {
		b.submit(amqp.Publishing{MessageId: fmt.Sprint(i), Body: body, ContentType: "a/b", Headers: amqp.Table{"x-deduplication-header": "same"}})
		b.finish(settle)
		b.find("q", "0") // waits for the copy
		clock.Advance(time.Hour)
	}
	b.Send("", "h", amqp.Publishing{Body: []byte("has no outcome")})
	for request, want := range map[string]float64{
		`"replay":true`: 2, `"replay":true,"repeat":true`: 3, `"replay":true,"limit":1`: 1,
		`"replay":true,"filter":{"seq":[2]}`: 1,
		`"filter":{"id":"1"}`:                1, `"filter":{"id":"1","result":"acked"}`: 0, `"filter":{"id":"none"}`: 0,
		`"filter":{"result":"rejected"}`: 2, `"filter":{"queue":"other"}`: 0,
		`"filter":{"since":1800003600000}`: 2, `"filter":{"since":1800003600000,"until":1800007200000}`: 1,
	} {
		if job := b.replay(`{"dry_run":true,` + request + `}`); job["state"] != "done" || job["moved"] != want {
			t.Errorf("%s: got %v, want %v messages", request, job, want)
		}
	}
	b.submit(amqp.Publishing{MessageId: "first", Headers: amqp.Table{"x-deduplication-header": "same"}})
	b.replay(`{"filter":{"result":"rejected"}}`)
	got := b.Drain("q")
	if len(got) != 3 || got[0].MessageId != "first" {
		t.Fatalf("the queue has %d messages", len(got))
	}
	for i, d := range got[1:] {
		if d.MessageId != fmt.Sprint(i+1) || !bytes.Equal(d.Body, body) || d.ContentType != "a/b" || d.Headers["x-outcome"] != nil {
			t.Errorf("replayed message %q has %d bytes and the headers %v", d.MessageId, len(d.Body), d.Headers)
		}
	}
	b.awaitFound("1", "rejected 1, acked 1")
}

// TestHistoryWaitsForItsStream also checks that a queue which is not a stream gets no copies, because its
// own history could then form a loop.
func TestHistoryWaitsForItsStream(t *testing.T) {
	b := startTaskNode(t, servertest.Options{})
	b.must(t, "PUT", "/api/policies/%2F/all", `{"pattern":"","definition":{"id-by":"message-id","history-stream":"h"}}`)
	b.Declare("q", true, nil)
	b.Declare("h", true, nil)
	b.submit(amqp.Publishing{MessageId: "1"})
	b.finish(ackTask)
	history := b.must(t, "GET", messagesByID("q", "1"), "")["history"].(map[string]any)
	if !strings.HasPrefix(b.find("q", "1"), "finished") ||
		!strings.Contains(fmt.Sprint(history["error"]), "not a stream") {
		t.Errorf("the search reports %v", history)
	}
	if n, err := b.QueueDelete("h", false, false, false); n != 0 || err != nil {
		t.Fatalf("the classic queue got %d copies: %v", n, err)
	}
	b.Declare("h", true, amqp.Table{"x-queue-type": "stream"})
	b.awaitFound("1", "acked 1")
}

func TestTaskRequestsAreChecked(t *testing.T) {
	b := startTaskNode(t, servertest.Options{})
	b.declareTasks(amqp.Table{})
	b.Declare("plain", true, nil)
	b.submit(amqp.Publishing{MessageId: "1"})
	b.finish(ackTask)
	b.awaitFound("1", "acked 1")
	for user, permissions := range map[string]string{"worker": `"write":"","read":"^q$"`, "auditor": `"write":"","read":"^h$"`,
		"writer": `"write":"^h$","read":""`, "reader": `"write":"","read":"."`, "sender": `"write":"^q$","read":""`} {
		b.must(t, "PUT", "/api/users/"+user, `{"password":"`+user+`","tags":"management"}`)
		b.must(t, "PUT", "/api/permissions/%2F/"+user, `{"configure":".",`+permissions+`}`)
	}
	const queues, declare = "/api/leveret/queues/%2F/", "/api/queues/%2F/new"
	for _, c := range []struct {
		user, method, path, body string
		status                   int
		text                     string
	}{
		{"worker", "GET", queues + "q/messages?id=1", "", 200, `"items":[]`},
		{"worker", "GET", queues + "q/messages?id=1", "", 200, "read permission"},
		{"worker", "GET", queues + "h/messages?id=1", "", 401, ""},
		{"auditor", "GET", queues + "h/messages?id=1&queue=q", "", 200, `"acked"`},
		{"auditor", "GET", queues + "h/messages?id=1&queue=other", "", 200, `"items":[]`},
		{"auditor", "GET", queues + "q/messages?id=1", "", 401, ""},
		{"auditor", "DELETE", queues + "q/messages?id=1", "", 401, ""},
		{"worker", "DELETE", queues + "q/messages?id=1", "", 200, `"cancelled":0`},
		{"worker", "POST", queues + "h/redrive", `{"replay":true}`, 401, ""},
		{"auditor", "POST", queues + "h/redrive", `{"filter":{"result":"acked"}}`, 202, ""},
		{"writer", "PUT", declare, `{"arguments":{"x-history-stream":"h"}}`, 401, ""},
		{"reader", "PUT", declare, `{"arguments":{"x-history-stream":"h"}}`, 401, ""},
		{"guest", "PUT", declare, `{"arguments":{"x-history-stream":"new"}}`, 400, "'new' does not exist"},
		{"guest", "PUT", declare, `{"arguments":{"x-history-stream":"plain"}}`, 400, "'plain' is not a stream"},
		{"guest", "GET", queues + "plain/messages?id=1", "", 400, "x-id-by"},
		{"guest", "GET", queues + "none/messages?id=1", "", 404, ""},
		{"guest", "GET", queues + "q/messages?id=", "", 400, "id must"},
		{"guest", "GET", queues + "q/messages?id=" + strings.Repeat("x", 1025), "", 400, "id must"},
		{"guest", "GET", queues + "q/messages?id=1&state=ready", "", 400, "state cannot"},
		{"guest", "GET", queues + "q/messages?id=1&limit=0", "", 400, "limit must"},
		{"guest", "GET", queues + "q/messages?id=1&limit=-1", "", 400, "from 1 to 500"},
		{"guest", "DELETE", "/api/queues/%2F/q/contents?dry_run=true", "", 400, "nothing was changed"},
		{"guest", "DELETE", queues + "q/messages", "", 400, "id must"},
		{"guest", "DELETE", queues + "q/messages?id=1&state=ready", "", 400, "state is an unknown"},
		{"guest", "DELETE", queues + "q/messages?id=1&limit=1", "", 400, "unknown query parameter"},
		{"guest", "POST", queues + "h/redrive", `{"replay":true,"filter":{"ID":"1"}}`, 400, "unknown member"},
		{"guest", "POST", queues + "h/redrive", `{"replay":true,"id":"1"}`, 400, "unknown member"},
		{"guest", "POST", queues + "h/redrive", `{"replay":true,"dry-run":true}`, 400, "unknown member"},
		{"guest", "POST", queues + "q/redrive", `{"to":"nowhere","dry-run":true}`, 400, "unknown member"},
		{"guest", "POST", queues + "q/redrive", `{"filter":{"header":{"a":"b"}}}`, 400, "unknown member"},
		{"worker", "POST", queues + "q/messages/reschedule?id=1", `{"at":"now"}`, 401, ""},
		{"sender", "POST", queues + "q/messages/reschedule?id=1", `{"at":"now"}`, 401, ""},
		{"guest", "POST", queues + "none/messages/reschedule?id=1", `{"at":"now"}`, 404, ""},
		{"guest", "POST", queues + "plain/messages/reschedule?id=1", `{"at":"now"}`, 400, "x-id-by"},
		{"guest", "POST", queues + "h/messages/reschedule?id=1", `{"at":"now"}`, 400, "stream"},
		{"guest", "POST", queues + "q/messages/reschedule?id=1&limit=1", `{"at":"now"}`, 400, "unknown query parameter"},
		{"guest", "POST", queues + "q/messages/reschedule?id=1", `{"at":"now","dry_run":true}`, 400, "unknown member"},
		{"guest", "POST", queues + "q/messages/reschedule?id=1", `{}`, 400, "at must"},
		{"guest", "POST", queues + "q/messages/reschedule?id=1", `{"at":"soon"}`, 400, "at must"},
		{"guest", "POST", queues + "q/messages/reschedule?id=1", `{"at":1903852800}`, 400, "milliseconds"},
		{"guest", "POST", queues + "q/messages/reschedule?id=1", `{"at":"2999-01-01"}`, 400, "ten years"},
		{"guest", "DELETE", queues + "plain/messages?id=1", "", 400, "x-id-by"},
		{"guest", "DELETE", queues + "h/messages?id=1", "", 400, "stream"},
		{"guest", "POST", queues + "q/redrive", `{"replay":true}`, 400, "not a stream"},
		{"guest", "POST", queues + "h/redrive", `{"replay":true,"to":"nowhere"}`, 400, "nowhere"},
		{"guest", "POST", queues + "h/redrive", `{"replay":true,"filter":{"id":""}}`, 400, "filter.id"},
		{"guest", "POST", queues + "h/redrive", `{"filter":{"result":"lost"}}`, 400, "delivery_limit"},
		{"guest", "POST", queues + "h/redrive", `{"filter":{"name":""}}`, 400, "filter.name"},
		{"guest", "POST", queues + "h/redrive", `{"replay":true,"filter":{"name": null}}`, 400, "filter.name"},
		{"guest", "POST", queues + "h/redrive", `{"filter":{"name_by":"type"}}`, 400, "requires filter.name"},
		{"worker", "GET", queues + "h/tasks", "", 401, ""},
		{"worker", "GET", queues + "h/tasks/totals", "", 401, ""},
		{"auditor", "GET", queues + "h/tasks", "", 200, `"scanned":1,"next_before":null,"covered":{"from":`},
		{"guest", "GET", queues + "none/tasks", "", 404, ""},
		{"guest", "GET", queues + "q/tasks", "", 400, "not a stream"},
		{"guest", "GET", queues + "h/tasks?id=1", "", 400, "unknown query parameter"},
		{"guest", "GET", queues + "h/tasks?name=", "", 400, "name must"},
		{"guest", "GET", queues + "h/tasks?name_by=body", "", 400, "name_by must"},
		{"guest", "GET", queues + "h/tasks?result=lost", "", 400, "result must"},
		{"guest", "GET", queues + "h/tasks?limit=1001", "", 400, "limit must"},
		{"guest", "GET", queues + "h/tasks?since=today", "", 400, "since must"},
		{"guest", "GET", queues + "h/tasks?before=0", "", 400, "before must"},
		{"guest", "GET", queues + "h/tasks?archive=yes", "", 400, "archive must"},
		{"guest", "POST", queues + "h/redrive", `{"filter":{"since":"today"}}`, 400, "filter.since"},
	} {
		a, err := b.request(t.Context(), c.method, c.path, c.user, []byte(c.body), nil)
		if err != nil || a.status != c.status || !strings.Contains(string(a.body), c.text) {
			t.Errorf("%s %s %s as %s: %d %s %v; want %d and %q", c.method, c.path, c.body, c.user, a.status, a.body, err, c.status, c.text)
		}
	}
	for { // the auditor's replay
		a, err := b.request(t.Context(), "GET", queues+"h/redrive", "guest", nil, nil)
		if err == nil && strings.Contains(string(a.body), `"state":"running"`) {
			continue
		}
		if !strings.Contains(string(a.body), `"moved":0,"unroutable":0,"refused":1`) {
			t.Errorf("a replay without the write permission: %s %v", a.body, err)
		}
		return
	}
}

// TestHistoryPausesDuringDiskAlarm checks that consumers can free disk space.
func TestHistoryPausesDuringDiskAlarm(t *testing.T) {
	b := startTaskNode(t, servertest.Options{Dir: t.TempDir()})
	b.declareTasks(amqp.Table{})
	b.submit(amqp.Publishing{MessageId: "1"})
	b.must(t, "PUT", "/api/leveret/alarms/disk", "")
	b.finish(ackTask)
	if got := b.find("q", "1"); !strings.HasPrefix(got, "finished") {
		t.Errorf("during the alarm, found %q", got)
	}
	b.must(t, "DELETE", "/api/leveret/alarms/disk", "")
	b.awaitFound("1", "acked 1")
}

// TestHistoryIndexIsRebuiltAfterRestore also restores a copy that was pending during the backup.
func TestHistoryIndexIsRebuiltAfterRestore(t *testing.T) {
	const tasks = 140_000 // more than one index file holds
	dir, restored := t.TempDir(), t.TempDir()
	indexFiles := func(dir string) int {
		names, _ := filepath.Glob(filepath.Join(dir, "history-index", "*.ids"))
		return len(names)
	}
	b := startTaskNode(t, servertest.Options{Dir: dir})
	b.declareTasks(amqp.Table{})
	worker := client.Open(t, b.URL())
	deliveries := worker.Deliveries("q", true)
	for i := range tasks {
		worker.Send("", "q", amqp.Publishing{MessageId: fmt.Sprint(i)})
		if i%20_000 == 19_999 { // so that no copies are dropped, however slow the disk is
			client.Take(t, deliveries, 20_000)
			b.awaitFound(fmt.Sprint(i), "acked 1")
		}
	}
	worker.Close()
	b.submit(amqp.Publishing{MessageId: "pending"})
	b.must(t, "PUT", "/api/leveret/alarms/disk", "")
	b.finish(rejectTask)
	var backup bytes.Buffer
	if err := errors.Join(b.Backup(t.Context(), &backup), persistence.Restore(restored, &backup)); err != nil {
		t.Fatal(err)
	}
	if indexFiles(dir) != 1 || indexFiles(restored) != 0 {
		t.Errorf("the node has %d index files, and its backup %d", indexFiles(dir), indexFiles(restored))
	}
	b = startTaskNode(t, servertest.Options{Dir: restored})
	b.awaitFound("7", "acked 1")
	b.awaitFound("pending", "rejected 1")
	b.must(t, "DELETE", "/api/queues/%2F/h", "")
	testkit.Eventually(t, "the index is deleted with its stream", func() bool { return indexFiles(restored) == 0 })
}
