package config

import (
	"encoding/base64"
	"net/url"
	"strings"

	"github.com/leveretmq/leveret/broker/login"
)

// oauth2Keys returns the keys of the OAuth 2 backend.
func oauth2Keys(o *login.OAuth2) []key {
	root := "auth_oauth2."
	all := append(resourceKeys(root, func(Setting) *login.Resource { return &o.Resource }),
		providerKeys(root, func(Setting) *login.Provider { return &o.Provider })...)
	all = append(all, key{name: root + "default_oauth_provider", set: nonEmptyString(&o.DefaultProvider)})
	all = append(all, resourceKeys(root+"resource_servers.$name.", func(s Setting) *login.Resource {
		return entryByName(&o.Resources, s)
	})...)
	return append(all, providerKeys(root+"oauth_providers.$name.", func(s Setting) *login.Provider {
		return entryByName(&o.Providers, s)
	})...)
}

// entryByName returns the map entry named by the third word of the key, creating it if needed.
func entryByName[T any](all *map[string]*T, s Setting) *T {
	if *all == nil {
		*all = map[string]*T{}
	}
	name := s.words()[2]
	if (*all)[name] == nil {
		(*all)[name] = new(T)
	}
	return (*all)[name]
}

// resourceKeys returns the keys of an OAuth 2 resource server.
func resourceKeys(prefix string, of func(Setting) *login.Resource) []key {
	set := func(at func(*login.Resource) setter) setter {
		return func(s Setting) error { return at(of(s))(s) }
	}
	flag := func(at func(*login.Resource) **bool) setter { // stores the negated value
		return set(func(r *login.Resource) setter {
			return func(s Setting) error {
				no := s.Value == "false"
				*at(r) = &no
				return s.checkOneOf("true", "false")
			}
		})
	}
	name := set(func(r *login.Resource) setter { return stringList(&r.Names) })
	all := []key{
		{name: prefix + "resource_server_type",
			set: set(func(r *login.Resource) setter { return nonEmptyString(&r.Type) })},
		{name: prefix + "additional_scopes_key",
			set: set(func(r *login.Resource) setter { return nonEmptyString(&r.MoreScopes) })},
		{name: prefix + "scope_prefix", set: set(func(r *login.Resource) setter {
			return func(s Setting) error { r.Prefix = &s.Value; return nil }
		})},
		{name: prefix + "preferred_username_claims", set: name},
		{name: prefix + "preferred_username_claims.$n", set: name},
		{name: prefix + "verify_aud", set: flag(func(r *login.Resource) **bool { return &r.AnyAudience })},
		{name: prefix + "require_exp", set: flag(func(r *login.Resource) **bool { return &r.Endless })},
	}
	id := key{name: prefix + "id", set: set(func(r *login.Resource) setter { return nonEmptyString(&r.ID) })}
	if prefix == "auth_oauth2." {
		id.name = prefix + "resource_server_id"
	} else {
		all = append(all, key{name: prefix + "oauth_provider_id",
			set: set(func(r *login.Resource) setter { return nonEmptyString(&r.ProviderName) })})
	}
	return append(append(all, id), aliasKeys(prefix+"scope_aliases.", of)...)
}

// aliasKeys returns the keys for scope aliases: ALIAS = SCOPES, or N.alias and N.scope for aliases
// with characters that a key cannot contain.
func aliasKeys(prefix string, of func(Setting) *login.Resource) []key {
	add := func(s Setting, alias string, scopes ...string) {
		r := of(s)
		if r.Aliases == nil {
			r.Aliases = map[string][]string{}
		}
		r.Aliases[alias] = append(r.Aliases[alias], scopes...)
	}
	names := map[string]string{} // by key prefix up to N; .alias sorts before .scope
	upToN := func(s Setting) string { return s.Key[:strings.LastIndexByte(s.Key, '.')] }
	return []key{
		{name: prefix + "$n.alias", set: func(s Setting) error { names[upToN(s)] = s.Value; return nil }},
		{name: prefix + "$n.scope", set: func(s Setting) error {
			alias := names[upToN(s)]
			if alias == "" {
				return s.errorf("requires %s.alias", upToN(s))
			}
			add(s, alias, strings.Fields(s.Value)...)
			return nil
		}},
		{name: prefix + "$alias",
			set: func(s Setting) error { add(s, s.lastWord(), strings.Fields(s.Value)...); return nil }},
		{name: prefix + "$alias.$m", set: func(s Setting) error { // a list, from advanced.config
			w := s.words()
			add(s, w[len(w)-2], s.Value)
			return nil
		}},
	}
}

