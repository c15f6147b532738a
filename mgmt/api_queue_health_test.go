package mgmt

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/leveretmq/leveret/queue"
)

func (ts *testServer) expectBody(path string, parts ...string) {
	ts.t.Helper()
	body := ts.do("GET", path, "").Body.String()
	for _, part := range parts {
		if !strings.Contains(body, part) {
			ts.t.Errorf("%s: %s is missing in %s", path, part, body)
		}
	}
}

// TestLongJobIsExplainedButNoProblem checks that a delivery becomes a problem only in relation to
// the consumer timeout, and that the age is stated.
func TestLongJobIsExplainedButNoProblem(t *testing.T) {
	withTestServer(t, func(ts *testServer) {
		const explain = "/api/leveret/queues/%2F/q/explain"
		ts.do("PUT", "/api/queues/%2F/q", `{"arguments":{"x-consumer-timeout":7200000}}`)
		ts.consume("q", queue.ConsumerOptions{Prefetch: 1, Tag: "k"})
		ts.publish("q", 1)
		time.Sleep(50 * time.Minute)
		ts.expectBody(explain, `"long_running_delivery"`, `"severity":"note"`, "at least 50m0s", `"timeout_ms":7200000`)
		if all := ts.findings(); len(all) != 0 {
			ts.t.Errorf("%+v", all)
		}
		time.Sleep(11 * time.Minute)
		ts.expectBody(explain, `"slow_consumer"`, `"severity":"warn"`, `"age_ms":3660000`, "processed again")
	})
}

// TestDeadLetterFindingNamesRealSources checks that a queue which only shares the dead-letter
// exchange is not named as a source.
func TestDeadLetterFindingNamesRealSources(t *testing.T) {
	withTestServer(t, func(ts *testServer) {
		ts.do("PUT", "/api/queues/%2F/dead", "")
		for _, name := range []string{"billing", "shipping", "unused"} {
			ts.do("PUT", "/api/queues/%2F/"+name,
				`{"arguments":{"x-max-length":1,"x-dead-letter-exchange":"","x-dead-letter-routing-key":"dead"}}`)
		}
		next := ts.openWatch("guest", "") // keeps the sample between the diagnoses
		for _, step := range []struct {
			source        string
			messages      int
			from, sampled string
		}{
			{"billing", 3, `"from":["billing"]`, `"sampled":2`},
			{"shipping", 4, `"from":["shipping","billing"]`, `"sampled":5`},
			{"billing", 200, `"from":["billing","shipping"]`, `"sampled":100`},
		} {
			ts.publish(step.source, step.messages)
			synctest.Wait()
			for range 20 {
				next()
			}
			for _, want := range []string{step.from, step.sampled} {
				ts.expectBody("/api/leveret/attention", want)
				ts.expectBody("/api/leveret/queues/%2F/dead/explain", want)
			}
		}
		ts.expectBody("/api/leveret/attention", `the oldest 100 are from \"billing\", \"shipping\"`)
	})
}

func TestStandaloneQueuesAreAvailable(t *testing.T) {
	withTestServer(t, func(ts *testServer) {
		ts.do("PUT", "/api/queues/%2F/q", `{"durable":true,"arguments":{"x-queue-type":"quorum"}}`)
		for filter, want := range map[string]string{"ok": `[{"availability":"ok"}]`, "degraded,down": "[]"} {
			ts.expectBody(fmt.Sprint("/api/queues?columns=availability,replicas&availability=", filter), want)
		}
	})
}
