package login

import (
	"bytes"
	"cmp"
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"crypto/sha512"
	"crypto/tls"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"hash"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/go-jose/go-jose/v4"
)

// OAuth2 configures the oauth2 backend (auth_oauth2.*), which expects a JWT access token as the
// password.
type OAuth2 struct {
	// Resource is the default resource server. Its ID may be empty if Resources is not.
	Resource
	// Resources lists additional resource servers by name (resource_servers). An empty ID defaults
	// to the name, an empty ProviderName to DefaultProvider, and other unset fields to those of
	// Resource.
	Resources map[string]*Resource
	// Provider is the identity provider of resource servers for which no provider is named.
	Provider
	// Providers lists additional identity providers by name (oauth_providers).
	Providers map[string]*Provider
	// DefaultProvider is the key in Providers for resource servers without a ProviderName. Empty
	// means Provider.
	DefaultProvider string
}

// Resource is an OAuth 2.0 resource server: an audience that tokens are issued for.
type Resource struct {
	// ID is the value that a token's aud claim must contain (resource_server_id).
	ID string
	// Prefix is the prefix of the scopes that apply to this resource server (scope_prefix). nil
	// means ID followed by a dot.
	Prefix *string
	// MoreScopes names the claims, separated by spaces, that hold scopes in addition to the scope
	// claim (additional_scopes_key). A name may be a path such as realm_access.roles.
	MoreScopes string
	// Aliases maps a scope in a token to the scopes that it stands for (scope_aliases).
	Aliases map[string][]string
	// Names lists the claims to try for the user name before sub and client_id
	// (preferred_username_claims).
	Names []string
	// Type is the type of the rich authorization requests (RFC 9396) that apply to this resource
	// server (resource_server_type). If it is empty, they are ignored.
	Type string
	// AnyAudience accepts tokens regardless of their aud claim (verify_aud = false). Endless
	// accepts tokens without an exp claim (require_exp = false). nil means false.
	AnyAudience, Endless *bool
	// ProviderName is the key in OAuth2.Providers of the provider that signs the tokens
	// (oauth_provider_id).
	ProviderName string
}

func (r *Resource) prefix() string {
	switch {
	case r.Prefix != nil:
		return *r.Prefix
	case r.ID == "":
		return ""
	}
	return r.ID + "."
}

// Provider is an identity provider, which issues and signs tokens. At least one of Issuer, KeysURL
// and Keys is required.
type Provider struct {
	// Issuer is the provider's URL, used for OpenID Connect discovery. If it is set, a token's iss
	// claim must be this URL, the discovered issuer, the form that UAA or the same Entra ID tenant
	// gives either of them, or one of OtherNames.
	Issuer string
	// OtherNames lists more accepted values of iss (additional_issuers). Many providers put the URL
	// by which the client reached them into the token.
	OtherNames []string
	// KeysURL is the URL of the provider's JWKS (jwks_uri). It overrides discovery.
	KeysURL string
	// Keys holds static signing keys by key ID (signing_keys). A value is PEM data, the path of a
	// PEM file, or SharedSecret followed by an HMAC secret.
	Keys map[string]string
	// DefaultKey is the key ID for tokens without a kid header.
	DefaultKey string
	// Algorithms lists the accepted signing algorithms. Empty means all supported algorithms;
	// "none" is never accepted.
	Algorithms []string

	// DiscoveryPath is the path of the discovery document below Issuer. Empty means
	// .well-known/openid-configuration.
	DiscoveryPath string
	// DiscoveryParameters are query parameters for the discovery request.
	DiscoveryParameters map[string]string
	// Authorization is the URL of the authorization endpoint, for the management UI. It overrides
	// discovery.
	Authorization string
	// Token is the URL of the token endpoint, for the management UI. It overrides discovery.
	Token string
	// EndSession is the URL to which the management UI sends the browser at logout
	// (end_session_endpoint). It overrides discovery.
	EndSession string
	// TLS configures HTTPS requests to the provider.
	TLS TLS
}

// algorithms lists the supported signing algorithms, which exclude "none". A public key is never
// accepted as an HMAC secret.
var algorithms = []jose.SignatureAlgorithm{
	jose.RS256, jose.RS384, jose.RS512, jose.PS256, jose.PS384, jose.PS512,
	jose.ES256, jose.ES384, jose.ES512, jose.EdDSA, jose.HS256, jose.HS384, jose.HS512,
}

// oauth2Backend implements the oauth2 backend.
type oauth2Backend struct {
	resources []*resource
	keyrings  map[string]*keyring // by provider name
	config    func(TLS) (*tls.Config, error)
	now       func() time.Time
}

// resource is a resource server together with its provider's keys.
type resource struct {
	Resource
	provider   Provider
	keys       *keyring
	algorithms []jose.SignatureAlgorithm
}

