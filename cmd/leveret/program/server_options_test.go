package program

import (
	"crypto/tls"
	"math"
	"net/netip"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/leveretmq/leveret/amqp"
	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/cmd/leveret/config"
	"github.com/leveretmq/leveret/mgmt"
	"github.com/leveretmq/leveret/protocol/frontend"
	"github.com/leveretmq/leveret/server"
)

// loadServerOptions returns the server options for a configuration file, environment and flags.
func loadServerOptions(t *testing.T, text string, environ []string, arguments ...string) (server.Options, error) {
	t.Helper()
	file := filepath.Join(t.TempDir(), "rabbitmq.conf")
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	flags := new(Process).serverCommand().Flags()
	if err := flags.Parse(append([]string{"--config", file}, arguments...)); err != nil {
		t.Fatal(err)
	}
	o, err := loadConfig(flags, environ)
	return o.ServerOptions(), err
}

func TestServerOptions(t *testing.T) {
	cert := filepath.Join(t.TempDir(), "some.pem") // only its existence is checked
	if err := os.WriteFile(cert, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	guest := broker.FirstUser{Name: "guest", Password: "guest", Tags: []string{"administrator"}, Configure: ".*",
		Write: ".*", Read: ".*"}
	anonymous := amqp.Anonymous{User: "guest", Password: "guest"}
	cases := []struct {
		name, text string
		arguments  []string
		got        func(server.Options) any
		want       any
	}{
		{"defaults", "", nil, func(o server.Options) any { return []any{o.DataDir, o.Listeners, o.LoopbackUsers} },
			[]any{"data", []server.Listener{{Addr: "[::]:5672"}}, []string{"guest"}}},
		{"default limits", "", nil, func(o server.Options) any { return o.Protocol },
			amqp.Options{ChannelMax: 2047, FrameMax: 131072,
				Anonymous: anonymous, Heartbeat: time.Minute, HandshakeTimeout: 10 * time.Second,
				TLSTimeout: 5 * time.Second}},
		{"no limits", "channel_max = 0\nframe_max = 0\nheartbeat = 0\nhandshake_timeout = infinity", nil,
			func(o server.Options) any { return o.Protocol },
			amqp.Options{ChannelMax: math.MaxUint16, FrameMax: 16 << 20, Anonymous: anonymous, Heartbeat: -1,
				HandshakeTimeout: 365 * 24 * time.Hour, TLSTimeout: 5 * time.Second}},
		{"remote definitions", "definitions.import_backend = https\ndefinitions.https.url = https://h/d\ndefinitions.tls.cacertfile = a\ndefinitions.tls.certfile = b", nil,
			func(o server.Options) any { return o.Web.Definitions },
			server.RemoteDefinitions{URL: "https://h/d", CAFile: "a", CertFile: "b", KeyFile: "b"}},
		{"no AMQP", "listeners.tcp = none", nil,
			func(o server.Options) any { return []any{o.AMQP, len(o.Listeners)} }, []any{"none", 0}},
		{"TLS", "listeners.tcp = none\nlisteners.ssl.1 = 127.0.0.1:3\nssl_options.certfile = CERT\nssl_options.keyfile = CERT\nssl_options.cacertfile = CERT\n" +
			"ssl_options.verify = verify_peer\nssl_options.fail_if_no_peer_cert = true\nssl_options.depth = 2\nssl_options.password = p\nssl_options.versions.1 = tlsv1.3", nil,
			func(o server.Options) any { return []any{o.Listeners, o.TLS} },
			[]any{[]server.Listener{{Addr: "127.0.0.1:3", TLS: true}},
				server.TLS{CertFile: cert, KeyFile: cert, CAFile: cert, Password: "p",
					VerifyPeer: true, RequirePeer: true, Depth: 2, MinVersion: tls.VersionTLS13,
					MaxVersion: tls.VersionTLS13}}},
		{"EXTERNAL", "auth_mechanisms.1 = EXTERNAL\nssl_cert_login_from = subject_alternative_name\nssl_cert_login_san_type = email\nssl_cert_login_san_index = 1", nil,
			func(o server.Options) any { return []any{o.Protocol.Mechanisms, o.Protocol.CertificateName} },
			[]any{[]string{"EXTERNAL"},
				frontend.CertificateName{From: "subject_alternative_name", SANType: "email", SANIndex: 1}}},
		{"ANONYMOUS", "compatibility = 4.3\nauth_mechanisms.1 = ANONYMOUS\nanonymous_login_user = a\nanonymous_login_pass = b", nil,
			func(o server.Options) any { return []any{o.Protocol.Mechanisms, o.Protocol.Anonymous} },
			[]any{[]string{"ANONYMOUS"}, amqp.Anonymous{User: "a", Password: "b"}}},
		{"no ANONYMOUS", "compatibility = 4.3\nanonymous_login_user = none", nil,
			func(o server.Options) any { return o.Protocol.Anonymous.Off }, true},
		{"no ANONYMOUS before 4", "auth_mechanisms.1 = ANONYMOUS\nauth_mechanisms.2 = PLAIN", nil,
			func(o server.Options) any { return o.Protocol.Mechanisms }, []string{"PLAIN"}},
		{"restrictions", "credential_validator.validation_backend = rabbit_credential_validator_min_password_length\ncredential_validator.min_length = 9\n" +
			"credential_validator.regexp = ^x\nqueue_types.stream.enabled = false\nqueue_types.quorum.enabled = true\nexchange_types.local_random.enabled = false\n" +
			"runtime_parameters.limits.shovel = 2", nil, func(o server.Options) any { return o.Rules },
			broker.Rules{PasswordLength: 9, Types: []string{"x-local-random", "stream"},
				Parameters: map[string]int{"shovel": 2}}},
		{"password pattern", "credential_validator.validation_backend = rabbit_credential_validator_password_regexp\ncredential_validator.regexp = ^x", nil,
			func(o server.Options) any { return o.Rules }, broker.Rules{PasswordPattern: "^x"}},
		{"no rule without a backend", "credential_validator.min_length = 9", nil,
			func(o server.Options) any { return o.Rules }, broker.Rules{}},
		{"operator restrictions", "management.restrictions.operator_policy_changes.disabled = true\nmanagement.restrictions.quorum_queue_replica_operations.disabled = true", nil,
			func(o server.Options) any { return o.Web.API.Restrictions },
			mgmt.Restrictions{OperatorPolicies: true, Replicas: true}},
		{"metrics collection denied", "deprecated_features.permit.management_metrics_collection = false", nil,
			func(o server.Options) any { return o.Web.API.DisableStats }, true},
		{"API restrictions", "management.require_auth_for_api_reference = true\nmanagement.http.hide_allow_header = true\nmanagement.definitions.require_json_extension = true", nil,
			func(o server.Options) any { return o.Web.API.Restrictions },
			mgmt.Restrictions{Reference: true, AllowHeader: true, Uploads: true}},
		{"HTTP connection limits", "management.tcp.max_connections = 1\nmanagement.ssl.max_connections = 2\nprometheus.tcp.max_connections = 3\nprometheus.ssl.max_connections = infinity", nil,
			func(o server.Options) any { return o.Web.Connections },
			server.WebConnections{HTTP: 1, HTTPS: 2, Metrics: 3}},
		{"per-listener connection limit", "ranch_connection_max = 5\nlisteners.tcp.1 = 1\nlisteners.tcp.2 = 2", nil,
			func(o server.Options) any { return o.Limits.Connections }, 10},
		{"load balancers", "proxy_protocol = true\nproxy_protocol_trusted.1 = 10.1.2.3/8\nproxy_protocol_trusted.2 = ::1", nil,
			func(o server.Options) any { return o.Proxies },
			[]netip.Prefix{netip.MustParsePrefix("10.0.0.0/8"), netip.MustParsePrefix("::1/128")}},
		{"sockets", "tcp_listen_options.nodelay = false\ntcp_listen_options.keepalive = false\ntcp_listen_options.sndbuf = 1\ntcp_listen_options.recbuf = 2\ntcp_listen_options.linger.timeout = 3", nil,
			func(o server.Options) any { return o.Sockets },
			server.Sockets{Delay: true, NoKeepAlive: true, SendBuffer: 1, ReceiveBuffer: 2, Linger: 3}},
		{"linger off", "tcp_listen_options.linger.on = false", nil,
			func(o server.Options) any { return o.Sockets.Linger }, -1},
		{"flags", "listeners.tcp.1 = 1\ncompatibility = 3.10", []string{"--amqp", "127.0.0.1:2", "--data-dir", "d", "--compatibility", "4.3"},
			func(o server.Options) any { return []any{o.Listeners, o.DataDir, o.Compatibility} },
			[]any{[]server.Listener{{Addr: "127.0.0.1:2"}}, "d", "4.3"}},
		{"data in the file", "data_dir = d", nil, func(o server.Options) any { return o.DataDir }, "d"},
		{"first boot", "", nil, func(o server.Options) any { return o.FirstBoot },
			broker.FirstBoot{VHost: "/", Users: []broker.FirstUser{guest}}},
		{"no events", "event_exchange.vhost = v", nil, func(o server.Options) any { return o.Events }, ""},
		{"events", "enabled_plugins = rabbitmq_event_exchange", nil, func(o server.Options) any { return o.Events },
			"/"},
		{"events elsewhere", "enabled_plugins = rabbitmq_event_exchange\nevent_exchange.vhost = v", nil,
			func(o server.Options) any { return o.Events }, "v"},
		{"queue type and cluster", "default_queue_type = rabbit_quorum_queue\ncluster_name = c", nil,
			func(o server.Options) any { return o.VHosts.QueueType + o.ClusterName }, "quorumc"},
		{"rates", "management.rates_mode = none\ncollect_statistics_interval = 2000", nil,
			func(o server.Options) any { return []any{o.Web.API.NoRates, o.Web.API.SampleEvery} },
			[]any{true, 2 * time.Second}},
		{"samples", "management.sample_retention_policies.global.hour = 60\nmanagement.sample_retention_policies.basic.600 = 5\nmanagement.sample_retention_policies.basic.minute = 5", nil,
			func(o server.Options) any { return o.Web.API.Retention },
			mgmt.Retention{Global: []mgmt.Span{{Age: time.Hour, Every: time.Minute}},
				Basic: []mgmt.Span{{Age: time.Minute, Every: 5 * time.Second},
					{Age: 10 * time.Minute, Every: 5 * time.Second}}}},
		{"effective", "heartbeat = 5\ndefault_pass = secret", nil, func(o server.Options) any {
			var all []string
			for _, s := range o.Web.API.Effective {
				all = append(all, s.Key+"="+s.Value)
			}
			return strings.Join(all, " ")
		}, "default_pass=[redacted] heartbeat=5"},
		{"users of virtual hosts", "default_users.a.password = x\ndefault_users.a.vhost_pattern = ^other$\ndefault_users.a.read = q", nil,
			func(o server.Options) any { return o.VHosts.Users }, []broker.VHostUser{{Pattern: "^other$",
				FirstUser: broker.FirstUser{Name: "a", Password: "x", Configure: ".*", Write: ".*", Read: "q"}}}},
		{"policies of virtual hosts", "default_policies.operator.p.expires = 5\ndefault_limits.vhosts.l.max_queues = 3", nil,
			func(o server.Options) any { return []any{o.VHosts.Policies, o.VHosts.Limits} },
			[]any{[]broker.VHostPolicy{{Name: "p", Queues: ".*", ApplyTo: "all",
				Definition: []byte(`{"expires":5}`)}},
				[]broker.VHostLimits{{Limits: map[string]int64{"max-queues": 3}}}}},
	}
	for _, c := range cases {
		t.Run(c.name, func(t *testing.T) {
			o, err := loadServerOptions(t, strings.ReplaceAll(c.text, "CERT", cert), nil, c.arguments...)
			if got := c.got(o); err != nil || !reflect.DeepEqual(got, c.want) {
				t.Errorf("got  %+v, %v\nwant %+v", got, err, c.want)
			}
		})
	}
}

func TestInvalidFlags(t *testing.T) {
	for want, arguments := range map[string][]string{
		"--http: must be HOST:PORT": {"--http", "x"},
		"--amqp must not be empty":  {"--amqp", ""},
		"--log-level: log.level: must be debug, info, notice, warning, error, critical, alert, emergency or none": {"--log-level", "loud"},
		"--compatibility: compatibility: must be 3.10, 3.13 or 4.3":                                               {"--compatibility", "3.9"},
		"--amqp: must be a port, or IP:PORT as in 127.0.0.1:5672 and [::1]:5672":                                  {"--amqp", "x"},
	} {
		if _, err := loadServerOptions(t, "", nil, arguments...); err == nil || err.Error() != want {
			t.Errorf("%q: got %v, want %s", arguments, err, want)
		}
	}
	flags := new(Process).serverCommand().Flags()
	if err := flags.Parse([]string{"--config", "no-such-file"}); err != nil {
		t.Fatal(err)
	}
	if _, err := loadConfig(flags, nil); !os.IsNotExist(firstError(err)) {
		t.Errorf("missing configuration file: %v", err)
	}
}

// firstError returns the first of joined errors.
func firstError(err error) error {
	if all, ok := err.(interface{ Unwrap() []error }); ok {
		return all.Unwrap()[0]
	}
	return err
}

// loadPairs returns the server's options for pairs of keys and values.
func loadPairs(t *testing.T, pairs ...string) server.Options {
	t.Helper()
	src := config.Sources{Root: t.TempDir(), Default: config.Default()}
	for n := 0; n < len(pairs); n += 2 {
		src.Flags = append(src.Flags, config.Setting{Key: pairs[n], Value: pairs[n+1]})
	}
	o, err := config.Load(src)
	if err != nil || len(o.Problems) > 0 {
		t.Fatal(err, o.Problems)
	}
	return o.ServerOptions()
}

func TestMQTTAndSTOMPPluginDependencies(t *testing.T) {
	for plugins, want := range map[string][4]bool{ // MQTT, Web MQTT, STOMP and Web STOMP
		"rabbitmq_management":               {},
		"rabbitmq_mqtt, rabbitmq_web_stomp": {true, false, true, true},
		"rabbitmq_web_mqtt_examples":        {true, true},
		"rabbitmq_stomp":                    {2: true},
	} {
		o := loadPairs(t, "enabled_plugins", plugins)
		if got := [4]bool{!o.MQTT.Disabled, !o.WebMQTT.Disabled, !o.STOMP.Disabled, !o.WebSTOMP.Disabled}; got != want {
			t.Errorf("%s: enabled: %v, want %v", plugins, got, want)
		}
	}
}

// TestZeroMQTTSettings checks that no zero turns into the default, which it means in server.MQTT.
func TestZeroMQTTSettings(t *testing.T) {
	m := loadPairs(t, "mqtt.prefetch", "0", "mqtt.mailbox_soft_limit", "0", "mqtt.topic_alias_maximum", "0",
		"mqtt.max_session_expiry_interval_seconds", "0").MQTT
	if m.Prefetch != math.MaxUint16 || m.MailboxLimit >= 0 || m.TopicAliasMaximum >= 0 || *m.MaxSessionExpiry != 0 {
		t.Errorf("got %+v", m)
	}
}

func TestMQTTAndSTOMPLoginSettings(t *testing.T) {
	o := loadPairs(t, "mqtt.allow_anonymous", "false", "stomp.default_user", "",
		"mqtt.ssl_cert_client_id_from", "subject_alternative_name", "mqtt.ssl_cert_login_san_type", "uri",
		"web_mqtt.allow_origins.1", "https://a.example", "web_stomp.allow_origins.1", "https://b.example")
	got := []any{o.MQTT.RefuseAnonymous, o.STOMP.RefuseAnonymous, o.MQTT.CertificateClientID, o.WebMQTT.AllowOrigins,
		o.WebSTOMP.AllowOrigins}
	want := []any{true, true, &frontend.CertificateName{From: "subject_alternative_name", SANType: "uri"},
		[]string{"https://a.example"}, []string{"https://b.example"}}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, want %+v", got, want)
	}
}
