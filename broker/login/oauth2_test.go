package login

import (
	"context"
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/hmac"
	"crypto/rand"
	"crypto/rsa"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"
)

// signers are the keys of testdata/tokens.json.
type signers map[string]any

// rsaKeys are shared by all tests, because generating them is slow.
var rsaKeys = sync.OnceValues(func() (keys [2]*rsa.PrivateKey, err error) {
	for i := 0; i < len(keys) && err == nil; i++ {
		keys[i], err = rsa.GenerateKey(rand.Reader, 2048)
	}
	return keys, err
})

func newSigners(t *testing.T) signers {
	t.Helper()
	keys, err := rsaKeys()
	if err != nil {
		t.Fatal(err)
	}
	ec, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	_, ed, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	return signers{"rsa1": keys[0], "other": keys[1], "ec": ec, "ed": ed, "mac": []byte("0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef")}
}

// pem returns a public key in PEM format.
func (s signers) pem(t *testing.T, kid string) string {
	t.Helper()
	der, err := x509.MarshalPKIXPublicKey(s[kid].(crypto.Signer).Public())
	if err != nil {
		t.Fatal(err)
	}
	return string(pem.EncodeToMemory(&pem.Block{Type: "PUBLIC KEY", Bytes: der}))
}

// sign creates a token that is signed with the key kid and has headerKID as its kid header.
func (s signers) sign(t *testing.T, kid, alg, headerKID string, claims map[string]any) string {
	t.Helper()
	o := (&jose.SignerOptions{}).WithType("JWT")
	if headerKID != "" {
		o = o.WithHeader("kid", headerKID)
	}
	signer, err := jose.NewSigner(jose.SigningKey{Algorithm: jose.SignatureAlgorithm(alg), Key: s[kid]}, o)
	if err != nil {
		t.Fatal(err)
	}
	payload, err := json.Marshal(claims)
	if err != nil {
		t.Fatal(err)
	}
	signed, err := signer.Sign(payload)
	if err != nil {
		t.Fatal(err)
	}
	token, err := signed.CompactSerialize()
	if err != nil {
		t.Fatal(err)
	}
	return token
}

func noTLS(TLS) (*tls.Config, error) { return &tls.Config{}, nil }

func testdata[T any](t *testing.T, name string) (all T) {
	t.Helper()
	text, err := os.ReadFile("testdata/" + name)
	if err == nil {
		err = json.Unmarshal(text, &all)
	}
	if err != nil {
		t.Fatal(err)
	}
	return all
}

// tokenCase is a token and the result that RabbitMQ gave for it.
type tokenCase struct {
	Case     string
	Settings struct {
		ID         *string  `json:"resource_server_id"`
		Algorithms []string `json:"algorithms"`
		More       string   `json:"extra_scopes_source"`
		Aliases    string   `json:"scope_aliases"`
	}
	Header map[string]string
	Claims any
	Token  string
	Typed  string `json:"typed_user"`
	Login  string
	Bearer int `json:"bearer_status"`
	User   string
	Tags   []string
}

// tokenDeviations lists the cases that differ from RabbitMQ 3.10.8, either because it is wrong or
// because newer versions changed.
var tokenDeviations = map[string]string{
	"no exp": "refused: it would never expire", "expired, exp is a fraction": "refused: it has expired", "nbf in the future": "refused: it is not valid yet",
	"client_id and sub": "subject-1", "no sub, no client_id": "unknown", "no sub, no client_id, no user name": "unknown",
	"no scope": "allowed: another backend may grant the permissions", "scope is a number": "allowed, as if there were none", "additional_scopes_key of two names": "allowed since 4.1",
	"scope_aliases in the additional claim, text": "allowed: a string is a space-separated list", "with a newline at the end": "allowed: it is not part of the token",
}

func (c *tokenCase) options(t *testing.T, keys signers) OAuth2 {
	o := OAuth2{Provider: Provider{DefaultKey: "rsa1", Algorithms: c.Settings.Algorithms, Keys: map[string]string{}}}
	for _, kid := range []string{"rsa1", "ec", "ed"} {
		o.Keys[kid] = keys.pem(t, kid)
	}
	if c.Settings.ID != nil {
		o.ID = *c.Settings.ID
	}
	o.MoreScopes = strings.Trim(c.Settings.More, `<">`)
	if c.Settings.Aliases != "" {
		o.Aliases = map[string][]string{"shepherd": {"farm-mq.read:*/*", "farm-mq.tag:management"}, "one": {"farm-mq.tag:administrator"}}
	}
	return o
}