func newOAuth2(o OAuth2, config func(TLS) (*tls.Config, error), now func() time.Time) (*oauth2Backend, error) {
	b := &oauth2Backend{now: now, config: config, keyrings: map[string]*keyring{}}
	for _, r := range o.resolvedResources() {
		if err := b.addResource(r, &o); err != nil {
			b.close()
			return nil, err
		}
	}
	return b, nil
}

// addResource adds a resource server. Resource servers with the same provider share a keyring.
func (b *oauth2Backend) addResource(r *Resource, o *OAuth2) (err error) {
	p := &o.Provider
	if r.ProviderName != "" {
		if p = o.Providers[r.ProviderName]; p == nil {
			return fmt.Errorf("unknown identity provider %s", r.ProviderName)
		}
	}
	one := &resource{Resource: *r, provider: *p, keys: b.keyrings[r.ProviderName]}
	if one.keys == nil {
		if one.keys, err = newKeyring(*p, b.config, b.now); err != nil {
			return err
		}
		b.keyrings[r.ProviderName] = one.keys
	}
	for _, name := range p.Algorithms {
		a := jose.SignatureAlgorithm(name)
		if !slices.Contains(algorithms, a) {
			return fmt.Errorf("unsupported signing algorithm %s", a)
		}
		one.algorithms = append(one.algorithms, a)
	}
	if one.algorithms == nil {
		one.algorithms = algorithms
	}
	b.resources = append(b.resources, one)
	return nil
}

func (b *oauth2Backend) close() {
	for _, k := range b.keyrings {
		k.close()
	}
}

// resolvedResources returns all resource servers, with defaults applied, sorted by ID.
func (o *OAuth2) resolvedResources() (all []*Resource) {
	if o.ID != "" || len(o.Resources) == 0 {
		all = append(all, &o.Resource)
	}
	for name, r := range o.Resources {
		full := *r
		full.ID = cmp.Or(r.ID, name)
		full.MoreScopes, full.Type = cmp.Or(r.MoreScopes, o.MoreScopes), cmp.Or(r.Type, o.Type)
		full.Prefix = cmp.Or(r.Prefix, o.Prefix)
		full.AnyAudience, full.Endless = cmp.Or(r.AnyAudience, o.AnyAudience), cmp.Or(r.Endless, o.Endless)
		if full.Aliases == nil {
			full.Aliases = o.Aliases
		}
		if full.Names == nil {
			full.Names = o.Names
		}
		full.ProviderName = cmp.Or(r.ProviderName, o.DefaultProvider)
		all = append(all, &full)
	}
	all[0].ProviderName = cmp.Or(all[0].ProviderName, o.DefaultProvider)
	slices.SortFunc(all, func(x, y *Resource) int { return strings.Compare(x.ID, y.ID) })
	return all
}

// NonBlocking returns true, because the token itself holds the user's permissions.
func (*oauth2Backend) NonBlocking() bool { return true }

// errNotToken refuses a password that is not a token.
var errNotToken = fmt.Errorf("%w: the password is not a JWT", ErrRefused)

// tokenGrants holds the permissions that a token grants.
type tokenGrants struct{ scopes []scope }

// Login validates the token that was passed as the password. It ignores the client's user name.
func (b *oauth2Backend) Login(ctx context.Context, a *Attempt) (*Identity, error) {
	if a.Preauthenticated || strings.Count(a.Password, ".") != 2 {
		return nil, errNotToken
	}
	r, err := b.resourceFor(a.Password)
	if err != nil {
		return nil, err
	}
	payload, err := r.verify(ctx, a.Password)
	if err != nil {
		return nil, err
	}
	c, err := parseClaims(payload)
	if err != nil {
		return nil, err
	}
	if issuer, _ := c.stringClaim("iss"); !r.keys.acceptsIssuer(ctx, issuer) {
		return nil, fmt.Errorf("%w: the token has the wrong issuer %.200q (iss); if you trust that issuer, add it to "+
			"auth_oauth2.additional_issuers", ErrRefused, issuer)
	}
	e := &Identity{Name: c.userName(r.Names)}
	if e.ExpiresAt, err = c.expiry(b.now(), r.Endless != nil && *r.Endless); err != nil {
		return nil, err
	}
	p := &tokenGrants{}
	for _, s := range c.scopes(&r.Resource) {
		if tag, ok := strings.CutPrefix(s, "tag:"); ok {
			e.Tags = append(e.Tags, tag)
		} else if one, ok := parseScope(s, c.stringClaim); ok {
			p.scopes = append(p.scopes, one)
		}
	}
	e.BackendData = p
	return e, nil
}

// Lookup is the same as Login, so the password must be a valid token.
func (b *oauth2Backend) Lookup(ctx context.Context, a *Attempt) (*Identity, error) {
	return b.Login(ctx, a)
}

