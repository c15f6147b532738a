// Package listenername resolves the alternative names that RabbitMQ's health checks accept for the listeners of MQTT
// and STOMP. The HTTP API and the CLI tools share it.
package listenername

import "strings"

// Resolve returns the name by which the API lists the MQTT or STOMP listener that alias stands for. It returns alias
// for any other name.
func Resolve(alias string) string {
	name, secure := strings.ToLower(alias), false
	for _, suffix := range []string{"/ssl", "/tls", "+ssl", "+tls"} {
		if rest, ok := strings.CutSuffix(name, suffix); ok {
			name, secure = rest, true
			break
		}
	}
	pick := func(plain, withTLS string) string {
		if secure {
			return withTLS
		}
		return plain
	}
	switch strings.NewReplacer(".", "", "_", "", "-", "").Replace(name) {
	case "mqtt", "mqtt31", "mqtt311", "mqtt5", "mqtt50":
		return pick("mqtt", "mqtt/ssl")
	case "mqtts":
		return "mqtt/ssl"
	case "stomp", "stomp10", "stomp11", "stomp12":
		return pick("stomp", "stomp/ssl")
	case "stomps":
		return "stomp/ssl"
	case "webmqtt":
		return pick("http/web-mqtt", "https/web-mqtt")
	case "webstomp":
		return pick("http/web-stomp", "https/web-stomp")
	}
	return alias
}
