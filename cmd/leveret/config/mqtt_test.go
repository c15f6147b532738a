package config

import (
	"io"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/leveretmq/leveret/protocol/frontend"
	"github.com/leveretmq/leveret/server"
)

const webPluginsEnabled = "enabled_plugins = rabbitmq_web_mqtt, rabbitmq_web_stomp\n"

// loadQuietly loads settings that must cause no error, warning or problem.
func loadQuietly(t *testing.T, text string) Options {
	t.Helper()
	o, err := load(t, webPluginsEnabled+text)
	if err != nil || len(o.Warnings)+len(o.Problems) > 0 {
		t.Fatalf("%s: error %v, warnings %q, problems %q", text, err, o.Warnings, o.Problems)
	}
	return o
}

// messagingListeners returns the addresses of MQTT, Web MQTT, STOMP and Web STOMP, separated by "|".
func messagingListeners(o Options) string {
	var all []string
	for _, l := range []Listeners{o.Listen.MQTT, o.Listen.WebMQTT.Listeners, o.Listen.STOMP,
		o.Listen.WebSTOMP.Listeners} {
		text := strings.Join(l.TCP, ",")
		if len(l.TLS) > 0 {
			text += " tls " + strings.Join(l.TLS, ",")
		}
		all = append(all, strings.ReplaceAll(text, "[::]", ""))
	}
	return strings.Join(all, "|")
}

func TestMQTTSettings(t *testing.T) {
	o := loadQuietly(t, `mqtt.listeners.tcp.1 = 127.0.0.1:1884
mqtt.max_connections = 9
mqtt.proxy_protocol = true
proxy_protocol_trusted.1 = 192.0.2.1
mqtt.allow_anonymous = false
mqtt.ssl_cert_login = true
mqtt.ssl_cert_client_id_from = subject_alternative_name
mqtt.ssl_cert_login_san_type = uri
mqtt.ssl_cert_login_san_index = 1
mqtt.disconnect_on_unauthorized = false
mqtt.login_timeout = 2000
mqtt.vhost = iot
mqtt.exchange = devices
mqtt.sparkplug = true
mqtt.strict_topics = true
mqtt.durable_queue_type = quorum
mqtt.prefetch = 100000
mqtt.mailbox_soft_limit = 0
mqtt.topic_alias_maximum = 3
mqtt.max_subscriptions = 4
mqtt.max_subscriptions_per_vhost = 40
mqtt.max_retained_messages = 5
mqtt.max_retained_bytes = 2kB
mqtt.max_session_bytes = 3kB
mqtt.max_session_expiry_interval_seconds = infinity
mqtt.max_packet_size_unauthenticated = 600
mqtt.max_packet_size_authenticated = 536870912`)
	want := server.MQTT{Listeners: []server.Listener{{Addr: "127.0.0.1:1884"}}, Optional: true,
		Sockets:             server.Sockets{Proxy: true, Linger: -1},
		CertificateClientID: &frontend.CertificateName{From: "subject_alternative_name", SANType: "uri", SANIndex: 1},
		MaxSessionExpiry:    new(uint32(mqttNeverExpires)), MailboxLimit: -1,
		MaxConnections: 9, RefuseAnonymous: true, CertificateLogin: true, StayConnected: true,
		LoginTimeout: 2 * time.Second, VHost: "iot", Exchange: "devices", Sparkplug: true, StrictTopics: true,
		QuorumQueues: true, Prefetch: 65535, TopicAliasMaximum: 3, MaxSubscriptions: 4, MaxRetainedMessages: 5,
		MaxSubscriptionsPerVHost: 40, MaxSessionBytes: 3000,
		MaxRetainedBytes: 2000, MaxConnectBytes: 600, MaxPacketBytes: maxMQTTPacketBytes}
	if !reflect.DeepEqual(o.ServerOptions().MQTT, want) {
		t.Errorf("got %+v", o.MQTT)
	}
}