// token creates the token of a case. It returns false for the case that TestLargeToken covers.
func (c *tokenCase) token(t *testing.T, keys signers) (string, bool) {
	claims, ok := c.Claims.(map[string]any)
	if !ok {
		good := keys.sign(t, "rsa1", "RS256", "rsa1", map[string]any{"sub": "subject-1", "aud": "farm-mq", "exp": time.Now().Unix() + 600})
		switch c.Case {
		case "two parts":
			return good[:strings.LastIndexByte(good, '.')], true
		case "with a newline at the end":
			return good + "\n", true
		}
		return c.Token, c.Case != "big token, 40 kB"
	}
	for name, value := range claims {
		if text, ok := value.(string); ok && strings.HasPrefix(text, "now") {
			offset, err := strconv.ParseFloat(text[3:], 64)
			if err != nil {
				t.Fatal(err)
			}
			claims[name] = float64(time.Now().Unix()) + offset
		}
	}
	kid, alg := c.Header["kid"], c.Header["alg"]
	by := kid
	switch {
	case c.Case == "signed by another key":
		by = "other"
	case kid == "" || kid == "nope":
		by = "rsa1"
	}
	switch c.Case {
	case "alg none", "alg none, kid and signature kept", "HS256 with the public key as secret", "payload changed":
		return c.forged(t, keys, claims), true
	}
	return keys.sign(t, by, alg, kid, claims), true
}

// forged creates a token without a valid signature.
func (c *tokenCase) forged(t *testing.T, keys signers, claims map[string]any) string {
	t.Helper()
	if c.Case == "HS256 with the public key as secret" {
		return signers{"public": []byte(keys.pem(t, "rsa1"))}.sign(t, "public", "HS256", "rsa1", claims)
	}
	parts := strings.Split(keys.sign(t, "rsa1", "RS256", "rsa1", map[string]any{"sub": "x"}), ".")
	payload, err := json.Marshal(claims)
	if err != nil {
		t.Fatal(err)
	}
	parts[1] = base64.RawURLEncoding.EncodeToString(payload)
	if c.Header["alg"] == "none" {
		parts[0] = base64.RawURLEncoding.EncodeToString([]byte(`{"alg":"none","kid":"rsa1"}`))
	}
	if c.Case == "alg none" {
		parts[2] = ""
	}
	return strings.Join(parts, ".")
}

// TestTokens checks which tokens are accepted, and the resulting user name and tags.
func TestTokens(t *testing.T) {
	keys, ran := newSigners(t), 0
	for _, c := range testdata[struct{ Cases []tokenCase }](t, "tokens.json").Cases {
		token, ok := c.token(t, keys)
		if !ok {
			continue
		}
		ran++
		b, err := newOAuth2(c.options(t, keys), noTLS, time.Now)
		if err != nil {
			t.Fatal(c.Case, err)
		}
		b.resources[0].keys.static["mac"] = &jose.JSONWebKey{Key: keys["mac"]} // an advanced.config can have such a key
		e, err := b.Login(t.Context(), &Attempt{User: c.Typed, Password: token})
		allowed, user := c.Login != "login refused", c.User
		switch instead := tokenDeviations[c.Case]; {
		case strings.HasPrefix(instead, "refused"):
			allowed = false
		case strings.HasPrefix(instead, "allowed"):
			allowed, user = true, ""
		case instead != "":
			user = instead
		}
		switch {
		case !allowed && !errors.Is(err, ErrRefused):
			t.Errorf("%s: %v, want a refusal", c.Case, err)
		case allowed && err != nil:
			t.Errorf("%s: %v", c.Case, err)
		case allowed && user != "":
			slices.Sort(e.Tags)
			if e.Name != user || !slices.Equal(e.Tags, c.Tags) {
				t.Errorf("%s: %s %q, want %s %q", c.Case, e.Name, e.Tags, user, c.Tags)
			}
		}
		if err != nil && strings.Contains(err.Error(), token) && token != "" {
			t.Errorf("%s: the error contains the token: %v", c.Case, err)
		}
		b.close()
	}
	if ran < 64 {
		t.Errorf("only %d cases", ran)
	}
}

// One minute of clock skew is tolerated for nbf, and none for exp.
func TestClockSkew(t *testing.T) {
	keys, now := newSigners(t), time.Unix(1_800_000_000, 0)
	b, err := newOAuth2(OAuth2{
		Resource: Resource{ID: "mq"}, Provider: Provider{Keys: map[string]string{"k": keys.pem(t, "ed")}},
	}, noTLS, func() time.Time { return now })
	if err != nil {
		t.Fatal(err)
	}
	defer b.close()
	for _, c := range []struct {
		begins, ends time.Duration
		allowed      bool
	}{
		{59 * time.Second, time.Hour, true}, {61 * time.Second, time.Hour, false},
		{-time.Hour, time.Second, true}, {-time.Hour, 0, false},
	} {
		token := keys.sign(t, "ed", "EdDSA", "k", map[string]any{
			"aud": "mq", "nbf": now.Add(c.begins).Unix(), "exp": now.Add(c.ends).Unix(),
		})
		if _, err := b.Login(t.Context(), &Attempt{Password: token}); (err == nil) != c.allowed {
			t.Errorf("from %v to %v: %v", c.begins, c.ends, err)
		}
	}
}

