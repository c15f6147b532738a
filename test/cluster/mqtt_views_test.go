package cluster

import (
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"testing"

	"github.com/leveretmq/leveret/internal/mqtttest"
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
}
