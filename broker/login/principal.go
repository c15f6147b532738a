package login

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
)

// A principal describes a user to the authorization backends, so that any node can ask them after the user's
// connection has gone. It is a JSON array of principalPart. It is stored, and therefore has no credentials.
type principalPart struct {
	Backend, Name string
	Tags          []string    `json:",omitempty"`
	Variables     variableMap `json:",omitempty"` // LDAP
}

// Principal returns the principal of u. It is empty if only a token authorizes u, because its scopes cannot change.
func (l *Chain) Principal(u *User) string {
	parts := l.principalParts(u)
	if parts == nil {
		return ""
	}
	text, _ := json.Marshal(parts) // cannot fail
	return string(text)
}

func (l *Chain) principalParts(u *User) (parts []principalPart) {
	for _, v := range u.authorizers {
		part := principalPart{Name: v.identity.Name, Tags: v.identity.Tags}
		switch data := v.identity.BackendData.(type) {
		case *tokenGrants:
			continue
		case *User: // of the cache
			parts = append(parts, l.principalParts(data)...)
			continue
		case *ldapUser:
			part.Variables = data.vars
		}
		for name, b := range l.backends {
			if b == v.backend {
				part.Backend = name
			}
		}
		parts = append(parts, part)
	}
	return parts
}

// NeedsPassword reports whether AuthorizePrincipal refuses everything, because LDAP queries bind as the user.
func (l *Chain) NeedsPassword(principal string) bool {
	b, ok := l.backends["ldap"].(*ldapBackend)
	if !ok {
		return false
	}
	var parts []principalPart
	_ = json.Unmarshal([]byte(principal), &parts) // Principal has written it
	_, err := b.opt.OtherBind.forUser(&ldapUser{})
	return err != nil && slices.ContainsFunc(parts, func(p principalPart) bool { return p.Backend == "ldap" })
}

// AuthorizePrincipal is User.Authorize for a principal that is not empty.
func (l *Chain) AuthorizePrincipal(ctx context.Context, principal string, q AccessRequest) error {
	var parts []principalPart
	if json.Unmarshal([]byte(principal), &parts) != nil || len(parts) == 0 {
		return fmt.Errorf("%w: the stored description of the user is corrupt", ErrRefused)
	}
	for _, part := range parts {
		b, e := l.backends[part.Backend], &Identity{Name: part.Name, Tags: part.Tags}
		switch {
		case b != nil && part.Backend == "ldap" && part.Variables != nil:
			e.BackendData = &ldapUser{vars: part.Variables}
		case b == nil || part.Backend != "http" && part.Backend != "internal":
			return fmt.Errorf("%w: auth_backends of this node lacks %.20q", ErrRefused, part.Backend)
		}
		if err := b.Authorize(ctx, e, q); err != nil {
			return err
		}
	}
	return nil
}
