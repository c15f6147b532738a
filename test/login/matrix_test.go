package login_test

import (
	"cmp"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/leveretmq/leveret/broker/login"
	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/server"
)

// The permission matrix runs every operation of matrix_operations_test.go as every kind of user: once with
// exactly the permissions that the operation needs, and once without each of them. A refused operation must
// leave the virtual host unchanged.

// grants are a user's permissions in the virtual host v:
//
//	vhost          access to v
//	tag:NAME       a tag
//	RIGHT:NAME     configure, write or read on a queue or exchange
//	RIGHT:NAME/KEY a routing key of a topic exchange
//
// A NAME that ends in * stands for all names with that prefix.
type grants []string

func (g grants) has(needed string) bool {
	return slices.ContainsFunc(g, func(one string) bool {
		prefix, wildcard := strings.CutSuffix(one, "*")
		return one == needed || wildcard && strings.HasPrefix(needed, prefix)
	})
}

// named returns the remainders of the grants that have the prefix.
func (g grants) named(prefix string) (names []string) {
	for _, one := range g {
		if name, ok := strings.CutPrefix(one, prefix); ok {
			names = append(names, name)
		}
	}
	return names
}

// registry is the user database of the mock backends.
type registry struct{ users sync.Map }

func (r *registry) of(user string) grants {
	g, _ := r.users.Load(user)
	all, _ := g.(grants)
	return all
}

func (r *registry) answerHTTP(path string, form url.Values) (int, string) {
	g, needed := r.of(form.Get("username")), form.Get("permission")+":"+form.Get("name")
	switch path {
	case "user":
		return http.StatusOK, "allow " + strings.Join(g.named("tag:"), " ")
	case "vhost":
		needed = "vhost"
	case "topic":
		needed += "/" + form.Get("routing_key")
	}
	return http.StatusOK, map[bool]string{true: "allow", false: "deny"}[g.has(needed)]
}

// ldapOptions makes each grant a group of a mock directory.
func (r *registry) ldapOptions(t *testing.T) login.LDAP {
	inGroup := func(name string) *login.Query {
		q, err := login.CompileQuery(login.Tuple{login.Atom("in_group"), "cn=" + name})
		if err != nil {
			t.Fatal(err)
		}
		return q
	}
	o := login.LDAP{Servers: []string{"127.0.0.1"},
		Port:  mockDirectory(t, func(user, group string) bool { return r.of(user).has(group) }),
		VHost: inGroup("vhost"), Resource: inGroup("${permission}:${name}"), Topic: inGroup("${permission}:${name}/${routing_key}")}
	for _, tag := range []string{"management", "monitoring", "policymaker", "administrator", "impersonator"} {
		o.Tags = append(o.Tags, login.TagFor{Tag: tag, If: inGroup("tag:" + tag)})
	}
	return o
}

// userKind is a way to authenticate and authorize users.
type userKind struct {
	name            string
	backend, cached login.Step
	token, internal bool // where the permissions are stored; by default in the registry
	cluster         bool // the user connects to a node that does not host the queues
}

var userKinds = []userKind{
	{name: "internal", backend: onlyBackend("internal")[0], internal: true},
	{name: "http in a cluster", backend: onlyBackend("http")[0], cluster: true},
	{name: "cached oauth2", backend: onlyBackend("cache")[0], cached: onlyBackend("oauth2")[0], token: true},
	{name: "ldap", backend: onlyBackend("ldap")[0]},
	{name: "http", backend: onlyBackend("http")[0]},
	{name: "oauth2", backend: onlyBackend("oauth2")[0], token: true},
	{name: "cached http", backend: onlyBackend("cache")[0], cached: onlyBackend("http")[0]},
	{name: "http with internal permissions", backend: login.Step{Authn: "http", Authz: []string{"internal"}}, internal: true},
}

// matrixKinds returns the kinds of users for this run. The first four include every backend and the cache.
func matrixKinds() []userKind { return userKinds[:testkit.Size(len(userKinds), 4, 2)] }

// matrix is the broker for one kind of user.
type matrix struct {
	userKind
	registry
	t           *testing.T
	host, entry *server.Server
	issuer      *issuer
	created     int    // number of users created
	initial     string // state of v; empty if v must be rebuilt
}

