package config

import (
	"crypto/tls"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/mgmt"
	"github.com/leveretmq/leveret/server"
)

const advanced = `%% a comment
[
 {rabbit, [
   {tcp_listeners, [5673, {"127.0.0.1", 5674}]},
   {ssl_listeners, []},   % none
   {ssl_options, [{certfile, "/c.pem"}, {verify, verify_peer}, {versions, ['tlsv1.3', 'tlsv1.2']}, {fail_if_no_peer_cert, true}]},
   {default_user, <<"alice">>}, {default_pass, <<"s3\"cret">>},
   {default_user_tags, [monitoring]},
   {default_permissions, [<<"^a">>, <<"^b">>, <<"^c">>]},
   {loopback_users, []},
   {heartbeat, 30},
   {vm_memory_high_watermark, 0.6},
   {disk_free_limit, {mem_relative, 1.5}},
   {log_levels, [{connection, error}]},
   {auth_mechanisms, ['PLAIN']},
   {tcp_listen_options, [{backlog, 128}, {nodelay, false}]},
   {permit_deprecated_features, #{global_qos => false, ram_node_type => true }}, {consumer_timeout, undefined},
   {hipe_compile, true}
 ]},
 {rabbitmq_management, [{listener, [{port, 15673}, {ip, "127.0.0.1"}]}, {rates_mode, none}]},
 {kernel, [{net_ticktime, 1}]}
].
`

func TestErlangTerms(t *testing.T) {
	dir := writeFiles(t,
		map[string]string{"rabbitmq.conf": "heartbeat = 10\nlisteners.tcp.default = 1\nchannel_max = 7",
			"advanced.config": advanced})
	o, err := Load(Sources{Root: dir, Default: Default(),
		Environ: []string{"RABBITMQ_DEFAULT_USER=bob", "RABBITMQ_NODE_PORT=9"}})
	if err != nil {
		t.Fatal(err)
	}
	got := []any{o.Listen.TCP, o.Listen.TLS, !o.Sockets.Delay, o.TLS.CertFile, o.TLS.VerifyPeer,
		o.TLS.RequirePeer,
		o.TLS.MinVersion, o.FirstBoot, o.LoopbackUsers, o.Protocol.Mechanisms,
		o.Refused, o.ConsumerTimeout, o.Protocol.Heartbeat, o.Protocol.ChannelMax, o.Alarms.MemoryRelative,
		o.Alarms.DiskRelative, o.Log.Categories, o.Management.Port, o.Web.API.NoRates}
	want := []any{[]string{"[::]:5673", "127.0.0.1:5674"}, []string{}, false, "/c.pem", true, true, uint16(0x303),
		broker.FirstBoot{VHost: "/", Users: []broker.FirstUser{{Name: "bob", Password: `s3"cret`,
			Tags: []string{"monitoring"}, Configure: "^a", Write: "^b", Read: "^c"}}},
		[]string{}, []string{"PLAIN"},
		[]string{"global_qos"}, time.Duration(-1), 30 * time.Second, uint16(7), 0.6, 1.5,
		map[string]string{"connection": "error"}, 15673, true}
	for n := range want {
		if !reflect.DeepEqual(got[n], want[n]) {
			t.Errorf("%d: got %+v, want %+v", n, got[n], want[n])
		}
	}
	if len(o.Warnings) != 3 || !strings.Contains(o.Warnings[0], "application kernel") ||
		!reflect.DeepEqual(o.Files, []string{dir + "/rabbitmq.conf", dir + "/advanced.config"}) {
		t.Errorf("warnings %q, files %q", o.Warnings, o.Files)
	}
}

