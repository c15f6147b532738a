// Package schedules tests recurring schedules on a standalone node with a test clock. Package cluster has the failures.
package schedules

import (
	"context"
	"encoding/json"
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/leveretmq/leveret/internal/iolock"
	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/testkit/apitest"
	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/server"
	"github.com/leveretmq/leveret/server/servertest"
)

func TestMain(m *testing.M) {
	iolock.Simulate()
	goleak.VerifyTestMain(m)
}

var newYear = time.Date(2027, 1, 1, 0, 0, 0, 0, time.UTC)

// node is a broker with the queue q.
type node struct {
	*server.Server
	*servertest.Clock
	t  *testing.T
	ch *client.Channel
}

func start(t *testing.T, o servertest.Options) *node {
	o.HTTP, o.Metrics, o.Trial.Network = "127.0.0.1:0", "127.0.0.1:0", testkit.ServerNetwork()
	if o.Clock == nil && !o.Testing {
		o.Clock = servertest.NewClock(newYear)
	}
	n := &node{Server: servertest.Start(t, o), Clock: o.Clock, t: t}
	n.ch = client.Open(t, n.URL())
	n.ch.Declare("q", true, nil)
	return n
}

// onNode runs a test on an in-memory node whose clock shows newYear.
func onNode(t *testing.T, test func(n *node)) {
	testkit.RunVirtual(t, func(t *testing.T) { test(start(t, servertest.Options{})) })
}

func (n *node) check(err error) {
	n.t.Helper()
	if err != nil {
		n.t.Fatal(err)
	}
}

func (n *node) stop() { n.check(n.Shutdown(context.Background())) }

// expectAs sends a request such as "GET overview" as a user whose password is the user name. The status and the body
// of the response, with a space between them, must begin with the first part and contain the others.
func (n *node) expectAs(user, request, body string, parts ...string) (response string) {
	n.t.Helper()
	method, path, _ := strings.Cut(request, " ")
	url := "http://" + n.HTTPAddr() + "/api/" + path
	if path == "metrics" {
		url = "http://" + n.MetricsAddr() + "/metrics"
	}
	r := apitest.Client{}.As(user, user).Send(n.t, method, url, body)
	for i, part := range parts {
		if at := strings.Index(r.String(), part); at < 0 || i == 0 && at > 0 {
			n.t.Fatalf("%s: %.1000v\nwant %s", request, r, part)
		}
	}
	return r.Text
}

// call expects a success whose body has the parts.
func (n *node) call(request, body string, parts ...string) string {
	n.t.Helper()
	return n.expectAs("guest", request, body, append([]string{"2"}, parts...)...)
}

const put = "PUT parameters/schedule/%2F/"

func value(keys string) string { return `{"value":{` + keys + `}}` }

func (n *node) set(name, keys string) {
	n.t.Helper()
	n.call(put+name, value(keys))
}

// expectStatus compares the start of "STATE PUBLISHED/MISSED/SKIPPED ERROR".
func (n *node) expectStatus(name, want string) {
	n.t.Helper()
	var s struct {
		State, Error               string
		Published, Missed, Skipped int
	}
	n.Settle()
	n.check(json.Unmarshal([]byte(n.call("GET leveret/schedules/%2F/"+name, "")), &s))
	if got := fmt.Sprintf("%s %d/%d/%d %s", s.State, s.Published, s.Missed, s.Skipped, s.Error); !strings.HasPrefix(got, want) {
		n.t.Fatalf("schedule %s is %s\nwant %s", name, got, want)
	}
}

// expectRuns empties a queue, and compares the planned times of its messages in UTC.
func (n *node) expectRuns(queue, want string) {
	n.t.Helper()
	var got []string
	for _, d := range n.ch.Drain(queue) {
		got = append(got, time.UnixMilli(d.Headers["x-schedule-time"].(int64)).UTC().Format("15:04"))
	}
	if strings.Join(got, " ") != want {
		n.t.Fatalf("%s has the runs %v, want %s", queue, got, want)
	}
}

var missedRun = regexp.MustCompile(`(?m)^rabbitmq_schedule_missed_run_timestamp_seconds.*schedule="(.*)"} (\d+)$`)

// expectMissed checks the schedules whose latest run the metrics report as missed, each with the time of that run.
func (n *node) expectMissed(want string) {
	n.t.Helper()
	var got []string
	for _, m := range missedRun.FindAllStringSubmatch(n.call("GET metrics", ""), -1) {
		at, err := strconv.ParseInt(m[2], 10, 64)
		n.check(err)
		got = append(got, m[1], time.Unix(at, 0).UTC().Format("15:04"))
	}
	testkit.Equal(n.t, "missed runs", strings.Join(got, " "), want)
}