func newMatrix(t *testing.T, kind userKind) *matrix {
	m := &matrix{userKind: kind, t: t, issuer: newIssuer(t)}
	o := m.issuer.options()
	o.Backends, o.Cache = append(onlyBackend("internal"), kind.backend), login.Cache{Of: kind.cached, TTL: time.Hour}
	o.HTTP, o.LDAP = newAuthService(t, m.answerHTTP).options(), m.ldapOptions(t)
	if kind.cluster {
		nodes := twoNodes(t, o)
		m.host, m.entry = nodes[0], nodes[1]
	} else {
		m.host = startNode(t, server.Options{Logins: o})
		m.entry = m.host
	}
	return m
}

// user creates a user. All tokens have the same user name, as tokens of one application do.
func (m *matrix) user(g grants) account {
	if m.token {
		return account{"", m.issuer.token("ann", time.Hour, scopes(g)...)}
	}
	m.created++
	a := account{fmt.Sprint("user", m.created), "pw"}
	m.users.Store(a.name, g)
	if !m.internal {
		return a
	}
	put := func(path string, body map[string]any) {
		text, _ := json.Marshal(body) // cannot fail for strings
		administrator.must(m.t, m.host, "PUT", path, string(text))
	}
	pattern := func(prefix string) string {
		names := regexp.QuoteMeta(strings.Join(g.named(prefix), " "))
		return "^(" + strings.NewReplacer(" ", "|", `\*`, ".*").Replace(names) + ")$"
	}
	password := map[bool]string{true: a.password, false: "not used"}[m.backend.Authn == "internal"]
	put("users/"+a.name, map[string]any{"password": password, "tags": strings.Join(g.named("tag:"), ",")})
	if slices.Contains(g, "vhost") {
		put("permissions/v/"+a.name, map[string]any{"configure": pattern("configure:"), "write": pattern("write:"), "read": pattern("read:")})
		put("topic-permissions/v/"+a.name, map[string]any{"exchange": "topic", "write": pattern("write:topic/"), "read": pattern("read:topic/")})
	}
	return a
}

// scopes returns the scopes of a token. A scope with a routing key also grants the exchange.
func scopes(g grants) []string {
	vhost := map[bool]string{true: "v", false: "other"}[slices.Contains(g, "vhost")]
	all := []string{"read:" + vhost + "/nothing"}
	for _, one := range g {
		resource, _, _ := strings.Cut(one, "/")
		if right, name, _ := strings.Cut(one, ":"); right == "tag" {
			all = append(all, one)
		} else if name != "" && slices.Contains(g, resource) {
			all = append(all, right+":"+vhost+"/"+name)
		}
	}
	return all
}

const matrixTopology = `{
	"queues": [{"name": "q", "durable": true}, {"name": "dlq", "durable": true}, {"name": "target", "durable": true}],
	"exchanges": [{"name": "topic", "type": "topic", "durable": true}, {"name": "fanout", "type": "fanout", "durable": true}],
	"bindings": [
		{"source": "topic", "destination": "target", "destination_type": "queue", "routing_key": "key"},
		{"source": "topic", "destination": "fanout", "destination_type": "exchange", "routing_key": "e2e"},
		{"source": "fanout", "destination": "target", "destination_type": "queue", "routing_key": ""}]}`

// reset rebuilds v, unless it is unchanged. The queue q has a message, and dlq has a dead letter from target.
func (m *matrix) reset() {
	if m.initial != "" {
		return
	}
	administrator.call(m.t, m.host, "DELETE", "vhosts/v", "") // 404 the first time
	administrator.must(m.t, m.host, "PUT", "vhosts/v", "{}")
	administrator.must(m.t, m.host, "PUT", "permissions/v/guest", `{"configure": ".*", "write": ".*", "read": ".*"}`)
	for _, queue := range []string{"q", "dlq", "target"} { // declared first, so that they are on this node
		administrator.must(m.t, m.host, "PUT", "queues/v/"+queue, `{"durable": true}`)
	}
	administrator.must(m.t, m.host, "POST", "definitions/v", matrixTopology)
	for _, queue := range []string{"q", "dlq"} {
		administrator.must(m.t, m.host, "POST", "exchanges/v/amq.default/publish", `{"routing_key": "`+queue+`", "payload": "secret", "payload_encoding": "string",
			"properties": {"headers": {"x-death": [{"queue": "target", "exchange": "topic", "routing-keys": ["key"]}]}}}`)
	}
	m.initial = m.state()
}