// TestErlangSettings checks that advanced.config may contain any setting, as in RabbitMQ, and that
// settings with a different name in rabbitmq.conf are translated.
func TestErlangSettings(t *testing.T) {
	dir := writeFiles(t, map[string]string{"rabbitmq.conf": "vm_memory_high_watermark.relative = 0.7", "advanced.config": `[
		{rabbit, [{tcp_listen_options, [{backlog, 128}, {nodelay, false}, {linger, {false, 7}}, {exit_on_close, false}]}, {credit_flow_default_credit, {400, 200}},
			{vm_memory_high_watermark, {absolute, "1GB"}}, {default_consumer_prefetch, {false, 0}}, {ssl_apps, [ssl]},
			{log, [{file, [{file, "x.log"}, {level, debug}, {date, "$D0"}, {size, 7}]}, {console, [{enabled, false}]}, {categories, [{queue, [{level, error}]}]}]}]},
		{rabbitmq_management, [{tcp_config, [{port, 15673}, {ip, "127.0.0.1"}]}, {cors_allow_origins, ["https://a", "https://b"]}, {cors_max_age, 60},
			{max_http_body_size, 1000}, {content_security_policy, "x"}, {load_definitions, none}]},
		{rabbitmq_management_agent, [{rates_mode, none}, {sample_retention_policies, [{global, [{605, 5}]}]}]},
		{rabbitmq_prometheus, [{tcp_config, [{port, 1}]}, {ssl_config, [{ssl_opts, [{depth, 3}]}]}]}
	].`})
	o, err := Load(Sources{Root: dir, Default: Default()})
	if err != nil {
		t.Fatal(err)
	}
	m := o.Web.API
	got := []any{!o.Sockets.Delay, o.Listen.linger, o.Sockets.Linger, o.Alarms.MemoryRelative,
		o.Alarms.MemoryAbsolute, o.Management.IP, o.Management.Port, m.CORSOrigins, m.CORSMaxAge, m.MaxBody,
		m.Headers["content-security-policy"], m.NoRates, m.Retention.Global[0], o.Prometheus.Port,
		o.Web.MetricsCertificate.Depth,
		o.Log.FileName, o.Log.File.Level, o.Log.Rotation.Size, o.Log.Console.Enabled, o.Log.Categories["queue"]}
	want := []any{false, false, 7, float64(CompatibilityDefault), uint64(1_000_000_000), "127.0.0.1", 15673,
		[]string{"https://a", "https://b"}, time.Minute, int64(1000), "x", true,
		mgmt.Span{Age: 605 * time.Second, Every: 5 * time.Second}, 1, 3,
		"x.log", "debug", int64(7), false, "error"}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("got  %v\nwant %v", got, want)
	}
	if warning := dir +
		"/advanced.config: credit_flow_default_credit is ignored: unknown key"; !slices.Contains(o.Warnings, warning) {
		t.Errorf("%q is not among %q", warning, o.Warnings)
	}
}

// TestRevocationSources checks that both file formats configure CRL sources, and that crl_check
// without a source causes a warning.
func TestRevocationSources(t *testing.T) {
	tls := func(dir string) server.TLS {
		o, err := Load(Sources{Root: dir, Default: Default()})
		if err != nil {
			t.Fatal(err)
		}
		return o.TLS
	}
	want := tls(writeFiles(t,
		map[string]string{"rabbitmq.conf": "ssl_options.crl_check = peer\nssl_options.crl_sources.1 = http\nssl_options.crl_sources.1.timeout = 700\n" +
			"ssl_options.crl_sources.2 = dir\nssl_options.crl_sources.2.path = /crls"}))
	if want.Revocation != "peer" || want.RevocationFetch != 700*time.Millisecond ||
		!slices.Equal(want.RevocationDirs, []string{"/crls"}) {
		t.Errorf("%+v", want)
	}
	got := tls(writeFiles(t,
		map[string]string{"advanced.config": `[{rabbit, [{ssl_options, [{crl_check, peer}, {crl_cache, {ssl_crl_cache, {internal, [{http, 700}, {dir, "/crls"}]}}}]}]}].`}))
	if !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, want %+v", got, want)
	}
	if o := tls(writeFiles(t,
		map[string]string{"rabbitmq.conf": "ssl_options.crl_sources.1 = http"})); o.RevocationFetch != 5*time.Second {
		t.Errorf("fetch timeout is %v", o.RevocationFetch)
	}
	name := filepath.Join(t.TempDir(), "x.pem")
	if err := os.WriteFile(name, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	text := strings.ReplaceAll("listeners.ssl.1 = 5671\nssl_options.certfile = X\nssl_options.cacertfile = X\nssl_options.verify = verify_peer\nssl_options.crl_check = true", "X", name)
	o, err := Load(Sources{Root: writeFiles(t, map[string]string{"rabbitmq.conf": text}), Default: Default()})
	if err != nil || !strings.Contains(strings.Join(o.Warnings, "\n"),
		"ssl_options.crl_check = true rejects every client certificate") {
		t.Errorf("%v, %q", err, o.Warnings)
	}
}

