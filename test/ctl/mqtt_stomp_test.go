package ctl

import (
	"strings"
	"testing"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/testkit/mqtttest"
	"github.com/leveretmq/leveret/internal/testkit/stomptest"
	"github.com/leveretmq/leveret/internal/testkit/wstest"
)

// The columns that --verbose prints in RabbitMQ 4.2.5.
const (
	mqttColumns = `pid protocol host port peer_host peer_port ssl ssl_protocol ssl_key_exchange ssl_cipher ssl_hash
		vhost user client_id conn_name user_property connection_state ssl_login_name recv_cnt recv_oct send_cnt send_oct
		send_pend clean_sess will_msg retainer_pid exchange prefetch messages_unconfirmed messages_unacknowledged`
	stompColumns = `conn_name connection connection_state session_id channel version implicit_connect auth_login
		auth_mechanism peer_addr host port peer_host peer_port protocol channels channel_max frame_max client_properties
		ssl ssl_protocol ssl_key_exchange ssl_cipher ssl_hash`
)

func TestMQTTAndSTOMPListings(t *testing.T) {
	reserve := func() string { return "127.0.0.1:" + testkit.ReservePort(t) }
	mqtt, webMQTT, stomp := reserve(), reserve(), reserve()
	cli := startNode(t, "enabled_plugins = rabbitmq_mqtt,rabbitmq_web_mqtt,rabbitmq_stomp",
		"mqtt.listeners.tcp.1 = "+mqtt, "web_mqtt.tcp.listener = "+webMQTT, "stomp.listeners.tcp.1 = "+stomp)
	lamp := mqtttest.Dial(t, mqtt, mqtttest.V311).Connect(mqtttest.Packet{ClientID: "lamp"})
	ws, err := wstest.Dial(webMQTT, "mqtt")
	if err != nil {
		t.Fatal(err)
	}
	mqtttest.New(t, ws, mqtttest.V5).Connect(mqtttest.Packet{ClientID: "page", CleanStart: true})
	stomptest.Dial(t, stomp).Connect()
	all := func(columns string) string { return strings.Join(strings.Fields(columns), " ") }
	cli.expect(t, []toolCase{
		{"rabbitmqctl list_mqtt_connections",
			"Listing MQTT connections ...\nclient_id\tconn_name\nlamp\t127.0.0.1:", "", 0},
		{"rabbitmqctl -s list_mqtt_connections client_id protocol user clean_sess exchange prefetch ssl_login_name",
			"lamp\tMQTT 3-1-1\tguest\tfalse\tamq.topic\t10\tnone\n", "", 0},
		{"rabbitmqctl -s list_web_mqtt_connections client_id clean_sess", "page\ttrue\n", "", 0},
		{"rabbitmqctl -s list_mqtt_connections " + all(mqttColumns), "lamp", "", 0},
		{"rabbitmqctl -q list_mqtt_connections --verbose", "\tmessages_unacknowledged\n", "", 0},
		{"rabbitmqctl list_stomp_connections", "Listing STOMP connections ...\nsession_id\tconn_name\nsession-", "", 0},
		{"rabbitmqctl -s list_stomp_connections version auth_login implicit_connect", "1.2\tguest\tfalse\n", "", 0},
		{"rabbitmqctl -s list_stomp_connections " + all(stompColumns), "session-", "", 0},
		{"rabbitmq-diagnostics -q listeners", "protocol: http/web-mqtt, purpose: MQTT over WebSocket", "", 0},
		{"rabbitmq-diagnostics -q check_protocol_listener web-mqtt", "is running on node", "", 0},
		{"rabbitmq-diagnostics -q check_protocol_listener web-stomp", "", "Error:\nNo listener", 69},
	})
	if r := cli.run(t, "rabbitmqctl", "-s", "list_web_stomp_connections"); r.Exit != 0 || r.Stdout != "" {
		t.Errorf("Web STOMP connections: %+v", r)
	}
	pid := strings.TrimSpace(cli.run(t, "rabbitmqctl", "-s", "list_mqtt_connections", "pid").Stdout)
	if r := cli.run(t, "rabbitmqctl", "-q", "close_connection", pid, "the reason"); r.Exit != 0 {
		t.Fatalf("%+v", r)
	}
	lamp.ExpectClose()
}
