package clients

import (
	"encoding/json"
	"os/exec"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/test/harness"
)

// invalidWorkArguments lists queue arguments that must be refused with 406, and the argument that
// the error must name.
const invalidWorkArguments = `[
	{"names": "x-schedule-header", "arguments": {"x-schedule-header": 5}},
	{"names": "x-schedule-header", "arguments": {"x-schedule-header": ""}},
	{"names": "x-schedule-header", "arguments": {"x-schedule-header": "at", "x-queue-type": "stream"}},
	{"names": "x-max-in-flight", "arguments": {"x-max-in-flight": 0}},
	{"names": "x-max-in-flight", "arguments": {"x-max-in-flight": "3"}},
	{"names": "x-delivery-rate", "arguments": {"x-delivery-rate": -1}},
	{"names": "x-delivery-rate-period", "arguments": {"x-delivery-rate": 1, "x-delivery-rate-period": 86400001}},
	{"names": "x-delivery-burst", "arguments": {"x-delivery-rate": 1, "x-delivery-burst": 0}},
	{"names": "x-group-by", "arguments": {"x-group-by": "tenant"}},
	{"names": "x-group-by", "arguments": {"x-group-by": "header:"}},
	{"names": "x-group-mode", "arguments": {"x-group-by": "type", "x-group-mode": "random"}},
	{"names": "x-group-max-in-flight", "arguments": {"x-group-by": "type", "x-group-mode": "ordered", "x-group-max-in-flight": 2}}
]`

// TestWorkQueues runs scheduled delivery, limits and groups with pika and amqplib: on classic
// queues of a standalone node, and on quorum queues through a cluster node that leads none. The
// scripts read these variables:
//
//	AMQP_URL, API_URL  the broker
//	QUEUE_TYPE         classic or quorum
//	SET_BY             argument, or policy to apply each setting to an existing queue
//	DUE_TIMES          the result of foreignDueTimes
//	INVALID_ARGUMENTS  invalidWorkArguments
func TestWorkQueues(t *testing.T) {
	t.Parallel()
	requireInstalled(t, "python3-pika", python, "/usr/lib/python3/dist-packages/pika")
	requireInstalled(t, "nodejs", "node", "node/node_modules/amqplib")
	dueTimes := foreignDueTimes(t)
	standalone, api := startWithAPI(t)
	cluster := startCluster(t)
	for queueType, urls := range map[string][2]string{
		"classic": {standalone.URL(), api},
		"quorum":  {cluster.URL(), "http://" + cluster.nodes[0].HTTPAddr() + "/api/"},
	} {
		for name, command := range map[string][]string{
			"pika": {python, "pika/work_queues.py"}, "amqplib": {"node", "node/work_queues.js"},
		} {
			for _, setBy := range []string{"argument", "policy"} {
				t.Run(queueType+"/"+name+"/"+setBy, func(t *testing.T) {
					t.Parallel()
					script{command: command,
						env: []string{"AMQP_URL=" + urls[0], "API_URL=" + urls[1], "QUEUE_TYPE=" + queueType,
							"SET_BY=" + setBy, "DUE_TIMES=" + dueTimes, "INVALID_ARGUMENTS=" + invalidWorkArguments},
						steps: []string{"due-times", "invalid-arguments", "max-in-flight", "fair-shares"}}.run(t)
				})
			}
		}
	}
}

// startWithAPI starts a broker, and returns it with the base URL of its HTTP API.
func startWithAPI(t *testing.T) (b *harness.Broker, api string) {
	t.Helper()
	address := "127.0.0.1:" + testkit.ReservePort(t)
	return harness.StartWith(t, harness.Options{Arguments: []string{"--http", address}}), "http://" + address + "/api/"
}

// foreignDueTimes returns times of tomorrow as Go and Java format them, as a JSON list of objects
// with the text and its Unix milliseconds.
func foreignDueTimes(t *testing.T) string {
	t.Helper()
	requireInstalled(t, "default-jdk-headless", "java")
	type dueTime struct {
		Text string `json:"text"`
		Ms   int64  `json:"ms"`
	}
	var all []dueTime
	second := time.Now().Add(24 * time.Hour).Truncate(time.Second)
	for _, zone := range []*time.Location{time.UTC, time.FixedZone("", -(3*60+30)*60)} {
		later := second.Add(250 * time.Millisecond)
		all = append(all, dueTime{second.In(zone).Format(time.RFC3339), second.UnixMilli()},
			dueTime{later.In(zone).Format(time.RFC3339Nano), later.UnixMilli()},
			// A fraction of a millisecond must be rounded up, or the message would be early.
			dueTime{later.Add(-1).In(zone).Format(time.RFC3339Nano), later.UnixMilli()})
	}
	out, err := exec.CommandContext(t.Context(), "java", "java/DueTimes.java").Output()
	if err != nil || len(out) == 0 {
		t.Fatalf("java/DueTimes.java printed %q: %v", out, err)
	}
	for line := range strings.Lines(string(out)) {
		number, text, _ := strings.Cut(strings.TrimSpace(line), " ")
		ms, err := strconv.ParseInt(number, 10, 64)
		if err != nil {
			t.Fatal(err)
		}
		all = append(all, dueTime{text, ms})
	}
	encoded, err := json.Marshal(all)
	if err != nil {
		t.Fatal(err)
	}
	return string(encoded)
}
