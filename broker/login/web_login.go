package login

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"encoding/base64"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
)

// Page configures single sign-on for the management UI (management.oauth_*). The UI redirects the
// browser to the identity provider and obtains a token through the OAuth 2.0 authorization code
// flow with PKCE. The management API must have the oauth2 backend.
type Page struct {
	// On enables single sign-on (oauth_enabled).
	On bool
	// PageClient is the default OAuth 2.0 client.
	PageClient
	// Clients holds a client for each resource server, by name, if there are several
	// (oauth_resource_servers). Unset fields other than Label default to those of PageClient.
	Clients map[string]*PageClient
	// Passwords also shows the password form (oauth_disable_basic_auth = false).
	Passwords bool
	// Portal selects IdP-initiated login: the login starts at Issuer, which sends the browser to
	// the UI with a token (oauth_initiated_logon_type = idp_initiated).
	Portal bool
}

// PageClient is the management UI's registration as an OAuth 2.0 client at an identity provider.
type PageClient struct {
	// ID is the client ID, and Secret the optional client secret.
	ID, Secret string
	// Scopes lists the scopes to request, separated by spaces. Empty means "openid profile".
	Scopes string
	// Label is the text of the login button. Empty means the ID of the resource server.
	Label string
	// Issuer is the provider's URL as browsers reach it (oauth_provider_url). Empty means the
	// Issuer of the Provider in OAuth2.
	Issuer string
	// MetadataURL is the URL of the provider's discovery document, if that is not at the standard
	// location.
	MetadataURL string
	// EndSession, if set, replaces the EndSession of the Provider in OAuth2.
	EndSession string

	// The following three fields apply only to the entries of Page.Clients.

	// ResourceID is the ID of the resource server (id). Empty means the name of the entry.
	ResourceID string
	// Disabled hides the login button of the resource server (disabled).
	Disabled bool
	// IdPInitiated, if not nil, replaces Page.Portal (oauth_initiated_logon_type).
	IdPInitiated *bool

	// AuthorizationParameters and TokenParameters are extra parameters for requests to the
	// authorization endpoint and the token endpoint.
	AuthorizationParameters, TokenParameters map[string]string
}

// WebLogin obtains tokens for users of the management UI.
type WebLogin struct {
	clients   []*pageClient // sorted by name
	passwords bool
}

// pageClient is a PageClient with its defaults applied.
type pageClient struct {
	PageClient
	name     string
	provider Provider
	client   *http.Client
	// sendsOrigin is true if the provider is believed to know the client as a single-page
	// application; see requestToken.
	sendsOrigin atomic.Bool
	// usesBasic is true if the provider last accepted the client secret through HTTP Basic authentication.
	usesBasic atomic.Bool
}

// NewWebLogin returns the WebLogin that o describes, or nil if single sign-on is disabled.
func NewWebLogin(o Options, config func(TLS) (*tls.Config, error)) (*WebLogin, error) {
	if !o.Page.On {
		return nil, nil
	}
	if !o.acceptsTokens() {
		return nil, errors.New("no auth backend of the management API accepts tokens: add oauth2 to auth_backends")
	}
	p := &WebLogin{passwords: o.Page.Passwords}
	lastErr := errors.New("every resource server is disabled in management.oauth_resource_servers")
	for _, b := range o.OAuth2.loginButtons(&o.Page) {
		if b.client.Disabled {
			continue
		}
		one, err := o.pageClient(b, config)
		switch {
		case err == nil:
			p.clients = append(p.clients, one)
		case b.explicit:
			return nil, err
		default: // this resource server is not meant for browsers
			lastErr = err
		}
	}
	if len(p.clients) == 0 {
		return nil, lastErr
	}
	return p, nil
}

// loginButton pairs a resource server with the management UI's client for it.
type loginButton struct {
	name, resourceID string
	providerName     string     // key in OAuth2.Providers; empty for the top-level provider
	client           PageClient // with defaults applied
	explicit         bool       // Page.Clients has an entry for the resource server
}

