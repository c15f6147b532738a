package login

import (
	"context"
	"net/url"
	"slices"
	"strings"
)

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