// state describes the topology and the messages of v.
func (m *matrix) state() string {
	var d struct{ Queues, Exchanges, Bindings, Policies json.RawMessage }
	if err := json.Unmarshal([]byte(administrator.must(m.t, m.host, "GET", "definitions/v", "")), &d); err != nil {
		m.t.Fatal(err)
	}
	return fmt.Sprintf("%s", d) + administrator.must(m.t, m.host, "GET", "queues/v?columns=name,messages,state,paused", "")
}

// try runs an operation as a new user, and returns whether it succeeded and whether v has changed.
func (m *matrix) try(op *operation, g grants) (allowed, changed bool) {
	m.reset()
	allowed = op.run(&actor{m.t, m, m.user(append(slices.Clone(g), op.also...))})
	// A queue on another node settles a no-ack delivery a moment after the client has received it.
	if allowed && op.changes {
		testkit.Eventually(m.t, op.name+" changes v", func() bool { return m.state() != m.initial })
	}
	if changed = m.state() != m.initial; changed {
		m.initial = ""
	}
	return allowed, changed
}

func TestPermissionMatrix(t *testing.T) {
	for _, kind := range matrixKinds() {
		t.Run(kind.name, func(t *testing.T) {
			t.Parallel()
			m := newMatrix(t, kind)
			for _, op := range operations() {
				if allowed, changed := m.try(&op, op.needs); !allowed || changed != op.changes {
					t.Errorf("%s with %q: allowed=%t changed=%t", op.name, op.needs, allowed, changed)
				}
				for i, lacking := range op.needs {
					others := slices.Delete(slices.Clone(op.needs), i, i+1)
					if allowed, changed := m.try(&op, others); allowed || changed {
						t.Errorf("%s without %s: allowed=%t changed=%t", op.name, lacking, allowed, changed)
					}
				}
			}
		})
	}
}

// TestMessageSizeLimitOnEveryPath publishes one byte more than max_message_size.
func TestMessageSizeLimitOnEveryPath(t *testing.T) {
	var o server.Options
	o.Protocol.MaxMessageSize = 100
	m := &matrix{t: t, host: startNode(t, o)}
	m.entry = m.host
	m.reset()
	a, body := &actor{t, m, administrator}, strings.Repeat("x", 101)
	for _, fast := range []bool{false, true} {
		c := a.connect()
		if err := c.publish(fast, "fanout", "", body); codeOf(err) != 406 {
			t.Errorf("AMQP, fast path %t: %v, want 406", fast, err)
		}
		_ = c.conn.Close()
	}
	if status, answer := a.call(t, m.host, "POST", "exchanges/v/fanout/publish", httpMessage("", body)); status != http.StatusBadRequest {
		t.Errorf("HTTP: %d %s, want 400", status, answer)
	}
	if m.state() != m.initial {
		t.Error("an oversized message was enqueued")
	}
}

// The test sends queue.bind before its topic exchange exists: in a cluster, the preceding
// exchange.declare has not taken effect when the permissions are checked.
func TestBindPipelinedAfterExchangeDeclare(t *testing.T) {
	m := newMatrix(t, userKind{backend: onlyBackend("http")[0], cluster: true})
	m.reset()
	a := &actor{t, m, m.user(grants{"vhost", "configure:new", "write:q", "read:new", "read:new/permitted"})}
	for key, want := range map[string]int{"permitted": 0, "forbidden": 403} {
		c := a.connect()
		// The first binding caches the other decisions, so that the second does not wait for the
		// backend.
		err := cmp.Or(c.ExchangeDeclare("new", "fanout", true, false, false, false, nil),
			c.QueueBind("q", "", "new", false, nil), c.ExchangeDelete("new", false, false))
		if err != nil {
			t.Fatal(err)
		}
		err = c.sync(c.socket.afterHeartbeat(func() error {
			return cmp.Or(c.ExchangeDeclare("new", "topic", true, false, false, true, nil), c.QueueBind("q", key, "new", true, nil))
		}))
		if codeOf(err) != want {
			t.Errorf("binding with the %s key: %v, want %d", key, err, want)
		}
		_ = c.conn.Close()
		administrator.must(t, m.host, "DELETE", "exchanges/v/new", "")
	}
}
