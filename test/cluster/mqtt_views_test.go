package cluster

import (
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/leveretmq/leveret/internal/testkit/mqtttest"
	"github.com/leveretmq/leveret/test/harness/testcluster"
)

func TestMQTTConnectionsAreListedOnEveryNode(t *testing.T) {
	testcluster.Run(t, testMQTTConnectionsAreListedOnEveryNode)
}

func testMQTTConnectionsAreListedOnEveryNode(t *testing.T) {
	nodes := startClusterWith(t, 2, "enabled_plugins = rabbitmq_mqtt\nmqtt.listeners.tcp.1 = 0.0.0.0:1883\n")
	host, other := nodes[0], nodes[1]
	connect := func(n *node) *mqtttest.Client {
		ip, _, _ := net.SplitHostPort(n.Address())
		var c *mqtttest.Client
		eventuallySucceeds(t, func() error { // until the nodes know each other's versions
			c = mqtttest.Dial(t, ip+":1883", mqtttest.V311)
			p := mqtttest.Packet{ClientID: "lamp", UserName: "guest", Password: "guest"}
			if code := c.TryConnect(p).Code; code != 0 {
				return fmt.Errorf("CONNACK has the return code %d", code)
			}
			return nil
		})
		return c
	}
	lamp := connect(host)
	lamp.Subscribe("room/+", 1)
	lamp.Disconnect()
	lamp = connect(other) // its queue stays on host
	lamp.Send(mqtttest.Packet{Type: mqtttest.Publish, Topic: "room/1", QoS: 1, ID: 1, Payload: "on"})

	body, err := host.Request(http.MethodGet, ":15672/api/connections", "")
	var connections [1]struct{ Name string }
	if err != nil || json.Unmarshal(body, &connections) != nil {
		t.Fatalf("%s, %v", body, err)
	}
	path := "connections/" + url.PathEscape(connections[0].Name)
	for _, n := range nodes {
		n.awaitResponse(":15672/api/"+path, `"client_id":"lamp"`, `"messages_unacknowledged":1`)
		n.awaitResponse(":15672/api/leveret/"+path+"/subscriptions", `"destination":"room/+"`)
		n.awaitResponse(":15672/api/queues/%2F/mqtt-subscription-lampqos1?columns=consumer_details",
			`"client_name":"lamp","messages_unacknowledged":1`)
		n.awaitResponse(":15672/api/overview", `"channels":0`, `"consumers":1`, `"protocol":"mqtt"`)
	}
	const delivered = `rabbitmq_global_messages_delivered_total{protocol="%s",` +
		`queue_type="rabbit_classic_queue"} %d` + "\n"
	host.awaitResponse(":15692/metrics", fmt.Sprintf(delivered, "mqtt311", 0), fmt.Sprintf(delivered, "amqp091", 0))
	other.awaitResponse(":15692/metrics", fmt.Sprintf(delivered, "mqtt311", 1), fmt.Sprintf(delivered, "amqp091", 0))

	if _, err := host.Request(http.MethodDelete, ":15672/api/"+path, ""); err != nil {
		t.Fatal(err)
	}
	lamp.ExpectClose()

	// The protocol of the consumer decides, and not the name of the queue.
	if _, err := other.open().Consume("mqtt-subscription-lampqos1", "", true, false, false, false, nil); err != nil {
		t.Fatal(err)
	}
	host.awaitResponse(":15692/metrics", fmt.Sprintf(delivered, "amqp091", 1))
}

func TestToolsEscapeControlCharacters(t *testing.T) {
	testcluster.Run(t, testToolsEscapeControlCharacters)
}

func testToolsEscapeControlCharacters(t *testing.T) {
	n := startClusterWith(t, 1, sessionConfig)[0]
	const id, escaped = "meter\x1b[2J\u009b", `meter\u001b[2J\u009b`
	n.connectMQTT5(persistentConnect(id, 600)).Subscribe("a", 1)
	dir := " --data-dir " + n.Dir()
	for _, line := range []string{
		"ctl list_mqtt_connections" + dir, "ctl list_queues --formatter json" + dir, "ctl purge_queue " + id + dir,
		"admin list queues -H " + n.ClientIP(), "config check " + id,
	} {
		out, _ := n.CLI(strings.Fields(line)...)
		if strings.ContainsAny(out, "\x1b\u009b") || !strings.Contains(out, escaped) {
			t.Errorf("%q prints %q", line, out)
		}
	}
	backup, _ := n.CLI(strings.Fields("ctl backup -" + dir)...)
	file := filepath.Join(t.TempDir(), "backup")
	if err := os.WriteFile(file, []byte(backup), 0o600); err != nil {
		t.Fatal(err)
	}
	if out, err := n.CLI("ctl", "restore", file, "--data-dir", t.TempDir()); err != nil {
		t.Errorf("cannot restore a backup from standard output: %v, %s", err, out)
	}
}
