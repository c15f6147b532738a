package cluster

import (
	"path/filepath"
	"strings"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/test/harness/testcluster"
)

// queuesTool runs a "leveret queues" command, and checks its success and its output.
func (n *node) queuesTool(succeeds bool, words string, want ...string) string {
	n.t.Helper()
	output, err := n.runCommand("leveret queues --data-dir " + n.Dir() + " " + words)
	if (err == nil) != succeeds {
		n.t.Fatalf("%s: %v: %s", words, err, output)
	}
	for _, text := range want {
		if !strings.Contains(output, text) {
			n.t.Errorf("%s: the output lacks %q: %s", words, text, output)
		}
	}
	return output
}

// expectFirstDelivery checks when a new consumer of a queue gets its first message.
func (n *node) expectFirstDelivery(queue string, at time.Time) {
	n.t.Helper()
	ch := n.open()
	defer ch.Close()
	select {
	case <-ch.Deliveries(queue, false):
	case <-time.After(time.Until(at) + 2*time.Second):
		n.t.Fatalf("%s is still paused after %v", queue, at)
	}
	if early := time.Until(at); early > 0 {
		n.t.Errorf("%s has resumed %v early", queue, early)
	}
}

func TestTimedPauseFailsOver(t *testing.T) { testcluster.Run(t, testTimedPauseFailsOver) }

func testTimedPauseFailsOver(t *testing.T) {
	nodes := startClusterWith(t, 3, singleCopies)
	leader, other := nodes[0], nodes[1]
	awaitVoters(t, nodes)
	awaitClusterVersion(t, nodes)
	leader.declareFilled("jobs", quorumArguments(3), 1)
	leader.declareFilled("moved", nil, 1)
	end := time.Now().Add(40 * time.Second)
	output := other.queuesTool(true, "-q pause jobs --for 40s", "paused until 2")
	other.queuesTool(true, "pause jobs --for 1s", output)
	other.queuesTool(true, "explain jobs",
		"timed_pause: the queue is "+strings.TrimSpace(output[len("The queue is "):len(output)-2]))
	other.awaitResponse(":15672/api/queues/%2F/jobs", `"state":"paused"`, `"paused_until":`)
	movedEnd := time.Now().Add(50 * time.Second)
	other.queuesTool(true, "pause moved --for 50")
	other.queuesTool(true, "move moved "+other.name(1))
	leader.Kill()
	time.Sleep(10 * time.Second)
	other.expectFirstDelivery("jobs", end)
	if row := string(other.get(":15672/api/queues/%2F/jobs")); strings.Contains(row, "paused") {
		t.Errorf("the API still shows the pause: %s", row)
	}
	nodes[2].Kill() // the end of a pause needs no quorum
	other.expectFirstDelivery("moved", movedEnd)
}

func TestTimedPauseSurvivesRestore(t *testing.T) { testcluster.Run(t, testTimedPauseSurvivesRestore) }

func testTimedPauseSurvivesRestore(t *testing.T) {
	n := prepareStandalone(t, testcluster.Reserve(t, 1), 0)
	n.Start()
	n.declareFilled("long", nil, 1)
	n.declareFilled("short", nil, 1)
	end := time.Now().Add(20 * time.Second)
	n.queuesTool(true, "pause long --for 20s")
	n.queuesTool(true, "pause short --for 3s")
	file := filepath.Join(t.TempDir(), "backup")
	n.runCtl("backup " + file)
	loseDisks(n)
	time.Sleep(3 * time.Second)
	n.runCtl("restore " + file)
	n.Start()
	n.expectFirstDelivery("short", time.Now())
	n.runCtl(`set_policy limit long {"max-length":5}`) // this replaces the timer of the queue
	n.expectFirstDelivery("long", end)
}

func TestWorkerPausesItsQueue(t *testing.T) { testcluster.Run(t, testWorkerPausesItsQueue) }

func testWorkerPausesItsQueue(t *testing.T) {
	n := prepareStandalone(t, testcluster.Reserve(t, 1), 0)
	n.Start()
	n.declareFilled("jobs", nil, 1)
	n.declareFilled("other", nil, 0)
	n.declareFilled("events", amqp.Table{"x-queue-type": "stream"}, 0)
	n.runCtl("add_user worker worker")
	n.runCtl("set_permissions worker ^$ ^$ ^(jobs|events|none)$")
	for path, status := range map[string]int{"%2F/other/pause/5": 401, "%2F/jobs/pause": 401, "%2F/jobs/resume": 401,
		"none/jobs/pause/5": 401, "%2F/none/pause/5": 404, "%2F/events/pause/5": 400, "%2F/jobs/pause/0": 400,
		"%2F/jobs/pause/8d": 400, "%2F/jobs/pause/-1": 400, "%2F/jobs/pause/soon": 400,
		"%2F/jobs/pause/9223372036854775807": 400} {
		n.expectStatusAs(status, "worker:worker", "PUT", "leveret/queues/"+path, "")
	}
	n.expectFirstDelivery("jobs", time.Now())
	backOff := func(duration string) {
		n.expectStatusAs(204, "worker:worker", "PUT", "leveret/queues/%2F/jobs/pause/"+duration, "")
	}
	end := time.Now().Add(4 * time.Second)
	backOff("1")
	backOff("4")
	backOff("2s")
	n.expectFirstDelivery("jobs", end)

	backOff("1")
	n.queuesTool(true, "pause jobs", "until you resume it")
	backOff("1")
	time.Sleep(2 * time.Second)
	n.queuesTool(true, "explain jobs", "paused: the queue is paused, with 1 ready message")
	n.queuesTool(true, "resume jobs", "running")
	backOff("7d")
	n.queuesTool(true, "resume jobs --formatter json", `"state":"running","paused_until":null`)
	n.expectFirstDelivery("jobs", time.Now())

	n.queuesTool(true, "explain other", "Nothing holds back")
	n.queuesTool(true, "explain other --formatter json", `{"causes":[]}`)
	n.queuesTool(false, "pause jobs --for 8d", "between 1s and 7d")
	n.queuesTool(false, "pause jobs --for soon", "duration", "1h30m")
	n.queuesTool(false, "pause events", "stream")
	for _, command := range []string{"pause", "pause --for 1m", "resume", "explain", "redrive"} {
		n.queuesTool(false, command+" none", `queue "none" in vhost "/" was not found`)
	}
}

