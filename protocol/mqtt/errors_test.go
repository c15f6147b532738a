package mqtt

import (
	"strings"
	"testing"

	"github.com/leveretmq/leveret/internal/testkit/mqtttest"
	"github.com/leveretmq/leveret/protocol/mqtt/wire"
)

// Reason strings are escaped like log lines, which keep only single quotes.
func TestReasonStringQuotesTheFilter(t *testing.T) {
	withNode(t, Settings{}, func(n *testNode) {
		c := n.connect(mqtttest.V5, "c")
		c.Send(mqtttest.Packet{Type: mqtttest.Subscribe, ID: 1, Filters: []mqtttest.Filter{{Topic: "$share/t"}}})
		reason := c.Expect(mqtttest.Disconnect).Properties.Get(mqtttest.ReasonString).Text
		if !strings.Contains(reason, "filter '$share/t'") {
			t.Errorf("the reason is %s", reason)
		}
	})
}

// The log appends a cause that the error's text does not contain, which would state the reason twice.
func TestLoginErrorContainsItsCause(t *testing.T) {
	err := &loginError{wire.Errorf(wire.BadUserNameOrPassword, "no credentials")}
	if !strings.Contains(err.Error(), err.Unwrap().Error()) {
		t.Errorf("%q lacks %q", err, err.Unwrap())
	}
}
