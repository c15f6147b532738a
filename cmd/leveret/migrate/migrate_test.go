package migrate

import (
	"crypto/tls"
	"encoding/pem"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/cmd/leveret/ctl"
	"github.com/leveretmq/leveret/mgmt/api"
)

func TestMigrateAndFinish(t *testing.T) {
	p := startPair(t)
	const vhost = "a/b @?%"
	long := strings.Repeat("é", 127)
	p.addVHost(vhost)
	p.source.do("PUT", api.Path("permissions", vhost, "mover"), `{"configure": "", "write": "", "read": ".*"}`)
	names := []string{"..", "x/y#z", long + "1", long + "2"}
	for i, name := range names {
		p.source.fill(vhost, name, nil, i+1)
	}
	p.source.fill("/", "rpc", nil, 2)

	before := p.source.do("GET", "definitions", "") + p.target.do("GET", "definitions", "")
	p.succeeds("--dry-run --exclude rpc", "Would import", "x/y#z classic 2 0 move", "rpc classic 2 0 skip: not selected")
	if p.source.do("GET", "definitions", "")+p.target.do("GET", "definitions", "") != before {
		t.Error("the dry run has changed definitions")
	}
	p.fails("--finish", "no migration from this RabbitMQ has started")

	p.succeeds("--exclude rpc", "Created 4 shovels", "x/y#z done 2 0 0", "--finish")
	p.succeeds("--finish --dry-run", "would remove 4 shovels")
	p.target.expectShovels(4)
	p.fails("--finish --include .", "rpc failed", "no shovel was removed")
	p.succeeds("--finish", "previous run: --exclude rpc", "Removed 4 shovels", `skipped queue "rpc" in vhost "/" has 2 messages`)
	p.target.expectShovels(0)
	for i, name := range names {
		p.source.expectLength(vhost, name, 0)
		p.target.expectLength(vhost, name, i+1)
	}
	p.target.expectLength("/", "rpc", 0)
}

func TestFinishRefusesQueueInUse(t *testing.T) {
	p := startPair(t)
	p.source.fill("/", "q", nil, 1)
	holder := p.source.channel("/")
	if _, ok, err := holder.Get("q", false); !ok {
		t.Fatal(err)
	}
	consumer := p.source.consume("q")
	p.succeeds("--until caught-up", "q switch consumers 0 0 1")
	p.fails("--finish", "q switch consumers")
	if err := consumer.Channel.Close(); err != nil {
		t.Fatal(err)
	}
	p.fails("--finish", "has not acknowledged 1 message")
	p.target.expectShovels(1)
	if err := holder.Channel.Close(); err != nil {
		t.Fatal(err)
	}
	p.succeeds("")
	p.on = map[string]func(){"Removed 1 shovel": func() {
		p.source.await("consumers?columns=consumer_tag", "[]") // the shovel stops a moment after its removal
		p.source.fill("/", "q", nil, 1)
	}}
	p.fails("--finish", "has received 1 message on RabbitMQ since the check")
	p.succeeds("")
	p.target.expectLength("/", "q", 2)
}

func TestRetryQueueKeepsRoutingKeys(t *testing.T) {
	p := startPair(t)
	p.source.fill("/", "work", nil, 0)
	p.source.fill("/", "wait", amqp.Table{"x-dead-letter-exchange": ""}, 0)
	p.source.do("POST", "bindings/%2F/e/amq.fanout/q/wait", "{}")
	p.source.do("POST", "exchanges/%2F/amq.fanout/publish",
		`{"routing_key": "work", "properties": {}, "payload": "", "payload_encoding": "string"}`)
	p.succeeds("--with-retries", "BCC")
	p.target.do("POST", "queues/%2F/wait/get", `{"count": 1, "ackmode": "reject_requeue_false", "encoding": "auto"}`)
	p.target.await("queues/%2F/work?columns=messages_ready", `"messages_ready":1`)
}

