package broker

import (
	"context"
	"strings"
	"testing"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/internal/testkit"
)

// The first virtual host, and those that are created or imported later, get the defaults that match
// their names. An existing user keeps its password.
func TestVHostDefaults(t *testing.T) {
	n := newNode(t, func(o *Options) {
		o.VHosts = VHostDefaults{
			Users: []VHostUser{
				{Pattern: "^app", FirstUser: FirstUser{Name: "eve", Password: "x", Tags: []string{"monitoring"}, Configure: "c", Write: "w", Read: "r"}},
				{FirstUser: FirstUser{Name: "guest", Password: "other", Read: "all"}},
			},
			Limits: []VHostLimits{
				{Pattern: "^app-1$", Limits: map[string]int64{"max-queues": 1}}, {Pattern: "^app", Limits: map[string]int64{"max-queues": 5}},
			},
			Policies: []VHostPolicy{{Pattern: "^app", Name: "short", Queues: "^t", ApplyTo: "queues", Definition: []byte(`{"message-ttl":5}`)}},
		}
	})
	if _, err := n.Users.Get("eve"); err == nil {
		t.Error("a default user was created without a matching virtual host")
	}
	for _, name := range []string{"app-1", "other"} {
		if _, err := n.VHosts.Put(t.Context(), VHostOptions{Name: name}); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := n.Import(t.Context(), []byte(`{"vhosts":[{"name":"app-2"}]}`)); err != nil {
		t.Fatal(err)
	}
	for vhost, limit := range map[string]int64{"app-1": 1, "app-2": 5, "other": 0} {
		v, err := n.VHosts.Get(vhost)
		if err != nil || v.Limits["max-queues"] != limit {
			t.Errorf("%s: %v, %v", vhost, v.Limits, err)
		}
		_, err = n.Users.Permission(vhost, "eve")
		_, short := n.Policies.Get(meta.PolicyName{VHost: vhost, Operator: true, Name: "short"})
		if (err == nil) != (limit > 0) || (short == nil) != (limit > 0) {
			t.Errorf("%s: permission %v, policy %v", vhost, err, short)
		}
	}
	if p, err := n.Users.Permission("other", "guest"); err != nil || p.Read != "all" {
		t.Errorf("%+v, %v", p, err)
	}
	if _, err := n.Auth.Login(context.Background(), LoginAttempt{User: "guest", Password: "guest", Loopback: true}); err != nil {
		t.Errorf("the password was changed: %v", err)
	}
	if _, err := n.Auth.Login(context.Background(), LoginAttempt{User: "eve", Password: "x", Loopback: true}); err != nil {
		t.Error(err)
	}
	n.must(n.VHosts.ClearLimit(t.Context(), "app-1", ""))
	n.restart()
	if v, err := n.VHosts.Get("app-1"); err != nil || len(v.Limits) > 0 {
		t.Errorf("a restart applied the default limits again: %v, %v", v.Limits, err)
	}
}

func TestBadVHostDefaults(t *testing.T) {
	for want, d := range map[string]VHostDefaults{
		"user u: ":                      {Users: []VHostUser{{Pattern: "(", FirstUser: FirstUser{Name: "u"}}}},
		"default virtual host limits: ": {Limits: []VHostLimits{{Pattern: "("}}},
		"operator policy p: ":           {Policies: []VHostPolicy{{Name: "p", Queues: "^", ApplyTo: "queues", Definition: []byte(`{"message-ttl":"x"}`)}}},
	} {
		n := &node{t: t, store: &memoryMeta{kv: map[string][]byte{}}}
		if _, err := Open(Options{
			Meta: n.store, Clock: testkit.SystemClock{}, Rand: strings.NewReader(strings.Repeat("x", 1000)),
			NodeName: "n", VHosts: d,
		}); err == nil || !strings.HasPrefix(err.Error(), want) {
			t.Errorf("%v, want %s", err, want)
		}
	}
}