func TestSTOMPSettings(t *testing.T) {
	o := loadQuietly(t, `stomp.listeners.tcp = none
stomp.default_user = u
stomp.default_pass = p
stomp.ssl_cert_login = true
stomp.implicit_connect = true
stomp.login_timeout = 2000
stomp.hide_server_info = true
stomp.default_vhost = v
stomp.default_topic_exchange = x
stomp.default_nack_requeue = false
stomp.max_frame_size = 1000
web_stomp.ws_frame = binary
web_stomp.use_http_auth = true
web_stomp.ws_path = /stomp
web_stomp.allow_origins.1 = https://a.example
web_stomp.allow_origins.2 = https://b.example`)
	want := server.STOMP{Optional: true, Sockets: server.Sockets{Linger: -1},
		AnonymousUser: "u", AnonymousPassword: "p", CertificateLogin: true, ImplicitConnect: true,
		LoginTimeout: 2 * time.Second, HideServerInfo: true, VHost: "v", TopicExchange: "x", MaxFrameBytes: 1000,
		NackDiscards: true, WebBinaryFrames: true, WebHTTPAuth: true}
	if !reflect.DeepEqual(o.ServerOptions().STOMP, want) {
		t.Errorf("got %+v", o.STOMP)
	}
	if w := o.WebSTOMP; w.Path != "/stomp" ||
		!slices.Equal(w.AllowOrigins, []string{"https://a.example", "https://b.example"}) {
		t.Errorf("got %+v", w)
	}
}

func TestMQTTSessionExpiry(t *testing.T) {
	for text, want := range map[string]uint32{
		"":                                  mqttNeverExpires,
		"mqtt.subscription_ttl = 1500":      2,
		"mqtt.subscription_ttl = undefined": mqttNeverExpires,
		"mqtt.subscription_ttl = 1500\nmqtt.max_session_expiry_interval_seconds = 0": 0,
	} {
		if got := *loadQuietly(t, text).MQTT.MaxSessionExpiry; got != want {
			t.Errorf("%q: %d, want %d", text, got, want)
		}
	}
}

func TestAnonymousMQTTAndSTOMPClients(t *testing.T) {
	for text, want := range map[string]string{ // the MQTT login, if it has its own, and the STOMP user
		"":                            ": guest",
		"anonymous_login_user = none": ": ",
		"anonymous_login_user = a\nanonymous_login_pass = b":                         ": guest",
		"mqtt.default_user = m\nmqtt.default_pass = p":                               "m:p guest",
		"mqtt.default_pass = p":                                                      "guest:p guest",
		"anonymous_login_user = none\nmqtt.default_user = m\nstomp.default_user = s": "m:guest s",
	} {
		o := loadQuietly(t, text)
		m := o.MQTT
		if got := m.AnonymousUser + ":" + m.AnonymousPassword + " " + o.STOMP.AnonymousUser; got != want {
			t.Errorf("%q: %s, want %s", text, got, want)
		}
	}
}

func TestMQTTAndSTOMPListeners(t *testing.T) {
	file := filepath.Join(writeFiles(t, map[string]string{"cert.pem": ""}), "cert.pem")
	shared := "ssl_options.certfile = " + file + "\n"
	for _, c := range [][2]string{
		{"", ":1883|:15675|:61613|:15674"},
		{"web_mqtt.tcp.ip = 127.0.0.1\nweb_stomp.port = 1", ":1883|127.0.0.1:15675|:61613|:1"},
		{"web_mqtt.tcp.listener = none\nweb_stomp.port = 1\nweb_stomp.tcp.port = 2", ":1883||:61613|:2"},
		{"web_stomp.tcp.listener = 127.0.0.1:3", ":1883|:15675|:61613|127.0.0.1:3"},
		{shared + "mqtt.listeners.ssl.1 = 8883\nweb_mqtt.ssl.port = 4", ":1883 tls :8883|:15675 tls :4|:61613|:15674"},
		{"web_stomp.ssl.certfile = " + file, ":1883|:15675|:61613|:15674 tls :15673"},
		{"web_stomp.ssl.listener = none\nweb_stomp.ssl.certfile = " + file, ":1883|:15675|:61613|:15674"},
	} {
		if got := messagingListeners(loadQuietly(t, c[0])); got != c[1] {
			t.Errorf("%q: %s, want %s", c[0], got, c[1])
		}
	}
}