func TestRetriesExpireOnRabbitMQ(t *testing.T) {
	p := startPair(t)
	p.source.fill("/", "hidden", nil, 0)
	p.source.do("PUT", "queues/%2F/temporary", `{"durable": true, "auto_delete": true}`)
	p.source.fill("/", "wait", nil, 0)
	p.source.do("PUT", "policies/%2F/p", `{"pattern": "wait", "definition": {"dead-letter-exchange": ""}}`)
	p.source.do("POST", "bindings/%2F/e/amq.fanout/q/wait", "{}")
	p.source.do("POST", "exchanges/%2F/amq.fanout/publish", `{"routing_key": "temporary",
		"properties": {"headers": {"BCC": ["hidden"]}}, "payload": "", "payload_encoding": "string"}`)
	p.succeeds("--dry-run", "--with-retries")
	p.succeeds("--until caught-up", "Created 1 shovel", "--with-retries")
	p.fails("--finish", "no shovel was removed")
	p.source.do("POST", "queues/%2F/wait/get", `{"count": 1, "ackmode": "reject_requeue_false", "encoding": "auto"}`)
	p.succeeds("", "wait done")
	p.source.expectLength("/", "temporary", 1)
	p.target.expectLength("/", "hidden", 1)
	p.succeeds("--finish --leave-behind skipped", "Removed 1 shovel")

	p.target.consume("wait") // so it is a work queue
	p.succeeds("--until started", "Created 2 shovels")
}

// The number of copied messages proves nothing once retention has shortened the original, or clients extend the copy.
func TestFinishChecksTheEndOfAStream(t *testing.T) {
	p := startPair(t)
	p.source.fill("/", "log", amqp.Table{"x-queue-type": "stream"}, 5)
	p.succeeds("")
	direct, status := p.uri, p.target.do("GET", "shovels", "")
	for _, edited := range []string{
		strings.Replace(status, `"stream_next":5`, `"stream_next":3`, 1),
		strings.ReplaceAll(status, `"stream_`, `"absent_`), // RabbitMQ has delivered nothing
	} {
		mux := http.NewServeMux()
		mux.Handle("/", proxyTo(p.target))
		mux.HandleFunc("/api/shovels", func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, edited) })
		web := httptest.NewServer(mux)
		t.Cleanup(web.Close)
		p.uri = web.URL
		p.fails("--finish --dry-run", "has 5 offsets on RabbitMQ", "pass --leave-behind streams")
	}
	p.uri = direct
	p.succeeds("--finish", "The migration is finished")
}

func TestFinishRefusesLeftovers(t *testing.T) {
	p := startPair(t)
	p.source.fill("/", "q", nil, 0)
	p.source.do("PUT", "queues/%2F/temporary", `{"durable": true, "auto_delete": true}`)
	p.source.do("PUT", "exchanges/%2F/later",
		`{"type": "x-delayed-message", "durable": true, "arguments": {"x-delayed-type": "fanout"}}`)
	p.source.do("POST", "bindings/%2F/e/later/q/q", "{}")
	p.succeeds("--until started")
	p.succeeds("--finish --dry-run")
	for _, exchange := range []string{"later", "amq.default"} {
		p.source.do("POST", "exchanges/%2F/"+exchange+"/publish", `{"routing_key": "temporary",
			"properties": {"headers": {"x-delay": 3600000}}, "payload": "", "payload_encoding": "string"}`)
	}
	p.fails("--finish --leave-behind skipped", "has 1 delayed message on RabbitMQ; wait")
	p.fails("--finish --leave-behind delayed", `"temporary" in vhost "/" has 1 message on RabbitMQ; let`)
	p.succeeds("--finish --leave-behind delayed,skipped", "Removed 1 shovel", "stay on RabbitMQ")
}

func TestVersionThatNeedsConfigurePermission(t *testing.T) {
	p := startPair(t)
	p.source.fill("/", "q", nil, 0)
	overview := regexp.MustCompile(`"rabbitmq_version":"[^"]*"`).ReplaceAllString(p.source.do("GET", "overview", ""),
		`"rabbitmq_version":"4.2.6"`)
	mux := http.NewServeMux()
	mux.Handle("/", proxyTo(p.source))
	mux.HandleFunc("/api/overview", func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, overview) })
	web := httptest.NewServer(mux)
	defer web.Close()
	p.url = "http://mover:" + secret + "@" + web.Listener.Addr().String()
	p.fails("--dry-run", `may not configure queue "q"`, `mover '.*' '^$' '.*'`)
	p.source.do("PUT", "permissions/%2F/mover", `{"configure": ".*", "write": "^$", "read": ".*"}`)
	p.succeeds("--dry-run")
}

