package clients

import (
	"fmt"
	"os/exec"
	"testing"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/testkit/mqtttest"
)

const mosquittoBroker = "/usr/sbin/mosquitto"

func TestMosquittoBridge(t *testing.T) {
	t.Parallel()
	requireInstalled(t, "mosquitto", mosquittoBroker)
	b := startMessagingBroker(t)
	for _, version := range []string{"mqttv31", "mqttv311", "mqttv50"} {
		t.Run(version, func(t *testing.T) { checkBridge(t, b.mqtt.plain, version) })
	}
}

// checkBridge connects a Mosquitto to Leveret twice, so that it also resumes its session.
func checkBridge(t *testing.T, port, version string) {
	edgePort, site, state := testkit.ReservePort(t), version+"/", "$SYS/broker/connection/host."+version+"/state"
	config := writeConfig(t, fmt.Sprintf(`listener %s 127.0.0.1
allow_anonymous true
connection leveret
address 127.0.0.1:%s
bridge_protocol_version %s
remote_clientid host.%[3]s
remote_username guest
remote_password guest
topic %[3]s/# both 1
`, edgePort, port, version))
	connect := func(port string) *mqtttest.Client {
		return mqtttest.Dial(t, "127.0.0.1:"+port, mqtttest.V5).Connect(
			mqtttest.Packet{CleanStart: true, UserName: "guest", Password: "guest"})
	}
	expect := func(c *mqtttest.Client, topic, payload string) {
		t.Helper()
		if p := c.Receive(); p.Topic != topic || p.Payload != payload || !p.Retain {
			t.Fatalf("got %v, want %q on %s with the retain flag", p, payload, topic)
		}
	}
	forward := func(from, to *mqtttest.Client, topic, payload string) {
		t.Helper()
		from.Publish(mqtttest.Packet{Topic: topic, Payload: payload, QoS: 1, Retain: true})
		expect(to, topic, payload)
	}
	subscribe := func(c *mqtttest.Client, filter string) {
		c.TrySubscribe(nil, mqtttest.Filter{Topic: filter, QoS: 1, NoLocal: true, RetainAsPublished: true})
	}
	central := connect(port)
	subscribe(central, state)
	subscribe(central, site+"#")
	for _, round := range []string{"new/", "resumed/"} {
		cmd := exec.CommandContext(t.Context(), mosquittoBroker, "-c", config)
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		kill := func() { _, _ = cmd.Process.Kill(), cmd.Wait() }
		t.Cleanup(kill)
		expect(central, state, "1")
		edge := connect(edgePort)
		subscribe(edge, site+round+"#")
		for _, payload := range []string{"on", "off"} { // an echo would precede the next message
			forward(edge, central, site+round+"up", payload)
			forward(central, edge, site+round+"down", payload)
		}
		kill()
		expect(central, state, "0") // the will
	}
}
