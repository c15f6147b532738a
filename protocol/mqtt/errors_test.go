package mqtt

import (
	"strings"
	"testing"

	"github.com/leveretmq/leveret/internal/testkit/mqtttest"
)

// Reason strings are escaped like log lines, which keep only single quotes.
func TestReasonStringQuotesTheFilter(t *testing.T) {
	withNode(t, Options{}, func(n *testNode) {
		c := n.connect(mqtttest.V5, "c")
		c.Send(mqtttest.Packet{Type: mqtttest.Subscribe, ID: 1, Filters: []mqtttest.Filter{{Topic: "$share/t"}}})
		reason := c.Expect(mqtttest.Disconnect).Properties.Get(mqtttest.ReasonString).Text
		if !strings.Contains(reason, "filter '$share/t'") {
			t.Errorf("the reason is %s", reason)
		}
	})
}
