package management

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/cmd/leveret/ctl"
	"github.com/leveretmq/leveret/server/servertest"
)

func historyPath(queue string) string { return "/api/leveret/queues/%2F/" + queue + "/history" }

// enableHistory returns the actions on the stream and on the policy.
func (b *taskNode) enableHistory(queue, body string) string {
	b.t.Helper()
	setup := b.must(b.t, "PUT", historyPath(queue), body)
	policy, _ := setup["policy"].(map[string]any)
	return fmt.Sprint(setup["stream"].(map[string]any)["action"], " ", policy["action"])
}

// policyOf returns the name and the keys of a queue's policy.
func (b *taskNode) policyOf(queue string) string {
	b.t.Helper()
	q := b.must(b.t, "GET", "/api/queues/%2F/"+queue, "")
	keys, _ := json.Marshal(q["effective_policy_definition"])
	return fmt.Sprint(q["policy"], " ", strings.ReplaceAll(string(keys), `"`, ""))
}

func TestEnableHistory(t *testing.T) {
	b := startTaskNode(t, servertest.Options{})
	for _, name := range []string{"q", "a.b", "a-b"} {
		b.Declare(name, true, nil)
	}
	b.must(t, "PUT", "/api/policies/%2F/shared", `{"pattern":"","priority":4,"definition":{"max-length":9}}`)
	b.must(t, "PUT", "/api/policies/%2F/a.b.history", `{"pattern":"^other","definition":{"max-length":1}}`)
	const shared = "shared {max-length:9}"

	checkText(t, "dry run", b.enableHistory("q", `{"dry_run":true}`), "created created")
	checkText(t, "after the dry run", b.policyOf("q"), shared)
	b.checkStatus(t, "GET", "/api/queues/%2F/q.history", "guest", "", 404)

	checkText(t, "first", b.enableHistory("q", `{}`), "created created")
	checkText(t, "first", b.policyOf("q"), "q.history {history-stream:q.history,id-by:message-id,max-length:9}")
	b.expectBody(t, "GET", "/api/queues/%2F/q.history", "", 200, `"x-max-age":"7D"`)
	b.submit(amqp.Publishing{MessageId: "1"})
	b.finish(rejectTask)
	b.awaitFound("1", "rejected 1")
	checkText(t, "again", b.enableHistory("q", `{"max_age":"168h"}`), "unchanged unchanged")
	checkText(t, "more", b.enableHistory("q", `{"key_by":"header:k","bodies":"failed"}`), "unchanged updated")
	checkText(t, "more", b.policyOf("q"),
		"q.history {history-bodies:failed,history-stream:q.history,id-by:message-id,key-by:header:k,max-length:9}")

	checkText(t, "Celery", b.enableHistory("a.b", `{"celery":true,"stream":"q.history"}`), "unchanged created")
	checkText(t, "Celery", b.policyOf("a.b"), "a.b.history-2 {history-stream:q.history,id-by:correlation-id,"+
		"max-length:9,schedule-header:eta,task-events:celeryev}")
	checkText(t, "another queue", b.policyOf("a-b"), shared)

	b.must(t, "DELETE", "/api/policies/%2F/shared", "")
	b.Declare("h", true, amqp.Table{"x-queue-type": "stream"})
	b.Declare("args", true, amqp.Table{"x-id-by": "type", "x-history-stream": "h"})
	checkText(t, "by arguments", b.enableHistory("args", `{"id_by":"type"}`), "unchanged <nil>")
}

func TestEnableHistoryRefuses(t *testing.T) {
	b := startTaskNode(t, servertest.Options{})
	b.Declare("q", true, amqp.Table{"x-id-by": "type"})
	b.Declare("plain", true, nil)
	b.Declare("s", true, amqp.Table{"x-queue-type": "stream"})
	for body, want := range map[string]string{
		`{"id_by":"message-id"}`:            "has the argument x-id-by 'type'",
		`{"stream":"plain"}`:                "is not a stream",
		`{"stream":"s","max_age":"1D"}`:     "exists with max-age unlimited",
		`{"max_age":"soon"}`:                "max_age",
		`{"key_by":"nothing"}`:              "Validation failed",
		`{"celery":true,"bodies":"failed"}`: "cannot be failed together with task-events",
	} {
		b.expectBody(t, "PUT", historyPath("q"), body, 400, want)
	}
	b.expectBody(t, "PUT", historyPath("s"), "{}", 400, "is a stream")
	b.checkStatus(t, "PUT", historyPath("missing"), "guest", "{}", 404)

	b.must(t, "PUT", "/api/users/maker", `{"password":"maker","tags":"policymaker"}`)
	const all = `{"configure":"history","write":"history","read":"^q$"}`
	for _, lacks := range []string{"configure", "write", "read"} {
		b.must(t, "PUT", "/api/permissions/%2F/maker", strings.Replace(all, lacks+`":"`, lacks+`":"no`, 1))
		b.checkStatus(t, "PUT", historyPath("q"), "maker", "{}", 401)
	}
	b.must(t, "PUT", "/api/permissions/%2F/maker", all)
	b.must(t, "PUT", "/api/policies/%2F/copied", `{"pattern":"","definition":{"dead-letter-exchange":"forbidden"}}`)
	for _, body := range []string{`{"dry_run":true}`, "{}"} {
		b.checkStatus(t, "PUT", historyPath("q"), "maker", body, 400)
	}
	b.must(t, "DELETE", "/api/policies/%2F/copied", "")
	b.checkStatus(t, "GET", "/api/queues/%2F/q.history", "guest", "", 404)
	checkText(t, "policies", strings.TrimSpace(b.bodyFor(t, "guest", "/api/policies")), "[]")
	b.checkStatus(t, "PUT", historyPath("q"), "maker", "{}", 200)
	checkText(t, "with all permissions", b.policyOf("q"), "q.history {history-stream:q.history}")
}

func TestEnableHistoryCommand(t *testing.T) {
	b := startTaskNode(t, servertest.Options{})
	b.Declare("q", true, nil)
	b.must(t, "PUT", "/api/policies/%2F/shared", `{"pattern":"","definition":{"max-length":9}}`)
	var out strings.Builder
	for _, c := range ctl.Commands(func(bool) ctl.NodeLocation { return ctl.NodeLocation{Node: "rabbit@host"} }) {
		if c.Name() == "queues" {
			c.SetOut(&out)
			c.SetArgs(strings.Fields("enable_history q -s --id-by type --key-by header:k --stream h --max-age 2D --celery " +
				"--task-events events --bodies all --uri http://guest:guest@" + b.HTTPAddr()))
			if err := c.ExecuteContext(t.Context()); err != nil {
				t.Fatal(err)
			}
		}
	}
	checkText(t, "output", out.String(), `Stream h: created, max-age 2D
Policy q.history: created, pattern ^q$, apply-to queues, priority 1
  {"history-bodies":"all","history-stream":"h","id-by":"type","key-by":"header:k","max-length":9,"schedule-header":"eta","task-events":"events"}
It has a copy of the keys of policy shared, whose later changes do not apply to this queue.
If you import a definitions file, add the stream and the policy to it.
`)
}
