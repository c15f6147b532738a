package ctl

import (
	"bufio"
	"context"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/testkit/apitest"
	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/test/harness"
)

// secrets is a set of passwords that must not appear in anything that the node displays, writes or
// publishes.
type secrets struct {
	all []string
}

// newSecret adds and returns a unique password that cannot occur by accident.
func (s *secrets) newSecret(where string) string {
	secret := fmt.Sprintf("hush-%d-%s-hush", len(s.all), strings.ReplaceAll(where, " ", "-"))
	s.all = append(s.all, secret)
	return secret
}

// checkNoLeak fails the test for each secret, other than the allowed ones, that occurs in text
// either verbatim or in base64.
func (s *secrets) checkNoLeak(t *testing.T, where, text string, allowed ...string) {
	t.Helper()
	for _, secret := range s.all {
		if slices.Contains(allowed, secret) {
			continue
		}
		at := strings.Index(text, secret)
		for n := 0; at < 0 && n < 3; n++ { // in Basic credentials, the secret may start at any base64 alignment
			at = strings.Index(text, base64.StdEncoding.EncodeToString([]byte(secret)[n:n+(len(secret)-n)/3*3]))
		}
		if at >= 0 {
			t.Errorf("%s leaks the secret %s: %.200q", where, secret, text[max(0, at-80):])
		}
	}
}

// secretsNode is a node that has a secret in every place that can hold one, and that logs at debug
// level.
type secretsNode struct {
	*toolRunner
	secrets
	uriSecrets []string // passwords in shovel and upstream URIs, which the API must return
	operator   *http.Client
	api        string // address of the TCP management listener
	metrics    string
	published  func() string // returns everything that the system exchanges have published
}

func startSecretsNode(t *testing.T) *secretsNode {
	k := &secretsNode{toolRunner: &toolRunner{binDir: t.TempDir()}}
	t.Setenv("RABBITMQ_DEFAULT_PASS", k.newSecret("environment"))
	k.all = append(k.all, "s3cret") // the passphrase of the TLS key
	dir := t.TempDir()
	t.Setenv("RABBITMQ_ENABLED_PLUGINS", "rabbitmq_management,rabbitmq_event_exchange")
	k.writeFile(t, filepath.Join(dir, "rabbitmq.conf"), strings.Join([]string{
		"default_user = guest", "default_pass = " + k.newSecret("file"), "loopback_users = none", "log.console = true", "log.console.level = debug",
		"log.default.level = debug", "log.file = node.log", "log.file.level = debug", "log.exchange = true",
		"listeners.ssl.1 = 127.0.0.1:0", "ssl_options.certfile = " + absPath(t, "../../internal/certs/testdata/test.pem"),
		"ssl_options.keyfile = " + absPath(t, "../../internal/certs/testdata/aes256.key"), "ssl_options.password = s3cret",
		"default_users.extra.password = " + k.newSecret("extra"),
		// only the last backend is reachable
		"auth_backends.1 = ldap", "auth_backends.2 = http", "auth_backends.3 = oauth2", "auth_backends.4 = internal",
		"auth_ldap.servers.1 = 127.0.0.1", "auth_ldap.port = 1", "auth_ldap.other_bind.user_dn = cn=reader", "auth_ldap.other_bind.password = " + k.newSecret("directory"),
		"auth_http.user_path = http://node:" + k.newSecret("service") + "@127.0.0.1:1/", "auth_oauth2.issuer = https://node:" + k.newSecret("issuer") + "@127.0.0.1:1/",
		"auth_oauth2.resource_server_id = mq", "management.oauth_enabled = true", "management.oauth_client_id = page", "management.oauth_client_secret = " + k.newSecret("page"),
		"management.oauth_disable_basic_auth = false", "",
	}, "\n"))
	k.api, k.metrics = "127.0.0.1:"+testkit.ReservePort(t), "127.0.0.1:"+testkit.ReservePort(t)
	k.node = harness.StartWith(t, harness.Options{Arguments: []string{"--config",
		filepath.Join(dir, "rabbitmq.conf"), "--http", k.api, "--metrics", k.metrics}})
	for _, name := range []string{"rabbitmqctl", "rabbitmq-diagnostics"} {
		if err := os.Symlink(harness.Command(t).Path, filepath.Join(k.binDir, name)); err != nil {
			t.Fatal(err)
		}
	}
	k.operator = &http.Client{Timeout: client.Timeout,
		Transport: &http.Transport{DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			var d net.Dialer
			return d.DialContext(ctx, "unix", filepath.Join(k.node.Dir(), "ctl.sock"))
		}}}
	t.Cleanup(k.operator.CloseIdleConnections)
	return k
}