func TestDefinitionsThatStayBehind(t *testing.T) {
	p := startPair(t)
	p.source.do("POST", "definitions", `{
		"users": [{"name": "guest", "password": "guest", "tags": "administrator,old"}],
		"global_parameters": [{"name": "cluster_name", "value": "old"}, {"name": "mine", "value": 9007199254740993}],
		"parameters": [
			{"vhost": "/", "component": "shovel", "name": "s", "value": {"src-uri": "amqp://", "src-queue": "q", "dest-uri": "amqp://", "dest-queue": "r"}},
			{"vhost": "/", "component": "federation-upstream", "name": "u", "value": {"uri": "amqp://u:s3cret@"}},
			{"vhost": "/", "component": "unknown", "name": "x", "value": 1}],
		"exchanges": [{"vhost": "/", "name": "fed A", "type": "fanout", "durable": true, "arguments": {"x-internal-purpose": "federation"}}],
		"queues": [{"vhost": "/", "name": "fed", "durable": true, "arguments": {"x-internal-purpose": "federation"}},
			{"vhost": "/", "name": "temporary", "durable": true, "auto_delete": true}],
		"bindings": [{"vhost": "/", "source": "fed A", "destination": "fed", "destination_type": "queue", "routing_key": ""}]}`)
	id := p.target.do("GET", "global-parameters", "")
	p.succeeds("", `shovel "s" in vhost "/" is not imported`, `federation-upstream "u"`, "component unknown is not supported",
		`user "guest" keeps the password`, "fed skipped", "auto-delete queue")
	p.target.expect(map[string]bool{"parameters/shovel/%2F/s": false, "parameters/federation-upstream/%2F/u": false,
		"queues/%2F/fed": false, "exchanges/%2F/fed%20A": false, "queues/%2F/temporary": false, "users/mover": true,
		"global-parameters/cluster_name": false})
	if got := p.target.do("GET", "users/guest", ""); strings.Contains(got, "old") {
		t.Errorf("the user of --uri was replaced: %s", got)
	}
	if got := p.target.do("GET", "global-parameters", ""); !strings.Contains(got, strings.Trim(id, "[]")) || !strings.Contains(got, "9007199254740993") {
		t.Errorf("global parameters %s, want those of %s and mine", got, id)
	}
	p.succeeds("--with-links --until imported", "Imported 2 parameters")
	p.target.expect(map[string]bool{"parameters/shovel/%2F/s": true})
	p.succeeds("--cancel", "Removed 0 shovels")
}

func TestResumeKeepsChangesOnLeveret(t *testing.T) {
	p := startPair(t)
	p.addVHost("gone")
	p.source.fill("/", "q", nil, 3)
	policy := func(n node, name, ttl string) {
		n.do("PUT", "policies/%2F/"+name, `{"pattern": "none", "definition": {"message-ttl": `+ttl+`}}`)
	}
	policy(p.source, "changed", "1")
	policy(p.source, "deleted", "1")
	p.succeeds("--until started")

	policy(p.target, "changed", "777")
	policy(p.target, "both", "777")
	policy(p.source, "both", "1")
	p.target.do("DELETE", "policies/%2F/deleted", "")
	p.target.do("DELETE", "vhosts/gone", "")
	p.source.do("PUT", "exchanges/gone/x", `{"type": "fanout"}`)
	p.source.fill("/", "new", nil, 1)
	p.on = map[string]func(){"Created 1 shovel": func() { p.source.fill("/", "newer", nil, 2) }}
	p.succeeds("", "Resuming with 1 shovel", "Imported 1 queue.", "newer done")
	p.target.expect(map[string]bool{"policies/%2F/deleted": false, "vhosts/gone": false})
	if got := p.target.do("GET", "policies", ""); strings.Count(got, "777") != 2 {
		t.Errorf("the policies were reverted: %s", got)
	}
	for queue, want := range map[string]int{"q": 3, "new": 1, "newer": 2} {
		p.target.expectLength("/", queue, want)
	}

	p.succeeds("--reimport --until imported", `policy "changed" in vhost "/" exists on Leveret, and the import replaces its message-ttl`)
	p.target.expect(map[string]bool{"policies/%2F/deleted": true, "exchanges/gone/x": true})
}

func TestSelectVHost(t *testing.T) {
	p := startPair(t)
	p.addVHost("closed")
	p.source.fill("closed", "q", nil, 1)
	p.source.fill("/", "q", nil, 1)
	p.source.do("PUT", "users/stranger", `{"password": "x", "tags": ""}`)
	p.fails("", `rabbitmqctl set_permissions -p closed mover '^$'`)
	p.source.do("PUT", "permissions/closed/mover", `{"configure": "", "write": "", "read": "^other$"}`)
	p.fails("--dry-run", `may not read queue "q" in vhost "closed"`, "Would import")
	p.fails("--vhost missing", `no virtual host "missing"`)
	p.target.expect(map[string]bool{"users/mover": false})
	p.succeeds("--vhost /")
	p.target.expect(map[string]bool{"vhosts/closed": false, "users/stranger": false, "users/mover": true})
}

