package broker

import (
	"context"
	"encoding/json"
	"errors"
	"maps"
	"strings"
	"testing"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/exchange"
	"github.com/leveretmq/leveret/internal/message"
)

func TestVHosts(t *testing.T) {
	n, ctx := newNode(t), t.Context()
	quorum, yes := "quorum", true
	created, err := n.VHosts.Put(ctx, VHostOptions{
		Name: "v", Description: new("d"), Tags: []string{"a", "b"}, DefaultQueueType: &quorum, Tracing: &yes,
	})
	if !created || err != nil {
		t.Fatal(created, err)
	}
	n.must(n.VHosts.setVHostLimits(ctx, "v", json.RawMessage(`{"max-queues": 3}`)))
	created, err = n.VHosts.Put(ctx, VHostOptions{Name: "v", Description: new("e"), Tags: []string{}})
	if created || err != nil {
		t.Fatal(created, err)
	}
	if v, err := n.VHosts.Get("v"); err != nil || !v.Tracing {
		t.Fatal(v, err)
	}
	n.restart() // as in RabbitMQ, a restart turns tracing off
	got, err := n.VHosts.Get("v")
	n.must(err)
	if got.Description != "e" || len(got.Tags) > 0 || got.DefaultQueueType != "quorum" || got.Tracing || got.Limits["max-queues"] != 3 {
		t.Fatalf("%+v", got)
	}
	all := n.VHosts.List()
	if len(all) != 2 || all[0].Name != "/" || all[0].Description != "Default virtual host" || all[1].Name != "v" {
		t.Fatalf("%+v", all)
	}
	bad := "lazy"
	if _, err := n.VHosts.Put(ctx, VHostOptions{Name: "w", DefaultQueueType: &bad}); kindOf(t, err) != Invalid {
		t.Fatal(err)
	}
	if _, err := n.VHosts.Get("w"); kindOf(t, err) != NotFound {
		t.Fatal(err)
	}
}

func TestProtectVHost(t *testing.T) {
	n, ctx := newNode(t), t.Context()
	n.vhost("v")
	c := n.client("guest", "/")
	for _, v := range []string{"/", "v"} {
		n.must(n.VHosts.Protect(ctx, v, true))
	}
	n.restart()
	err := n.VHosts.Delete(ctx, "v")
	if kindOf(t, err) != Refused || err.Error() != "Refusing to delete virtual host 'v' because it is protected from deletion" {
		t.Fatal(err)
	}
	c.closedWith("")
	n.must(n.VHosts.Protect(ctx, "v", false))
	n.must(n.VHosts.Delete(ctx, "v"))
	if kindOf(t, n.VHosts.Protect(ctx, "v", true)) != NotFound {
		t.Fatal("protecting a missing virtual host did not return NotFound")
	}
}

func TestDeleteVHost(t *testing.T) {
	n, ctx := newNode(t), t.Context()
	n.vhost("v")
	n.user("u", "v", "/")
	c, other := n.client("u", "v"), n.client("u", "/")
	n.must(c.declare(QueueDeclare{Queue: "q", Durable: true}))
	n.must(c.declare(QueueDeclare{Queue: "mine", Exclusive: true}))
	n.must(c.declareExchange(ExchangeDeclare{Exchange: "x", Type: "topic", Durable: true}))
	n.must(c.bind("q", "x", "#"))
	q, err := c.Queue("q", Read)
	n.must(err)
	_, err = n.Policies.Put(ctx, meta.Policy{
		PolicyName: meta.PolicyName{VHost: "v", Name: "p"}, Pattern: "^q", Definition: json.RawMessage(`{"expires":5}`),
	})
	n.must(err)
	n.must(n.VHosts.Delete(ctx, "v"))
	c.closedWith("CONNECTION_FORCED - vhost 'v' is deleted")
	other.closedWith("")
	if !q.Deleted() {
		t.Error("the queue of the deleted virtual host still exists")
	}
	// Requests that the closing connection still sends are refused.
	expectAMQPError(t, c.declare(QueueDeclare{Queue: "late"}), message.ConnectionForced, "vhost 'v' is deleted")
	p := c.NewPublisher(1, nil)
	expectAMQPError(t, p.Check([]byte("x")), message.NotFound, "no exchange 'x' in vhost 'v'")
	c.Close()
	if kindOf(t, n.VHosts.Delete(ctx, "v")) != NotFound {
		t.Error("the second delete did not return NotFound")
	}
	_, err = n.dial("u", "v")
	expectAMQPError(t, err, message.NotAllowed, "vhost v not found")
	n.restart()
	if len(n.VHosts.List()) != 1 || len(n.Policies.List(false)) != 0 || len(n.Users.Permissions()) != 2 {
		t.Fatal("left over:", n.VHosts.List(), n.Policies.List(false), n.Users.Permissions())
	}
	n.vhost("v") // the name can be used again
}