// loginButtons returns a button for each resource server, sorted by name. An entry of Page.Clients
// belongs to the resource server with its ID, because the two lists may be numbered differently, or
// else to the one with its name.
func (o *OAuth2) loginButtons(p *Page) (all []*loginButton) {
	add := func(name, id, provider string, c PageClient) *loginButton {
		b := &loginButton{name: name, resourceID: id, providerName: cmp.Or(provider, o.DefaultProvider),
			client: p.withDefaults(&c)}
		all = append(all, b)
		return b
	}
	if o.ID != "" || len(o.Resources)+len(p.Clients) == 0 {
		add(o.ID, o.ID, o.ProviderName, PageClient{Label: p.Label})
	}
	for name, r := range o.Resources {
		add(name, cmp.Or(r.ID, name), r.ProviderName, PageClient{})
	}
	for _, name := range slices.Sorted(maps.Keys(p.Clients)) {
		c := p.Clients[name]
		id := cmp.Or(c.ResourceID, name)
		n := slices.IndexFunc(all, func(b *loginButton) bool { return b.resourceID == id })
		if n < 0 {
			n = slices.IndexFunc(all, func(b *loginButton) bool { return b.name == name })
		}
		if n < 0 {
			n = len(all)
			add(name, id, "", *c)
		}
		all[n].client, all[n].explicit = p.withDefaults(c), true
	}
	slices.SortFunc(all, func(x, y *loginButton) int { return strings.Compare(x.name, y.name) })
	return all
}

func (o *Options) pageClient(b *loginButton, config func(TLS) (*tls.Config, error)) (*pageClient, error) {
	c := &pageClient{PageClient: b.client, name: b.name, provider: o.OAuth2.Provider}
	c.Label = cmp.Or(c.Label, b.resourceID, "the identity provider")
	if other := o.OAuth2.Providers[b.providerName]; other != nil {
		c.provider = *other
	}
	c.provider.Issuer = cmp.Or(c.Issuer, c.provider.Issuer)
	c.provider.EndSession = cmp.Or(c.EndSession, c.provider.EndSession)
	if *c.IdPInitiated && c.Issuer == "" {
		return nil, errors.New("IdP-initiated login requires management.oauth_provider_url")
	}
	hasEndpoints := c.provider.Authorization != "" && c.provider.Token != ""
	if !*c.IdPInitiated && (c.ID == "" || c.provider.Issuer == "" && c.MetadataURL == "" && !hasEndpoints) {
		return nil, fmt.Errorf("management UI login with %s requires management.oauth_client_id and an issuer", c.Label)
	}
	tlsConfig, err := config(c.provider.TLS)
	if err != nil {
		return nil, err
	}
	c.client = &http.Client{
		Transport: &http.Transport{
			Proxy: http.ProxyFromEnvironment, TLSClientConfig: tlsConfig, DisableKeepAlives: true,
		},
		Timeout:       providerTimeout,
		CheckRedirect: checkProviderRedirect,
	}
	isEntra := entraTenant(c.provider.Issuer) != "" ||
		strings.HasPrefix(c.provider.Issuer, "https://login.microsoftonline.com/")
	c.sendsOrigin.Store(isEntra && c.Secret == "")
	return c, nil
}

// acceptsTokens reports whether a backend of the management API authenticates tokens.
func (o *Options) acceptsTokens() bool {
	steps := o.Web
	if len(steps) == 0 {
		steps = o.Backends
	}
	return slices.ContainsFunc(steps, func(s Step) bool {
		return s.Authn == "oauth2" || s.Authn == "cache" && o.Cache.Of.Authn == "oauth2"
	})
}

// withBrowserIssuers returns a copy of o in which each provider also accepts, as an issuer, the
// URLs by which browsers reach it. The top-level URL belongs to the default provider, and to another
// one only through an enabled entry of p.Clients, because tenants can share their signing keys.
func (o OAuth2) withBrowserIssuers(p *Page) OAuth2 {
	all := map[string]*Provider{}
	for name, provider := range o.Providers {
		copied := *provider
		all[name] = &copied
	}
	o.Providers = all
	for _, b := range o.loginButtons(p) {
		applies := b.providerName == o.DefaultProvider || b.explicit && !b.client.Disabled
		if of := cmp.Or(all[b.providerName], &o.Provider); applies && b.client.Issuer != "" {
			of.OtherNames = append(slices.Clip(of.OtherNames), b.client.Issuer)
		}
	}
	return o
}

