package login_test

import (
	"crypto/tls"
	"errors"
	"net/http"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/leveretmq/leveret/broker/login"
	"github.com/leveretmq/leveret/internal/testkit/mqtttest"
	"github.com/leveretmq/leveret/server"
)

func TestPrincipalSeesRevocation(t *testing.T) {
	for _, backend := range []string{"http", "ldap", "cache"} {
		var r registry
		o := login.Options{Backends: onlyBackend(backend), HTTP: newAuthService(t, r.answerHTTP).options(),
			LDAP: r.ldapOptions(t), Cache: login.Cache{Of: onlyBackend("ldap")[0], TTL: time.Hour}}
		open := func() *login.Chain {
			l, err := login.New(o, login.Dependencies{Now: time.Now,
				TLS: func(login.TLS) (*tls.Config, error) { return new(tls.Config), nil }})
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(l.Close)
			return l
		}
		first := open()
		u, err := first.Login(t.Context(), login.Attempt{User: "ann", Password: "secret"})
		if err != nil || strings.Contains(first.Principal(u), "secret") {
			t.Fatalf("%s: error %v, or the principal has the password", backend, err)
		}
		expect := func(what string, want error) {
			q := login.AccessRequest{VHost: "v", Kind: "exchange", Name: "x", Permission: "write"}
			if err := open().AuthorizePrincipal(t.Context(), first.Principal(u), q); !errors.Is(err, want) {
				t.Errorf("%s, %s: got %v, want %v", backend, what, err, want)
			}
			if got := open().NeedsPassword(first.Principal(u)); got != (what == "bound as the user") {
				t.Errorf("%s, %s: NeedsPassword is %t", backend, what, got)
			}
		}
		if r.users.Store("ann", grants{"write:x"}); backend != "http" {
			expect("bound as the user", login.ErrRefused)
		}
		o.LDAP.OtherBind.Anonymous = true
		expect("granted", nil)
		r.users.Delete("ann")
		expect("revoked", login.ErrRefused)
		r.users.Store("ann", grants{"write:x"})
		o.Backends = onlyBackend(map[bool]string{true: "ldap", false: "http"}[backend == "http"])
		expect("without its backend", login.ErrRefused)
	}
}

func TestWillOfAnExpiredTokenNeedsTheOtherBackends(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		by, web := newIssuer(t), newAuthService(t, loginAs(""))
		o := by.options()
		o.HTTP, o.Backends = web.options(), append(onlyBackend("internal"),
			login.Step{Authn: "oauth2", Authz: []string{"oauth2", "http"}})
		s := startNode(t, server.Options{Logins: o})
		administrator.must(t, s, "PUT", "exchanges/%2F/topic", `{"type": "topic"}`)
		watcher := mqtttest.Dial(t, s.MQTTAddr(), mqtttest.V5).
			Connect(mqtttest.Packet{CleanStart: true, UserName: "guest", Password: "guest"})
		watcher.Subscribe("#", 0)
		for i, id := range []string{"revoked", "permitted"} {
			mqtttest.Dial(t, s.MQTTAddr(), mqtttest.V5).Connect(mqtttest.Packet{ClientID: id, CleanStart: true,
				UserName: "ann", Password: by.token("ann", time.Duration(i+1)*time.Minute, "write:*/*/*"),
				Will: &mqtttest.Packet{Topic: id}})
		}
		web.setResponder(func(_ string, form url.Values) (int, string) {
			return http.StatusOK, map[bool]string{true: "deny", false: "allow"}[form.Get("routing_key") == "revoked"]
		})
		time.Sleep(3 * time.Minute)
		if got := watcher.Expect(mqtttest.Publish); got.Topic != "permitted" {
			t.Errorf("got %v", got)
		}
	})
}
