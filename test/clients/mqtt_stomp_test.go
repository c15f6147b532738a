package clients

import (
	"crypto/x509"
	"fmt"
	"strings"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/server/servertest"
	"github.com/leveretmq/leveret/test/harness"
)

// ports are the ports of a protocol without and with TLS.
type ports struct{ plain, tls string }

// messagingBroker is a broker with all listeners of MQTT and STOMP. Over TLS, a client can log in with a certificate,
// but no client can log in without credentials.
type messagingBroker struct {
	mqtt, webMQTT, stomp, webSTOMP ports
	caFile, certFile, keyFile      string // the certificate is guest's
	// replyWithAMQP takes a message that a client has published to request.NAME, and replies to reply.NAME.
	replyWithAMQP func()
}

func startMessagingBroker(t *testing.T) *messagingBroker {
	a := servertest.NewAuthority(t, "ca")
	m := &messagingBroker{caFile: a.File}
	serverCert, serverKey := a.Issue("server", x509.Certificate{})
	m.certFile, m.keyFile = a.Issue("guest", x509.Certificate{})
	config := fmt.Sprintf(`enabled_plugins = rabbitmq_web_mqtt, rabbitmq_web_stomp
ssl_options.cacertfile = %s
ssl_options.certfile = %s
ssl_options.keyfile = %s
ssl_options.verify = verify_peer
ssl_options.fail_if_no_peer_cert = false
ssl_cert_login_from = common_name
anonymous_login_user = none
mqtt.ssl_cert_login = true
stomp.ssl_cert_login = true
`, a.File, serverCert, serverKey)
	for key, p := range map[string]*ports{"mqtt.listeners.%s.1": &m.mqtt, "web_mqtt.%s.listener": &m.webMQTT,
		"stomp.listeners.%s.1": &m.stomp, "web_stomp.%s.listener": &m.webSTOMP} {
		*p = ports{testkit.ReservePort(t), testkit.ReservePort(t)}
		line := key + " = 127.0.0.1:%s\n"
		config += fmt.Sprintf(line+line, "tcp", p.plain, "ssl", p.tls)
	}
	b := harness.StartWith(t, harness.Options{Arguments: []string{"--config", writeConfig(t, config)}})

	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	connection, err := amqp.Dial(b.URL())
	check(err)
	t.Cleanup(func() { _ = connection.Close() })
	ch, err := connection.Channel()
	check(err)
	q, err := ch.QueueDeclare("", false, false, true, false, nil)
	check(err)
	check(ch.QueueBind(q.Name, "request.*", "amq.topic", false, nil))
	m.replyWithAMQP = func() {
		d, ok, err := ch.Get(q.Name, true)
		if err != nil || !ok {
			t.Fatalf("the confirmed request is not in the AMQP client's queue (error: %v)", err)
		}
		check(ch.Publish("amq.topic", strings.Replace(d.RoutingKey, "request", "reply", 1), false, false,
			amqp.Publishing{Body: fmt.Appendf(nil, "%s to %s", d.Body, d.RoutingKey), DeliveryMode: amqp.Persistent}))
	}
	return m
}

// run runs a script whose last step exchanges a message with an AMQP client.
func (m *messagingBroker) run(t *testing.T, command []string, steps ...string) {
	t.Helper()
	script{command: command, env: []string{"NODE_EXTRA_CA_CERTS=" + m.caFile}, steps: append(steps, "amqp-0-9-1"),
		handlers: map[string]func(){"reply-with-amqp": m.replyWithAMQP}}.run(t)
}

func TestStompPy(t *testing.T) {
	t.Parallel()
	requireInstalled(t, "python3-stomp", python, "/usr/lib/python3/dist-packages/stomp")
	m := startMessagingBroker(t)
	m.run(t, []string{python, "stomppy/scenarios.py", m.stomp.plain, m.stomp.tls, m.caFile, m.certFile, m.keyFile},
		"versions", "headers-and-bodies", "acknowledgements", "transactions", "durable-topic", "request-response",
		"heartbeats", "errors", "tls")
}

func TestMQTTJS(t *testing.T) {
	t.Parallel()
	requireInstalled(t, "nodejs", "node", "node-messaging/node_modules/mqtt")
	m := startMessagingBroker(t)
	m.run(t, []string{"node", "node-messaging/run.js", "mqtt",
		"ws://127.0.0.1:" + m.webMQTT.plain + "/ws", "wss://127.0.0.1:" + m.webMQTT.tls + "/ws",
		"mqtt://127.0.0.1:" + m.mqtt.plain, "mqtts://127.0.0.1:" + m.mqtt.tls},
		"versions", "properties", "many-and-large", "retained", "session", "will", "shared", "refused")
}

func TestStompJS(t *testing.T) {
	t.Parallel()
	requireInstalled(t, "nodejs", "node", "node-messaging/node_modules/@stomp/stompjs")
	m := startMessagingBroker(t)
	m.run(t, []string{"node", "node-messaging/run.js", "stomp",
		"ws://127.0.0.1:" + m.webSTOMP.plain + "/ws", "wss://127.0.0.1:" + m.webSTOMP.tls + "/ws"},
		"versions", "headers-and-bodies", "acknowledgements", "transactions", "request-response", "errors")
}