func TestStreamIsCopiedOnce(t *testing.T) {
	p := startPair(t)
	stream := amqp.Table{"x-queue-type": "stream"}
	p.source.fill("/", "log", stream, 5)
	p.succeeds("", "log done 5")
	p.source.fill("/", "log", stream, 2)
	p.succeeds("", "log done 7")
	address := p.url
	p.url = ""
	p.succeeds("--cancel --dry-run", "would remove 1 shovel")
	p.succeeds("--cancel", "Removed 1 shovel")
	p.url = address
	p.succeeds("", "log skipped")
	p.fails("--finish", "pass --leave-behind streams")
	p.target.expectShovels(0)
	p.source.expectLength("/", "log", 7)
	p.target.expectLength("/", "log", 7)
}

func TestShovelWaitsWhileLeveretWouldDrop(t *testing.T) {
	p := startPair(t)
	p.source.fill("/", "ttl", amqp.Table{"x-message-ttl": 3600_000}, 0)
	consumer := p.source.consume("ttl")
	p.source.fill("/", "short", nil, 5)
	p.target.do("PUT", "policies/%2F/p", `{"pattern": "short", "definition": {"max-length-bytes": 10}}`)
	p.succeeds("--until started", "short blocked", "exceed max-length-bytes 10", "ttl switch consumers", "has no shovel yet")
	p.target.expectShovels(0)

	p.target.do("DELETE", "policies/%2F/p", "")
	p.succeeds("--until caught-up", "Created 1 shovel")
	p.target.await("queues/%2F/short?columns=messages_ready", `"messages_ready":5`) // the shovel may still hold some
	p.target.expectLength("/", "short", 5)
	p.target.consume("ttl")
	p.succeeds("--until caught-up", "Created 1 shovel")
	p.succeeds("--cancel", "Removed 2 shovels")
	p.source.await("queues/%2F/short?columns=consumers", `"consumers":0`) // a shovel stops after its removal

	p.target.do("PUT", "policies/%2F/p", `{"pattern": "short", "definition": {"max-length": 5}}`)
	p.source.fill("/", "short", nil, 1)
	p.succeeds("--dry-run", "exceed max-length 5")
	if err := consumer.Channel.Close(); err != nil {
		t.Fatal(err)
	}
	p.succeeds("--allow-drops", "short done 1")
}

func TestNewPasswordRepairsShovels(t *testing.T) {
	p := startPair(t)
	p.source.fill("/", "q", nil, 1)
	p.succeeds("")
	p.source.do("PUT", "users/mover", `{"password": "s3cret2", "tags": "administrator"}`)
	p.source.do("DELETE", "connections/username/mover", "")
	p.target.await("shovels?columns=reason", "ACCESS_REFUSED")
	p.source.fill("/", "q", nil, 1)
	p.url = "http://mover@" + p.source.HTTPAddr() + "/#/queues"
	p.fails("", "no password was given")
	p.stdin = "s3cret2\n"
	p.succeeds("", "Password of the RabbitMQ user", "Gave the failing shovel")
	p.target.expectLength("/", "q", 2)
	p.stdin = ""
	t.Setenv(passwordVariable, "s3cret2")
	p.succeeds("--finish")
}

// proxyTo adds no forwarding headers, with which guest could not log in.
func proxyTo(n node) *httputil.ReverseProxy {
	to := &url.URL{Scheme: "http", Host: n.HTTPAddr()}
	return &httputil.ReverseProxy{Rewrite: func(r *httputil.ProxyRequest) { r.SetURL(to) }}
}

func TestWatchOutlastsOutage(t *testing.T) {
	p := startPair(t)
	p.source.fill("/", "q", nil, 1)
	var down atomic.Bool
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if down.Load() {
			w.WriteHeader(http.StatusServiceUnavailable)
			return
		}
		proxyTo(p.target).ServeHTTP(w, r)
	}))
	defer proxy.Close()
	p.uri = proxy.URL
	p.on = map[string]func(){"Created": func() { down.Store(true) }, "retrying": func() { down.Store(false) }}
	p.succeeds("", "The state of the queues is unknown", "q done")
}

func TestWatchEnds(t *testing.T) {
	p := startPair(t)
	p.source.fill("/", "q", nil, 0)
	p.source.consume("q")
	_, err := p.execute("--timeout 50ms")
	if e, ok := errors.AsType[*ctl.Exit](err); !ok || e.Code != exitTimeout {
		t.Errorf("error %v, want exit code %d", err, exitTimeout)
	}
	other := *p
	p.on = map[string]func(){"switch consumers": func() { other.succeeds("--cancel") }}
	p.fails("", "was removed while this command ran")
	p.target.expectShovels(0)
}

