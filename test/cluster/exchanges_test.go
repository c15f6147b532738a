package cluster

import (
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/test/harness/testcluster"
)

// declareStateful declares the exchanges "later", "once" and "history". The first two are bound to quorum queues
// of the same names.
func declareStateful(t *testing.T, ch *client.Channel) {
	t.Helper()
	for _, err := range []error{
		ch.ExchangeDeclare("later", "x-delayed-message", true, false, false, false, amqp.Table{"x-delayed-type": "fanout"}),
		ch.ExchangeDeclare("once", "x-message-deduplication", true, false, false, false, amqp.Table{"x-cache-size": 100, "x-cache-persistence": "disk"}),
		ch.ExchangeDeclare("history", "x-recent-history", true, false, false, false, amqp.Table{"x-recent-history-length": 3}),
	} {
		if err != nil {
			t.Fatal(err)
		}
	}
	bindQuorum(t, ch, "later")
	bindQuorum(t, ch, "once")
}

func bindQuorum(t *testing.T, ch *client.Channel, name string) {
	t.Helper()
	ch.Declare(name, true, amqp.Table{"x-queue-type": "quorum"})
	ch.Bind(name, "", name)
}

// publishStateful sends one confirmed message to each exchange of declareStateful. The last digit of the body orders
// the due times, which can otherwise be equal, because each node rounds them to milliseconds.
func publishStateful(t *testing.T, ch *client.Channel, body, key string) {
	t.Helper()
	if err := ch.Confirm(false); err != nil {
		t.Fatal(err)
	}
	delay := 3_600_000 + 1000*int(body[len(body)-1]-'0')
	for exchange, headers := range map[string]amqp.Table{"later": {"x-delay": delay}, "once": {"x-deduplication-header": key}, "history": nil} {
		ch.PublishTo(exchange, "", false, amqp.Publishing{
			DeliveryMode: amqp.Persistent, Headers: headers, Body: []byte(body),
		})
	}
}

// delayedIDs waits until "later" lists count messages for which wanted is true, and returns their ids.
func (n *node) delayedIDs(count int, wanted func(id int64) bool) (ids []int64) {
	n.t.Helper()
	eventually(n.t, fmt.Sprint(count, " delayed messages are listed"), func() bool {
		var list struct {
			Items []struct{ ID int64 }
			Total int
		}
		body, err := n.Request(http.MethodGet, ":15672/api/leveret/exchanges/%2F/later/delayed", "")
		if err != nil || json.Unmarshal(body, &list) != nil {
			return false
		}
		ids = nil
		for _, item := range list.Items {
			if wanted(item.ID) {
				ids = append(ids, item.ID)
			}
		}
		return len(ids) == count && list.Total == count
	})
	return ids
}

// inStateQueue reports whether the leader of a state queue assigned the id of a delayed message.
func inStateQueue(id int64) bool { return id&(1<<39) != 0 }

// fireDelayed waits until "later" lists count messages, and routes them immediately.
func (n *node) fireDelayed(count int) {
	n.t.Helper()
	for _, id := range n.delayedIDs(count, inStateQueue) {
		if _, err := n.Request(http.MethodPost, fmt.Sprint(":15672/api/leveret/exchanges/%2F/later/delayed/", id), ""); err != nil {
			n.t.Fatal(err)
		}
	}
}

// expectDeliveries reads a queue until the last of the wanted bodies arrives, and compares all
// bodies with want. A message that was being forwarded during a failover may arrive twice.
func expectDeliveries(t *testing.T, ch *client.Channel, queue, want string) {
	t.Helper()
	var got []string
	wanted := strings.Fields(want)
	eventually(t, queue+" has received "+want, func() bool {
		for _, d := range ch.Drain(queue) {
			got = append(got, string(d.Body))
		}
		return slices.Contains(got, wanted[len(wanted)-1])
	})
	if got = slices.Compact(got); !slices.Equal(got, wanted) {
		t.Errorf("%s has received %v, want %v", queue, got, wanted)
	}
}

// checkLocalRandom binds one queue on each node to an x-local-random exchange, and publishes
// through the first node. All messages must go to that node's queue.
func checkLocalRandom(t *testing.T, nodes []*node) {
	t.Helper()
	const count = 30
	ch := nodes[0].open()
	ch.Exchange("local", "x-local-random")
	own := ch.Temporary("local", "")
	for _, n := range nodes[1:] {
		n.open().Temporary("local", "")
	}
	for range count {
		ch.Send("local", "", amqp.Publishing{})
	}
	if got := len(ch.Drain(own)); got != count {
		t.Errorf("%d of %d messages went to the queue on the publisher's node", got, count)
	}
}

// TestExchangeStateSurvivesItsNode kills and forgets the node that declared the exchanges and leads their state.
//
//tier:race
func TestExchangeStateSurvivesItsNode(t *testing.T) {
	testcluster.Run(t, testExchangeStateSurvivesItsNode)
}

func testExchangeStateSurvivesItsNode(t *testing.T) {
	nodes := startCluster(t, 3)
	declareStateful(t, nodes[2].open())
	for i, n := range nodes {
		publishStateful(t, n.open(), fmt.Sprint("m", i), "same")
	}
	checkLocalRandom(t, nodes)
	nodes[2].killAndForget(nodes[0])
	ch := nodes[1].open()
	bindQuorum(t, ch, "history")
	expectDeliveries(t, ch, "history", "m0 m1 m2")
	publishStateful(t, ch, "m3", "same")
	publishStateful(t, ch, "m4", "other")
	expectDeliveries(t, ch, "once", "m0 m4")
	nodes[0].fireDelayed(5)
	expectDeliveries(t, ch, "later", "m0 m1 m2 m3 m4")
}

// TestStateQueuesFollowOperatorCommands shrinks a state queue to one replica, and then forgets that replica's node.
func TestStateQueuesFollowOperatorCommands(t *testing.T) {
	testcluster.Run(t, testStateQueuesFollowOperatorCommands)
}

func testStateQueuesFollowOperatorCommands(t *testing.T) {
	const state = "amq.state.delayed.later"
	nodes := startCluster(t, 3)
	ch := nodes[0].open()
	ch.DurableExchange("later", "x-delayed-message", amqp.Table{"x-delayed-type": "fanout"})
	for i, n := range nodes[:2] {
		output, err := nodes[1].runCommand(fmt.Sprintf("leveret queues --data-dir %s shrink %s", nodes[1].Dir(), n.name(i)))
		if want := fmt.Sprintf("%s\t%d\tok", state, 2-i); err != nil || !strings.Contains(output, want) {
			t.Fatalf("shrink does not print %q: %v, %s", want, err, output)
		}
	}
	nodes[0].awaitVoterCount(state, 1)
	nodes[2].Kill()
	eventually(t, "the node is forgotten", func() bool {
		output, err := nodes[0].ctl("forget_cluster_node " + nodes[2].name(2))
		if err == nil && !strings.Contains(output, state) {
			t.Errorf("forget_cluster_node does not name the state queue: %s", output)
		}
		return err == nil
	})
	ch.PublishTo("later", "", false, amqp.Publishing{
		Headers: amqp.Table{"x-delay": 3_600_000},
	})
	nodes[1].delayedIDs(1, inStateQueue)
}