// providerKeys returns the keys of an identity provider.
func providerKeys(prefix string, of func(Setting) *login.Provider) []key {
	set := func(at func(*login.Provider) setter) setter {
		return func(s Setting) error { return at(of(s))(s) }
	}
	at := func(address func(*login.Provider) *string) setter {
		return set(func(p *login.Provider) setter { return secureURL(address(p)) })
	}
	keysURL := at(func(p *login.Provider) *string { return &p.KeysURL })
	all := []key{
		{name: prefix + "issuer", set: at(func(p *login.Provider) *string { return &p.Issuer })},
		{name: prefix + "jwks_url", set: keysURL},
		{name: prefix + "jwks_uri", set: keysURL},
		{name: prefix + "authorization_endpoint", set: at(func(p *login.Provider) *string { return &p.Authorization })},
		{name: prefix + "token_endpoint", set: at(func(p *login.Provider) *string { return &p.Token })},
		{name: prefix + "end_session_endpoint", lenient: true,
			set: set(func(p *login.Provider) setter { return browserURL(&p.EndSession) })},
		{name: prefix + "additional_issuers.$n",
			set: set(func(p *login.Provider) setter { return stringList(&p.OtherNames) })},
		{name: prefix + "discovery_endpoint_path",
			set: set(func(p *login.Provider) setter { return nonEmptyString(&p.DiscoveryPath) })},
		{name: prefix + "discovery_endpoint_params.$name",
			set: set(func(p *login.Provider) setter { return mapEntry(&p.DiscoveryParameters) })},
		{name: prefix + "default_key",
			set: set(func(p *login.Provider) setter { return nonEmptyString(&p.DefaultKey) })},
		{name: prefix + "signing_keys.$kid", set: set(func(p *login.Provider) setter { return mapEntry(&p.Keys) })},
		{name: prefix + "algorithms.$n", set: set(func(p *login.Provider) setter { return stringList(&p.Algorithms) })},
	}
	for _, k := range clientTLSKeys(prefix+"https", new(login.TLS)) {
		if k.set != nil {
			k.set = func(s Setting) error {
				for _, same := range clientTLSKeys(prefix+"https", &of(s).TLS) {
					if same.name == k.name {
						return same.set(s)
					}
				}
				return nil
			}
		}
		all = append(all, k)
	}
	return all
}

// mapEntry stores the value in a map, under the last word of the key.
func mapEntry(all *map[string]string) setter {
	return func(s Setting) error {
		if *all == nil {
			*all = map[string]string{}
		}
		(*all)[s.lastWord()] = s.Value
		return nil
	}
}

// secureURL accepts an https:// URL. As in RabbitMQ, an Erlang term file may also use http://.
func secureURL(at *string) setter {
	return func(s Setting) error {
		*at = s.Value
		u, err := url.Parse(s.Value)
		if err != nil || u.Host == "" ||
			u.Scheme != "https" && !(u.Scheme == "http" && strings.HasSuffix(s.Origin, ".config")) {
			return s.errorf("must be an https:// URL, because an attacker who can alter the responses could " +
				"log in as any user")
		}
		return nil
	}
}

// browserURL accepts a URL to which the management UI can send a browser.
func browserURL(at *string) setter {
	return func(s Setting) error {
		if u, err := url.Parse(s.Value); err != nil || u.Host == "" || u.Scheme != "https" && u.Scheme != "http" {
			return s.errorf("must be an https:// or http:// URL")
		}
		*at = s.Value
		return nil
	}
}