// Authorize allows the request if the token has not expired and one of its scopes permits the
// request.
func (b *oauth2Backend) Authorize(_ context.Context, e *Identity, q AccessRequest) error {
	if !e.ExpiresAt.IsZero() && !b.now().Before(e.ExpiresAt) {
		return fmt.Errorf("%w: the token has expired", ErrRefused)
	}
	if !slices.ContainsFunc(e.BackendData.(*tokenGrants).scopes, func(s scope) bool { return s.allows(&q) }) {
		return fmt.Errorf("%w: no scope of the token grants this access", ErrRefused)
	}
	return nil
}

// resourceFor selects the resource server by the token's audience. The token has not been verified
// yet.
func (b *oauth2Backend) resourceFor(token string) (*resource, error) {
	_, rest, _ := strings.Cut(token, ".")
	encoded, _, _ := strings.Cut(rest, ".")
	payload, err := base64.RawURLEncoding.DecodeString(encoded)
	if err != nil {
		return nil, errNotToken
	}
	c, err := parseClaims(payload)
	if err != nil {
		return nil, err
	}
	audiences := stringList(c["aud"])
	if s, ok := c["aud"].(string); ok { // a single audience may contain spaces
		audiences = append(audiences, s)
	}
	var unchecked []*resource // those that accept any audience
	for _, r := range b.resources {
		if slices.Contains(audiences, r.ID) {
			return r, nil
		}
		if r.AnyAudience != nil && *r.AnyAudience || r.ID == "" && c["aud"] != nil {
			unchecked = append(unchecked, r)
		}
	}
	switch len(unchecked) {
	case 0:
		return nil, fmt.Errorf("%w: the token has the wrong audience %.200q (aud)", ErrRefused, audiences)
	case 1:
		return unchecked[0], nil
	}
	return nil, fmt.Errorf("%w: the token's audience %.200q (aud) names no resource server, and several have "+
		"verify_aud = false; set that for only one", ErrRefused, audiences)
}

// verify checks the token's signature and returns its payload. If the check fails, verify retries
// with a refreshed key, because the provider may have replaced the key without changing its ID.
func (r *resource) verify(ctx context.Context, token string) ([]byte, error) {
	signed, err := jose.ParseSignedCompact(token, r.algorithms)
	if err != nil || len(signed.Signatures) != 1 {
		return nil, fmt.Errorf("%w: the token is not signed with an allowed algorithm", ErrRefused)
	}
	kid := cmp.Or(signed.Signatures[0].Header.KeyID, r.provider.DefaultKey)
	var tried *jose.JSONWebKey
	for _, refresh := range []bool{false, true} {
		key, err := r.keys.find(ctx, kid, refresh)
		if err != nil {
			return nil, err
		}
		if key == tried {
			break
		}
		tried = key
		if key.Algorithm != "" && key.Algorithm != signed.Signatures[0].Header.Algorithm {
			return nil, fmt.Errorf("%w: the token's signing key is restricted to %s", ErrRefused, key.Algorithm)
		}
		if secret, ok := key.Key.([]byte); ok {
			if verifyHMAC(secret, signed.Signatures[0].Header.Algorithm, token) {
				return signed.UnsafePayloadWithoutVerification(), nil
			}
		} else if payload, err := signed.Verify(key); err == nil {
			return payload, nil
		}
	}
	return nil, fmt.Errorf("%w: the token's signature is invalid", ErrRefused)
}

// verifyHMAC checks an HMAC signature. go-jose requires a secret as long as the hash (RFC 7518,
// section 3.2), but many existing configurations have shorter secrets.
func verifyHMAC(secret []byte, algorithm, token string) bool {
	hashes := map[string]func() hash.Hash{"HS256": sha256.New, "HS384": sha512.New384, "HS512": sha512.New}
	end := strings.LastIndexByte(token, '.')
	signature, err := base64.RawURLEncoding.DecodeString(token[end+1:])
	if err != nil || hashes[algorithm] == nil {
		return false
	}
	h := hmac.New(hashes[algorithm], secret)
	_, _ = io.WriteString(h, token[:end]) // a hash never fails
	return hmac.Equal(signature, h.Sum(nil))
}

func parseClaims(payload []byte) (c claims, err error) {
	d := json.NewDecoder(bytes.NewReader(payload))
	d.UseNumber()
	if err := d.Decode(&c); err != nil || c == nil {
		return nil, errNotToken
	}
	return c, nil
}

// userName returns the first of the claims names, sub and client_id that is set.
func (c claims) userName(names []string) string {
	for _, name := range append(slices.Clip(names), "sub", "client_id") {
		if s, ok := c.stringClaim(name); ok {
			return s
		}
	}
	return "unknown" // as in RabbitMQ
}