func (k *secretsNode) writeFile(t *testing.T, name, text string) {
	t.Helper()
	if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
}

// call sends an API request and checks the response for leaks. If header is nil, the request goes
// over the operator's control socket; otherwise it goes over TCP with that header.
func (k *secretsNode) call(t *testing.T, method, path, body string, header http.Header) (status int, response string) {
	t.Helper()
	c, base := k.operator, "http://node"
	if header != nil {
		c, base = http.DefaultClient, "http://"+k.api
	}
	r := apitest.Client{URL: base, Header: header, HTTP: c}.Send(t, method, path, body)
	k.checkNoLeak(t, method+" "+path, fmt.Sprint(r.Header, r.Text), k.allowedSecrets(method, path)...)
	return r.StatusCode, r.Text
}

// allowedSecrets returns the secrets that a response may contain. An administrator gets URI passwords
// and payloads in runtime parameters, as in RabbitMQ, and in backups.
func (k *secretsNode) allowedSecrets(method, path string) []string {
	if method == http.MethodGet && (strings.HasPrefix(path, "/api/parameters") || strings.HasPrefix(path, "/api/definitions") ||
		strings.HasPrefix(path, "/api/leveret/schedules") || path == "/api/all-configuration" || path == "/api/leveret/backup") {
		return k.uriSecrets
	}
	return nil
}

func (k *secretsNode) mustCall(t *testing.T, method, path, body string) {
	t.Helper()
	if status, response := k.call(t, method, path, body, nil); status >= 300 {
		t.Fatalf("%s %s: %d %s", method, path, status, response)
	}
}

func basicAuth(name, password string) http.Header {
	return http.Header{"Authorization": {"Basic " + base64.StdEncoding.EncodeToString([]byte(name+":"+password))}}
}

// TestSecretsDoNotLeak puts a password in every place that can hold one, performs every operation
// that might reveal it, and searches all output of the node and the CLI tools.
func TestSecretsDoNotLeak(t *testing.T) {
	k := startSecretsNode(t)
	k.consumeSystemExchanges(t)
	k.defineWithSecrets(t)
	k.tryLogins(t)
	k.sendInvalidRequests(t)
	k.runCommands(t)
	k.checkInvalidConfigs(t)
	k.readAllEndpoints(t)
	published := k.published()
	k.checkNoLeak(t, "a system exchange", published)
	k.node.Stop()
	k.checkNoLeak(t, "the console", k.node.Output())
	for _, want := range []string{"parameter.set", "user.authentication.failure", "user.password.changed", "PLAIN login refused", "connection refused", "HTTP access denied", "amqp://other:****@elsewhere/vh"} {
		if !strings.Contains(published, want) {
			t.Errorf("no system exchange published %q", want)
		}
	}
	k.scanDataDir(t)
}

// consumeSystemExchanges collects the messages of the log, event and trace exchanges.
func (k *secretsNode) consumeSystemExchanges(t *testing.T) {
	k.mustCall(t, "PUT", "/api/users/eye", `{"password":"eye","tags":"administrator"}`)
	k.mustCall(t, "PUT", "/api/permissions/%2F/eye", `{"configure":".*","write":".*","read":".*"}`)
	k.mustCall(t, "PUT", "/api/vhosts/%2F", `{"tracing":true}`)
	ch := client.Open(t, "amqp://eye:eye@"+k.node.Address())
	var reading sync.WaitGroup
	all := make([]strings.Builder, 3)
	for n, exchange := range []string{"amq.rabbitmq.log", "amq.rabbitmq.event", "amq.rabbitmq.trace"} {
		ds := ch.Deliveries(ch.Temporary(exchange, "#"), true)
		reading.Go(func() {
			for d := range ds {
				fmt.Fprintln(&all[n], d.RoutingKey, d.Headers, string(d.Body))
			}
		})
	}
	k.published = func() string {
		ch.Close()
		reading.Wait()
		return all[0].String() + all[1].String() + all[2].String()
	}
}