func TestTLS(t *testing.T) {
	p := startPair(t)
	p.source.fill("/", "q", nil, 1)
	web := httptest.NewTLSServer(proxyTo(p.source))
	defer web.Close()
	l, err := tls.Listen("tcp", "127.0.0.1:0", &tls.Config{Certificates: web.TLS.Certificates})
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	go func() {
		for c, err := l.Accept(); err == nil; c, err = l.Accept() {
			if plain, err := net.Dial("tcp", p.source.Addr()); err == nil {
				go func() { _, _ = io.Copy(plain, c); plain.Close() }()
				go func() { _, _ = io.Copy(c, plain); c.Close() }()
			}
		}
	}()
	ca := filepath.Join(t.TempDir(), "ca@1.pem")
	certificate := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: web.Certificate().Raw})
	if err := os.WriteFile(ca, certificate, 0o600); err != nil {
		t.Fatal(err)
	}
	p.url = "https://mover:" + secret + "@" + web.Listener.Addr().String()
	p.fails("", "pass the CA of its certificate with --ca-file")
	p.fails("--ca-file "+ca, "reports no amqps listener")
	p.succeeds("--ca-file "+ca+" --amqp-uri amqps://"+l.Addr().String(), "q done 1")
}

func TestBadInput(t *testing.T) {
	p := startPair(t)
	p.source.fill("/", "q", nil, 1)
	p.source.do("PUT", "users/viewer", `{"password": "s3cret", "tags": "monitoring"}`)
	other := httptest.NewServer(http.NotFoundHandler())
	defer other.Close()
	closed := httptest.NewServer(nil)
	closed.Close()
	good, host := p.url, p.source.HTTPAddr()
	before := p.target.do("GET", "definitions", "")
	for _, c := range []struct{ url, flags, want string }{
		{"", "", "needs one argument"},
		{good, good, "needs one argument"},
		{"mover:s3cret@" + host, "", "must start with http:// or https://"},
		{"amqp://mover:s3cret@" + host, "", "must start with http:// or https://"},
		{"http://mover:s3cret", "", "host or port is missing or malformed"},
		{"http://mover:s3cret%@" + host, "", "write % in the user name or password as %25"},
		{"http://" + host, "", "no user name"},
		{"http://mover:s3cret-wrong@" + host, "", `RabbitMQ refused the user "mover"`},
		{"http://viewer:s3cret@" + host, "", "administrator tag"},
		{"http://mover:s3cret@" + other.Listener.Addr().String(), "", "including its path prefix"},
		{"http://mover:s3cret@" + closed.Listener.Addr().String(), "", "rabbitmq_management is enabled"},
		{"http://mover:s3cret@" + closed.Listener.Addr().String(), "--cancel", "omit the URL"},
		{p.uri, "", "is the Leveret cluster that you are migrating to"},
		{good, "--amqp-uri " + p.target.URL(), `is the cluster "new@host"`},
		{good, "--amqp-uri amqp://" + closed.Listener.Addr().String(), "cannot connect to RabbitMQ"},
		{good, "--amqp-uri amqp://mover:s3cret-wrong@" + p.source.Addr(), "refused the AMQP login"},
		{good, "--amqp-uri amqp://u:s3cret@" + p.source.Addr() + "/vhost", "must not have a virtual host"},
		{good, "--amqp-uri amqp://u@" + p.source.Addr(), "needs a password"},
		{good, "--uri " + other.URL, "not the management API of a Leveret node"},
		{good, "--uri http://guest:s3cret@" + p.target.HTTPAddr(), "needs the login of an administrator"},
		{good, "--uri " + closed.URL, "cannot reach Leveret"},
		{good, "--ca-file " + os.DevNull, "contains no PEM certificate"},
		{good, "--include (", "invalid --include"},
		{good, "--exclude=", "must not be empty"},
		{good, "--leave-behind all", "expected delayed, retained, skipped or streams"},
		{good, "--until never", "expected imported, started, caught-up or done"},
		{good, "--quiet-period 1ms", "must be at least"},
		{good, "--finish --cancel", "cannot be combined"},
		{good, "--finish --with-links", "has no effect"},
	} {
		p.url = c.url
		p.fails(c.flags, c.want)
	}
	p.url = good
	p.target.SetLinkPlugins(false, false)
	p.fails("", "leveret plugins enable rabbitmq_shovel")
	if p.target.do("GET", "definitions", "") != before {
		t.Error("a command that failed has changed definitions")
	}
	p.succeeds("--until imported")
}
