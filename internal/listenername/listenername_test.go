package listenername

import "testing"

func TestResolve(t *testing.T) {
	for alias, want := range map[string]string{
		"MQTT3.1.1": "mqtt", "mqtt3_1": "mqtt", "mqtts": "mqtt/ssl", "mqtt+tls": "mqtt/ssl", "mqtt/ssl": "mqtt/ssl",
		"stomp1.2": "stomp", "stomps": "stomp/ssl", "stomp+ssl": "stomp/ssl",
		"web_mqtt": "http/web-mqtt", "webmqtt/tls": "https/web-mqtt", "http/web-mqtt": "http/web-mqtt",
		"web-stomp": "http/web-stomp", "web-stomp+ssl": "https/web-stomp", "amqp/ssl": "amqp/ssl", "": "",
	} {
		if got := Resolve(alias); got != want {
			t.Errorf("Resolve(%q) = %q, want %q", alias, got, want)
		}
	}
}
