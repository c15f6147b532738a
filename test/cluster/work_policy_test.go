package cluster

import (
	"net/http"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/test/harness/testcluster"
)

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