// TestInvalidMQTTAndSTOMPSettings checks that the node starts with any value, as it did when it ignored these keys, and
// opens no port that the value might have protected.
func TestInvalidMQTTAndSTOMPSettings(t *testing.T) {
	file := filepath.Join(writeFiles(t, map[string]string{"cert.pem": ""}), "cert.pem")
	const all = ":1883|:15675|:61613|:15674"
	for _, c := range [][3]string{
		{"mqtt.allow_anonymous = no", "||:61613|:15674", "the plugin's listeners stay closed: must be true or false"},
		{"stomp.listeners.tcp.1 = host:1", ":1883|:15675||", "must have an IP address"},
		{"web_mqtt.tcp.ip = eth0", ":1883||:61613|:15674", "must be an IP address"},
		{"web_stomp.ws_path = ws", ":1883|:15675|:61613|", "must be a URL path"},
		{"mqtt.listeners.ssl.1 = 8883", all, "ssl_options.certfile is missing"},
		{"web_mqtt.ssl.certfile = /nonexistent.pem", all, "/nonexistent.pem"},
		{"ssl_options.certfile = " + file + "\nweb_mqtt.ssl.port = 1\nweb_mqtt.ssl.verify = verify_peer\n" +
			"web_mqtt.ssl.cacertfile = " + file, all, "web_mqtt.ssl.certfile is missing"},
	} {
		o, err := load(t, webPluginsEnabled+c[0])
		if got := messagingListeners(o); err != nil || got != c[1] || len(o.Problems) != 1 ||
			!strings.Contains(o.Problems[0].Text, c[2]) {
			t.Errorf("%q: %s, problems %q, error %v; want %s and %q", c[0], got, o.Problems, err, c[1], c[2])
		}
	}
}

func TestMQTTAndSTOMPWarnings(t *testing.T) {
	const local = webPluginsEnabled + "listeners.tcp.1 = 127.0.0.1:5672"
	for _, c := range [][2]string{
		{"mqtt.listeners.tcp.1 = 1883", "until the plugin rabbitmq_mqtt is enabled"},
		{"web_stomp.tcp.port = 1", "until the plugin rabbitmq_web_stomp is enabled"},
		{"mqtt.prefech = 5", "check its spelling"},
		{local, "opens port 61613 without TLS on all interfaces"},
		{local, "opens port 15675 without TLS on all interfaces"},
	} {
		if o, err := load(t, c[0]); err != nil || !strings.Contains(strings.Join(o.Warnings, "\n"), c[1]) {
			t.Errorf("%q: warnings %q, error %v; want a warning with %q", c[0], o.Warnings, err, c[1])
		}
	}
}