// TestErlangCipherSuites covers cipher suites as tuples, maps and names, and a log formatter with
// options.
func TestErlangCipherSuites(t *testing.T) {
	dir := writeFiles(t, map[string]string{"advanced.config": `[{rabbit, [
		{ssl_options, [{ciphers, [{ecdhe_ecdsa,aes_256_gcm,aead,sha384}, "ECDHE-RSA-AES256-GCM-SHA384", {ecdhe_rsa,chacha20_poly1305,aead},
			#{cipher => aes_128_cbc,key_exchange => ecdhe_rsa,mac => sha,prf => default_prf}, #{cipher => aes_256_gcm,key_exchange => any,mac => aead,prf => sha384}, {dhe_rsa,aes_256_cbc,sha}]}]},
		{log, [{file, [{file, "x.log"}, {formatter, {rabbit_logger_json_fmt, #{}}}]}, {exchange, [{enabled, true}]}]}]}].`})
	o, err := Load(Sources{Root: dir, Default: Default()})
	if err != nil {
		t.Fatal(err)
	}
	want := []uint16{tls.TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384, tls.TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384,
		tls.TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256,
		tls.TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA}
	if !slices.Equal(o.TLS.Ciphers, want) || !o.Log.File.JSON || !o.Log.Exchange {
		t.Errorf("ciphers %x, want %x; %+v", o.TLS.Ciphers, want, o.Log)
	}
	if all := strings.Join(o.Warnings, "\n"); !strings.Contains(all,
		"ssl_options.ciphers.6 is ignored: cipher suite TLS_DHE_RSA_WITH_AES_256_CBC_SHA is unsupported or insecure") {
		t.Error(all)
	}
}

// TestRemoteDefinitions checks that both file formats give the same options.
func TestRemoteDefinitions(t *testing.T) {
	want := server.RemoteDefinitions{URL: "https://h/d.json", Unverified: true,
		CAFile: "ca.pem", CertFile: "both.pem", KeyFile: "both.pem"}
	for name, text := range map[string]string{
		"rabbitmq.conf": "definitions.import_backend = https\ndefinitions.https.url = https://h/d.json\ndefinitions.tls.verify = verify_none\n" +
			"definitions.tls.cacertfile = ca.pem\ndefinitions.tls.certfile = both.pem",
		"advanced.config": `[{rabbit, [{definitions, [{import_backend, rabbit_definitions_import_https}, {url, "https://h/d.json"},
			{ssl_options, [{verify, verify_none}, {cacertfile, "ca.pem"}, {certfile, "both.pem"}]}]}]}].`,
	} {
		o, err := Load(Sources{Root: writeFiles(t, map[string]string{name: text}), Default: Default()})
		if err != nil || !reflect.DeepEqual(o.Web.Definitions, want) {
			t.Errorf("%s: %+v, %v", name, o.Web.Definitions, err)
		}
	}
	for text, want := range map[string]string{
		"definitions.import_backend = https":                                         "definitions.https.url is missing",
		"definitions.import_backend = https\ndefinitions.https.url = /etc/d.json":    "definitions.https.url must be a URL",
		"definitions.import_backend = rabbit_definitions_import_s3":                  "definitions.import_backend: must be local_filesystem or https",
		"definitions.https.url = https://h/d.json\ndefinitions.tls.crl_check = peer": "definitions.tls.crl_check: not supported",
	} {
		_, err := Load(Sources{Root: writeFiles(t, map[string]string{"rabbitmq.conf": text}), Default: Default()})
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v, want %s", text, err, want)
		}
	}
}

