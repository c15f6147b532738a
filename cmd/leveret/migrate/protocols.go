package migrate

import (
	"context"
	"slices"
	"strings"
)

// protocolPlugin is a plugin whose clients need it on Leveret too.
type protocolPlugin struct {
	name      string
	listeners []string // as the API names them
}

var protocolPlugins = []protocolPlugin{
	{"rabbitmq_mqtt", []string{"mqtt", "mqtt/ssl"}},
	{"rabbitmq_web_mqtt", []string{"http/web-mqtt", "https/web-mqtt"}},
	{"rabbitmq_stomp", []string{"stomp", "stomp/ssl"}},
	{"rabbitmq_web_stomp", []string{"http/web-stomp", "https/web-stomp"}},
}

func (p protocolPlugin) isServedBy(o *overview) bool {
	return slices.ContainsFunc(o.Listeners, func(l listener) bool { return slices.Contains(p.listeners, l.Protocol) })
}

// checkProtocols warns about what the MQTT and STOMP clients of RabbitMQ would miss on Leveret.
func (m *migration) checkProtocols(ctx context.Context) error {
	var target overview
	if err := m.leveret.get(ctx, "overview", &target); err != nil {
		return err
	}
	hasMQTT := false
	for _, p := range protocolPlugins {
		if !p.isServedBy(&m.rabbit.overview) {
			continue
		}
		hasMQTT = hasMQTT || strings.HasSuffix(p.name, "mqtt")
		if !p.isServedBy(&target) {
			m.out.warn("RabbitMQ has a listener of %s, and Leveret has none; if clients use it, run on every node: "+
				"leveret plugins enable %[1]s", p.name)
		}
	}
	if hasMQTT {
		m.out.warn("retained MQTT messages do not move; if subscribers need them, publish them again on Leveret")
	}
	return nil
}

// isMQTTSession reports whether the queue holds the messages of an MQTT session. They cannot move, because a shovel
// replaces the routing key, which is their topic, with the name of the queue.
func (q *queueInfo) isMQTTSession() bool { return strings.HasPrefix(q.Name, "mqtt-subscription-") }