// withDefaults returns c with its unset fields taken from the default client.
func (o *Page) withDefaults(c *PageClient) PageClient {
	return PageClient{
		ID:                      cmp.Or(c.ID, o.ID),
		Secret:                  cmp.Or(c.Secret, o.Secret),
		Scopes:                  cmp.Or(c.Scopes, o.Scopes, "openid profile"),
		Label:                   c.Label,
		Issuer:                  cmp.Or(c.Issuer, o.Issuer),
		MetadataURL:             cmp.Or(c.MetadataURL, o.MetadataURL),
		EndSession:              cmp.Or(c.EndSession, o.EndSession),
		Disabled:                c.Disabled,
		IdPInitiated:            cmp.Or(c.IdPInitiated, &o.Portal),
		AuthorizationParameters: firstNonNil(c.AuthorizationParameters, o.AuthorizationParameters),
		TokenParameters:         firstNonNil(c.TokenParameters, o.TokenParameters),
	}
}

func firstNonNil(a, b map[string]string) map[string]string {
	if a != nil {
		return a
	}
	return b
}

// AllowsPasswords reports whether the UI also offers the password form.
func (p *WebLogin) AllowsPasswords() bool { return p.passwords }

// IsIdPInitiated reports whether the logins for any resource server start at the identity provider.
func (p *WebLogin) IsIdPInitiated() bool {
	return slices.ContainsFunc(p.clients, func(c *pageClient) bool { return *c.IdPInitiated })
}

// Providers returns the name and label of each login button.
func (p *WebLogin) Providers() (all [][2]string) {
	for _, c := range p.clients {
		all = append(all, [2]string{c.name, c.Label})
	}
	return all
}

func (p *WebLogin) find(name string) (*pageClient, error) {
	for _, c := range p.clients {
		if c.name == name {
			return c, nil
		}
	}
	return nil, fmt.Errorf("no single sign-on is configured for %.100q", name)
}

// Begin returns the provider's login URL, which later redirects the browser to redirectURI with a
// code and state. It also returns the PKCE verifier that Finish needs.
func (p *WebLogin) Begin(ctx context.Context, name, redirectURI, state string) (address, verifier string, err error) {
	c, err := p.find(name)
	if err != nil {
		return "", "", err
	}
	if *c.IdPInitiated {
		return c.Issuer, "", nil
	}
	d, err := c.discover(ctx)
	if err != nil {
		return "", "", err
	}
	verifier = rand.Text() + rand.Text()
	sum := sha256.Sum256([]byte(verifier))
	params := parameters{{"response_type", "code"}, {"client_id", c.ID}, {"redirect_uri", redirectURI}, {"scope", c.Scopes}, {"state", state},
		{"code_challenge", base64.RawURLEncoding.EncodeToString(sum[:])}, {"code_challenge_method", "S256"}}
	address = withQuery(d.Authorization, params)
	if len(c.AuthorizationParameters) > 0 {
		address += "&" + encodeMap(c.AuthorizationParameters)
	}
	return address, verifier, nil
}

// withQuery appends parameters to a URL that may already have some.
func withQuery(address string, params parameters) string {
	if strings.Contains(address, "?") {
		return address + "&" + params.encode()
	}
	return address + "?" + params.encode()
}

// discover returns the provider's endpoints. Configured endpoints replace discovered ones.
func (c *pageClient) discover(ctx context.Context) (d discovery, err error) {
	if c.provider.Authorization == "" || c.provider.Token == "" {
		if c.MetadataURL != "" {
			err = fetchJSON(ctx, c.client, c.MetadataURL, &d)
		} else {
			d, err = discover(ctx, c.client, &c.provider)
		}
	}
	d.Authorization, d.Token = cmp.Or(c.provider.Authorization, d.Authorization), cmp.Or(c.provider.Token, d.Token)
	d.EndSession = cmp.Or(c.provider.EndSession, d.EndSession)
	if err == nil && (!strings.HasPrefix(d.Authorization, "http") || d.Token == "") {
		err = errors.New("the identity provider has no valid authorization and token endpoints")
	}
	return d, err
}