func TestErlangTermErrors(t *testing.T) {
	for text, want := range map[string]string{
		`[{rabbit, [{default_pass, {encrypted, <<"x">>}}]}].`:           "F: default_pass: the value is encrypted, but no passphrase is configured; set config_entry_decoder in advanced.config",
		`[{rabbit, [{default_pass, {a, b, c}}]}].`:                      "F: default_pass: must be a string",
		"[{rabbit, [{heartbeat, {a, b, c}}]}].":                         "F: heartbeat: must be a number of seconds, or a duration such as 7d or 1h30m",
		"[{rabbit, [{disk_free_limit, {mem_relative, []}}]}].":          "F: disk_free_limit.relative: must be a non-negative number such as 0.4",
		"[{rabbit, [{tcp_listeners, [{a, [], 1}]}]}].":                  "F: listeners.tcp.1: must be a port, or IP:PORT as in 127.0.0.1:5672 and [::1]:5672",
		"[{rabbit, [{ssl_options, [{verify_fun, {fun m:f/3, []}}]}]}].": "F: ssl_options.verify_fun: not supported: Leveret cannot run Erlang functions",
		"[{rabbit, [{ssl_options, [{verify_fun, fun(X) -> X end}]}]}].": "F: line 1: expected a comma or }",
		"[{rabbit, heartbeat}].":                                        "F: must be a list of {application, [settings]}",
		"[rabbit].":                                                     "F: must be a list of {application, [settings]}",
		"[{rabbit,\n [{heartbeat, 30}]}]":                               "F: line 2: expected a period (.) after the term",
		"[{rabbit, [{heartbeat, 30]}].":                                 "F: line 1: expected a comma or }",
		"[{rabbit,\n\n [{default_user, \"a]}].":                         "F: line 3: missing closing quote",
		"[{rabbit, [{default_user, <<\"a\"]}].":                         "F: line 1: expected >> at the end of the binary",
		"[]. []. ":                                                      "F: line 1: unexpected text after the final period",
		"[{rabbit, [":                                                   "F: line 1: unexpected end of input",
		"[,].":                                                          "F: line 1: expected an Erlang term",
		"[{rabbit, [{default_user, <<300>>}]}].":                        "F: line 1: a binary may contain only strings and bytes (0 to 255)",
		"[{rabbit, [{default_user, <<228>>}]}].":                        "F: default_user: must be a string",
		"[{rabbit, [{default_user, \"a\\x{110000}\"}]}].":               "F: line 1: invalid character code in escape sequence",
		"[{rabbit, [{heartbeat, 2#3}]}].":                               "F: line 1: invalid number in BASE#DIGITS notation",
		"[{rabbit, [{default_user, \"j\xf6rg\"}]}].":                    "F: invalid UTF-8; save the file in UTF-8 encoding",
		strings.Repeat("[", 100):                                        "F: line 1: terms are nested too deeply",
		"heartbeat = 3":                                                 "F: line 1: expected a period (.) after the term",
	} {
		file := filepath.Join(writeFiles(t, map[string]string{"x.config": text}), "x.config")
		_, err := Load(Sources{File: file, Default: Default()})
		if err == nil || strings.ReplaceAll(err.Error(), file, "F") != want {
			t.Errorf("%q:\n got %v\nwant %s", text, err, want)
		}
	}
	for text, want := range map[string]string{
		`[{rabbit, [{default_pass, "x"}, "y"]}].`:                                      "F: (a string instead of a {key, value} tuple) is ignored: unknown key",
		"[{rabbit, [{ssl_options, [{partial_chain, fun 'my.module' : chain / 1}]}]}].": "F: ssl_options.partial_chain is ignored: Leveret cannot run Erlang functions; every certificate in cacertfile is a trust anchor",
		"[{rabbit, [{heartbeta, 30}]}].":                                               "F: heartbeta is ignored: unknown key; did you mean heartbeat?",
	} {
		file := filepath.Join(writeFiles(t, map[string]string{"x.config": text}), "x.config")
		o, err := Load(Sources{File: file, Default: Default()})
		if err != nil || len(o.Warnings) != 1 || strings.ReplaceAll(o.Warnings[0], file, "F") != want {
			t.Errorf("%q: %v %q", text, err, o.Warnings)
		}
	}
	for _, text := range []string{"", " \n", "[].", "[] .\n% nothing\n"} {
		file := filepath.Join(writeFiles(t, map[string]string{"x.config": text}), "x.config")
		if _, err := Load(Sources{File: file, Default: Default()}); err != nil {
			t.Errorf("%q: %v", text, err)
		}
	}
}

