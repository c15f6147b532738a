package cluster

import (
	"fmt"
	"net/http"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/test/harness"
	"github.com/leveretmq/leveret/test/harness/testcluster"
)

// TestLinksDuringRollingUpgrade runs links while one node of the cluster is still a release that has none. That node
// must get no link, must store and replicate the links' hidden records, and must not see the exchange type
// x-federation-upstream. A shovel that it imports must stay dormant, and an AMQP 1.0 shovel must wait for its upgrade.
func TestLinksDuringRollingUpgrade(t *testing.T) {
	testcluster.NeedProcesses(t, "a released binary")
	nodes := prepareCluster(t, 3, linkConfig)
	for _, n := range nodes {
		n.UseBinary(harness.Released(t, harness.Release2))
	}
	launchCluster(t, nodes)
	awaitVoters(t, nodes)
	first, old, oldName := nodes[0], nodes[2], nodes[2].name(2)
	shovel := func(from, to string) object {
		return object{"src-uri": "amqp://", "src-queue": from, "dest-uri": "amqp://", "dest-queue": to}
	}
	importShovel := func(name string) {
		old.declareFilled(name, quorumArguments(3), 3)
		if _, err := old.Request(http.MethodPost, ":15672/api/definitions", jsonText(object{"parameters": []object{
			{"vhost": "/", "component": "shovel", "name": name, "value": shovel(name, name+".out")}}})); err != nil {
			t.Fatal(err)
		}
	}
	upgrade := func(n *node) {
		n.Stop()
		n.UseBinary("")
		n.Start()
	}
	importShovel("before")
	upgrade(nodes[0])
	upgrade(nodes[1])
	importShovel("during")

	// The old node leads the source queue, and would be the owner of a third of the hashed links.
	old.declareFilled("in", quorumArguments(3), 0)
	first.declareFilled("out", quorumArguments(3), 0)
	first.declareFanout("fx", "fx.out")
	first.setLink("shovel", "moving", shovel("in", "out"))
	first.declareFilled("in10", quorumArguments(3), 3)
	first.setLink("shovel", "amqp10", object{"src-protocol": "amqp10", "src-uri": first.URL(),
		"src-address": "/queues/in10", "dest-uri": "amqp://", "dest-queue": "out10"})
	first.federate("fx", "exchanges", object{"uri": "amqp://", "exchange": "upstream", "queue-type": "quorum"})
	running := []string{"moving", "fx"}
	for i := range 8 {
		running = append(running, fmt.Sprint("hashed", i))
		first.setLink("shovel", fmt.Sprint("hashed", i),
			object{"src-uri": "amqp://", "src-exchange": "amq.direct", "dest-uri": "amqp://", "dest-exchange": "amq.topic"})
	}
	for name, node := range first.awaitLinks("running", running...) {
		if node == oldName {
			t.Errorf("the old node has link %s", name)
		}
	}
	if err := first.declareUpstreamExchange(); replyCode(err) != amqp.CommandInvalid {
		t.Errorf("declare x-federation-upstream in a mixed cluster: got %v, want 503", err)
	}
	if kind := first.internalExchangeType(); kind != "fanout" {
		t.Errorf("the link's internal exchange has the type %q, want fanout", kind)
	}
	flows := []*linkFlow{
		startLinkFlow(t, "shovel", flowEnd{node: first, queue: "in"}, flowEnd{node: first, queue: "out"}),
		startLinkFlow(t, "federated exchange", flowEnd{node: first, exchange: "upstream"}, flowEnd{node: first, queue: "fx.out"}),
	}
	awaitAll := func() {
		t.Helper()
		first.awaitLinks("running", running...)
		for _, f := range flows {
			f.awaitAll(time.Now())
		}
	}
	awaitAll()

	old.Kill()
	old.Start() // reads the hidden records back from its disk
	old.deleteShovel("hashed7")
	running = running[:len(running)-1]
	eventually(t, "the shovel that the old node has deleted is gone", func() bool {
		all, err := first.links()
		return err == nil && all["hashed7"] == nil
	})
	awaitAll()

	first.awaitLinks("waiting", "amqp10")
	refusal, _ := first.ctl("pause_shovel moving")
	expectText(t, refusal, "pausing a link needs all cluster nodes", oldName)
	refusal, _ = first.ctl(`edit_shovel --force moving {"reconnect-delay":2}`)
	expectText(t, refusal, "editing a link needs all cluster nodes", oldName)
	refusal, _ = first.tool("queues", "run_message out10 1")
	expectText(t, refusal, "rescheduling a message", "needs all cluster nodes", oldName)
	_, refused := first.Request("DELETE", ":15672/api/leveret/queues/%2f/out10/messages?id=1&held=cancel", "")
	expectText(t, fmt.Sprint(refused), "400", "needs all cluster nodes", oldName)
	upgrade(old)
	awaitLinkPlugins(t, nodes)
	first.awaitLinks("running", "amqp10")
	consumeRange(first, "out10", 3)
	eventually(t, "a restarted link uses x-federation-upstream", func() bool {
		if all, _ := first.links(); len(all["fx"]) == 1 && all["fx"][0].State == "running" {
			// The link may have moved since, and the next attempt then finds it.
			_, _ = first.Request(http.MethodDelete,
				":15672/api/federation-links/vhost/%2f/"+all["fx"][0].ID+"/"+all["fx"][0].Node+"/restart", "")
		}
		awaitAll()
		return first.internalExchangeType() == "x-federation-upstream"
	})
	old.awaitLinks("running", running...)
	old.awaitLinks("dormant", "before", "during")
	for _, name := range []string{"before", "during"} {
		if ready, _ := first.open().Ready(name); ready != 3 {
			t.Fatalf("the dormant shovel %s has left %d of 3 messages", name, ready)
		}
		first.runCtl("restart_shovel " + name)
		first.awaitLinks("running", name)
		consumeRange(first, name+".out", 3)
	}
}

// internalExchangeType returns the type of the first exchange that a federation link has declared, or "".
func (n *node) internalExchangeType() string {
	for _, x := range n.definitions()["exchanges"].([]any) {
		if x := x.(object); x["arguments"].(object)["x-internal-purpose"] == "federation" {
			return x["type"].(string)
		}
	}
	return ""
}
