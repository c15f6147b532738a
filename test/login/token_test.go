package login_test

import (
	"crypto/ed25519"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"
	client "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/broker/login"
	"github.com/leveretmq/leveret/server"
)

// issuer signs tokens for the resource server mq.
type issuer struct {
	t      testing.TB
	signer jose.Signer
	public string // PEM
	key    ed25519.PublicKey
}

func newIssuer(t testing.TB) *issuer {
	t.Helper()
	public, private, err := ed25519.GenerateKey(nil)
	if err != nil {
		t.Fatal(err)
	}
	der, err := x509.MarshalPKIXPublicKey(public)
	if err != nil {
		t.Fatal(err)
	}
	signer, err := jose.NewSigner(jose.SigningKey{
		Algorithm: jose.EdDSA, Key: private,
	}, (&jose.SignerOptions{}).WithHeader("kid", "k"))
	if err != nil {
		t.Fatal(err)
	}
	return &issuer{t, signer, string(pem.EncodeToMemory(&pem.Block{Type: "PUBLIC KEY", Bytes: der})), public}
}

func (i *issuer) options() login.Options {
	return login.Options{Backends: onlyBackend("oauth2"),
		OAuth2: login.OAuth2{
			Resource: login.Resource{ID: "mq"},
			Provider: login.Provider{Keys: map[string]string{"k": i.public}},
		}}
}

// token returns a token with the given lifetime. The scopes are given without their prefix.
func (i *issuer) token(user string, lifetime time.Duration, scopes ...string) string {
	i.t.Helper()
	return i.tokenFor("mq", user, lifetime, scopes...)
}

func (i *issuer) tokenFor(audience, user string, lifetime time.Duration, scopes ...string) string {
	i.t.Helper()
	given := []string{}
	for _, s := range scopes {
		given = append(given, "mq."+s)
	}
	payload, err := json.Marshal(map[string]any{
		"aud": audience, "sub": user, "exp": float64(time.Now().Add(lifetime).UnixMilli()) / 1000,
		"scope": given,
	})
	if err != nil {
		i.t.Fatal(err)
	}
	signed, err := i.signer.Sign(payload)
	if err != nil {
		i.t.Fatal(err)
	}
	token, err := signed.CompactSerialize()
	if err != nil {
		i.t.Fatal(err)
	}
	return token
}

var allScopes = []string{"configure:*/*", "write:*/*/*", "read:*/*/*"}

// withTokensInVirtualTime runs test with a node that accepts tokens. In real time, a short-lived token
// could expire before a busy machine has used it.
func withTokensInVirtualTime(t *testing.T, test func(t *testing.T, m *matrix)) {
	inVirtualTime(t, func(t *testing.T) {
		m := &matrix{t: t, issuer: newIssuer(t)}
		o := m.issuer.options()
		o.Backends = append(onlyBackend("internal"), o.Backends...)
		m.host = startNode(t, server.Options{Logins: o})
		m.entry = m.host
		test(t, m)
	})
}

// A publisher's connection is closed when its token expires, unless it has sent a new token.
func TestConnectionClosesWhenTokenExpires(t *testing.T) {
	withTokensInVirtualTime(t, func(t *testing.T, m *matrix) {
		by, s := m.issuer, m.entry
		const lifetime = 2 * time.Second
		renewed, first := openChannel(t, s, "", by.token("ann", lifetime, allScopes...))
		ends, second := openChannel(t, s, "ignored", by.token("ann", lifetime, allScopes...))
		for _, ch := range []*client.Channel{first, second} {
			if err := publish(ch, "amq.topic", "a.b"); err != nil {
				t.Fatal(err)
			}
		}
		if err := renewed.UpdateSecret(by.token("ann", time.Hour, allScopes...), "a new token"); err != nil {
			t.Fatal(err)
		}
		if e := <-ends.NotifyClose(make(chan *client.Error, 1)); e == nil || e.Code != 320 || e.Reason != "CONNECTION_FORCED - credential expired" {
			t.Errorf("when the token expires: %v", e)
		}
		if err := publish(first, "amq.topic", "a.b"); err != nil {
			t.Errorf("with a new token: %v", err)
		}
	})
}

// A new token with fewer scopes cancels the consumers that it does not allow.
func TestNewTokenEndsConsumers(t *testing.T) {
	withTokensInVirtualTime(t, func(t *testing.T, m *matrix) {
		conn, ch := openChannel(t, m.entry, "", m.issuer.token("ann", time.Hour, allScopes...))
		cancelled := ch.NotifyCancel(make(chan string, 2))
		for _, name := range []string{"kept", "lost"} {
			if _, err := ch.QueueDeclare(name, true, false, false, false, nil); err != nil {
				t.Fatal(err)
			}
			if _, err := ch.Consume(name, name, false, false, false, false, nil); err != nil {
				t.Fatal(err)
			}
		}
		if err := conn.UpdateSecret(m.issuer.token("ann", time.Hour, "read:*/kept"), "fewer scopes"); err != nil {
			t.Fatal(err)
		}
		if time.Sleep(time.Second); len(cancelled) != 1 || <-cancelled != "lost" {
			t.Error("the cancelled consumers are not just the one without a scope")
		}
	})
}