// TestErlangLiterals covers Erlang's string and number syntax. The expected values are those of
// Erlang's own parser.
func TestErlangLiterals(t *testing.T) {
	for text, want := range map[string]string{
		`"one" "two"`: "onetwo", `"tab\there\x{41}\x42\103\n\s\^A"`: "tab\thereABC\n \x01", `"a\"b\\c"`: `a"b\c`, `'it\'s'`: "it's",
		`<<>>`: "", `<<"jörg"/utf8>>`: "jörg", `<<"a","b">>`: "ab", `<<97,98:8,16#63>>`: "abc", `<< "a" >>`: "a", `~"x"`: "x", `~b"x"`: "x",
		`16#ff`: "255", `2#101`: "5", `1_000`: "1000", `$a`: "97", `$\n`: "10", `-5`: "-5", `1.0e+3`: "1.0e+3", `0.4`: "0.4", `a@b`: "a@b",
	} {
		term, err := parseTerms(text + ".")
		if got, ok := scalar(term); err != nil || !ok || got != want {
			t.Errorf("%s: %v, %v; want %q", text, term, err, want)
		}
	}
}

// TestErlangUndefined checks that undefined reverts a setting to its default, whereas an empty
// password or permission pattern stays empty.
func TestErlangUndefined(t *testing.T) {
	dir := writeFiles(t, map[string]string{"rabbitmq.conf": "heartbeat = 10\nload_definitions = /nowhere\nmanagement.load_definitions = /nowhere\nconsumer_timeout = 5", "advanced.config": "\ufeff" + `
		[{rabbit, [{heartbeat, undefined}, {load_definitions, undefined}, {channel_max, undefined}, {disk_free_limit, undefined}, {default_queue_type, undefined}, {consumer_timeout, undefined},
		{default_pass, <<>>}, {default_permissions, [<<>>, <<".*">>, <<"">>]}, {tcp_listeners, [{"127.0.0.1", 5674, inet}]}]},
		{rabbitmq_management, [{load_definitions, none}]}].`})
	o, err := Load(Sources{Root: dir, Default: Default()})
	if err != nil {
		t.Fatal(err)
	}
	got := []any{o.Protocol.Heartbeat, o.Definitions, o.Protocol.ChannelMax, o.Alarms.DiskAbsolute,
		o.ConsumerTimeout, o.firstUser().Password, o.firstUser().Configure, o.firstUser().Write, o.firstUser().Read,
		o.Listen.TCP}
	want := []any{time.Minute, "", uint16(2047), uint64(50_000_000), time.Duration(-1), "", "", ".*", "",
		[]string{"127.0.0.1:5674"}}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("got  %v\nwant %v", got, want)
	}
}

// TestFromErlang checks the conversion, and that setting one form of a limit clears the other.
func TestFromErlang(t *testing.T) {
	for asked, want := range map[[3]string]string{
		{"rabbit", "consumer_timeout", "36000000"}:           "consumer_timeout=36000000",
		{"rabbit", "consumer_timeout", "undefined"}:          "consumer_timeout=infinity",
		{"rabbit", "vm_memory_high_watermark", "0.5"}:        "vm_memory_high_watermark.relative=0 vm_memory_high_watermark.absolute=0 vm_memory_high_watermark.relative=0.5",
		{"rabbitmq_management", "tcp_config", "[{port, 1}]"}: "management.tcp.port=1",
		{"rabbit", "consumer_timeout", "{"}:                  "cannot set consumer_timeout of application rabbit: line 1: expected an Erlang term",
		{"other", "x", "1"}:                                  "cannot set x of application other: unknown application",
	} {
		settings, err := FromErlang(asked[0], asked[1], asked[2])
		var got []string
		for _, s := range settings {
			got = append(got, s.Key+"="+s.Value)
		}
		if err != nil {
			got = append(got, err.Error())
		}
		if strings.Join(got, " ") != want {
			t.Errorf("%s: %q, want %q", asked, got, want)
		}
	}
}

// FuzzErlangTerms checks that no input makes the parser or the converter panic.
func FuzzErlangTerms(f *testing.F) {
	for _, seed := range []string{advanced, "[].", `[{rabbit,[{a,{b,"c"}}]}].`, "{{{", `<<"a`, "a.b.", "'a'."} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		term, err := parseTerms(text)
		if err != nil {
			return
		}
		c := termConverter{origin: "f", drop: func(string) {}}
		if all, ok := term.(list); ok {
			c.convertAll("", all)
		}
		o := Default()
		l := loader{options: &o, settings: c.settings}
		l.apply()
		l.finish()
	})
}

