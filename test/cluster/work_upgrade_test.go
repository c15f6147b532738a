package cluster

import (
	"net/http"
	"strings"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/test/harness"
	"github.com/leveretmq/leveret/test/harness/testcluster"
)

// TestWorkSettingsNeedAllNodesUpgraded upgrades a released cluster whose queues and policies already have the names of
// work settings, which the release ignored. They must stay without effect, new ones must be refused until the last
// node is upgraded, and afterwards the release must not join.
func TestWorkSettingsNeedAllNodesUpgraded(t *testing.T) {
	testcluster.NeedProcesses(t, "a released binary")
	release := harness.Released(t, harness.Release2)
	nodes := prepareCluster(t, 3, "")
	for _, n := range nodes {
		n.UseBinary(release)
	}
	launchCluster(t, nodes)
	awaitVoters(t, nodes)
	stored := map[string]amqp.Table{
		"valid":   {"x-queue-type": "quorum", "x-delivery-rate": 1, "x-delivery-rate-period": 3_600_000},
		"invalid": {"x-group-by": 7, "x-max-in-flight": "many"},
		"policy":  nil,
	}
	for queue, arguments := range stored {
		nodes[0].declareFilled(queue, arguments, 5)
	}
	const oldPolicy = `{"policies":[{"vhost":"/","name":"old","pattern":"^policy$","apply-to":"queues","priority":0,
		"definition":{"delivery-rate":1,"delivery-rate-period":3600000}}]}`
	if _, err := nodes[0].Request(http.MethodPost, ":15672/api/definitions", oldPolicy); err != nil {
		t.Fatal(err)
	}
	upgrade := func(n *node) {
		n.Stop()
		n.UseBinary("")
		n.Start()
	}
	upgrade(nodes[0])
	upgrade(nodes[1])
	expectText(t, nodes[0].Output(), "queue argument has no effect", "policy key has no effect")
	if _, err := nodes[0].Request(http.MethodPost, ":15672/api/definitions", oldPolicy); err != nil {
		t.Errorf("a repeated import is refused: %v", err)
	}

	uses := workSettingUses(nodes[0])
	for name, use := range uses {
		if err := use(); err == nil || !strings.Contains(err.Error(), "max-in-flight' needs all cluster nodes to run") ||
			!strings.Contains(err.Error(), nodes[2].name(2)) {
			t.Errorf("%s in a mixed cluster: %v", name, err)
		}
	}
	upgrade(nodes[2])
	eventually(t, "a policy is accepted", func() bool { return uses["policy"]() == nil })
	for name, use := range uses {
		if err := use(); err != nil {
			t.Errorf("%s after the upgrade: %v", name, err)
		}
	}
	for queue, arguments := range stored {
		nodes[1].open().Declare(queue, true, arguments)
		consumeRange(nodes[1], queue, 5)
	}

	nodes[2].Stop()
	nodes[2].UseBinary(release)
	nodes[2].Launch()
	nodes[2].AwaitEnd()
	expectText(t, nodes[2].Output(), "format 9")
	nodes[2].removeData("")
	nodes[2].Launch()
	eventually(t, "the release is told why it cannot join", func() bool {
		return strings.Contains(nodes[2].Output(), "the cluster uses scheduled delivery")
	})
	nodes[2].Kill()
}

// workSettingUses returns the ways to set max-in-flight through a node, by name.
func workSettingUses(n *node) map[string]func() error {
	const policy = `"pattern":"^new","definition":{"max-in-flight":3}`
	call := func(method, path, body string) func() error {
		return func() error {
			_, err := n.Request(method, ":15672/api/"+path, body)
			return err
		}
	}
	return map[string]func() error{
		"argument": func() error {
			_, err := n.open().QueueDeclare("new", true, false, false, false, amqp.Table{"x-max-in-flight": 3})
			return err
		},
		"policy":          call(http.MethodPut, "policies/%2f/new", "{"+policy+"}"),
		"operator policy": call(http.MethodPut, "operator-policies/%2f/new", "{"+policy+"}"),
		"imported policy": call(http.MethodPost, "definitions", `{"policies":[{"vhost":"/","name":"imported",`+policy+`}]}`),
		"imported queue": call(http.MethodPost, "definitions",
			`{"queues":[{"vhost":"/","name":"imported","durable":true,"arguments":{"x-max-in-flight":3}}]}`),
	}
}

// TestWorkPolicyAppliesFromStartup sets a policy while the only node of two queues is down, and publishes through
// another node while it starts. The node must not accept a message before it has the policy.
func TestWorkPolicyAppliesFromStartup(t *testing.T) {
	testcluster.Run(t, testWorkPolicyAppliesFromStartup)
}

func testWorkPolicyAppliesFromStartup(t *testing.T) {
	nodes := startCluster(t, 3)
	awaitVoters(t, nodes)
	home, other := nodes[2], nodes[0]
	queues := map[string]amqp.Table{"work.classic": nil, "work.single": quorumArguments(1)}
	for queue, arguments := range queues {
		home.open().Declare(queue, true, arguments)
	}
	home.Kill()
	eventually(t, "the policy is set", func() bool {
		_, err := other.Request(http.MethodPut, ":15672/api/policies/%2f/later",
			`{"pattern":"^work","definition":{"schedule-header":"due"}}`)
		return err == nil
	})
	home.Launch()
	later := amqp.Publishing{Headers: amqp.Table{dueHeader: time.Now().Add(time.Hour).UnixMilli()}}
	ch := other.open()
	if err := ch.Confirm(false); err != nil {
		t.Fatal(err)
	}
	for end, confirmed := time.Now().Add(time.Minute), false; !confirmed; time.Sleep(time.Millisecond) {
		var confirms []*amqp.DeferredConfirmation
		for queue := range queues {
			c, err := ch.PublishWithDeferredConfirm("", queue, false, false, later)
			if err != nil || time.Now().After(end) {
				t.Fatalf("%s confirms nothing: %v", queue, err)
			}
			confirms = append(confirms, c)
		}
		confirmed = confirms[0].Wait() && confirms[1].Wait()
	}
	home.Await()
	for queue := range queues {
		if ready, _ := home.open().Ready(queue); ready != 0 {
			t.Errorf("%s has %d ready messages that are due in an hour", queue, ready)
		}
	}
}