// Workers that back off must neither fail the doctor, nor hide a queue that waits for an operator.
func TestDoctorTellsPausesApart(t *testing.T) { testcluster.Run(t, testDoctorTellsPausesApart) }

func testDoctorTellsPausesApart(t *testing.T) {
	n := prepareStandalone(t, testcluster.Reserve(t, 1), 0)
	n.Start()
	doctor := func(succeeds bool, want string) {
		t.Helper()
		n.runCtl("change_password guest other") // a real node listens beyond loopback, where the default is a finding
		defer n.runCtl("change_password guest guest")
		time.Sleep(2 * time.Second) // for the next scan
		output, err := n.runCommand("leveret doctor --data-dir " + n.Dir())
		if (err == nil) != succeeds || !strings.Contains(output, want) {
			t.Errorf("got %v and %q, want %q", err, output, want)
		}
	}
	for _, name := range []string{"a", "b", "c", "d"} {
		n.declareFilled(name, nil, 2)
		n.queuesTool(true, "pause --for 1h "+name)
	}
	doctor(true, "timed_pause: 4 queues")
	n.declareFilled("forgotten", nil, 1)
	n.queuesTool(true, "pause forgotten")
	doctor(false, "forgotten")
}

func TestRedriveCommand(t *testing.T) { testcluster.Run(t, testRedriveCommand) }

func testRedriveCommand(t *testing.T) {
	n := prepareStandalone(t, testcluster.Reserve(t, 1), 0)
	n.Start()
	n.declareFilled("dlq", nil, 0)
	n.declareFilled("small", amqp.Table{"x-max-length": 1}, 0)
	n.declareFilled("events", amqp.Table{"x-queue-type": "stream"}, 0)
	n.declareFilled("jobs", amqp.Table{"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "dlq"}, 0)
	ch := n.open()
	for _, body := range []string{"a1", "b1", "a2", "b2", "b3"} {
		ch.PublishTo("", "jobs", true, amqp.Publishing{Body: []byte(body), Headers: amqp.Table{"tenant": body[:1]}})
		if err := ch.Pull("jobs").Reject(false); err != nil {
			t.Fatal(err)
		}
	}
	n.awaitResponse(":15672/api/queues/%2F/dlq", `"messages_ready":5`)
	expectQueue := func(queue, want string) {
		t.Helper()
		if got := client.Bodies(ch.Drain(queue)); got != want {
			t.Errorf("%s has %q, want %q", queue, got, want)
		}
	}
	n.queuesTool(true, "redrive dlq --dry-run --header tenant=b", "would redrive: 3.\n  3 to queue \"jobs\"")
	n.queuesTool(false, "redrive dlq --to none", "not redriven: 5 messages")
	n.queuesTool(false, "redrive dlq --to jobs --to-original-exchange", "only one of")
	n.queuesTool(false, "redrive dlq --routing-key k", "needs --to-exchange")
	n.queuesTool(false, "redrive dlq --header tenant", "NAME=VALUE")
	n.queuesTool(false, "redrive dlq --limit 0", "positive")
	n.queuesTool(false, "redrive dlq --state gone", "ready, delayed or parked")
	n.queuesTool(false, "redrive events", "leveret queues replay")
	for _, flag := range []string{"--header=", "--text=", "--seq="} { // an unset variable must not select everything
		n.queuesTool(false, "redrive dlq "+flag)
	}
	expectQueue("jobs", "")
	n.queuesTool(true, "redrive dlq --copy --to small --limit 2", "will exceed max-length", "Redriven: 2.")
	expectQueue("small", "b1")
	n.queuesTool(true, "redrive dlq --seq 5 --to-exchange amq.default --routing-key small", "Redriven: 1.")
	expectQueue("small", "b3")
	n.queuesTool(true, "redrive dlq --text b2 --to-original-exchange", "Redriven: 1.")
	began := time.Now()
	n.queuesTool(true, "redrive dlq --header tenant=a --rate 1", "Redriven: 2.")
	if took := time.Since(began); took < time.Second {
		t.Errorf("two messages at one per second took %v", took)
	}
	n.queuesTool(true, "redrive dlq", "Redriven: 1.")
	expectQueue("jobs", "b2 a1 a2 b1")
	expectQueue("dlq", "")
}
