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
	p.source.fill("/", "mqtt-subscription-emptyqos1", nil, 0)
	p.succeeds("")
	p.target.expectLength("/", session, 0)
	p.fails("--finish --leave-behind retained", "has 1 message on RabbitMQ; run the command with --with-sessions")
	p.succeeds("--with-sessions", "Created 1 shovel")
	p.target.expectLength("/", session, 1)
	p.fails("--finish", "may have retained MQTT messages")
	p.succeeds("--finish --leave-behind retained", "Removed 1 shovel")
}