// The last of 100,000 scopes still applies.
//
//tier:slow
func TestManyScopes(t *testing.T) {
	keys := newSigners(t)
	b, err := newOAuth2(OAuth2{
		Resource: Resource{ID: "mq"}, Provider: Provider{Keys: map[string]string{"k": keys.pem(t, "ed")}},
	}, noTLS, time.Now)
	if err != nil {
		t.Fatal(err)
	}
	defer b.close()
	scopes := strings.Repeat("mq.write:*a*a*a*/*b*b*b* ", 100_000) + "mq.read:farm/q"
	e, err := b.Login(t.Context(), &Attempt{
		Password: keys.sign(t, "ed", "EdDSA", "k", map[string]any{
			"aud": "mq", "exp": time.Now().Unix() + 600, "scope": scopes,
		}),
	})
	if err != nil {
		t.Fatal(err)
	}
	for right, allowed := range map[string]bool{"read": true, "write": false} {
		if err := b.Authorize(t.Context(), e, AccessRequest{
			VHost: "farm", Kind: "queue", Name: "q", Permission: right,
		}); (err == nil) != allowed {
			t.Errorf("%s: %v", right, err)
		}
	}
}

// Short HMAC secrets, which existing configurations use, are accepted.
func TestSharedSecret(t *testing.T) {
	b, err := newOAuth2(OAuth2{
		Resource: Resource{ID: "mq"},
		Provider: Provider{DefaultKey: "k", Keys: map[string]string{"k": SharedSecret + "tokenKey"}},
	}, noTLS, time.Now)
	if err != nil {
		t.Fatal(err)
	}
	defer b.close()
	encoded := func(text string) string { return base64.RawURLEncoding.EncodeToString([]byte(text)) }
	signed := encoded(`{"alg":"HS256"}`) + "." + encoded(fmt.Sprintf(`{"aud":"mq","exp":%d}`, time.Now().Unix()+60))
	for secret, allowed := range map[string]bool{"tokenKey": true, "other": false} {
		h := hmac.New(sha256.New, []byte(secret))
		_, _ = h.Write([]byte(signed)) // a hash never fails
		if _, err := b.Login(t.Context(), &Attempt{
			Password: signed + "." + encoded(string(h.Sum(nil))),
		}); (err == nil) != allowed {
			t.Errorf("%s: %v", secret, err)
		}
	}
}

// TestScopes checks what the scopes of a token allow.
func TestScopes(t *testing.T) {
	for _, c := range testdata[struct {
		Cases []struct {
			Scope   any
			Results []struct {
				Do, VHost, Name string
				Key             *string `json:"routing_key"`
				Allowed         bool
			}
		}
	}](t, "scopes.json").Cases {
		r := &Resource{ID: "farm-mq"}
		claimed := claims{"scope": c.Scope}
		p := &tokenGrants{}
		for _, text := range claimed.scopes(r) {
			if s, ok := parseScope(text, claimed.stringClaim); ok {
				p.scopes = append(p.scopes, s)
			}
		}
		b := &oauth2Backend{now: time.Now}
		for _, want := range c.Results {
			q := AccessRequest{VHost: want.VHost, Kind: "exchange", Name: want.Name, Permission: want.Do}
			allows := func() bool { return b.Authorize(context.Background(), &Identity{BackendData: p}, q) == nil }
			opened := b.Authorize(context.Background(), &Identity{BackendData: p}, AccessRequest{
				VHost: want.VHost,
			}) == nil
			switch {
			case want.Do == "open":
				q = AccessRequest{VHost: want.VHost}
			case want.Do == "bind":
				q.Permission = "read"
			case want.Name == "":
				q.Name = "amq.default"
			}
			got := opened && allows()
			if want.Key != nil && got {
				q.Kind, q.Key = "topic", *want.Key
				got = allows()
			}
			if want.Name == "abab" && slices.Contains([]string{"farm-mq.read:farm/*ab", "farm-mq.read:farm/a*b", "farm-mq.read:farm/**b"}, stringList(c.Scope)[0]) {
				want.Allowed = true // RabbitMQ 3.10 tries only the first match of each part
			}
			if got != want.Allowed {
				t.Errorf("%v: %s %s %q: %t, want %t", c.Scope, want.Do, want.VHost, want.Name, got, want.Allowed)
			}
		}
	}
}