// defineWithSecrets creates users and parameters that contain passwords.
func (k *secretsNode) defineWithSecrets(t *testing.T) {
	k.mustCall(t, "PUT", "/api/users/put", fmt.Sprintf(`{"password":%q,"tags":"management"}`, k.newSecret("put")))
	k.mustCall(t, "PUT", "/api/permissions/%2F/put", `{"configure":".*","write":".*","read":".*"}`)
	k.mustCall(t, "PUT", "/api/users/put", fmt.Sprintf(`{"password":%q,"tags":"management"}`, k.newSecret("put again")))
	for n := range 4 {
		k.uriSecrets = append(k.uriSecrets, k.newSecret(fmt.Sprintf("uri %d", n)))
	}
	uri := func(n int) string { return "amqp://other:" + url.PathEscape(k.uriSecrets[n]) + "@elsewhere/vh" }
	k.mustCall(t, "POST", "/api/definitions", fmt.Sprintf(`{"parameters":[{"component":"shovel","vhost":"/","name":"n","value":{"src-uri":%q,"dest-uri":[%q],"src-queue":"a","dest-queue":"b"}},`+
		`{"component":"federation-upstream","vhost":"/","name":"n","value":{"uri":%q}}]}`, uri(0), uri(1), uri(2)))
	k.mustCall(t, "POST", "/api/definitions", fmt.Sprintf(`{"users":[{"name":"imported","password":%q,"tags":""}],`+
		`"parameters":[{"component":"shovel","vhost":"/","name":"m","value":{"src-uri":%q}}]}`, k.newSecret("import"), uri(3)))
	k.mustCall(t, "PUT", "/api/queues/%2F/n", "{}")
	payload := k.newSecret("payload")
	k.uriSecrets = append(k.uriSecrets, payload)
	k.mustCall(t, "PUT", "/api/parameters/schedule/%2F/n", fmt.Sprintf(`{"value":{"cron":"0 0 1 1 *","queue":"n","payload":%q}}`, payload))
	k.mustCall(t, "PUT", "/api/policies/%2F/n", `{"pattern":"n","definition":{"max-length":9}}`)
}

// tryLogins logs in with valid and invalid credentials.
func (k *secretsNode) tryLogins(t *testing.T) {
	password := k.all[slices.IndexFunc(k.all, func(s string) bool { return strings.Contains(s, "put-again") })]
	for _, c := range []struct {
		password string
		valid    bool
	}{{password, true}, {k.newSecret("wrong"), false}} {
		if status, _ := k.call(t, "GET", "/api/whoami", "", basicAuth("put", c.password)); (status == 200) != c.valid {
			t.Errorf("HTTP login: status %d", status)
		}
		header := http.Header{"Content-Type": {"application/x-www-form-urlencoded"}}
		k.call(t, "POST", "/api/login", url.Values{"username": {"put"}, "password": {c.password}}.Encode(), header)
		encoded := url.QueryEscape(base64.StdEncoding.EncodeToString([]byte("put:" + c.password)))
		k.call(t, "GET", "/api/whoami", "", http.Header{"Cookie": {"auth=" + encoded}})
		k.call(t, "GET", "/api/definitions?auth="+encoded, "", http.Header{"X": {"y"}})
		renewed := k.newSecret("renewed")
		var both sync.WaitGroup // concurrently, because a refusal is delayed
		for _, auth := range []amqp.Authentication{&amqp.PlainAuth{Username: "put", Password: c.password},
			&amqp.AMQPlainAuth{Username: "put", Password: c.password}} {
			both.Go(func() { k.connect(t, auth, c.valid, renewed) })
		}
		both.Wait()
	}
	for _, header := range []string{"Basic hush", "Basic " + base64.StdEncoding.EncodeToString([]byte(k.newSecret("no colon"))),
		"Bearer " + k.newSecret("token"), "Basic " + base64.StdEncoding.EncodeToString([]byte("put:"+k.newSecret("control")+"\x00\n"))} {
		k.call(t, "GET", "/api/whoami", "", http.Header{"Authorization": {header}})
	}
}

