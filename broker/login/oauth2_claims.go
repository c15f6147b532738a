package login

import (
	"context"
	"encoding/json"
	"fmt"
	"math"
	"net/url"
	"slices"
	"strings"
	"time"
)

// claims holds the claims of a token. They can be trusted only after its signature has been
// verified.
type claims map[string]any

// stringClaim returns a claim and reports whether it is a non-empty string.
func (c claims) stringClaim(name string) (string, bool) {
	s, ok := c[name].(string)
	return s, ok && s != ""
}

// stringList returns the strings of a JSON array, or the fields of a space-separated string.
func stringList(value any) (all []string) {
	switch v := value.(type) {
	case string:
		return strings.Fields(v)
	case []any:
		for _, each := range v {
			if s, ok := each.(string); ok {
				all = append(all, s)
			}
		}
	}
	return all
}

// lookupPath returns a claim by its name, or the values at a path such as realm_access.roles.
func (c claims) lookupPath(path string) []any {
	if v, ok := c[path]; ok {
		return []any{v}
	}
	return appendValuesAt(nil, map[string]any(c), strings.Split(path, "."))
}

// appendValuesAt appends the values at path below value. The path continues in every element of a
// list.
func appendValuesAt(all []any, value any, path []string) []any {
	if len(path) == 0 {
		return append(all, value)
	}
	switch v := value.(type) {
	case map[string]any:
		return appendValuesAt(all, v[path[0]], path[1:])
	case []any:
		for _, each := range v {
			all = appendValuesAt(all, each, path)
		}
	}
	return all
}

// keycloakScopesPath leads to the scopes in Keycloak's requesting party tokens.
const keycloakScopesPath = "authorization.permissions.scopes"

const maxClockSkew = time.Minute // tolerated for nbf, but not for exp

// expiry returns the token's expiry time. It returns an error if the token has expired or is not
// valid yet.
func (c claims) expiry(now time.Time, expOptional bool) (expiresAt time.Time, err error) {
	if notBefore, ok := parseNumericDate(c["nbf"]); ok && now.Add(maxClockSkew).Before(notBefore) {
		return expiresAt, fmt.Errorf("%w: the token is not valid before %s (nbf)", ErrRefused, notBefore.Format(time.RFC3339))
	}
	expiresAt, ok := parseNumericDate(c["exp"])
	switch {
	case !ok && c["exp"] == nil && expOptional:
		return expiresAt, nil
	case !ok:
		return expiresAt, fmt.Errorf("%w: the token has no valid expiry time (exp)", ErrRefused)
	case !now.Before(expiresAt):
		return expiresAt, fmt.Errorf("%w: the token expired at %s (exp)", ErrRefused, expiresAt.Format(time.RFC3339))
	}
	return expiresAt, nil
}

// parseNumericDate parses a JWT timestamp: Unix seconds, possibly with a fraction.
func parseNumericDate(value any) (time.Time, bool) {
	n, ok := value.(json.Number)
	if !ok {
		return time.Time{}, false
	}
	seconds, err := n.Float64()
	if err != nil || seconds < 0 || seconds > math.MaxInt32*100 {
		return time.Time{}, false
	}
	whole, part := math.Modf(seconds)
	return time.Unix(int64(whole), int64(part*1e9)), true
}

// scopes collects the scopes for a resource server from all claims that can hold them, and strips
// its prefix.
func (c claims) scopes(r *Resource) (all []string) {
	given := stringList(c["scope"])
	for _, path := range append(strings.Fields(r.MoreScopes), keycloakScopesPath) {
		for _, more := range c.lookupPath(path) {
			given = append(given, stringList(more)...)
			byServer, _ := more.(map[string]any)
			for _, s := range stringList(byServer[r.ID]) {
				given = append(given, r.prefix()+s)
			}
		}
	}
	for _, s := range given[:len(given):len(given)] {
		given = append(given, r.Aliases[s]...)
	}
	for _, s := range given {
		if s, ok := strings.CutPrefix(s, r.prefix()); ok {
			all = append(all, s)
		}
	}
	return append(all, c.richAuthzScopes(r)...)
}