func TestMisspelledAccessTerms(t *testing.T) {
	const none, all = "", "amqp stream kafka mqtt stomp management prometheus"
	for terms, want := range map[string]string{
		`rabbit, [{loopback_user, [<<"admin">>, <<"guest">>]}]`:                none,
		`rabbit, [{tcp_listener, []}]`:                                         none,
		`rabbit, [{tcp_listners, [{"127.0.0.1", 5672}]}]`:                      none,
		`rabbit, [{auth_backend, [rabbit_auth_backend_ldap]}]`:                 none,
		`rabbit, [{ssl_options, [{verfy, verify_peer}]}]`:                      none,
		`rabbit, [{fail_if_no_peer_cert, true}]`:                               none,
		`rabbitmq, [{auth_mechanisms, ['EXTERNAL']}]`:                          none,
		`rabbitmq_auth_backend_ldap, [{vhost_acess_query, {constant, false}}]`: none,
		`rabbitmq_management, [{tcp_confg, [{ip, "127.0.0.1"}]}]`:              "amqp stream kafka mqtt stomp prometheus",
		`rabbitmq_prometheus, [{tcp_confg, []}]`:                               "amqp stream kafka mqtt stomp management",
		`rabbitmq_mqtt, [{tcp_listener, []}]`:                                  "amqp stream kafka stomp management prometheus",

		`rabbit, [{heartbeta, 30}, {ssl_options, []}, {default_users, []}, {trace_vhosts, []}]`: all,
		`rabbit, [{ssl_options, [{certfile, undefined}, {versions, []}, {alpn, [x]}]}]`:         all,
		`rabbit, [{connection_max, undefined}, {ssl_apps, [ssl]}, {default_limits, []}]`:        all,
		`rabbitmq_web_mqtt, [{tcp_config, []}, {ssl_config, []}, {allow_origins, []}]`:          all,
		`rabbitmq_mqtt, [{ssl_listeners, []}, {default_user, undefined}]`:                       all,
	} {
		o := loadAdvanced(t, "[{"+terms+"}].")
		var open []string
		for i, n := range []int{len(o.Listen.TCP), len(o.Listen.Stream.TCP), len(o.Listen.Kafka.TCP),
			len(o.Listen.MQTT.TCP), len(o.Listen.STOMP.TCP), o.Management.Port, o.Prometheus.Port} {
			if n > 0 {
				open = append(open, strings.Fields(all)[i])
			}
		}
		if got := strings.Join(open, " "); got != want || len(o.Problems) > 1 ||
			(report(o, nil, io.Discard) == nil) != (want == all) {
			t.Errorf("%s: listeners %q, problems %q; want %q", terms, got, o.Problems, want)
		}
	}
}

func TestMisspelledDefaultUserPreventsStartup(t *testing.T) {
	for _, key := range []string{"default_password", "default_pas", "defualt_user"} {
		dir := writeFiles(t, map[string]string{"advanced.config": `[{rabbit, [{` + key + `, <<"s3cret">>}]}].`})
		_, err := Load(Sources{Root: dir, Default: Default()})
		if text := fmt.Sprint(err); !strings.Contains(text, key+" is unknown") || strings.Contains(text, "s3cret") {
			t.Errorf("%s: got %v", key, err)
		}
	}
}

func TestGenuineTermsAreNotMisspelled(t *testing.T) {
	recorded, err := os.ReadFile("testdata/rabbitmq_keys.txt")
	if err != nil {
		t.Fatal(err)
	}
	names := slices.AppendSeq(strings.Fields(string(recorded)), maps.Keys(confNames))
	l := loader{options: new(Default())}
	for _, k := range keys(l.options) {
		names = append(names, k.name)
	}
	for _, name := range names {
		prefix := ""
		for _, word := range splitKey(name) {
			if l.rejectMisspelled("test", prefix, word) {
				t.Errorf("%s is rejected at %s", name, word)
			}
			prefix += word + "."
		}
	}
}