// connect logs in over AMQP and, if that succeeds, sends renewed in connection.update-secret.
func (k *secretsNode) connect(t *testing.T, auth amqp.Authentication, valid bool, renewed string) {
	conn, err := amqp.DialConfig("amqp://"+k.node.Address(), amqp.Config{SASL: []amqp.Authentication{auth}})
	if (err == nil) != valid {
		t.Errorf("AMQP login: %v", err)
	}
	if err == nil {
		err = conn.UpdateSecret(renewed, "expires")
		_ = conn.Close()
	}
	k.checkNoLeak(t, "an AMQP error", fmt.Sprint(err))
}

// sendInvalidRequests sends invalid requests that contain a password.
func (k *secretsNode) sendInvalidRequests(t *testing.T) {
	p := k.newSecret("mistake")
	for _, body := range []string{
		`{"password":"` + p, `{"password":["` + p + `"],"tags":""}`, `{"password":{"a":"` + p + `"},"tags":""}`, `{"password":"` + p + `"}`,
		`{"password":"` + p + `","tags":7}`, `{"password":"` + p + `","tags":{}}`, `{"password_hash":"` + p + `","tags":""}`,
		`{"password":"` + p + `","password_hash":"` + p + `","tags":""}`, `{"password":"` + p + `","tags":"","limits":["x"]}`, `["` + p + `"]`, `"` + p + `"`,
		`{"password":"` + p + `","tags":"","hashing_algorithm":"none"}`, p, `password=` + p,
	} {
		if status, _ := k.call(t, "PUT", "/api/users/mistaken", body, nil); status < 400 {
			k.mustCall(t, "DELETE", "/api/users/mistaken", "")
		}
		for _, definitions := range []string{`{"users":[` + body + `]}`, `{"users":` + body + `}`, `{"parameters":[` + body + `]}`, `{"users":[{"name":"x"},` + body + `]}`} {
			k.call(t, "POST", "/api/definitions", definitions, nil)
		}
		for _, path := range []string{"/api/parameters/shovel/%2F/bad", "/api/global-parameters/bad", "/api/parameters/nosuch/%2F/bad", "/api/cluster-name",
			"/api/exchanges/%2F/amq.direct/publish", "/api/queues/%2F/n/get", "/api/users/bulk-delete"} {
			for _, method := range []string{"PUT", "POST"} {
				k.call(t, method, path, body, nil)
			}
		}
	}
	for _, name := range []string{"bad"} {
		k.call(t, "DELETE", "/api/global-parameters/"+name, "", nil)
		k.call(t, "DELETE", "/api/parameters/shovel/%2F/"+name, "", nil)
	}
	k.mustCall(t, "PUT", "/api/cluster-name", `{"name":"c"}`)
	k.call(t, "GET", "/api/auth/hash_password/"+url.PathEscape(k.newSecret("hash")), "", nil)
}

