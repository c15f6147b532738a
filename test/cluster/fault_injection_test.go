package cluster

import (
	"fmt"
	"strings"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/test/harness/testcluster"
)

// TestFaultInjection runs two nodes in testing mode, and a third outside testing mode.
func TestFaultInjection(t *testing.T) { testcluster.Run(t, testFaultInjection) }

func testFaultInjection(t *testing.T) {
	nodes := prepareCluster(t, 3, "")
	nodes[0].Launch("--testing")
	nodes[1].Launch("--testing")
	nodes[2].Launch()
	for _, n := range nodes {
		n.Await()
	}
	awaitVoters(t, nodes)
	nodes[0].open().Declare("q", true, quorumType)
	const rule = `fault r {"on":"publish","do":"nack","times":1}`
	expectConfirms := func(want string) {
		t.Helper()
		var got []string
		for _, n := range nodes {
			got = append(got, fmt.Sprint(n.isConfirmed("m"), n.isConfirmed("m")))
		}
		if strings.Join(got, " ") != want {
			t.Fatalf("got the confirms %v, want %s", got, want)
		}
	}
	for range 2 { // setting an equal rule resets the counters of all nodes
		nodes[0].runCtl("set_parameter " + rule)
		expectConfirms("false true false true true true")
	}
	output, _ := nodes[1].ctl("list_faults")
	expectText(t, output, "r\t4\t2\t")
	output, _ = nodes[1].ctl("advance_clock 1h")
	expectText(t, output, "use a standalone node")

	nodes[2].Restart()
	expectText(t, nodes[2].Output(), "stored fault rules have no effect")
	output, _ = nodes[2].ctl("set_parameter " + rule)
	expectText(t, output, "fault rules require testing mode")
	nodes[1].runCtl("set_parameter " + rule)
	expectConfirms("false true false true true true")
	nodes[1].runCtl("set_parameter " + rule)
	nodes[2].runCtl("clear_parameter fault r")
	expectConfirms("true true true true true true")
	output, _ = nodes[2].runCommand("leveret doctor --data-dir " + nodes[2].Dir())
	if strings.Count(output, "is in testing mode") != 2 {
		t.Errorf("the doctor must report both nodes that are in testing mode:\n%s", output)
	}
	checkFaultsOnReplicatedQueue(t, nodes[1])
}

// isConfirmed publishes a message to the queue q on a new connection, and reports whether it gets an ack.
func (n *node) isConfirmed(body string) bool {
	n.t.Helper()
	ch := n.open()
	if err := ch.Confirm(false); err != nil {
		n.t.Fatal(err)
	}
	confirm, err := ch.PublishWithDeferredConfirm("", "q", false, false, amqp.Publishing{Body: []byte(body)})
	if err != nil {
		n.t.Fatal(err)
	}
	return confirm.Wait()
}

// checkFaultsOnReplicatedQueue checks the actions that depend on the queue, through a node that need not lead it.
func checkFaultsOnReplicatedQueue(t *testing.T, n *node) {
	ch := n.open()
	ch.Drain("q")
	n.runCtl(`set_parameter fault r {"on":"publish","do":"drop-before-confirm","times":1}`)
	if n.isConfirmed("a") {
		t.Fatal("want a lost confirm")
	}
	ch.Publish("q", amqp.Persistent, "b", "c")

	n.runCtl(`set_parameter fault r {"on":"deliver","do":"freeze","times":1,"ms":3600000}`)
	deliveries := ch.Deliveries("q", false)
	got := client.Take(t, deliveries, 1)
	n.runCtl(`set_parameter fault r {"on":"ack","do":"redeliver","times":1}`) // ends the freeze
	got = append(got, client.Take(t, deliveries, 2)...)
	if err := got[2].Ack(true); err != nil {
		t.Fatal(err)
	}
	got = append(got, client.Take(t, deliveries, 1)...)
	var bodies string
	for _, d := range got {
		bodies += string(d.Body)
	}
	if bodies != "abca" {
		t.Errorf("got the deliveries %s, want abca", bodies)
	}
}