// updateSecretCase is a step of testdata/update-secret.json.
type updateSecretCase struct {
	secret      string
	accepted    bool
	declareCode int    // expected reply code of a later queue.declare
	deviation   string // why the result differs from RabbitMQ 3.10
}

// TestUpdateSecret checks which new tokens an open connection accepts.
func TestUpdateSecret(t *testing.T) {
	by, stranger := newIssuer(t), newIssuer(t)
	o := by.options()
	o.Backends = append(o.Backends, onlyBackend("internal")...)
	s := startNode(t, server.Options{Logins: o})
	secrets := map[string]updateSecretCase{
		"same user, same scopes":                 {secret: by.token("ann", time.Hour, allScopes...), accepted: true},
		"fewer scopes":                           {secret: by.token("ann", time.Hour, "read:*/*"), accepted: true, declareCode: client.AccessRefused},
		"no scope for the open virtual host":     {secret: by.token("ann", time.Hour, "configure:other/*"), accepted: true, declareCode: client.AccessRefused},
		"another user (sub)":                     {secret: by.token("bob", time.Hour, allScopes...), deviation: "refused since 4.0.5"},
		"expired":                                {secret: by.token("ann", -time.Second, allScopes...), deviation: "nothing would be allowed afterwards"},
		"wrong signature":                        {secret: stranger.token("ann", time.Hour, allScopes...)},
		"wrong audience":                         {secret: by.tokenFor("other", "ann", time.Hour, allScopes...)},
		"not a token":                            {secret: "guest"},
		"empty":                                  {},
		"anything, user of the internal backend": {secret: "anything", accepted: true},
	}
	for _, c := range loadRecorded[struct {
		Cases []struct {
			Token  string `json:"new_token"`
			Answer string
		}
	}](t, "update-secret.json").Cases {
		n, tried := secrets[c.Token]
		if !tried || n.accepted == (c.Answer == "update-secret-ok") != (n.deviation == "") {
			t.Errorf("%s: RabbitMQ answers %s; here %+v", c.Token, c.Answer, n)
		}
		user, password := "", by.token("ann", time.Hour, allScopes...)
		if strings.HasSuffix(c.Token, "internal backend") {
			user, password = "guest", "guest"
		}
		conn, ch := openChannel(t, s, user, password)
		n.try(t, c.Token, conn, ch)
	}
}

func (n *updateSecretCase) try(t *testing.T, name string, conn *client.Connection, ch *client.Channel) {
	t.Helper()
	closed := conn.NotifyClose(make(chan *client.Error, 1))
	if err := publish(ch, "amq.topic", "a"); err != nil {
		t.Fatal(err)
	}
	err := conn.UpdateSecret(n.secret, "test")
	if !n.accepted {
		if e := <-closed; err == nil || e == nil || e.Code != client.NotAllowed || e.Reason != "NOT_ALLOWED - New secret was refused by one of the backends" {
			t.Errorf("%s: %v, %v", name, err, e)
		}
		return
	}
	if err != nil {
		t.Errorf("%s: %v", name, err)
	}
	if _, err := ch.QueueDeclare("q", false, true, false, false, nil); codeOf(err) != n.declareCode {
		t.Errorf("%s: then %v, want %d", name, err, n.declareCode)
	}
}

// The management API accepts bearer tokens, even if passwords are disabled.
func TestBearer(t *testing.T) {
	by := newIssuer(t)
	o := server.Options{Logins: by.options()}
	o.Web.API.NoPasswords = true
	s := startNode(t, o)
	for token, want := range map[string]int{
		by.token("ann", time.Hour, "tag:management"): http.StatusOK, by.token("ann", time.Hour, allScopes...): http.StatusUnauthorized,
		by.token("ann", -time.Hour, "tag:management"): http.StatusUnauthorized, "": http.StatusUnauthorized,
	} {
		account{"", token}.api(s).Expect(t, want, "GET", "whoami", "")
	}
}

// An 8 kB token fits in the AMQP login. A 40 kB token makes the broker drop the connection, as
// RabbitMQ does. Unlike RabbitMQ's, the management API accepts it.
func TestLargeToken(t *testing.T) {
	by := newIssuer(t)
	s := startNode(t, server.Options{Logins: by.options()})
	large := func(size int) string {
		scopes := append([]string{"tag:management"}, allScopes...)
		for len(by.token("ann", time.Hour, scopes...)) < size {
			scopes = append(scopes, slices.Repeat([]string{"read:some-virtual-host/some-queue-with-a-name"}, 5)...)
		}
		return by.token("ann", time.Hour, scopes...)
	}
	if err := withChannel(s, "", large(7400), nil); err != nil {
		t.Error(err)
	}
	if err := withChannel(s, "", large(40_000), nil); err == nil {
		t.Error("a token of 40 kB logs in")
	}
	for size, want := range map[int]int{
		7400: http.StatusOK, 40_000: http.StatusOK, 70_000: http.StatusRequestHeaderFieldsTooLarge,
	} {
		if status, _ := whoami(t, s, "", large(size)); status != want {
			t.Errorf("token of %d bytes over the management API: %d, want %d", size, status, want)
		}
	}
}