// richAuthzScopes converts the rich authorization requests (RFC 9396) of the resource server's type
// into scopes.
func (c claims) richAuthzScopes(r *Resource) (all []string) {
	list, _ := c["authorization_details"].([]any)
	for _, each := range list {
		detail, _ := each.(map[string]any)
		if kind, _ := detail["type"].(string); r.Type == "" || kind != r.Type {
			continue
		}
		for _, location := range stringList(detail["locations"]) {
			where, ok := r.parseLocation(location)
			for _, action := range stringList(detail["actions"]) {
				switch {
				case !ok:
				case slices.Contains([]string{"configure", "write", "read"}, action):
					all = append(all, action+":"+where)
				case slices.Contains([]string{"administrator", "monitoring", "management", "policymaker"}, action):
					all = append(all, "tag:"+action)
				}
			}
		}
	}
	return all
}

// parseLocation converts cluster:ID/vhost:V/queue:Q/routing-key:K into V/Q/K. An omitted part
// becomes *, and other parts are ignored, as in RabbitMQ. ok is true only if ID matches the resource
// server, and the location does not name both a queue and a different exchange.
func (r *Resource) parseLocation(text string) (where string, ok bool) {
	vhost, key := "*", "*"
	var names []string
	for _, part := range strings.Split(text, "/") {
		kind, value, _ := strings.Cut(part, ":")
		switch kind {
		case "cluster":
			id := parseWildcard(value, func(string) (string, bool) { return "", false })
			ok = id.matches(r.ID, "")
		case "vhost":
			vhost = value
		case "queue", "exchange":
			names = append(names, value)
		case "routing-key":
			key = value
		}
	}
	if names = slices.Compact(names); len(names) == 0 {
		names = []string{"*"}
	}
	return vhost + "/" + names[0] + "/" + key, ok && len(names) == 1
}

// acceptsIssuer reports whether the iss claim of a verified token identifies the provider. Without a
// configured issuer, it accepts any.
func (k *keyring) acceptsIssuer(ctx context.Context, iss string) bool {
	return k.opt.Issuer == "" || isIssuedBy(iss, k.opt.Issuer) ||
		slices.ContainsFunc(k.opt.OtherNames, func(name string) bool { return sameIssuer(iss, name) }) ||
		isIssuedBy(iss, k.discoveredIssuer(ctx))
}

// isIssuedBy reports whether iss is one of the names that the provider with that issuer URL uses.
// UAA appends the path of its token endpoint. Entra ID names another host in version 1.0 tokens,
// which it issues by default. All its tenants share their signing keys, so the tenant must match.
func isIssuedBy(iss, issuer string) bool {
	if issuer == "" {
		return false
	}
	tenant := entraTenant(issuer)
	return sameIssuer(iss, issuer) || iss == strings.TrimSuffix(issuer, "/")+"/oauth/token" ||
		tenant != "" && sameIssuer(iss, "https://sts.windows.net/"+tenant)
}

func sameIssuer(iss, name string) bool {
	return name != "" && strings.TrimSuffix(iss, "/") == strings.TrimSuffix(name, "/")
}

// entraTenant returns TENANT if issuer has Entra ID's form https://HOST/TENANT/v2.0, and otherwise
// "". HOST differs between Microsoft's clouds, and can be a proxy.
func entraTenant(issuer string) string {
	u, err := url.Parse(issuer)
	if err != nil {
		return ""
	}
	tenant, version, _ := strings.Cut(strings.Trim(u.Path, "/"), "/")
	if version != "v2.0" {
		return ""
	}
	return tenant
}

// discoveredIssuer returns the issuer in the provider's discovery document, or "" if it is unknown.
// With static keys or jwks_uri, nothing else reads that document, so discoveredIssuer fetches it.
func (k *keyring) discoveredIssuer(ctx context.Context) string {
	select {
	case k.discovering <- struct{}{}:
		defer func() { <-k.discovering }()
	case <-ctx.Done():
		return ""
	}
	k.mu.Lock()
	issuer := k.issuer
	k.mu.Unlock()
	if issuer != "" || k.now().Sub(k.discoveredAt) < minKeyFetchInterval {
		return issuer
	}
	limited, cancel := context.WithTimeout(ctx, providerTimeout)
	defer cancel()
	d, err := discover(limited, k.client, &k.opt)
	if ctx.Err() != nil { // the client has left, which must not delay the next login's discovery
		return ""
	}
	k.discoveredAt = k.now()
	if err != nil {
		k.log.Warn("cannot look up the identity provider's issuer for a token with another iss claim", "err", err)
		return ""
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	k.issuer = d.Issuer
	return d.Issuer
}
