package link

import (
	"strings"
	"testing"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/testkit/brokertest"
)

func TestUnreportedLinkIsNotAssumedSafeToStop(t *testing.T) {
	b := brokertest.Open(t, broker.Options{NodeName: "self"})
	defer b.Close()
	s, err := parseShovel("s", []byte(`{"src-uri":"amqp://u:p@h","src-exchange":"x","dest-uri":"amqp://"}`), false)
	if err != nil {
		t.Fatal(err)
	}
	m, d := &Manager{broker: b, store: b.Links}, &definition{shovel: s}
	for node, want := range map[string]bool{b.NodeName(): false, "other": true} {
		got := strings.Join(m.stopRisks(d, new(d.status(node, Starting, "")), sourceFacts{}), "\n")
		if strings.Contains(got, "delivery limit") != want {
			t.Errorf("the risks on node %s are %q", node, got)
		}
	}
}
