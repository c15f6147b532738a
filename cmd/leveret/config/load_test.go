package config

import (
	"crypto/tls"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/mgmt"
	"github.com/leveretmq/leveret/server"
)

// writeFiles writes files to a new directory and returns its path.
func writeFiles(t *testing.T, files map[string]string) string {
	t.Helper()
	dir := t.TempDir()
	for name, text := range files {
		path := filepath.Join(dir, name)
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

// load loads text as rabbitmq.conf.
func load(t *testing.T, text string) (Options, error) {
	t.Helper()
	dir := writeFiles(t, map[string]string{"rabbitmq.conf": text})
	o, err := Load(Sources{File: filepath.Join(dir, "rabbitmq.conf"), Default: Default()})
	if err != nil {
		err = errorString(strings.ReplaceAll(err.Error(), dir+"/", ""))
	}
	return o, err
}

type errorString string

func (e errorString) Error() string { return string(e) }

func TestValues(t *testing.T) {
	cases := []struct {
		name, text string
		got        func(Options) any
		want       any
	}{
		{"nothing", "", func(o Options) any { return o.Listen.TCP }, []string{"[::]:5672"}},
		{"port", "listeners.tcp.default = 5673", func(o Options) any { return o.Listen.TCP }, []string{"[::]:5673"}},
		{"several", "listeners.tcp.10 = 5675\nlisteners.tcp.9 = 127.0.0.1:5674\nlisteners.tcp.b = ::1:5673",
			func(o Options) any { return o.Listen.TCP },
			[]string{"127.0.0.1:5674", "[::]:5675", "[::1]:5673"}},
		{"brackets", "listeners.tcp.1 = [::1]:5673", func(o Options) any { return o.Listen.TCP },
			[]string{"[::1]:5673"}},
		{"heartbeat", "heartbeat = 30", func(o Options) any { return o.Protocol.Heartbeat }, 30 * time.Second},
		{"no heartbeat", "heartbeat = 0", func(o Options) any { return o.Protocol.Heartbeat }, time.Duration(-1)},
		{"milliseconds", "handshake_timeout = 20000", func(o Options) any { return o.Protocol.HandshakeTimeout },
			20 * time.Second},
		{"a year", "consumer_timeout = 31622400000", func(o Options) any { return o.ConsumerTimeout },
			366 * 24 * time.Hour},
		{"clamped duration", "consumer_timeout = 9223372036854775807",
			func(o Options) any { return o.ConsumerTimeout }, century},
		{"infinity", "handshake_timeout = infinity", func(o Options) any { return o.Protocol.HandshakeTimeout },
			noTimeout},
		{"the last of two", "heartbeat = 30\nheartbeat = 40", func(o Options) any { return o.Protocol.Heartbeat },
			40 * time.Second},
		{"frame size", "frame_max = 64KB", func(o Options) any { return o.Protocol.FrameMax }, uint32(65536)},
		{"disk limit", "disk_free_limit.absolute = 1GB", func(o Options) any { return o.Alarms.DiskAbsolute },
			uint64(1_000_000_000)},
		{"memory", "vm_memory_high_watermark.absolute = 512MiB",
			func(o Options) any { return o.Alarms.MemoryAbsolute }, uint64(512 << 20)},
		{"ratio", "vm_memory_high_watermark.relative = 0.6", func(o Options) any { return o.Alarms.MemoryRelative },
			0.6},
		{"loopback users", "", func(o Options) any { return o.LoopbackUsers }, []string{"guest"}},
		{"loopback none", "loopback_users = none", func(o Options) any { return o.LoopbackUsers }, []string{}},
		{"loopback false", "loopback_users.guest = false", func(o Options) any { return o.LoopbackUsers },
			[]string{}},
		{"loopback others", "loopback_users.bob = true\nloopback_users.eve = false",
			func(o Options) any { return o.LoopbackUsers }, []string{"bob"}},
		{"tags", "default_user_tags.monitoring = true", func(o Options) any { return o.firstUser().Tags },
			[]string{"monitoring"}},
		{"mechanisms", "auth_mechanisms.2 = PLAIN\nauth_mechanisms.1 = EXTERNAL",
			func(o Options) any { return o.Protocol.Mechanisms }, []string{"EXTERNAL", "PLAIN"}},
		{"unsupported mechanisms", "auth_mechanisms.1 = PLAIN\nauth_mechanisms.2 = RABBIT-CR-DEMO",
			func(o Options) any { return []any{o.Protocol.Mechanisms, len(o.Warnings)} }, []any{[]string{"PLAIN"}, 1}},
		{"loopback words", "loopback_users.app = app\nloopback_users.guest = FALSE",
			func(o Options) any { return []any{o.LoopbackUsers, len(o.Warnings)} }, []any{[]string{"app"}, 2}},
		{"hashing", "password_hashing_module = rabbit_password_hashing_sha512",
			func(o Options) any { return o.Rules.PasswordHashing }, "rabbit_password_hashing_sha512"},
		{"weak hashing", "password_hashing_module = rabbit_password_hashing_md5",
			func(o Options) any { return []any{o.Rules.PasswordHashing, len(o.Warnings)} }, []any{"", 1}},
		{"nothing in quotes", "default_pass = ''\ndefault_permissions.write = ''\nauth_oauth2.scope_prefix = ''",
			func(o Options) any { return []any{o.firstUser().Password, o.firstUser().Write, o.firstUser().Read} },
			[]any{"", "", ".*"}},
		{"one file for certificate and key", "ssl_options.certfile = keys.go\nlisteners.ssl.1 = 5671",
			func(o Options) any { return o.TLS.KeyFile }, "keys.go"},
		{"TLS versions", "ssl_options.versions.1 = tlsv1.3\nssl_options.versions.2 = tlsv1.2", func(o Options) any {
			return [2]uint16{o.TLS.MinVersion, o.TLS.MaxVersion}
		}, [2]uint16{tls.VersionTLS12, tls.VersionTLS13}},
		{"ciphers", "ssl_options.ciphers.1 = ECDHE-RSA-AES256-GCM-SHA384\nssl_options.ciphers.2 = TLS_AES_128_GCM_SHA256\nssl_options.ciphers.3 = ECDHE-ECDSA-CHACHA20-POLY1305",
			func(o Options) any { return o.TLS.Ciphers }, []uint16{tls.TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384,
				tls.TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256}},
		{"unsupported ciphers", "ssl_options.ciphers.1 = ECDHE-RSA-AES256-GCM-SHA384\nssl_options.ciphers.2 = DHE-RSA-AES256-GCM-SHA384",
			func(o Options) any { return []int{len(o.TLS.Ciphers), len(o.Warnings)} }, []int{1, 1}},
		{"ciphers of TLS 1.3",
			"ssl_options.ciphers.1 = TLS_AES_128_GCM_SHA256\nssl_options.ciphers.2 = TLS_AES_128_CCM_SHA256", func(o Options) any { return len(o.Warnings) }, 1},
		{"the certificate of AMQP", "ssl_options.certfile = keys.go\nssl_options.keyfile = load.go\nmanagement.listener.port = 15671\nmanagement.listener.ssl = true",
			func(o Options) any { return o.Web.HTTPSCertificate.CertFile + " " + o.Web.HTTPSCertificate.KeyFile },
			"keys.go load.go"},
		{"users", "default_users.eve.password = x\ndefault_users.eve.tags = a, b\ndefault_users.bob.password = y",
			func(o Options) any { return o.VHosts.Users },
			[]broker.VHostUser{{FirstUser: permitAll("bob", "y")}, {FirstUser: broker.FirstUser{Name: "eve",
				Password: "x", Tags: []string{"a", "b"}, Configure: ".*", Write: ".*", Read: ".*"}}}},
		{"limits of virtual hosts", "default_limits.vhosts.b.max_queues = 5\ndefault_limits.vhosts.a.pattern = ^x\ndefault_limits.vhosts.a.max_queues = 7\ndefault_limits.vhosts.a.max_connections = 2",
			func(o Options) any { return o.VHosts.Limits },
			[]broker.VHostLimits{{Pattern: "^x", Limits: map[string]int64{"max-queues": 7, "max-connections": 2}},
				{Limits: map[string]int64{"max-queues": 5}}}},
		{"operator policies", "default_policies.operator.p.vhost_pattern = ^v\ndefault_policies.operator.p.queue_pattern = ^q\ndefault_policies.operator.p.apply_to = classic_queues\n" +
			"default_policies.operator.p.message_ttl = 1d12h\ndefault_policies.operator.p.expires = 1800000\ndefault_policies.operator.p.max_length_bytes = 1KB",
			func(o Options) any { return o.VHosts.Policies }, []broker.VHostPolicy{{Name: "p", Pattern: "^v", Queues: "^q",
				ApplyTo:    "classic_queues",
				Definition: []byte(`{"expires":1800000,"max-length-bytes":1024,"message-ttl":129600000}`)}}},
		{"old management listener",
			"management.listener.port = 15671\nmanagement.listener.ip = 127.0.0.1\nmanagement.listener.ssl = false", func(o Options) any {
				return o.Management.Port
			}, 15671},
		{"metrics on loopback", "", metricsIP, "127.0.0.1"},
		{"metrics with the plugin", "enabled_plugins = prometheus", metricsIP, ""},
		{"metrics with a port", "prometheus.tcp.port = 15692", metricsIP, ""},
		{"metrics with an address", "prometheus.tcp.ip = 10.0.0.1", metricsIP, "10.0.0.1"},
		{"private guest", "guest_from_public_addresses = false", func(o Options) any { return o.PrivateGuest }, true},
		{"web ports", "", func(o Options) any { return webPorts(o) }, [4]int{15672, 0, 15692, 0}},
		{"web with TLS only", "management.ssl.certfile = keys.go\nmanagement.ssl.keyfile = keys.go\nprometheus.ssl.port = 9\nprometheus.ssl.certfile = keys.go\nprometheus.ssl.keyfile = keys.go",
			func(o Options) any { return webPorts(o) }, [4]int{0, 15671, 0, 9}},
		{"web with both", "management.ssl.certfile = keys.go\nmanagement.ssl.keyfile = keys.go\nmanagement.tcp.port = 5\nprometheus.tcp.port = 0",
			func(o Options) any { return webPorts(o) }, [4]int{5, 15671, 0, 0}},
		{"old listener with TLS", "management.listener.port = 15671\nmanagement.listener.ssl = true\nmanagement.listener.ssl_opts.certfile = keys.go\nmanagement.listener.ssl_opts.keyfile = keys.go",
			func(o Options) any { return webPorts(o) }, [4]int{0, 15671, 15692, 0}},
		{"retention",
			"management.sample_retention_policies.basic.minute = 5\nmanagement.sample_retention_policies.basic.10 = 20", func(o Options) any {
				return o.Web.API.Retention
			},
			mgmt.Retention{Basic: []mgmt.Span{{Age: 10 * time.Second, Every: 20 * time.Second},
				{Age: time.Minute, Every: 5 * time.Second}}}},
		{"UI session timeout", "management.login_session_timeout = 60",
			func(o Options) any { return o.Web.API.SessionFor }, time.Hour},
		{"no listener", "listeners.tcp = none\nlisteners.tcp.1 = 5",
			func(o Options) any { return append(o.Listen.TCP, o.Warnings...) },
			[]string{"no AMQP listener is configured: only the management API and the metrics are reachable"}},
		{"rates", "management.rates_mode = none",
			func(o Options) any { return []any{o.Web.API.NoRates, len(o.Warnings)} }, []any{true, 0}},
		{"detailed rates", "management.rates_mode = detailed",
			func(o Options) any { return []any{o.Web.API.NoRates, len(o.Warnings)} }, []any{false, 1}},
		{"file off", "log.file = false", func(o Options) any { return o.Log.File.Enabled }, false},
		{"file on", "log.file = a.log", func(o Options) any { return []any{o.Log.File.Enabled, o.Log.FileName} },
			[]any{true, "a.log"}},
		{"file by its directory", "log.dir = d\nnode_name = n@h",
			func(o Options) any { return []any{o.Log.File.Enabled, o.Log.Dir, o.Log.FileName} },
			[]any{true, "d", "n@h.log"}},
		{"file by its level", "log.file.level = error", func(o Options) any { return o.Log.FileName }, "leveret.log"},
		{"file off with a directory", "log.dir = d\nlog.file = false",
			func(o Options) any { return o.Log.File.Enabled }, false},
		{"no file", "log.console.level = error", func(o Options) any { return o.Log.File.Enabled }, false},
		{"log level", "log.connection.level = error", func(o Options) any { return o.Log.Categories["connection"] },
			"error"},
		{"json", "log.console.formatter = json", func(o Options) any { return o.Log.Console.JSON }, true},
	}
	for _, c := range cases {
		t.Run(c.name, func(t *testing.T) {
			o, err := load(t, c.text)
			if got := c.got(o); err != nil || !reflect.DeepEqual(got, c.want) {
				t.Errorf("got %v, %v; want %v", got, err, c.want)
			}
		})
	}
}

func metricsIP(o Options) any { return o.Prometheus.IP }

func webPorts(o Options) [4]int {
	return [4]int{o.Management.Port, o.Management.TLSPort, o.Prometheus.Port, o.Prometheus.TLSPort}
}

func TestInvalidSettings(t *testing.T) {
	for text, want := range map[string]string{
		"heartbeta = 1":   "rabbitmq.conf:1: unknown key heartbeta; did you mean heartbeat?",
		"heartbeat = abc": "rabbitmq.conf:1: heartbeat: must be a number of seconds, or a duration such as 7d or 1h30m",
		"management.login_session_timeout = 101y": "rabbitmq.conf:1: management.login_session_timeout: must be a whole number from 0 to 52560000 (minutes)",
		"heartbeat = -1":                           "rabbitmq.conf:1: heartbeat: must be a number of seconds, or a duration such as 7d or 1h30m",
		"x = 1\n\ny = 2":                           "rabbitmq.conf:1: unknown key x\nrabbitmq.conf:3: unknown key y",
		"listeners.tcp.default = foo":              "rabbitmq.conf:1: listeners.tcp.default: must be a port, or IP:PORT as in 127.0.0.1:5672 and [::1]:5672",
		"listeners.tcp.default = 65536":            "rabbitmq.conf:1: listeners.tcp.default: must be a port, or IP:PORT as in 127.0.0.1:5672 and [::1]:5672",
		"listeners.tcp.default = a.b:1":            "rabbitmq.conf:1: listeners.tcp.default: must have an IP address, not a host name, before the port",
		"default_policies.operator.p.expires = 1x": "rabbitmq.conf:1: default_policies.operator.p.expires: must be a number of milliseconds, or a duration such as 7d or 1h30m",
		"default_limits.vhosts.p.max_queues = 0":   "rabbitmq.conf:1: default_limits.vhosts.p.max_queues: must be a whole number, at least 1",
		"default_users.a.vhost_pattern = (":        "rabbitmq.conf:1: default_users.a.vhost_pattern: must be a regular expression: error parsing regexp: missing closing ): `(`",
		"listeners.tcp = some":                     "rabbitmq.conf:1: listeners.tcp: must be none",
		"listeners.tcp.1 = 1\nlisteners.tcp.2= 1":  "listeners: [::]:1 is configured more than once",
		"log.console.level = loud":                 "rabbitmq.conf:1: log.console.level: must be debug, info, notice, warning, error, critical, alert, emergency or none",
		"disk_free_limit.absolute = 1XB":           "rabbitmq.conf:1: disk_free_limit.absolute: must be a size in bytes, with an optional unit (kB, MB, GB, KiB, MiB, GiB)",
		"vm_memory_high_watermark.relative = NaN":  "rabbitmq.conf:1: vm_memory_high_watermark.relative: must be a non-negative number such as 0.4",
		"channel_max = 65536":                      "rabbitmq.conf:1: channel_max: must be a whole number from 0 to 65535",
		"ssl_options.verify = maybe":               "rabbitmq.conf:1: ssl_options.verify: must be verify_peer or verify_none",
		"ssl_options.versions.1 = sslv3":           "rabbitmq.conf:1: ssl_options.versions.1: must be tlsv1, tlsv1.1, tlsv1.2 or tlsv1.3",
		"ssl_options.ciphers.1 = RC4-MD5":          "rabbitmq.conf:1: ssl_options.ciphers.1: none of the listed cipher suites is supported; unknown and insecure suites are skipped",
		"heartbeat = 1\ndefault_user = jos\xe9":    "rabbitmq.conf:2: invalid UTF-8; save the file in UTF-8 encoding",
		"ssl_options.crl_check = yes":              "rabbitmq.conf:1: ssl_options.crl_check: must be false, true, peer or best_effort",
		"auth_mechanisms.1 = CRAM-MD5":             "auth_mechanisms: no supported mechanism is listed; use PLAIN, AMQPLAIN, EXTERNAL or ANONYMOUS",
		"default_pass = encrypted:xyz":             "rabbitmq.conf:1: default_pass: the value is encrypted, but no passphrase is configured; set config_entry_decoder in advanced.config",
		"listeners.ssl.1 = 5671":                   "ssl_options.certfile is missing: a TLS listener requires it",
		"listeners.ssl.1 = 5671\nssl_options.certfile = keys.go\nssl_options.keyfile = none\nssl_options.fail_if_no_peer_cert = true": "ssl_options.fail_if_no_peer_cert = true requires ssl_options.verify = verify_peer\nssl_options: stat none: no such file or directory",
		"proxy_protocol = true\nproxy_protocol_trusted.1 = lb.local":                                                                  "rabbitmq.conf:2: proxy_protocol_trusted.1: must be a network such as 10.0.0.0/8 or fd00::/8, or an IP address",
		"proxy_protocol_trusted.1 = 10.0.0.1":                                                                                         "proxy_protocol_trusted requires proxy_protocol = true",
		"load_definitions = none":                                                                                                     "load_definitions: stat none: no such file or directory",
		"management.sample_retention_policies.x.minute = 1":                                                                           "rabbitmq.conf:1: management.sample_retention_policies.x.minute: the key must end in SECTION.AGE, where SECTION is global, basic or detailed, and AGE is minute, hour, day or a number of seconds",
	} {
		if _, err := load(t, text); err == nil || err.Error() != want {
			t.Errorf("%q:\n got %v\nwant %s", text, err, want)
		}
	}
}

// TestCertificatesRequired checks that verify_peer requires a client certificate by default, at the
// compatibility levels where RabbitMQ does.
func TestCertificatesRequired(t *testing.T) {
	for text, want := range map[string]bool{
		"":                       false,
		"P.verify = verify_peer": true,
		"compatibility = 4.3\nP.verify = verify_peer":                                 true,
		"compatibility = 3.10\nP.verify = verify_peer":                                false,
		"P.verify = verify_peer\nP.fail_if_no_peer_cert = false":                      false,
		"compatibility = 3.10\nP.verify = verify_peer\nP.fail_if_no_peer_cert = true": true,
	} {
		for prefix, of := range map[string]func(*Options) *server.TLS{
			"ssl_options":                  func(o *Options) *server.TLS { return &o.TLS },
			"management.ssl":               func(o *Options) *server.TLS { return &o.Web.HTTPSCertificate },
			"management.listener.ssl_opts": func(o *Options) *server.TLS { return &o.Web.HTTPSCertificate },
			"prometheus.ssl":               func(o *Options) *server.TLS { return &o.Web.MetricsCertificate },
		} {
			text := strings.ReplaceAll(text, "P", prefix)
			if o, err := load(t, text); err != nil || of(&o).RequirePeer != want {
				t.Errorf("%s: %v, required %t, want %t", text, err, of(&o).RequirePeer, want)
			}
		}
	}
}

// A listener that borrows the certificate of ssl_options has the same protections as one with its own.
func TestBorrowedCertificateKeepsProtections(t *testing.T) {
	const base = "ssl_options.certfile = keys.go\nmanagement.ssl.port = 8\nprometheus.ssl.port = 9\n"
	const strict = "P.cacertfile = load.go\nP.verify = verify_peer\nP.depth = 1\nP.versions.1 = tlsv1.2\n" +
		"P.ciphers.1 = ECDHE-RSA-AES256-GCM-SHA384\nP.crl_check = true\nP.reuse_sessions = false\n"
	under := func(prefix string) string { return strings.ReplaceAll(strict, "P.", prefix+".") }
	shared, err := load(t, base+under("ssl_options"))
	if err != nil || !shared.TLS.RequirePeer {
		t.Fatalf("%v: %+v", err, shared.TLS)
	}
	own, err := load(t, base+under("management.ssl")+under("prometheus.ssl"))
	for _, got := range []server.TLS{own.Web.HTTPSCertificate, own.Web.MetricsCertificate,
		shared.Web.HTTPSCertificate} {
		if err != nil || !reflect.DeepEqual(got, shared.TLS) {
			t.Errorf("%v: got %+v, want %+v", err, got, shared.TLS)
		}
	}
}

func TestIgnoredSettings(t *testing.T) {
	o, err := load(t,
		"hipe_compile = true\ntracing.username = x\nheartbeat = 7\nhipe_compile = false\ndeprecated_features.permit.ram_node_type = false")
	if err != nil || len(o.Warnings) != 3 {
		t.Fatalf("%v, %q", err, o.Warnings)
	}
	for n, want := range []string{
		"rabbitmq.conf:4: hipe_compile is ignored: it tunes Erlang's processes, garbage collector or compiler",
		"rabbitmq.conf:2: tracing.username is ignored: Leveret does not write trace files",
		"deprecated_features.permit.ram_node_type = false is ignored: Leveret does not have that feature",
	} {
		if !strings.HasSuffix(o.Warnings[n], want) {
			t.Errorf("got %q, want %q", o.Warnings[n], want)
		}
	}
}

// TestSourcePrecedence checks that each source overrides the ones before it.
func TestSourcePrecedence(t *testing.T) {
	dir := writeFiles(t, map[string]string{
		"rabbitmq.conf":     "heartbeat = 11\nchannel_max = 11\nframe_max = 11KB\ndefault_user = file\nlog.level = warning",
		"conf.d/10-a.conf":  "heartbeat = 12\nchannel_max = 12",
		"conf.d/20-b.conf":  "heartbeat = 13",
		"conf.d/.hidden":    "heartbeat = 14",
		"conf.d/30.txt":     "heartbeat = 15",
		"enabled_plugins":   "% comment\n[rabbitmq_management,\n rabbitmq_stream].\n",
		"rabbitmq-env.conf": "# comment\nNODENAME=\"env@file\" # the short name\nexport DEFAULT_VHOST='file'\n",
		"advanced.config":   "[].\n",
	})
	src := Sources{Root: dir, Default: Default(), Environ: []string{"RABBITMQ_DEFAULT_USER=env",
		"RABBITMQ_DEFAULT_VHOST=env", "RABBITMQ_LOG=debug,connection.error,+color", "OTHER=1",
		"RABBITMQ_NODE_PORT=5673", "RABBITMQ_NODE_IP_ADDRESS=127.0.0.1", "RABBITMQ_PORT=tcp://10.0.0.1:5672"}, Flags: []Setting{{Key: "channel_max", Value: "14", Origin: "flag"}}}
	o, err := Load(src)
	if err != nil {
		t.Fatal(err)
	}
	got := []any{o.Protocol.Heartbeat, o.Protocol.ChannelMax, o.Protocol.FrameMax, o.firstUser().Name,
		o.FirstBoot.VHost, o.NodeName, o.Log.Level, o.Log.Categories["connection"], o.Listen.TCP, o.Plugins}
	want := []any{13 * time.Second, uint16(14), uint32(11 << 10), "env", "env", "env@file", "debug", "error",
		[]string{"127.0.0.1:5673"}, []string{"rabbitmq_management", "rabbitmq_stream"}}
	if !reflect.DeepEqual(got, want) || len(o.Warnings) != 1 { // the stream port is more open than the AMQP port
		t.Errorf("got  %v\nwant %v\nwarnings %q", got, want, o.Warnings)
	}
	if want := []string{dir + "/rabbitmq.conf", dir + "/conf.d/10-a.conf", dir + "/conf.d/20-b.conf",
		dir + "/advanced.config"}; !reflect.DeepEqual(o.Files, want) {
		t.Errorf("read %q, want %q", o.Files, want)
	}
	// As in RabbitMQ, a directory stands for all its files, and a file's listeners replace those of
	// the environment. A flag replaces both.
	src.Environ = append(src.Environ, "RABBITMQ_CONFIG_FILES="+dir+"/conf.d", "RABBITMQ_CONFIG_FILE="+dir+"/other")
	if err := os.WriteFile(dir+"/other.conf", []byte("listeners.tcp.1 = 5674"), 0o600); err != nil {
		t.Fatal(err)
	}
	if o, err = Load(src); err != nil || o.Protocol.Heartbeat != 15*time.Second ||
		!reflect.DeepEqual(o.Listen.TCP, []string{"[::]:5674"}) {
		t.Errorf("%v, heartbeat %v, listeners %q", err, o.Protocol.Heartbeat, o.Listen.TCP)
	}
	src.Flags = []Setting{{Key: FlagListener, Value: ":5675", Origin: "--amqp"}}
	if o, err = Load(src); err != nil || !reflect.DeepEqual(o.Listen.TCP, []string{":5675"}) {
		t.Errorf("%v, listeners %q", err, o.Listen.TCP)
	}
	src.Flags[0].Value = ":99999"
	if _, err = Load(src); err == nil || !strings.HasPrefix(err.Error(), "--amqp: must be a port") {
		t.Errorf("invalid port: %v", err)
	}
}

func TestEnvironment(t *testing.T) {
	dir := writeFiles(t,
		map[string]string{"user": "alice\n", "pass": "s3cret\n", "empty": "", "c.pem": "x", "k.pem": "x",
			"ca.pem": "x", "logs.conf": "log.file = y.log\nlog.file.level = error\nlog.default.level = warning\nlog.connection.level = error", "classic.config": "[{rabbit, [{heartbeat, 5}]}]."})
	cases := []struct {
		name    string
		environ string
		got     func(Options) any
		want    any
		err     string
	}{
		{"files with secrets", "DEFAULT_USER_FILE=@/user DEFAULT_PASS_FILE=@/pass",
			func(o Options) any { return o.firstUser().Name + ":" + o.firstUser().Password }, "alice:s3cret", ""},
		{"empty secret", "DEFAULT_PASS_FILE=@/empty", nil, nil, "environment variable RABBITMQ_DEFAULT_PASS_FILE: @/empty is empty"},
		{"port", "NODE_PORT=5673", func(o Options) any { return o.Listen.TCP }, []string{"[::]:5673"}, ""},
		{"address", "NODE_IP_ADDRESS=127.0.0.1", func(o Options) any { return o.Listen.TCP },
			[]string{"127.0.0.1:5672"}, ""},
		{"bad port", "NODE_PORT=amqp", nil, nil, "environment variable RABBITMQ_NODE_PORT: must be a port, or IP:PORT as in 127.0.0.1:5672 and [::1]:5672"},
		{"TLS as in the old image", "SSL_CERTFILE=@/c.pem SSL_KEYFILE=@/k.pem SSL_CACERTFILE=@/ca.pem SSL_VERIFY=verify_peer SSL_FAIL_IF_NO_PEER_CERT=true NODE_PORT=5672",
			func(o Options) any {
				return []any{o.Listen.TCP, o.Listen.TLS, o.TLS.VerifyPeer, o.TLS.RequirePeer}
			}, []any{[]string{}, []string{"[::]:5671"}, true, true}, ""},
		{"management TLS", "MANAGEMENT_SSL_CERTFILE=@/c.pem MANAGEMENT_SSL_KEYFILE=@/k.pem", func(o Options) any {
			return []int{o.Management.Port, o.Management.TLSPort}
		}, []int{0, 15671}, ""},
		{"data below the base", "MNESIA_BASE=/data NODENAME=a-b", func(o Options) any { return o.DataDir },
			"/data/a-b", ""},
		{"data", "MNESIA_DIR=/x MNESIA_BASE=/data", func(o Options) any { return o.DataDir }, "/x", ""},
		{"node without host", "NODENAME=a", func(o Options) any {
			return strings.HasPrefix(o.NodeName, "a@") &&
				!strings.Contains(o.NodeName, ".")
		}, true, ""},
		{"console", "LOGS=-", func(o Options) any { return []bool{o.Log.Console.Enabled, o.Log.File.Enabled} },
			[]bool{true, false}, ""},
		{"console overrides the file", "LOGS=- CONFIG_FILE=@/logs",
			func(o Options) any { return []bool{o.Log.Console.Enabled, o.Log.File.Enabled} }, []bool{true, false}, ""},
		{"log file overrides the file", "LOGS=x.log CONFIG_FILE=@/logs",
			func(o Options) any { return o.Log.FileName + " " + o.Log.File.Level }, "x.log error", ""},
		{"level overrides the file", "LOG=debug,connection.info CONFIG_FILE=@/logs", func(o Options) any {
			return o.Log.Level + " " + o.Log.Categories["connection"] + " " + o.Log.File.Level
		}, "debug info error", ""},
		{"log file", "LOGS=x.log LOG_BASE=/l", func(o Options) any { return o.Log.Dir + "/" + o.Log.FileName },
			"/l/x.log", ""},
		{"watermark", "VM_MEMORY_HIGH_WATERMARK=0.3", func(o Options) any { return o.Alarms.MemoryRelative }, 0.3, ""},
		{"watermark in bytes", "VM_MEMORY_HIGH_WATERMARK=1GiB",
			func(o Options) any { return o.Alarms.MemoryAbsolute }, uint64(1 << 30), ""},
		{"arguments", `SERVER_ADDITIONAL_ERL_ARGS=-rabbitmq_management|load_definitions|"@/user"`,
			func(o Options) any { return []string{o.Definitions} }, []string{"@/user"}, ""},
		{"several arguments",
			`SERVER_ADDITIONAL_ERL_ARGS=-rabbit|log_levels|[{connection,|error},{default,info}]|disk_free_limit|2147483648|-rabbitmq_management|rates_mode|none`, func(o Options) any {
				return []any{o.Log.Categories["connection"], o.Log.Level, o.Alarms.DiskAbsolute, o.Web.API.NoRates,
					len(o.Warnings)}
			}, []any{"error", "info", uint64(2 << 30), true, 0}, ""},
		{"argument overrides the file", `SERVER_ADDITIONAL_ERL_ARGS=-rabbit|heartbeat|7|+P|100 CONFIG_FILE=@/classic`,
			func(o Options) any { return o.Protocol.Heartbeat }, 7 * time.Second, ""},
		{"Erlang VM arguments", `SERVER_START_ARGS=-kernel|net_ticktime|60`,
			func(o Options) any { return o.Warnings },
			[]string{"environment variable RABBITMQ_SERVER_START_ARGS: Erlang VM arguments are ignored"}, ""},
		{"plugins", "ENABLED_PLUGINS=rabbitmq_management,rabbitmq_shovel", func(o Options) any { return o.Plugins },
			[]string{"rabbitmq_management", "rabbitmq_shovel"}, ""},
		{"Erlang terms", "CONFIG_FILE=@/classic", func(o Options) any { return o.Protocol.Heartbeat }, 5 * time.Second,
			""},
		{"no such file", "CONFIG_FILE=@/none", func(o Options) any { return o.Warnings },
			[]string{"environment variable RABBITMQ_CONFIG_FILE is ignored: @/none does not exist"}, ""},
		{"no effect", "IO_THREAD_POOL_SIZE=64", func(o Options) any { return o.Warnings },
			[]string{"environment: RABBITMQ_IO_THREAD_POOL_SIZE is ignored: it tunes the Erlang VM"}, ""},
	}
	for _, c := range cases {
		t.Run(c.name, func(t *testing.T) {
			var environ []string
			for _, entry := range strings.Fields(strings.ReplaceAll(c.environ, "@", dir)) {
				environ = append(environ, "RABBITMQ_"+strings.ReplaceAll(entry, "|", " "))
			}
			o, err := Load(Sources{Environ: environ, Default: Default()})
			if c.err != "" {
				if want := strings.ReplaceAll(c.err, "@", dir); err == nil || err.Error() != want {
					t.Fatalf("got %v, want %s", err, want)
				}
				return
			}
			want := c.want
			if list, ok := want.([]string); ok {
				want = strings.Split(strings.ReplaceAll(strings.Join(list, "|"), "@", dir), "|")
			}
			if err != nil || !reflect.DeepEqual(c.got(o), want) {
				t.Errorf("got %v, %v; want %v", c.got(o), err, want)
			}
		})
	}
}

// TestInterpolation checks $(NAME) in values. The results are those of RabbitMQ 3.10.8, except that
// a substituted value is not expanded again.
func TestInterpolation(t *testing.T) {
	dir := writeFiles(t,
		map[string]string{"rabbitmq.conf": "default_pass = $(SEED_PASS)\ncluster_name = a-$(ID)-$( ID )$\nheartbeat = $(ID)\nproduct.version = $(ID"})
	src := Sources{File: filepath.Join(dir, "rabbitmq.conf"), Environ: []string{"SEED_PASS=a#b = $(ID)", "ID=42"},
		Default: Default()}
	o, err := Load(src)
	if err != nil {
		t.Fatal(err)
	}
	if o.firstUser().Password != "a#b = $(ID)" || o.ClusterName != "a-42-42$" || o.Protocol.Heartbeat != 42*time.Second ||
		o.Version != "$(ID" {
		t.Errorf("got %q %q %v %q", o.firstUser().Password, o.ClusterName, o.Protocol.Heartbeat, o.Version)
	}
	src.Environ = src.Environ[1:]
	if _, err := Load(src); err == nil || !strings.HasSuffix(err.Error(),
		"rabbitmq.conf:1: default_pass: the environment variable SEED_PASS is not set") {
		t.Errorf("a variable that is not set: %v", err)
	}
}

// TestInclude checks that included settings take effect at the position of the directive, as in
// RabbitMQ.
func TestInclude(t *testing.T) {
	dir := writeFiles(t,
		map[string]string{"rabbitmq.conf": "heartbeat = 1\ninclude more/*.conf\nchannel_max = 3\ninclude nothing.conf", "more/a.conf": "heartbeat = 5\nchannel_max = 5",
			"more/b.conf": "heartbeat = 7", "self.conf": "include self.conf"})
	o, err := Load(Sources{File: filepath.Join(dir, "rabbitmq.conf"), Default: Default()})
	if err != nil || o.Protocol.Heartbeat != 7*time.Second || o.Protocol.ChannelMax != 3 || len(o.Files) != 3 {
		t.Errorf("%v: heartbeat %v, channels %d, files %q", err, o.Protocol.Heartbeat, o.Protocol.ChannelMax, o.Files)
	}
	self := filepath.Join(dir, "self.conf")
	if _, err := Load(Sources{File: self, Default: Default()}); err == nil ||
		err.Error() != self+": includes are nested more than 10 deep; check for an include cycle" {
		t.Errorf("a file that includes itself: %v", err)
	}
}
