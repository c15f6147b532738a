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

func (o *overview) servesMQTT() bool {
	return slices.ContainsFunc(protocolPlugins, func(p protocolPlugin) bool {
		return strings.HasSuffix(p.name, "mqtt") && p.isServedBy(o)
	})
}

// checkProtocols warns about what the MQTT and STOMP clients of RabbitMQ would miss on Leveret.
func (m *migration) checkProtocols(ctx context.Context) error {
	var target overview
	if err := m.leveret.get(ctx, "overview", &target); err != nil {
		return err
	}
	for _, p := range protocolPlugins {
		if p.isServedBy(&m.rabbit.overview) && !p.isServedBy(&target) {
			m.out.warn("RabbitMQ has a listener of %s, and Leveret has none; if clients use it, run on every node: "+
				"leveret plugins enable %[1]s", p.name)
		}
	}
	if m.rabbit.servesMQTT() {
		m.out.warn("retained MQTT messages do not move; if subscribers need them, publish them again on Leveret")
	}
	return nil
}

// isMQTTSession reports whether the queue holds the messages of an MQTT session.
func (q *queueInfo) isMQTTSession() bool { return strings.HasPrefix(q.Name, "mqtt-subscription-") }

const mqttSession = "MQTT session"

// selectSessions stops skipping the MQTT sessions that have messages, if --with-sessions is set. It is not the default,
// because a device that still reconnects to RabbitMQ would miss its messages. Empty sessions get no shovel, because
// there can be far more of them than RabbitMQ allows connections.
func (m *migration) selectSessions(ctx context.Context) error {
	if !m.withSessions {
		return nil
	}
	totals, err := listQueues(ctx, m.rabbit, withTotals)
	for _, q := range m.queues {
		if q.skip == mqttSession && totals[q.object].length() > 0 {
			q.skip = ""
		}
	}
	return err
}
