package crash

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/testkit/mqtttest"
	"github.com/leveretmq/leveret/test/harness"
)

// TestMQTTKill kills the broker immediately after a PUBACK, once for each version. The persistent session, which is
// in a classic queue, must keep its subscription and its messages, and each topic its last retained message.
func TestMQTTKill(t *testing.T) {
	if harness.External() {
		t.Skip("LEVERET_TARGET_CMD is set, and this test cannot enable MQTT on an external broker")
	}
	t.Parallel()
	file, address := filepath.Join(t.TempDir(), "leveret.conf"), "127.0.0.1:"+testkit.ReservePort(t)
	config := "enabled_plugins = rabbitmq_mqtt\nmqtt.listeners.tcp.default = " + address + "\n"
	testkit.Check(t, os.WriteFile(file, []byte(config), 0o600))
	broker := harness.StartWith(t, harness.Options{Arguments: []string{"--config", file}})
	for _, v := range []mqtttest.Version{mqtttest.V311, mqtttest.V5} {
		session := mqtttest.Packet{ClientID: fmt.Sprint("device", v),
			Properties: mqtttest.Properties{mqtttest.Int(mqtttest.SessionExpiry, 3600)}}
		connect := func(p mqtttest.Packet) *mqtttest.Client { return mqtttest.Dial(t, address, v).Connect(p) }
		orders, status := session.ClientID+"/orders", session.ClientID+"/status"
		subscriber, publisher := connect(session), connect(mqtttest.Packet{CleanStart: true})
		subscriber.Subscribe(orders, 1)
		const messages = 30 // more than the prefetch, so that some are unacknowledged and some are ready
		for i := range messages {
			publisher.Publish(mqtttest.Packet{Topic: orders, Payload: fmt.Sprint(i), QoS: 1})
			publisher.Publish(mqtttest.Packet{Topic: status, Payload: fmt.Sprint(i), QoS: 1, Retain: true})
		}
		subscriber.Expect(mqtttest.Publish)
		publisher.Publish(mqtttest.Packet{Topic: orders, Payload: fmt.Sprint(messages), QoS: 1, Retain: true})
		broker.Kill()

		broker.Start()
		publisher = connect(mqtttest.Packet{CleanStart: true})
		publisher.Publish(mqtttest.Packet{Topic: orders, Payload: fmt.Sprint(messages + 1), QoS: 1})
		if subscriber = connect(session); !subscriber.Connack.SessionPresent {
			t.Fatalf("MQTT %v: the session is lost", v)
		}
		for i := range messages + 2 {
			if p := subscriber.Receive(); p.Payload != fmt.Sprint(i) || p.QoS != 1 || i == 0 && !p.Dup {
				t.Fatalf("MQTT %v: got %v, want message %d", v, p, i)
			}
		}
		for topic, want := range map[string]int{status: messages - 1, orders: messages} {
			publisher.Subscribe(topic, 1)
			if p := publisher.Receive(); p.Topic != topic || p.Payload != fmt.Sprint(want) || !p.Retain {
				t.Fatalf("MQTT %v: got %v, want the retained message %d of %s", v, p, want, topic)
			}
		}
	}
}
