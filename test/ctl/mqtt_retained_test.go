package ctl

import (
	"fmt"
	"testing"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/testkit/mqtttest"
)

func TestRetainedMessageCommands(t *testing.T) {
	const limit = 1002 // more than one page
	address := "127.0.0.1:" + testkit.ReservePort(t)
	cli := startNode(t, "enabled_plugins = rabbitmq_mqtt", "mqtt.listeners.tcp.1 = "+address,
		fmt.Sprint("mqtt.max_retained_messages = ", limit))
	c := mqtttest.Dial(t, address, mqtttest.V5).Connect(mqtttest.Packet{CleanStart: true})
	for i := range limit - 1 {
		c.Send(mqtttest.Packet{Type: mqtttest.Publish, Topic: fmt.Sprint("a/", i), Payload: "x", Retain: true})
	}
	c.Publish(mqtttest.Packet{Topic: "z/lamp", Payload: "on", QoS: 1, Retain: true})
	const quotaExceeded = 0x97
	if code := c.TryPublish(mqtttest.Packet{Topic: "full", Payload: "x", QoS: 1, Retain: true}); code != quotaExceeded {
		t.Errorf("got the code %#x beyond the limit, want %#x", code, quotaExceeded)
	}
	cli.expect(t, []toolCase{
		{"rabbitmqctl -s list_mqtt_retained_messages", "a/999\t0\t1\nz/lamp\t1\t2\n", "", 0},
		{"rabbitmqctl list_mqtt_retained_messages --filter +/lamp topic payload", "topic\tpayload\nz/lamp\ton\n", "", 0},
		{"rabbitmqctl delete_mqtt_retained_messages a/+", "Retained messages deleted: 1001\n",
			`Warning: delete_mqtt_retained_messages deletes the retained messages that match "a/+" in vhost "/" ` +
				"(messages: 1001)", 0},
		{"rabbitmqctl delete_mqtt_retained_messages a/+", "Retained messages deleted: 0\n", "", 0},
	})
	for _, args := range [][]string{{"a+"}, {"--vhost", "missing", "z/lamp"}} {
		if r := cli.run(t, append([]string{"rabbitmqctl", "delete_mqtt_retained_messages"}, args...)...); r.Exit == 0 {
			t.Errorf("%q: got %+v, want an error", args, r)
		}
	}
	if r := cli.run(t, "rabbitmqctl", "-s", "list_mqtt_retained_messages", "topic"); r.Stdout != "z/lamp\n" {
		t.Errorf("got %+v, want only z/lamp", r)
	}
}
