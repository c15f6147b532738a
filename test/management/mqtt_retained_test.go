package management

import (
	"fmt"
	"strings"
	"testing"

	"github.com/leveretmq/leveret/internal/testkit/mqtttest"
	"github.com/leveretmq/leveret/server/servertest"
)

const retainedPath = "/api/leveret/mqtt/retained/%2F"

// startWithRetained starts a node with the given retained messages, as topic=payload.
func startWithRetained(t *testing.T, messages ...string) *kafkaNode {
	const free = "127.0.0.1:0"
	n := &kafkaNode{Server: servertest.Start(t, servertest.Options{HTTP: free, Metrics: free, MQTT: free}), t: t}
	c := mqtttest.Dial(t, n.MQTTAddr(), mqtttest.V5).Connect(mqtttest.Packet{CleanStart: true})
	for _, m := range messages {
		topic, payload, _ := strings.Cut(m, "=")
		c.Publish(mqtttest.Packet{Topic: topic, Payload: payload, QoS: 1, Retain: true})
	}
	return n
}

func TestRetainedMessages(t *testing.T) {
	n := startWithRetained(t, "a/1=één", "a/2=\xff", "b/1=x", "$SYS/up=1")
	n.expect("GET", retainedPath+"?filter=a/1", "", `200 {"items":[{"topic":"a/1","qos":1,"exchange":"amq.topic",`+
		`"routing_key":"a.1","expires_at":null,"payload_bytes":5,"payload":"één","payload_encoding":"string"}],`+
		`"next":null,"count":4,`)
	for query, want := range map[string]string{
		"?limit=1":                `"next":"$SYS/up"`,
		"?limit=1&after=$SYS/up":  `"next":"a/1"`,
		"?limit=1&after=a/2":      `"next":null`,
		"?limit=0":                `"items":[],"next":null,"count":4`,
		"?filter=a/1&truncate=3":  `"payload_bytes":5,"payload":"é",`,
		"?filter=%2B/2":           `"payload":"/w==","payload_encoding":"base64"`,
		"?filter=a/%23/b":         "400 ",
		"?filter=%FF":             "400 ",
		"?limit=1001":             "400 ",
		"missing":                 "404 ",
		"?filter=nothing/matches": `"wills":0,"max_count":1000000,"max_bytes":1073741824`,
	} {
		n.expect("GET", retainedPath+query, "", want)
	}
	n.expect("GET", "/metrics", "", "\nrabbitmq_mqtt_retained_messages{vhost=\"/\"} 4\n")
	for _, path := range []string{"/api/definitions", "/api/queues", "/api/global-parameters", "/metrics/per-object"} {
		if got := n.send("guest", "GET", path, ""); strings.Contains(got, "amq.state") ||
			strings.Contains(got, "internal_mqtt") {
			t.Errorf("%s shows the state: %s", path, got)
		}
	}
	n.expect("DELETE", "/api/queues/%2F/amq.state.retained.mqtt", "", "404 ")

	n.expect("DELETE", retainedPath, "", "400 ")
	n.expect("DELETE", retainedPath+"?filter=%23&dry_run=yes", "", "400 ")
	n.expect("DELETE", retainedPath+"?filter=%23&dry_run=true", "", `200 {"deleted":3,"refused":0,"dry_run":true}`)
	n.expect("DELETE", retainedPath+"?filter=a/%2B", "", `200 {"deleted":2,"refused":0,"dry_run":false}`)
	n.expect("GET", retainedPath+"?limit=0", "", `"count":2`)

	n.expect("DELETE", "/api/vhosts/%2F", "", "204 ")
	n.expect("PUT", "/api/vhosts/%2F", "", "201 ")
	n.expect("GET", retainedPath, "", `"items":[],"next":null,"count":0`)
}

func TestRetainedMessagesNeedPermissions(t *testing.T) {
	n := startWithRetained(t, "hidden/1=x", "own/1=x", "secret/1=x", "shown/1=x", "top-secret/1=x")
	expect := func(method, query, want string) {
		t.Helper()
		got := n.send("u", method, retainedPath+query, "")
		if !strings.Contains(got, want) || strings.Contains(got, "secret") || strings.Contains(got, "hidden") {
			t.Fatalf("%s %s: got %s, want %s", method, query, got, want)
		}
	}
	permit := func(pattern string) {
		n.expect("PUT", "/api/permissions/%2F/u", fmt.Sprintf(`{"configure":"","write":%q,"read":%[1]q}`, pattern), "20")
	}
	n.expect("PUT", "/api/users/u", `{"password":"u","tags":"management"}`, "201 ")
	expect("GET", "", "401 ")
	expect("DELETE", "?filter=%23", "401 ")
	permit("^$")
	expect("GET", "", `"items":[]`)
	expect("DELETE", "?filter=%23", `"deleted":0,"refused":0`)
	permit("amq.topic")
	n.expect("PUT", "/api/topic-permissions/%2F/u", `{"exchange":"amq.topic","write":"^own","read":"^(own|shown)"}`, "201 ")
	expect("GET", "?limit=1", `"next":"own/1"`)
	expect("GET", "?limit=1&after=own/1", `"topic":"shown/1"`)
	expect("GET", "?after=shown/1", `"items":[],"next":null`)
	expect("DELETE", "?filter=%23", `"deleted":1,"refused":1`)
	n.expect("GET", retainedPath+"?limit=0", "", `"count":4`)
}