// The virtual host is deleted between the check of a publish and its routing.
func TestPublishIntoDeletedVHost(t *testing.T) {
	n := newNode(t)
	n.vhost("v")
	n.user("u", "v")
	c := n.client("u", "v")
	n.must(c.declare(QueueDeclare{Queue: "q"}))
	p := c.NewPublisher(1, nil)
	n.must(p.Check(nil))
	x := p.x
	n.must(n.VHosts.Delete(t.Context(), "v"))
	var f router
	f.reset(&n.topology)
	n.mu.RLock()
	f.route(x, routingInput{Message: exchange.Message{Key: []byte("q")}}, nil)
	n.mu.RUnlock()
	if len(f.queues) != 0 {
		t.Fatal("routed to", f.queues)
	}
}

// New passwords are hashed with the configured algorithm, and still match.
func TestPasswordHashing(t *testing.T) {
	n := newNode(t, func(o *Options) { o.Rules.PasswordHashing = meta.SHA512 })
	password := "p"
	_, err := n.Users.Put(t.Context(), UserOptions{Name: "u", Password: &password})
	n.must(err)
	for name, password := range map[string]string{"u": "p", "guest": "guest"} {
		if u, err := n.Users.Get(name); err != nil || u.Algorithm != meta.SHA512 || !u.Matches(password) {
			t.Errorf("%s: %+v, %v", name, u, err)
		}
	}
}

func TestUsers(t *testing.T) {
	n, ctx := newNode(t), t.Context()
	text := func(s string) *string { return &s }
	salt := [4]byte{1, 2, 3, 4}
	cases := []struct {
		name     string
		options  UserOptions
		password string // the password that must log in; "" means none
		fails    string
	}{
		{"plain", UserOptions{Password: text("p")}, "p", ""},
		{"plain, whatever the algorithm", UserOptions{Password: text("p"), Algorithm: meta.MD5}, "p", ""},
		{"hash", UserOptions{PasswordHash: text(meta.HashPassword(meta.SHA256, salt, "h"))}, "h", ""},
		{"sha512", UserOptions{PasswordHash: text(meta.HashPassword(meta.SHA512, salt, "h")), Algorithm: meta.SHA512}, "h", ""},
		{"md5", UserOptions{PasswordHash: text(meta.HashPassword(meta.MD5, salt, "h")), Algorithm: meta.MD5}, "h", ""},
		{"unknown algorithm", UserOptions{PasswordHash: text("AAAA"), Algorithm: "nope"}, "", ""},
		{"LavinMQ's other algorithm", UserOptions{PasswordHash: text("$2a$04$x"), Algorithm: "Bcrypt"}, "", ""},
		{"no password", UserOptions{}, "", ""},
		{"blank password", UserOptions{Password: text("")}, "", ""},
		{"no base64", UserOptions{PasswordHash: text("not base64!")}, "", "the password hash is not base64"},
		{"both", UserOptions{Password: text("p"), PasswordHash: text("")}, "", "both_password_and_password_hash_are_provided"},
		{"bad limits", UserOptions{Limits: json.RawMessage(`{"max-foo":3}`)}, "", `Unrecognised terms [{<<"max-foo">>,3}] in user-limits`},
	}
	for _, c := range cases {
		t.Run(c.name, func(t *testing.T) {
			c.options.Name = "u"
			_, err := n.Users.Put(ctx, c.options)
			if c.fails != "" {
				if kindOf(t, err) != Invalid || err.Error() != c.fails {
					t.Fatal(err)
				}
				return
			}
			n.must(err)
			n.restart()
			if _, err := n.Auth.Login(context.Background(), LoginAttempt{
				User: "u", Password: "", Loopback: true,
			}); err == nil {
				t.Error("a blank password logs in")
			}
			if _, err := n.Auth.Login(context.Background(), LoginAttempt{
				User: "u", Password: c.password, Loopback: true,
			}); (err == nil) != (c.password != "") {
				t.Error(err)
			}
		})
	}
}

