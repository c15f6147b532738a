package browser

import (
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/test/harness/client"
)

// TestCompaction checks the warning of the policy form, and the progress on the stream's page.
func TestCompaction(t *testing.T) {
	n := start(t)
	c := client.Open(t, n.server.URL())
	c.Declare("prices", true, amqp.Table{"x-queue-type": "stream", "x-stream-compaction-max-lag": 1})
	c.Publish("prices", amqp.Persistent, "a", "b", "c")

	p := n.openUI("#/policies")
	p.click("Add policy")
	p.fill("Name", "compact")
	p.fill("Pattern (regex)", "^prices$")
	p.click("Advanced settings")
	p.click("Compaction")
	p.see("1 queue will delete each message whose key has a later message.")
	p.click("Save for 1 queue")
	n.awaitAPI("queues/%2F/prices", `"compacted_offset":3`)

	p.navigate("#/queues/%2F/prices/compaction")
	p.seeRow("Progress", "Idle|", "|3|0")
	p.seeRow("Progress by replica", "|3|–")
}