// runCommands runs the CLI tools with passwords among their arguments.
func (k *secretsNode) runCommands(t *testing.T) {
	password := k.newSecret("added")
	uri := "http://put:" + url.PathEscape(k.newSecret("tool uri")) + "@" + k.api
	for _, argv := range [][]string{
		{"rabbitmqctl", "add_user", "added", password}, {"rabbitmqctl", "add_user", "added", k.newSecret("added twice")},
		{"rabbitmqctl", "change_password", "added", password}, {"rabbitmqctl", "change_password", "nobody", k.newSecret("changed")},
		{"rabbitmqctl", "authenticate_user", "added", password}, {"rabbitmqctl", "authenticate_user", "added", k.newSecret("authenticated")},
		{"rabbitmqctl", "add_user", "added", password, "one more"}, {"rabbitmqctl", "add_user", "--no-such-flag", "added", password},
		{"rabbitmqctl", "list_users", "--uri", uri}, {"rabbitmqctl", "list_users", "--uri", strings.Replace(uri, "http:", "amqp:", 1)},
		{"rabbitmqctl", "list_users", "--uri", uri + "%zz:\x7f"}, {"rabbitmqctl", "list_users", "--uri", strings.Replace(uri, k.api, "127.0.0.1:1", 1)},
		{"rabbitmqctl", "list_users"}, {"rabbitmqctl", "environment"}, {"rabbitmqctl", "status"}, {"rabbitmqctl", "report"}, {"rabbitmqctl", "list_connections"},
		{"rabbitmqctl", "set_parameter", "shovel", "bad", `{"src-uri":"amqp://a:` + k.newSecret("parameter") + `@h"`}, {"rabbitmq-diagnostics", "status"},
		{"rabbitmqctl", "list_global_parameters"}, {"rabbitmqctl", "list_permissions"}, {"rabbitmqctl", "cluster_status"}, {"rabbitmq-diagnostics", "server_version"},
		{"rabbitmqctl", "export_definitions", filepath.Join(t.TempDir(), "defs.json")}, {"rabbitmqctl", "list_parameters"},
	} {
		r := k.run(t, argv...)
		var allowed []string
		if argv[1] == "list_parameters" || argv[1] == "report" {
			allowed = k.uriSecrets
		}
		k.checkNoLeak(t, strings.Join(argv[:2], " "), r.Stdout+r.Stderr, allowed...)
	}
	// doctor has findings, so it exits with an error
	out, _ := harness.Command(t, "doctor", "--data-dir", k.node.Dir()).CombinedOutput()
	k.checkNoLeak(t, "leveret doctor", string(out))
}

// checkInvalidConfigs runs `config check` and `server` with configuration files that contain a
// password, most of them invalid.
func (k *secretsNode) checkInvalidConfigs(t *testing.T) {
	p := k.newSecret("configured")
	dir := t.TempDir()
	certificate, key := absPath(t, "../../internal/certs/testdata/test.pem"), absPath(t, "../../internal/certs/testdata/aes256.key")
	for _, c := range []struct{ name, text string }{
		{"a.conf", "default_pass " + p}, {"b.conf", "default_pass = 'x' y = " + p + " # " + p}, {"c.conf", "default_passw = " + p}, {"d.conf", p},
		{"e.conf", "default_pass = encrypted:" + p}, {"f.conf", "heartbeat = " + p}, {"g.conf", "ssl_options.key.RSAPrivateKey = " + p},
		{"h.conf", "listeners.ssl.1 = 127.0.0.1:0\nssl_options.certfile = " + certificate + "\nssl_options.keyfile = " + key + "\nssl_options.password = " + p},
		{"i.config", `[{rabbit, [{default_pass, <<"` + p + `">>}, 7, "` + p + `"]}].`}, {"j.config", `[{rabbit, [{default_pass, {encrypted, <<"` + p + `">>}}]}].`},
		{"k.config", `[{rabbit, [{default_pass, "` + p}, {"l.config", `[{rabbit, [{default_pas, <<"` + p + `">>}]}].`},
		{"m.conf", "definitions.https.url = https://u:" + p + "@h/"}, {"n.conf", "definitions.tls.password = " + p}, {"o.conf", "log.console.level = " + p},
	} {
		name := filepath.Join(dir, c.name)
		k.writeFile(t, name, c.text)
		for _, argv := range [][]string{{"config", "check", name}, {"server", "--config", name, "--data-dir", filepath.Join(dir, "data"),
			"--amqp", k.node.Address(), "--http", k.api, "--metrics", k.metrics}} {
			out, started, err := runUntilStartup(t, argv)
			switch {
			case argv[0] != "server":
			case started || err == nil:
				t.Errorf("%s: the node started although its address is in use", c.text)
			}
			k.checkNoLeak(t, strings.Join(argv[:2], " ")+" of "+c.name, out)
		}
	}
}

// runUntilStartup returns all output of a command. If the command starts a node, it stops that node.
func runUntilStartup(t *testing.T, argv []string) (out string, started bool, err error) {
	cmd := harness.Command(t, argv...)
	pipe, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	cmd.Stderr = cmd.Stdout
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	for lines := bufio.NewScanner(pipe); lines.Scan(); {
		out += lines.Text() + "\n"
		if strings.Contains(lines.Text(), "Server startup complete") {
			started = true
			if err := cmd.Process.Signal(os.Interrupt); err != nil {
				t.Error(err)
			}
		}
	}
	return out, started, cmd.Wait()
}

