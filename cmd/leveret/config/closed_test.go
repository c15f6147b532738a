package config

import (
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// everythingOpen configures every listener and every kind of outgoing TLS connection.
const everythingOpen = `enabled_plugins = kafka,mqtt,stomp,stream,web-mqtt,web-stomp
ssl_options.certfile = $(PEM)
listeners.ssl.1 = 5671
stream.listeners.ssl.1 = 5551
kafka.listeners.ssl.1 = 9093
mqtt.listeners.ssl.1 = 8883
stomp.listeners.ssl.1 = 61614
web_mqtt.ssl.port = 15676
web_stomp.ssl.certfile = $(PEM)
management.tcp.port = 15672
management.ssl.port = 15671
prometheus.tcp.port = 15692
prometheus.ssl.certfile = $(PEM)
log.syslog = true
log.syslog.transport = tls
`

const (
	closedShared    = "amqp+tls stream+tls kafka+tls mqtt+tls stomp+tls web-mqtt+tls management+tls"
	closedMessaging = "amqp amqp+tls stream stream+tls kafka kafka+tls mqtt mqtt+tls stomp stomp+tls web-mqtt " +
		"web-mqtt+tls web-stomp web-stomp+tls"
	closedAll = closedMessaging + " management management+tls metrics metrics+tls"
)

// loadClosed adds one file to everythingOpen, and returns what is closed then, or "no start".
func loadClosed(t *testing.T, name, text string, environ ...string) (Options, string) {
	t.Helper()
	files := map[string]string{"rabbitmq.conf": everythingOpen, "a.pem": ""}
	files[name] += text
	dir := writeFiles(t, files)
	o, err := Load(Sources{Root: dir, Default: Default(),
		Environ: append(environ, "PEM="+filepath.Join(dir, "a.pem"), "DIR="+dir)})
	if err != nil {
		return o, "no start"
	}
	var closed []string
	note := func(name string, isClosed bool) {
		if isClosed {
			closed = append(closed, name)
		}
	}
	for n, name := range strings.Fields("amqp stream kafka mqtt stomp web-mqtt web-stomp") {
		l := o.protocols()[n]
		note(name, len(l.TCP) == 0)
		note(name+"+tls", len(l.TLS) == 0)
	}
	note("management", o.Management.Port == 0)
	note("management+tls", o.Management.TLSPort == 0)
	note("metrics", o.Prometheus.Port == 0)
	note("metrics+tls", o.Prometheus.TLSPort == 0)
	note("inter-node", o.Cluster.Refusal != nil && o.Peers.NoStandby)
	note("links", o.Links.TLS.Refusal != "")
	note("syslog", !o.Log.Syslog.Enabled)
	note("anonymous", o.AMQP10.RefuseAnonymous)
	if len(closed) > 0 && report(o, nil, io.Discard) == nil {
		t.Errorf("%s: config check passes, although this is closed: %s", text, closed)
	}
	return o, strings.Join(closed, " ")
}

// usesEverything makes the node depend on each TLS client.
const usesEverything = "auth_backends.1 = ldap\nauth_backends.2 = http\nauth_backends.3 = oauth2\n" +
	"definitions.import_backend = https\ndefinitions.https.url = https://localhost/\n"

var placeholders = regexp.MustCompile(`\$\w+|\*`)

// TestEveryProtectionFailsClosed enumerates the class Protection.
func TestEveryProtectionFailsClosed(t *testing.T) {
	if _, closed := loadClosed(t, "rabbitmq.conf", usesEverything); closed != "" {
		t.Fatalf("closed without a cause: %s", closed)
	}
	var lines []string
	for _, k := range keys(new(Default())) {
		if k.class == Protection {
			lines = append(lines, placeholders.ReplaceAllString(k.name, "1")+" = true")
		}
	}
	for _, k := range ignoredPlugins() {
		if k.class == Protection {
			lines = append(lines, "enabled_plugins = "+k.name)
		}
	}
	for _, line := range lines {
		o, closed := loadClosed(t, "rabbitmq.conf", usesEverything+line)
		if closed == "" || closed == "no start" || len(o.Problems) == 0 || o.Problems[0].Fix == "" {
			t.Errorf("%s: closed %q, problems %q", line, closed, o.Problems)
		}
	}
	for _, k := range ignoredVariables() {
		if k.class == Protection {
			if _, closed := loadClosed(t, "rabbitmq.conf", "", k.name+"=true"); closed == "" {
				t.Errorf("%s closes nothing", k.name)
			}
		}
	}
}

// restrictsNothing matches the lenient keys whose default is as strict as any other value.
var restrictsNothing = regexp.MustCompile(`^(` + strings.Join([]string{
	`log\.(console|file|exchange|journald|default|\w+\.(file|rotation))\b.*`, `.*_log_dir`, `auth_ldap\.(log|pool_size)`,
	`log\.syslog(\.(level|formatter.*|host|ip|port|protocol|identity|facility|multiline_mode))?`,
	`.*tcp_listen_options\..*`, `stream\.(advertised_.*|frame_max|heartbeat|sendfile|scan_rate)`,
	`stream\.listeners\..*`, // an invalid listener is not opened; see TestInvalidStreamSettingsDoNotPreventStartup
	`.*\.(request_timeout|idle_timeout|inactivity_timeout|max_keepalive|compress)`,
	`(session|link)_max_per_.*`, `amqp1_0\.default_vhost`, `shovel\.topology\.predeclared`,
	`definitions\.skip_if_unchanged`, `auth_http\.authorization_failure_disclosure`, `.*end_session_endpoint`,
	`management\.oauth_resource_servers\.\$name\.(id|oauth_initiated_logon_type)`,
	`cluster_partition_handling.*`, `quorum_queue\..*`, `message_interceptors\..*`, `channel_tx_.*`,
	`runtime_parameters\..*`, `initial_frame_max`, `consumer_timeout_response`, `reverse_dns_lookups`,
	`listeners\.startup_delay`, `product\.name`, `motd_file`, `(cluster|node)_tags\..*`,
}, "|") + `)$`)

// TestEveryInvalidValueFailsClosed enumerates the keys with whose invalid value a node starts.
func TestEveryInvalidValueFailsClosed(t *testing.T) {
	for _, k := range keys(new(Default())) {
		if !k.lenient || k.set == nil || k.invalid != nil && strings.Contains(k.name, "listener") ||
			restrictsNothing.MatchString(k.name) {
			continue
		}
		line := placeholders.ReplaceAllString(k.name, "1") + " = " + unrepresentable
		if _, closed := loadClosed(t, "rabbitmq.conf", usesEverything+line); closed == "" {
			t.Errorf("%s fails open: mark it with guarding, or add it to restrictsNothing", k.name)
		}
	}
}

// TestOnlyConcernedListenersClose checks each source of settings.
func TestOnlyConcernedListenersClose(t *testing.T) {
	const conf, terms, env = "rabbitmq.conf", "advanced.config", "rabbitmq-env.conf"
	const consul, ldap = "cluster_formation.peer_discovery_backend = consul\n", "auth_ldap.ssl_options.depth = x\n"
	const allTLS = "amqp+tls stream+tls kafka+tls mqtt+tls stomp+tls web-mqtt+tls web-stomp+tls management+tls " +
		"metrics+tls links syslog"
	for _, c := range [][3]string{
		{conf, "trust_store.directory = /certs", closedShared},
		{conf, "ssl_options.supported_groups.1 = ffdhe2048", closedShared},
		{conf, "management.ssl.sni_fun = f", "management+tls"},
		{conf, "prometheus.ssl.reuse_sessions = no", "metrics+tls"},
		{conf, "management.ssl.idle_timeout = soon", ""},
		{conf, "amqp_client.ssl_options.crl_check = true", "links"},
		{conf, "amqp_client.ssl_options.crl_check = false", ""},
		{conf, "log.syslog.transport = tsl", "syslog"},
		{conf, "log.syslog.transport = udp\nlog.syslog.ssl_options.crl_check = true", ""},
		{conf, "stream.proxy_protocol = yes", "stream stream+tls"},
		{conf, ldap, ""},
		{conf, ldap + "auth_backends.1 = cache\nauth_cache.cached_backend = ldap", closedAll},
		{conf, "auth_backends.1 = http\nauth_http.ssl_options.ciphers.1 = RC4", closedAll},
		{conf, usesEverything + "definitions.tls.versions.1 = tls1.3", "no start"},
		{conf, "distribution.listener.interface = eth0", "inter-node"},
		{conf, withSecret + twoNodes + "distribution.listener.interface = eth0", "no start"},
		{conf, withSecret + consul, closedMessaging},
		{conf, withSecret + consul + "cluster.seeds.1 = a", ""},
		{conf, consul + "cluster_formation.target_cluster_size_hint = 1", ""},
		{conf, twoNodes, closedMessaging},
		{conf, "node_name = r@a\ncluster_formation.classic_config.nodes.1 = r@a", ""},

		{terms, `[{rabbit, [{ssl_options, [{sni_hosts, [{"a.example", [{verify, verify_peer}]}]}]}]}].`, closedShared},
		{terms, `[{rabbit, [{ssl_options, [{signature_algs, [{sha384, ecdsa}]}]}]}].`, closedShared},
		{terms, `[{rabbitmq_trust_store, [{directory, "/certs"}]}].`, closedShared},
		{terms, `[{ssl, [{versions, ['tlsv1.3']}]}].`, allTLS},
		{terms, `[{ssl, [{versions, ['tlsv1.3', 'tlsv1.2']}, {session_lifetime, 60}]}].`, ""},
		{terms, `[{kernel, [{inet_dist_use_interface, {10,0,0,256}}]}].`, "inter-node"},
		{terms, `[{amqp_client, [{ssl_options, [{cacertfil, "ca.pem"}]}]}].`, "links"},
		{terms, `[{rabbitmq_amqp1_0, [{default_user, {a, b, c}}]}].`, "anonymous"},
		{terms, `{rabbit, [{loopback_users, [<<"anna">>]}]}.`, "no start"},
		{terms, `[{rabbit, [{loopback_users, <<"guest">>}]}].`, "no start"},
		{terms, `[{rabbit, [{loopback_users, [{<<"guest">>}]}]}].`, "no start"},
		{terms, `[{rabbit, [{loopback_users, <<"a">>, <<"b">>}]}].`, "no start"},
		{terms, `[{rabbit, [{default_user, <<"">>}]}].`, "no start"},
		{terms, `[{rabbit, [{default_user_tags, monitoring}]}].`, "no start"},
		{terms, `[{rabbit, [{default_permissions, [<<"^a">>]}]}].`, "no start"},
		{terms, `[{rabbit, [{auth_mechanisms, []}]}].`, "no start"},
		{terms, `[{rabbit, [{auth_backends, [{a, b, c}]}]}].`, "no start"},
		{terms, `[{rabbit, [{cluster_nodes, 'rabbit@a'}]}].`, "no start"},
		{terms, `[{rabbit, [{ssl_options, {verify, verify_peer}}]}].`, "no start"},
		{terms, `[{rabbit, [{ssl_options, [{verify, verify_peer, true}]}]}].`, "no start"},
		{terms, `[{rabbit, [{ssl_options, [{versions, [['tlsv1.3']]}]}]}].`, "no start"},
		{terms, `[{rabbit, [{ssl_options, [{crl_cache, ssl_crl_cache, x}, {crl_cache, {a, b}}]}]}].`, "no start"},
		{terms, `[{rabbitmq_management, [{tcp_config, [{ip, ""}]}]}].`, "no start"},

		{env, `SERVER_ADDITIONAL_ERL_ARGS="-proto_dist inet_tls"`, "inter-node"},
		{env, "P=$(cat p)\nSERVER_ADDITIONAL_ERL_ARGS=\"-pa $P -proto_dist inet_tls\"", "inter-node"},
		{env, "A='-proto_dist inet_tls'\nSERVER_START_ARGS=\"$A $(cat more)\"", "inter-node"},
		{env, "[ -f ca ] && SERVER_START_ARGS='-proto_dist inet6_tls'", "inter-node"},
		{env, "SERVER_START_ARGS=-proto_dist inet_tls", "inter-node"},
		{env, `SERVER_START_ARGS="-pa $(cat p) -proto_dist inet6_tcp" # not inet_tls`, ""},
		{env, `SERVER_START_ARGS="-rabbit loopback_users [<<\"$(whoami)\">>]"`, closedAll},
		{env, `SERVER_ERL_ARGS="-rabbit tcp_listeners []"`, closedAll},
		{env, `SERVER_START_ARGS="-rabbitmq auth_backends [ldap]"`, closedAll},
		{env, `SERVER_START_ARGS="-rabbitmq_trust_store directory \"/certs\""`, closedShared},
		{env, `SERVER_START_ARGS='-rabbit loopback_users [<<guest>>]'`, "no start"},
		{env, `SERVER_START_ARGS='-rabbit other [1 -proto_dist inet_tls'`, "no start"},
		{env, `SERVER_START_ARGS='-rabbit loopback_users'`, "no start"},
		{env, "NODE_IP_ADDRESS=$(hostname -i)", "amqp amqp+tls"},
		{env, "NODE_IP_ADDRESS=$(hostname -i)\nNODE_IP_ADDRESS=127.0.0.1", ""},
		{env, ": ${NODE_IP_ADDRESS:=127.0.0.1}", "amqp amqp+tls"},
		{env, "SSL_VERIFY=$MODE", closedShared},
		{env, "CONFIG_FILES=$ETC/conf.d", closedAll},
		{env, "LEVERET_MANAGEMENT__TCP__IP=$(ip)", "management management+tls"},
		{env, "DEFAULT_PASS=$(cat secret)", "no start"},
		{env, "NODENAME='unclosed", "no start"},
		{env, "export $(cat .env | xargs)", closedAll},
		{env, "A='B=1 NODE_IP_ADDRESS=::1'\nexport $A", closedAll},
		{env, `while read -r line; do export "$line"; done < .env`, closedAll},
		{env, `eval "$(cat .env)"`, closedAll},
		{env, "$(cat /etc/exports.sh)", closedAll},
		{env, `. "$(dirname $0)/more"`, closedAll},
		{env, "f=/none\nfor f in $DIR/*.sh; do . $f; done", closedAll},
		{env, ". $DIR/*.sh", closedAll},
		{env, "source <(cat .env)", closedAll},
		{env, "command . $MORE", closedAll},
		{env, ". $DIR/rabbitmq-env.conf", closedAll},
		{env, "read NODE_IP_ADDRESS < ip", "amqp amqp+tls"},
		{env, "printf -v NODE_IP_ADDRESS %s ::1", "amqp amqp+tls"},
		{env, `true && export "NODE_IP_ADDRESS=::1"`, "amqp amqp+tls"},
		{env, "set -a\numask 027\necho $(eval date) $X\n[ -f /none ] && . /none\n\"$BIN/prepare\"\nexport -p PATH", ""},
		{env, "ulimit -n 4096\nLOG_BASE=$(pwd)", ""},
	} {
		if o, closed := loadClosed(t, c[0], c[1]); closed != c[2] {
			t.Errorf("%s\nclosed: %s\n  want: %s\n%q", c[1], closed, c[2], o.Problems)
		}
	}
}

// TestRestrictionsKeepTheirMeaning checks forms that are not the usual ones, but have only one meaning.
func TestRestrictionsKeepTheirMeaning(t *testing.T) {
	const arguments = "RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS="
	for _, c := range []struct {
		name, text, variable string
		holds                func(Options) bool
	}{
		{"x", "", arguments + `-rabbit default_user <<"an na">> default_pass "a\"b c" loopback_users [<<"an na">>]`,
			func(o Options) bool {
				return o.firstUser().Name == "an na" && o.firstUser().Password == `a"b c` &&
					slices.Equal(o.LoopbackUsers, []string{"an na"})
			}},
		{"x", "", arguments + `-rabbitmq_management cors_allow_origins ["*"] path_prefix /mq`, func(o Options) bool {
			return slices.Equal(o.Web.API.CORSOrigins, []string{"*"}) && o.Web.API.PathPrefix == "/mq"
		}},
		{"x", "", arguments + `"-rabbit loopback_users '[a, b]'"`,
			func(o Options) bool { return slices.Equal(o.LoopbackUsers, []string{"a", "b"}) }},
		{"x", "", arguments + "-rabbit consumer_timeout false", func(o Options) bool { return o.ConsumerTimeout < 0 }},
		{"x", "", arguments + "-kernel inet_dist_use_interface {127,0,0,1}",
			func(o Options) bool { return o.Cluster.DefaultListen == "127.0.0.1:25672" }},
		{"advanced.config", "[{kernel, [{inet_dist_use_interface, {0,0,0,0,0,0,0,1}}]}].", "A=b",
			func(o Options) bool { return o.Cluster.DefaultListen == "[::1]:25672" }},
		{"advanced.config", "[{rabbit, [{default_user_tags, []}]}].", "A=b",
			func(o Options) bool { return len(o.firstUser().Tags) == 0 }},
		{"advanced.config", "[{rabbit, [{ssl_options, [[{depth, 1}], {versions, 'tlsv1.3'}]}]}].", "A=b",
			func(o Options) bool { return o.TLS.Depth == 1 && o.TLS.MinVersion == 0x304 }},
		{"rabbitmq.conf", "loopback_users.guest = True", "A=b",
			func(o Options) bool { return slices.Equal(o.LoopbackUsers, []string{"guest"}) }},
		{"rabbitmq.conf", "ssl_options.ciphers.1 = TLS_AES_256_GCM_SHA384", "A=b",
			func(o Options) bool { return o.TLS.Ciphers != nil && len(o.TLS.Ciphers) == 0 }},
		{"x", "", "RABBITMQ_NODE_IP_ADDRESS=127.0.0.1",
			func(o Options) bool { return slices.Equal(o.Listen.TCP, []string{"127.0.0.1:5672"}) }},
	} {
		if o, closed := loadClosed(t, c.name, c.text, c.variable); closed != "" || !c.holds(o) {
			t.Errorf("%s%s: closed %q, warnings %q", c.text, c.variable, closed, o.Warnings)
		}
	}
	if s, err := FromErlang("rabbit", "consumer_timeout", "false"); err != nil || s[0].Value != "infinity" {
		t.Errorf("set_env: %v, %v", s, err)
	}
}

// TestUnreadableFileIsNotMissing uses links to themselves, because root can read any file.
func TestUnreadableFileIsNotMissing(t *testing.T) {
	for _, name := range []string{"rabbitmq.conf", "conf.d", "advanced.config"} {
		dir := t.TempDir()
		if err := os.Symlink(name, filepath.Join(dir, name)); err != nil {
			t.Fatal(err)
		}
		if _, err := Load(Sources{Root: dir, Default: Default()}); err == nil || !strings.Contains(err.Error(), name) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestConfigCheckReportsRevocationLists(t *testing.T) {
	o, _ := loadClosed(t, "crls/ca.crl", "<html>", "LEVERET_SSL_OPTIONS__VERIFY=verify_peer",
		"LEVERET_SSL_OPTIONS__CRL_CHECK=best_effort")
	o.TLS.RevocationDirs = []string{filepath.Join(filepath.Dir(o.TLS.CertFile), "crls")}
	o.CheckRevocationLists()
	var out strings.Builder
	if report(o, nil, &out) == nil || strings.Count(out.String(), "ca.crl cannot be read") != 1 {
		t.Error(out.String())
	}
}