func TestMQTTAndSTOMPInAdvancedConfig(t *testing.T) {
	for terms, conf := range map[string]string{
		`{rabbitmq_mqtt, [{tcp_listeners, [{"127.0.0.1", 1}]}, {vhost, <<"v">>}, {subscription_ttl, undefined},
			{tcp_listen_options, [{linger, {true, 3}}]}]}`: "mqtt.listeners.tcp.1 = 127.0.0.1:1\nmqtt.vhost = v\n" +
			"mqtt.subscription_ttl = undefined\nmqtt.tcp_listen_options.linger.on = true\n" +
			"mqtt.tcp_listen_options.linger.timeout = 3",
		`{rabbitmq_stomp, [{default_user, [{login, "u"}, {passcode, "p"}]}, {tcp_listeners, []}]}`: "" +
			"stomp.default_user = u\nstomp.default_pass = p\nstomp.listeners.tcp = none",
		`{rabbitmq_stomp, [{default_user, []}]}`:  "anonymous_login_user = none",
		`{rabbitmq_web_mqtt, [{tcp_config, []}]}`: "web_mqtt.tcp.listener = none",
		`{rabbitmq_web_stomp, [{tcp_config, [{ip, "::1"}, {port, 2}]}, {allow_origins, ["https://a.example"]}]}`: "" +
			"web_stomp.tcp.ip = ::1\nweb_stomp.tcp.port = 2\nweb_stomp.allow_origins.1 = https://a.example",
	} {
		dir := writeFiles(t, map[string]string{"advanced.config": "[" + terms + "]."})
		got, err := Load(Sources{File: filepath.Join(dir, "advanced.config"), Default: Default()})
		want := loadQuietly(t, conf)
		parts := func(o Options) []any {
			return []any{o.mqttValues(), o.Listen.WebMQTT.values(&o.WebMQTT), o.STOMP, o.Listen.STOMP,
				o.webSTOMPValues()}
		}
		if err != nil || len(got.Problems) > 0 || !reflect.DeepEqual(parts(got), parts(want)) {
			t.Errorf("%s: %v, %q\n got %+v\nwant %+v", terms, err, got.Problems, parts(got), parts(want))
		}
	}
}

// TestMQTTAndSTOMPKeysAreKnown checks that no key of RabbitMQ's plugins is reported as misspelled.
func TestMQTTAndSTOMPKeysAreKnown(t *testing.T) {
	text, err := os.ReadFile("testdata/rabbitmq_keys.txt")
	if err != nil {
		t.Fatal(err)
	}
	o := Default()
	table, checked := newKeyTable(&o), 0
	for name := range strings.FieldsSeq(string(text)) {
		if plugin, _, _ := strings.Cut(strings.TrimPrefix(name, "web_"), "."); plugin != "mqtt" && plugin != "stomp" {
			continue
		}
		checked++
		if k, _ := table.find(name); strings.Contains(k.ignoreReason, "spelling") {
			t.Errorf("%s is neither applied nor ignored with a reason", name)
		}
	}
	if checked < 170 {
		t.Errorf("only %d keys were checked", checked)
	}
}

func TestMisspelledAccessKeys(t *testing.T) {
	const all, noMQTT, noSTOMP = ":1883|:15675|:61613|:15674", "||:61613|:15674", ":1883|:15675||"
	for line, want := range map[string]string{
		"mqtt.allow_anonymus = false":          noMQTT,
		"mqtt.allowAnonymous = false":          noMQTT,
		"mqtt.allow.anonymous = false":         noMQTT,
		"mqtt.listener.tcp.1 = 127.0.0.1:1":    noMQTT,
		"stomp.allow_anonymous = false":        noSTOMP,
		"stomp.default_password = x":           noSTOMP,
		"web_mqtt.ssl.verfy = verify_peer":     ":1883||:61613|:15674",
		"web_stomp.allowed_origins.1 = a":      ":1883|:15675|:61613|",
		"stream.listeners.tpc.1 = 127.0.0.1:1": all,
		"stream.listner.tcp = none":            all,
		"amqp1_0.default_usr = none":           all,
	} {
		o, err := load(t, webPluginsEnabled+line)
		if got := messagingListeners(o); err != nil || got != want || report(o, nil, io.Discard) == nil ||
			strings.HasPrefix(line, "stream") != (o.Listen.Stream.TCP == nil) ||
			strings.HasPrefix(line, "amqp1_0") != o.AMQP10.RefuseAnonymous {
			t.Errorf("%q: %s and %q, problems %q, error %v; want %s", line, got, o.Listen.Stream.TCP, o.Problems, err, want)
		}
	}
	for _, name := range []string{"mqtt.prefech", "web_mqtt.tcp.ipv6_v6only", "mqtt.tcp_listen_options.reuseaddr"} {
		if o, err := load(t, webPluginsEnabled+name+" = 1"); err != nil || len(o.Problems) > 0 {
			t.Errorf("%s: problems %q, error %v", name, o.Problems, err)
		}
	}
}
