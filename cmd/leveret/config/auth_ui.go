package config

import "github.com/leveretmq/leveret/login"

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
