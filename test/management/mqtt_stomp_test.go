package management

import (
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"testing"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/internal/testkit/mqtttest"
	"github.com/leveretmq/leveret/internal/testkit/stomptest"
	"github.com/leveretmq/leveret/internal/testkit/wstest"
	"github.com/leveretmq/leveret/server/servertest"
)

// The expected fields, labels and events in this file are those of RabbitMQ 4.2.5, unless they are extensions.

func startWithPlugins(t *testing.T) *node {
	const free = "127.0.0.1:0"
	s := servertest.Start(t, servertest.Options{NodeName: "rabbit@host", HTTP: free, Metrics: free, MQTT: free,
		WebMQTT: free, STOMP: free, WebSTOMP: free})
	b := &node{Server: s, url: "http://" + s.HTTPAddr(), client: &http.Client{}}
	t.Cleanup(b.client.CloseIdleConnections)
	return b
}

// awaitMetrics waits for samples, which are given without the prefix "rabbitmq_".
func (b *node) awaitMetrics(t *testing.T, samples ...string) {
	t.Helper()
	for i, s := range samples {
		samples[i] = "\nrabbitmq_" + s + "\n"
	}
	(&node{Server: b.Server, url: "http://" + b.MetricsAddr(), client: b.client}).await(t, "/metrics", samples...)
}

// connectionPath returns the path of the only connection, below /api.
func (b *node) connectionPath(t *testing.T) string {
	return "/connections/" + url.PathEscape(b.first(t, "/api/connections")["name"].(string))
}

func TestMQTTConnection(t *testing.T) {
	for _, c := range []struct {
		version         mqtttest.Version
		protocol, label string
	}{
		{mqtttest.V31, "MQTT 3-1", "mqtt310"}, {mqtttest.V311, "MQTT 3-1-1", "mqtt311"},
		{mqtttest.V5, "MQTT 5-0", "mqtt50"},
	} {
		t.Run(c.label, func(t *testing.T) {
			b := startWithPlugins(t)
			lamp := mqtttest.Dial(t, b.MQTTAddr(), c.version).Connect(mqtttest.Packet{ClientID: "lamp",
				CleanStart: true, KeepAlive: 600, Will: &mqtttest.Packet{Topic: "gone", Payload: "secret"}})
			lamp.Subscribe("a/+", 0)
			lamp.Subscribe("b/#", 1)
			lamp.Publish(mqtttest.Packet{Topic: "nowhere"})
			lamp.Publish(mqtttest.Packet{Topic: "a/1", Payload: "x"})
			lamp.Expect(mqtttest.Publish)
			for id := range uint16(2) {
				lamp.Send(mqtttest.Packet{Type: mqtttest.Publish, Topic: "b/1", QoS: 1, ID: id + 1, Payload: "x"})
			}
			for acked, n := false, 0; n < 4; n++ { // two deliveries and two PUBACKs, in any order
				if p := lamp.Next(); p.Type == mqtttest.Publish && !acked {
					lamp.Ack(p)
					acked = true
				}
			}
			checkMQTTViews(t, b, c.protocol)
			checkMQTTMetrics(t, b, c.label)
			b.must(t, "DELETE", "/api"+b.connectionPath(t), "")
			lamp.ExpectClose()
			b.await(t, "/api/overview", `"connections":0`, `"queues":0`)
			b.awaitMetrics(t,
				`global_messages_delivered_total{protocol="amqp091",queue_type="rabbit_classic_queue"} 0`)
		})
	}
}

func checkMQTTViews(t *testing.T, b *node, protocol string) {
	path := b.connectionPath(t)
	a := b.await(t, "/api"+path, `"protocol":"`+protocol+`"`, `"client_properties":{"client_id":"lamp"}`,
		`"auth_mechanism":"none"`, `"timeout":600`, `"clean_sess":true`, `"messages_unacknowledged":1`,
		`"will":{"topic":"gone","qos":0,"retain":false,"delay":0}`)
	if strings.Contains(string(a.body), "secret") {
		t.Errorf("the connection shows the payload of the will: %s", a.body)
	}
	b.await(t, "/api/connections?page=1&name=amp", `"filtered_count":1`)
	b.await(t, "/api/overview", `"channels":0`, `"consumers":2`)
	b.await(t, "/api/consumers", `"consumer_tag":"mqtt"`, `"name":"","node":"rabbit@host","number":0`,
		`"prefetch_count":10`, `"client_name":"lamp"`)
	b.await(t, "/api/queues?columns=name,type", `{"name":"mqtt-subscription-lampqos0","type":"rabbit_mqtt_qos0_queue"}`,
		`{"name":"mqtt-subscription-lampqos1","type":"classic"}`)
	if body := b.bodyFor(t, "guest", "/api/channels"); body != "[]" {
		t.Errorf("channels: %s", body)
	}
	path = "/api/leveret" + path + "/subscriptions"
	b.checkConforms(t, "GET", path, b.await(t, path,
		`[{"destination":"a/+","queue":"mqtt-subscription-lampqos0","id":null,"ack":null,"qos":0,`,
		`{"destination":"b/#","queue":"mqtt-subscription-lampqos1","id":null,"ack":null,"qos":1,`))
}