// escapeKeyWord escapes the dots in a user-defined signing key ID or scope alias, so that it stays
// one word of a key.
func escapeKeyWord(prefix, name string) string {
	if strings.HasSuffix(prefix, ".signing_keys.") || strings.HasSuffix(prefix, ".scope_aliases.") {
		return strings.ReplaceAll(name, ".", `\.`)
	}
	return name
}

// sharedSecret extracts the secret from #{<<"kty">> => <<"MAC">>, <<"value">> => SECRET}, or from a
// JWK of type oct.
func sharedSecret(term any) string {
	all, _ := term.(list)
	for _, each := range all {
		name, value, _ := pair(each)
		text, ok := scalar(value)
		if name == "k" {
			raw, err := base64.RawURLEncoding.DecodeString(text)
			text, ok = string(raw), err == nil
		}
		if ok && (name == "k" || name == "value") {
			return login.SharedSecret + text
		}
	}
	return unrepresentable
}

// uiLoginKeys returns the keys for OAuth 2 login to the management UI.
func uiLoginKeys(p *login.Page) []key {
	all := []key{
		{name: "management.oauth_enabled", set: boolean(&p.On)},
		{name: "management.oauth_disable_basic_auth", set: boolChoice(&p.Passwords, "false", "true")},
		{name: "management.oauth_initiated_logon_type", set: boolChoice(&p.Portal, "idp_initiated", "sp_initiated")},
	}
	all = append(all, uiClientKeys("management.", func(Setting) *login.PageClient { return &p.PageClient })...)
	return append(all, uiClientKeys("management.oauth_resource_servers.$name.",
		func(s Setting) *login.PageClient { return entryByName(&p.Clients, s) })...)
}

func uiClientKeys(prefix string, of func(Setting) *login.PageClient) []key {
	set := func(at func(*login.PageClient) setter) setter {
		return func(s Setting) error { return at(of(s))(s) }
	}
	one := func(name string, at func(*login.PageClient) *string) key {
		return key{name: prefix + name, set: set(func(c *login.PageClient) setter { return nonEmptyString(at(c)) })}
	}
	all := []key{
		one("oauth_client_id", func(c *login.PageClient) *string { return &c.ID }),
		one("oauth_client_secret", func(c *login.PageClient) *string { return &c.Secret }),
		one("oauth_scopes", func(c *login.PageClient) *string { return &c.Scopes }),
		one("oauth_provider_url", func(c *login.PageClient) *string { return &c.Issuer }),
		one("oauth_metadata_url", func(c *login.PageClient) *string { return &c.MetadataURL }),
		{name: prefix + "oauth_authorization_endpoint_params.$name",
			set: set(func(c *login.PageClient) setter { return mapEntry(&c.AuthorizationParameters) })},
		{name: prefix + "oauth_token_endpoint_params.$name",
			set: set(func(c *login.PageClient) setter { return mapEntry(&c.TokenParameters) })},
		{name: prefix + "oauth_response_type",
			class: Internal, ignoreReason: "the management UI always uses the authorization code flow"},
	}
	if prefix == "management." {
		return all
	}
	logonType := func(at *bool) setter { return boolChoice(at, "idp_initiated", "sp_initiated") }
	all = append(all, one("label", func(c *login.PageClient) *string { return &c.Label }),
		key{name: prefix + "disabled", set: set(func(c *login.PageClient) setter { return boolean(&c.Disabled) })})
	return append(all, lenient(
		one("id", func(c *login.PageClient) *string { return &c.ResourceID }),
		key{name: prefix + "oauth_initiated_logon_type",
			set: set(func(c *login.PageClient) setter { return optional(&c.IdPInitiated, logonType) })},
		key{name: prefix + "oauth_end_session_endpoint",
			set: set(func(c *login.PageClient) setter { return browserURL(&c.EndSession) })})...)
}
