package migrate

import (
	"strings"
	"testing"

	"github.com/leveretmq/leveret/server"
	"github.com/leveretmq/leveret/server/servertest"
)

func TestMQTTAndSTOMP(t *testing.T) {
	const free, session = "127.0.0.1:0", "mqtt-subscription-deviceqos1"
	p := connectPair(t,
		node{servertest.Start(t, servertest.Options{NodeName: "old@host", HTTP: free, MQTT: free, WebSTOMP: free}), t},
		node{servertest.Start(t, servertest.Options{NodeName: "new@host", HTTP: free, MQTT: free,
			Links: server.Links{Shovel: true}}), t})
	p.source.fill("/", session, nil, 1)
	out, err := p.execute("--dry-run")
	for text, want := range map[string]bool{"enable rabbitmq_web_stomp": true, "enable rabbitmq_mqtt": false,
		"enable rabbitmq_stomp": false, "retained MQTT messages do not move": true, "MQTT session": true} {
		if err != nil || strings.Contains(out, text) != want {
			t.Errorf("error %v; want %q in the output: %t\n%s", err, text, want, out)
		}
	}
	p.succeeds("--until imported")
	p.target.expectLength("/", session, 0)
}