func checkMQTTMetrics(t *testing.T, b *node, label string) {
	samples := []string{"consumers 2", "channels 0", `auth_attempts_total{protocol="mqtt"} 1`,
		`global_messages_received_total{protocol="amqp091"} 0`, "channel_messages_delivered_ack_total 0",
		`global_messages_acknowledged_total{protocol="amqp091",queue_type="rabbit_classic_queue"} 0`,
		`global_messages_dead_lettered_maxlen_total{queue_type="rabbit_mqtt_qos0_queue",` +
			`dead_letter_strategy="disabled"} 0`}
	for _, format := range []string{
		"global_consumers{%s} 1", "global_publishers{%s} 1", "message_size_bytes_count{%s} 4",
		"global_messages_received_total{%s} 4", "global_messages_routed_total{%s} 3",
		"global_messages_received_confirm_total{%s} 2", "global_messages_confirmed_total{%s} 2",
		"global_messages_unroutable_dropped_total{%s} 1",
		`global_messages_delivered_consume_auto_ack_total{%s,queue_type="rabbit_mqtt_qos0_queue"} 1`,
		`global_messages_delivered_consume_manual_ack_total{%s,queue_type="rabbit_classic_queue"} 2`,
		`global_messages_acknowledged_total{%s,queue_type="rabbit_classic_queue"} 1`,
	} {
		samples = append(samples, fmt.Sprintf(format, `protocol="`+label+`"`))
	}
	b.awaitMetrics(t, samples...)
}

func TestSTOMPConnection(t *testing.T) {
	b := startWithPlugins(t)
	c := stomptest.Dial(t, b.STOMPAddr()).Connect()
	c.Do("SEND", "x", "destination:/queue/jobs")
	c.Do("SUBSCRIBE", "", "id:s1", "destination:/queue/jobs", "ack:client", "prefetch-count:5")
	c.ExpectMessage("x")
	path := b.connectionPath(t)
	b.await(t, "/api"+path, `"protocol":"STOMP 1.2"`, `"channels":1`, `"session_id":"session-`, `"version":"1.2"`)
	b.await(t, "/api/channels", `"number":1`, `"consumer_count":1`, `"messages_unacknowledged":1`)
	b.await(t, "/api/consumers", `"consumer_tag":"T_s1"`, `"prefetch_count":5`, `"protocol":"STOMP 1.2"`)
	b.await(t, "/api/leveret"+path+"/subscriptions",
		`[{"destination":"/queue/jobs","queue":"jobs","id":"s1","ack":"client","qos":null,`)
	b.awaitMetrics(t, `global_messages_received_total{protocol="amqp091"} 1`, `global_consumers{protocol="amqp091"} 1`,
		`message_size_bytes_count{protocol="amqp091"} 1`)
	b.must(t, "DELETE", "/api"+path, "")
	c.Expect("ERROR")
	b.await(t, "/api/queues/%2F/jobs", `"messages_ready":1`)
}

func TestSubscriptionsNeedAVisibleMQTTOrSTOMPConnection(t *testing.T) {
	b := startWithPlugins(t)
	client.Open(t, b.URL())
	b.must(t, "PUT", "/api/users/other", `{"password":"other","tags":"management"}`)
	for user, want := range map[string]int{"guest": http.StatusBadRequest, "other": http.StatusUnauthorized} {
		a, err := b.request(t.Context(), "GET", "/api/leveret"+b.connectionPath(t)+"/subscriptions", user, nil, nil)
		if err != nil || a.status != want {
			t.Errorf("%s: %d %s, %v, want %d", user, a.status, a.body, err, want)
		}
	}
}

func TestWebSocketConnectionsListenersAndEvents(t *testing.T) {
	b := startWithPlugins(t)
	b.SetPlugins(nil, "/")
	ch := client.Open(t, b.URL())
	events := ch.Deliveries(ch.Temporary("amq.rabbitmq.event", "connection.closed"), true)

	ws, err := wstest.Dial(b.WebMQTTAddr(), "mqtt")
	testkit.Check(t, err)
	lamp := mqtttest.New(t, ws, mqtttest.V5).Connect(mqtttest.Packet{ClientID: "lamp"})
	old := mqtttest.Dial(t, b.MQTTAddr(), mqtttest.V31).Connect(mqtttest.Packet{ClientID: "old"})
	ws, err = wstest.Dial(b.WebSTOMPAddr(), "v12.stomp")
	testkit.Check(t, err)
	page := stomptest.New(t, ws).Connect()
	b.await(t, "/api/connections", `"protocol":"Web MQTT 5-0"`, `"protocol":"Web STOMP 1.2"`)
	b.await(t, "/api/auth/attempts/rabbit@host", `{"protocol":"mqtt","auth_attempts":2,`,
		`{"protocol":"stomp","auth_attempts":1,`)
	b.await(t, "/api/overview", `"protocol":"mqtt"`, `"protocol":"stomp"`, `"protocol":"http/web-mqtt"`,
		`"protocol":"http/web-stomp"`)
	b.await(t, "/api/health/checks/protocol-listener/mqtt311,stomp,web-mqtt,web_stomp", `"status":"ok"`)
	b.await(t, "/api/health/checks/protocol-listener/mqtts", `"status":"failed"`, `mqtt/ssl`)
	_, port, _ := strings.Cut(b.WebSTOMPAddr(), ":")
	b.await(t, "/api/health/checks/port-listener/"+port, `"status":"ok"`)

	for want, disconnect := range map[string]func(){
		`{'Web MQTT',{5,0}} lamp [{client_id,longstr,<<"lamp">>}]`: func() { lamp.Disconnect() },
		`{'MQTT',{3,1,0}} old [{client_id,longstr,<<"old">>}]`:     old.Close,
		`{'Web STOMP',"1.2"} <nil> <nil>`:                          func() { page.Do("DISCONNECT", "") },
	} {
		disconnect()
		h := client.Take(t, events, 1)[0].Headers
		if got := fmt.Sprintf("%v %v %v", h["protocol"], h["client_id"], h["client_properties"]); got != want {
			t.Errorf("connection.closed has %s, want %s", got, want)
		}
	}
}