func TestChangeUser(t *testing.T) {
	n, ctx := newNode(t), t.Context()
	n.user("u", "/")
	created, err := n.Users.Put(ctx, UserOptions{Name: "u", Password: new("other"), Tags: []string{"monitoring"},
		Limits: json.RawMessage(`{"max-channels":5,"max-connections":-1}`)})
	if created || err != nil {
		t.Fatal(created, err)
	}
	n.must(n.Users.SetLimit(ctx, "u", "max-connections", json.RawMessage(`2`)))
	n.must(n.Users.ClearLimit(ctx, "u", "max-channels"))
	n.restart()
	login, err := n.Auth.Login(context.Background(), LoginAttempt{User: "u", Password: "other", Loopback: true})
	n.must(err)
	if got, err := n.Users.Get("u"); err != nil || !login.HasTag("monitoring") || !maps.Equal(got.Limits, meta.Limits{"max-connections": 2}) {
		t.Fatalf("%+v %v", got, err)
	}
	n.must(n.Users.ClearLimit(ctx, "u", ""))
	_, err = n.Users.Put(ctx, UserOptions{Name: "u"})
	n.must(err)
	if _, err := n.Auth.Login(context.Background(), LoginAttempt{User: "u", Password: "other", Loopback: true}); err == nil {
		t.Error("a cleared password logs in")
	}
	if got, _ := n.Users.Get("u"); got.Limits != nil || len(n.Users.List()) != 2 {
		t.Fatalf("%+v of %+v", got, n.Users.List())
	}
	for name, err := range map[string]error{
		"limit": n.Users.SetLimit(ctx, "w", "max-channels", json.RawMessage("1")), "clear limit": n.Users.ClearLimit(ctx, "w", ""),
		"delete": n.Users.Delete(ctx, "w"),
	} {
		if kindOf(t, err) != NotFound || err.Error() != `User "w" does not exist` || err.(*Error).Code != "no_such_user" || err.(*Error).Subject != "w" {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestDeleteUser(t *testing.T) {
	n, ctx := newNode(t), t.Context()
	n.user("u", "/")
	n.user("v", "/")
	_, err := n.Users.PutTopicPermission(ctx, meta.TopicPermission{User: "u", VHost: "/", Exchange: "amq.topic"})
	n.must(err)
	u, v := n.client("u", "/"), n.client("v", "/")
	if err := n.Users.DeleteAll(ctx, []string{"u", "none", "v"}); kindOf(t, err) != NotFound || err.(*Error).Subject != "none" {
		t.Fatal(err)
	}
	u.closedWith("CONNECTION_FORCED - user 'u' is deleted")
	v.closedWith("")
	n.restart()
	if len(n.Users.List()) != 2 || len(n.Users.Permissions()) != 2 || len(n.Users.TopicPermissions()) != 0 {
		t.Fatal("left over:", n.Users.List(), n.Users.Permissions(), n.Users.TopicPermissions())
	}
}

func TestPermissions(t *testing.T) {
	n, ctx := newNode(t), t.Context()
	n.user("u")
	put := func(p meta.Permission) (bool, error) { return n.Users.PutPermission(ctx, p) }
	topic := func(p meta.TopicPermission) (bool, error) { return n.Users.PutTopicPermission(ctx, p) }
	if created, err := put(meta.Permission{User: "u", VHost: "/", Read: "^a"}); !created || err != nil {
		t.Fatal(created, err)
	}
	if created, err := put(meta.Permission{User: "u", VHost: "/", Read: "^b"}); created || err != nil {
		t.Fatal(created, err)
	}
	for _, x := range []string{"x", "y", "z"} {
		if created, err := topic(meta.TopicPermission{
			User: "u", VHost: "/", Exchange: x, Read: "^b",
		}); !created || err != nil {
			t.Fatal(created, err)
		}
	}
	y := "y"
	n.must(n.Users.DeleteTopicPermissions(ctx, "/", "u", &y))
	n.restart()
	if p, err := n.Users.Permission("/", "u"); err != nil || p.Read != "^b" {
		t.Fatal(p, err)
	}
	if ps := n.Users.TopicPermissions(); len(ps) != 2 || ps[0].Exchange != "x" || ps[1].Exchange != "z" {
		t.Fatal(ps)
	}
	n.must(n.Users.DeletePermission(ctx, "/", "u"))
	n.must(n.Users.DeleteTopicPermissions(ctx, "/", "u", nil))
	_, errVHost := put(meta.Permission{User: "u", VHost: "v"})
	_, errUser := topic(meta.TopicPermission{User: "w", VHost: "/"})
	_, errRegexp := put(meta.Permission{User: "u", VHost: "/", Write: "("})
	_, errTopicRegexp := topic(meta.TopicPermission{User: "u", VHost: "/", Read: "("})
	_, errGone := n.Users.Permission("/", "u")
	for _, c := range []struct {
		err  error
		kind ErrorKind
		code string
	}{
		{errVHost, NotFound, "no_such_vhost"}, {errUser, NotFound, "no_such_user"}, {errGone, NotFound, "not_found"},
		{errRegexp, Invalid, "invalid_regexp"}, {errTopicRegexp, Invalid, "invalid_regexp"},
		{n.Users.DeletePermission(ctx, "/", "u"), NotFound, "not_found"}, {n.Users.DeleteTopicPermissions(ctx, "/", "u", nil), NotFound, "not_found"},
	} {
		if kindOf(t, c.err) != c.kind || c.err.(*Error).Code != c.code {
			t.Errorf("got %v, want kind %d and code %s", c.err, c.kind, c.code)
		}
	}
}

// Names that cannot be keys of the metadata store are refused.
func TestNamesAreChecked(t *testing.T) {
	n, ctx := newNode(t), t.Context()
	for _, name := range []string{"", strings.Repeat("x", 256), strings.Repeat("x", 70000)} {
		_, vhost := n.VHosts.Put(ctx, VHostOptions{Name: name})
		_, user := n.Users.Put(ctx, UserOptions{Name: name})
		_, policy := n.Policies.Put(ctx, meta.Policy{
			PolicyName: meta.PolicyName{VHost: "/", Name: name}, Definition: json.RawMessage(`{"expires":5}`),
		})
		_, global := n.Parameters.PutGlobal(ctx, meta.GlobalParameter{Name: name, Value: json.RawMessage("1")})
		for what, err := range map[string]error{"vhost": vhost, "user": user, "policy": policy, "global": global} {
			if kindOf(t, err) != Invalid {
				t.Errorf("%s of %d bytes: %v", what, len(name), err)
			}
		}
	}
	if _, err := n.Users.PutTopicPermission(ctx, meta.TopicPermission{
		User: "guest", VHost: "/", Exchange: strings.Repeat("x", 256),
	}); kindOf(t, err) != Invalid {
		t.Error(err)
	}
	if _, err := n.Users.PutTopicPermission(ctx, meta.TopicPermission{User: "guest", VHost: "/", Exchange: ""}); err != nil {
		t.Error(err)
	}
	for _, bad := range []string{`{`, `null`, `[]`, `"x"`} {
		if _, err := n.Policies.Put(ctx, meta.Policy{
			PolicyName: meta.PolicyName{VHost: "/", Name: "p"}, Definition: json.RawMessage(bad),
		}); kindOf(t, err) != Invalid {
			t.Errorf("%s: %v", bad, err)
		}
	}
}

func TestLimitsAreChecked(t *testing.T) {
	n, ctx := newNode(t), t.Context()
	cases := []struct {
		name, vhost, value, text string
		kind                     ErrorKind
	}{
		{"max-queues", "/", `2`, "", 0},
		{"max-connections", "/", `-1`, "", 0},
		{"max-queues", "/", `1.5`, "Validation failed\n\nmax-queues should be a number, actually was 1.5\n", Invalid},
		{"max-queues", "/", `"x"`, "Validation failed\n\nmax-queues should be a number, actually was <<\"x\">>\n", Invalid},
		{"max-queues", "/", `{`, "Validation failed\n\nmax-queues should be a number, actually was {\n", Invalid},
		{"max-queues", "/", `[1,null,{"a":true}]`, "Validation failed\n\nmax-queues should be a number, actually was [1,null,#{<<\"a\">> => true}]\n", Invalid},
		{"nosuch", "/", `1`, "Validation failed\n\nUnrecognised terms [{<<\"nosuch\">>,1}] in limits\n", Invalid},
		{"max-queues", "v", `1`, "Virtual host 'v' does not exist", NotFound},
	}
	for _, c := range cases {
		err := n.VHosts.SetLimit(ctx, c.vhost, c.name, json.RawMessage(c.value))
		if kindOf(t, err) != c.kind || err != nil && err.Error() != c.text {
			t.Errorf("%s %s: %v", c.name, c.value, err)
		}
	}
	if v, _ := n.VHosts.Get("/"); !maps.Equal(v.Limits, meta.Limits{"max-queues": 2, "max-connections": -1}) {
		t.Error(v.Limits)
	}
	n.must(n.VHosts.ClearLimit(ctx, "/", "max-queues"))
	n.must(n.VHosts.ClearLimit(ctx, "/", "max-queues"))
	n.must(n.VHosts.ClearLimit(ctx, "/", ""))
	if v, _ := n.VHosts.Get("/"); v.Limits != nil {
		t.Error(v.Limits)
	}
}

func TestParameters(t *testing.T) {
	n, ctx := newNode(t), t.Context()
	shovel := meta.ParameterName{Component: "shovel", VHost: "/", Name: "s"}
	limits := meta.ParameterName{Component: "vhost-limits", VHost: "/", Name: "limits"}
	put := func(name meta.ParameterName, value string) error {
		return n.Parameters.Put(ctx, meta.Parameter{ParameterName: name, Value: json.RawMessage(value)})
	}
	_, err := n.Import(ctx, json.RawMessage(`{"parameters":[{"component":"shovel","vhost":"/","name":"s","value":{ "b": 12345678901234567890, "a": "<" }}]}`))
	n.must(err)
	n.must(put(limits, `{"max-queues":5}`))
	_, err = n.Policies.Put(ctx, meta.Policy{
		PolicyName: meta.PolicyName{Operator: true, VHost: "/", Name: "o"}, Pattern: "^",
		Definition: json.RawMessage(`{"expires":5}`),
	})
	n.must(err)
	n.restart()
	got := map[string]string{}
	for _, p := range n.Parameters.List("") {
		got[p.Component] = string(p.Value)
	}
	want := map[string]string{"shovel": `{"a":"<","b":12345678901234567890}`, "vhost-limits": `{"max-queues":5}`,
		"operator_policy": `{"pattern":"^","definition":{"expires":5},"priority":0,"apply-to":"all"}`}
	if !maps.Equal(got, want) {
		t.Fatal(got)
	}
	if p, err := n.Parameters.Get(limits); err != nil || string(p.Value) != `{"max-queues":5}` {
		t.Fatal(p, err)
	}
	n.must(n.Parameters.Delete(ctx, shovel))
	n.must(n.Parameters.Delete(ctx, limits))
	if len(n.Parameters.List("")) != 1 {
		t.Fatal(n.Parameters.List(""))
	}
	for _, c := range []struct {
		name  meta.ParameterName
		value string
		kind  ErrorKind
		text  string
	}{
		{meta.ParameterName{Component: "nosuch", VHost: "/", Name: "a"}, `1`, Invalid, "Validation failed\n\ncomponent nosuch not found\n"},
		{meta.ParameterName{Component: "shovel", VHost: "v", Name: "a"}, `1`, NotFound, "Virtual host 'v' does not exist"},
		{meta.ParameterName{Component: "policy", VHost: "/", Name: "a"}, `1`, Refused, "policies may not be set using this method"},
		{shovel, `{}`, Invalid, "Validation failed\n\ncomponent shovel not found: run `leveret plugins enable rabbitmq_shovel`\n"},
	} {
		if err := put(c.name, c.value); kindOf(t, err) != c.kind || err.Error() != c.text {
			t.Errorf("%+v: %v", c.name, err)
		}
	}
	if kindOf(t, n.Parameters.Delete(ctx, shovel)) != NotFound ||
		kindOf(t, n.Parameters.Delete(ctx, meta.ParameterName{Component: "policy"})) != Refused {
		t.Error("deleting a missing or reserved parameter returned the wrong result")
	}
}

func TestGlobalParameters(t *testing.T) {
	n, ctx := newNode(t), t.Context()
	for i, value := range []string{`{"a": [1, "x", null]}`, `"s"`} {
		if created, err := n.Parameters.PutGlobal(ctx, meta.GlobalParameter{
			Name: "g", Value: json.RawMessage(value),
		}); created != (i == 0) || err != nil {
			t.Fatal(created, err)
		}
	}
	if _, err := n.Parameters.PutGlobal(ctx, meta.GlobalParameter{
		Name: "g", Value: json.RawMessage(`1 2`),
	}); kindOf(t, err) != Invalid {
		t.Fatal(err)
	}
	n.restart()
	if p, err := n.Parameters.GetGlobal("g"); err != nil || string(p.Value) != `"s"` ||
		len(n.Parameters.ListGlobal()) != 2 {
		t.Fatal(p, err)
	}
	n.must(n.Parameters.DeleteGlobal(ctx, "g"))
	if _, err := n.Parameters.GetGlobal("g"); kindOf(t, err) != NotFound ||
		kindOf(t, n.Parameters.DeleteGlobal(ctx, "g")) != NotFound {
		t.Fatal("the deleted parameter still exists")
	}
}

func TestPoliciesAndOperatorPoliciesAreSeparate(t *testing.T) {
	n, ctx := newNode(t), t.Context()
	for _, operator := range []bool{false, true} {
		name := meta.PolicyName{Operator: operator, VHost: "/", Name: "p"}
		created, err := n.Policies.Put(ctx, meta.Policy{PolicyName: name, Pattern: "^a", Definition: json.RawMessage(`{"expires":5}`)})
		if !created || err != nil {
			t.Fatal(created, err)
		}
		n.restart()
		if p, err := n.Policies.Get(name); err != nil || p.ApplyTo != "all" || string(p.Definition) != `{"expires":5}` {
			t.Fatal(p, err)
		}
	}
	if len(n.Policies.List(false)) != 1 || len(n.Policies.List(true)) != 1 {
		t.Fatal(n.Policies.List(false), n.Policies.List(true))
	}
	name := meta.PolicyName{VHost: "/", Name: "p"}
	n.must(n.Policies.Delete(ctx, name))
	if kindOf(t, n.Policies.Delete(ctx, name)) != NotFound || len(n.Policies.List(true)) != 1 {
		t.Fatal("the wrong policy was deleted")
	}
	if _, err := n.Policies.Put(ctx, meta.Policy{
		PolicyName: meta.PolicyName{VHost: "v", Name: "p"},
	}); kindOf(t, err) != NotFound {
		t.Fatal(err)
	}
}

// Cancelling the context ends the wait for the store, but does not undo the change.
func TestCancelledAdminCallKeepsItsChange(t *testing.T) {
	n := newNode(t)
	n.commits.close()
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	n.commits = &committer{meta: n.store, wake: make(chan struct{}, 1)} // never started, so it stores nothing
	if _, err := n.VHosts.Put(ctx, VHostOptions{Name: "v"}); !errors.Is(err, context.Canceled) {
		t.Fatal(err)
	}
	if _, err := n.VHosts.Get("v"); err != nil {
		t.Fatal(err)
	}
}