// readAllEndpoints reads every GET endpoint of the API, and the metrics.
func (k *secretsNode) readAllEndpoints(t *testing.T) {
	_, text := k.call(t, "GET", "/api/leveret/openapi.json", "", nil)
	var document struct {
		Paths map[string]map[string]json.RawMessage `json:"paths"`
	}
	if err := json.Unmarshal([]byte(text), &document); err != nil {
		t.Fatal(err)
	}
	_, text = k.call(t, "GET", "/api/connections", "", nil)
	var connections []struct{ Name string }
	if err := json.Unmarshal([]byte(text), &connections); err != nil || len(connections) == 0 {
		t.Fatal(text, err)
	}
	names := strings.NewReplacer("{vhost}", "%2F", "{user}", "put", "{exchange}", "amq.topic", "{component}", "shovel", "{queue}", "n", "{name}", "n", "{node}", "c",
		"{connection}", url.PathEscape(connections[0].Name), "{channel}", url.PathEscape(connections[0].Name+" (1)"), "{kind}", "q", "{destination}", "n", "{props}", "~",
		"/profile", "/profile?seconds=1")
	if _, text := k.call(t, "GET", "/api/parameters", "", nil); !strings.Contains(text, k.uriSecrets[0]) {
		t.Errorf("the API does not return the shovel's URI: %s", text)
	}
	found := 0
	for path, item := range document.Paths {
		if _, reads := item["get"]; !reads || strings.HasSuffix(path, "/live") ||
			strings.HasSuffix(path, "/watch") || strings.HasSuffix(path, "/logs") || strings.Contains(path, "hash_password") {
			continue
		}
		if status, _ := k.call(t, "GET", names.Replace(path), "", nil); status == http.StatusOK {
			found++
		}
	}
	if found < 60 {
		t.Errorf("only %d endpoints returned 200, want at least 60", found)
	}
	for _, stream := range []string{"live", "watch", "logs"} {
		k.checkNoLeak(t, "the stream "+stream, k.read(t, k.operator, "http://node/api/leveret/"+stream))
	}
	for _, path := range []string{"/metrics", "/metrics/per-object", "/metrics/detailed?family=connection_metrics&family=queue_metrics&family=auth_attempt_metrics"} {
		k.checkNoLeak(t, path, k.read(t, http.DefaultClient, "http://"+k.metrics+path))
	}
}

// read returns the response body, or the first event if the response is an event stream.
func (k *secretsNode) read(t *testing.T, c *http.Client, url string) string {
	t.Helper()
	resp := apitest.Client{HTTP: c}.Open(t, "GET", url, "")
	defer resp.Body.Close()
	testkit.Equal(t, url, resp.StatusCode, http.StatusOK)
	var text strings.Builder
	var err error
	for lines := bufio.NewReader(resp.Body); err == nil && !strings.HasSuffix(text.String(), "}\n\n"); {
		var line string
		line, err = lines.ReadString('\n')
		text.WriteString(line)
	}
	if text.Len() == 0 || err != nil && err != io.EOF {
		t.Errorf("%s returned %q: %v", url, text.String(), err)
	}
	return text.String()
}

// scanDataDir searches every file in the data directory. URI passwords are allowed in meta.db,
// which stores the parameters.
func (k *secretsNode) scanDataDir(t *testing.T) {
	scanned := map[string]bool{}
	err := filepath.WalkDir(k.node.Dir(), func(path string, d fs.DirEntry, err error) error {
		if err != nil || !d.Type().IsRegular() {
			return err
		}
		text, err := os.ReadFile(path)
		scanned[d.Name()] = true
		var allowed []string
		if d.Name() == "meta.db" {
			allowed = k.uriSecrets
		}
		k.checkNoLeak(t, "file "+d.Name(), string(text), allowed...)
		return err
	})
	if err != nil || !scanned["meta.db"] || !scanned["node.log"] {
		t.Error(scanned, err)
	}
}
