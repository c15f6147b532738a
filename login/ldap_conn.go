package login

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"strings"
	"time"

	"github.com/go-ldap/ldap/v3"
)

// ldapConn is a connection to one of the LDAP servers. Only one goroutine uses it at a time.
type ldapConn struct {
	*ldap.Conn
	socket    net.Conn // closing it interrupts a request, even one that is blocked in a write
	server    *ldapServer
	trace     *slog.Logger // logs every request; nil unless LDAP.Log is set
	groupBase string       // search base for nested groups
	bound     Bind         // identity of the current bind
	idleSince time.Time    // when it was returned to the pool; zero for a new connection

	onResponse func() // called after each response
	failure    error  // why the connection is unusable; a query may have ignored this error
}

// use calls f, and interrupts it when ctx ends. Afterwards, c.failure tells whether the connection
// or the server failed, in which case the result of f is meaningless.
func (c *ldapConn) use(ctx context.Context, onResponse, f func()) {
	stop := context.AfterFunc(ctx, func() { _ = c.socket.Close() })
	c.onResponse = onResponse
	f()
	if !stop() {
		c.failure = errNoResponse
	}
}

var errNoResponse = errors.New("the LDAP server did not respond in time")

// finishRequest records the outcome of a request. go-ldap reports a failed write as a plain error,
// possibly before it notices that the connection is closed.
func (c *ldapConn) finishRequest(err error) {
	_, hasCode := errors.AsType[*ldap.Error](err)
	switch {
	case err != nil && (!hasCode || c.IsClosing()),
		ldap.IsErrorAnyOf(err, ldap.ErrorNetwork, ldap.LDAPResultBusy, ldap.LDAPResultUnavailable):
		c.failure = err
	default:
		c.onResponse()
	}
}

func (c *ldapConn) close() {
	_ = c.socket.Close()
	_ = c.Conn.Close()
}

// bind authenticates the connection as b. A bind as a user is never skipped, because it checks that
// user's password.
func (c *ldapConn) bind(b Bind) error {
	if b.user == nil && c.bound == b {
		return nil
	}
	c.bound = Bind{DN: "?"} // identity unknown; forces the next bind
	var err error
	name := b.DN
	switch {
	case b.user != nil:
		name = b.user.name
		err = c.Bind(name, b.user.password)
	case b.Anonymous:
		err = c.UnauthenticatedBind("")
	default:
		err = c.Bind(b.DN, b.Password)
	}
	c.finishRequest(err)
	if c.trace != nil {
		c.trace.Info("LDAP bind", "server", c.server.host, "name", name, "err", err)
	}
	if err == nil && b.user == nil {
		c.bound = b
	}
	if ldap.IsErrorAnyOf(err, ldap.LDAPResultInvalidCredentials, ldap.LDAPResultInvalidDNSyntax,
		ldap.LDAPResultNoSuchObject, ldap.ErrorEmptyPassword) {
		return fmt.Errorf("%w by the LDAP server: %w", ErrRefused, err)
	}
	return err
}

// search returns the entries that match filter. More than limit matches are an error.
func (c *ldapConn) search(
	base string, scope int, filter string, limit int, attributes ...string,
) ([]*ldap.Entry, error) {
	req := ldap.NewSearchRequest(base, scope, ldap.NeverDerefAliases, limit, 0, false, filter, attributes, nil)
	r, err := c.Search(req)
	c.finishRequest(err)
	var found []*ldap.Entry
	if err == nil {
		found = r.Entries
	}
	if c.trace != nil {
		c.trace.Info("LDAP search", "server", c.server.host, "base", base, "filter", filter,
			"entries", len(found), "err", err)
	}
	return found, err
}

const noAttributes = "1.1" // requests no attributes; see RFC 4511

// ping searches for the root entry, and sets c.failure if the server does not respond. A refusal is a
// response too.
func (c *ldapConn) ping() { _, _ = c.entryMatches("", "(objectClass=*)") }

// entryMatches reports whether the entry dn matches filter. A missing entry is an error.
func (c *ldapConn) entryMatches(dn, filter string) (bool, error) {
	found, err := c.search(dn, ldap.ScopeBaseObject, filter, 1, noAttributes)
	return len(found) > 0, err
}

// attribute returns the values of an attribute. The case of name must match the server's.
func (c *ldapConn) attribute(dn, name string) ([]string, error) {
	found, err := c.search(dn, ldap.ScopeBaseObject, "(objectClass=*)", 1, name)
	if err != nil || len(found) == 0 {
		return nil, err
	}
	return found[0].GetAttributeValues(name), nil
}

const maxNestedGroups = 1000 // limit on a user's direct and indirect groups

// inNestedGroup reports whether the user is a member of group, directly or through other groups.
func (l *queryContext) inNestedGroup(group, attribute string, scope int) (bool, error) {
	if l.groupBase == "" {
		return false, errors.New("in_group_nested has no search base: set auth_ldap.group_lookup_base")
	}
	target, err := ldap.ParseDN(group)
	if err != nil {
		return false, err
	}
	seen, next := map[string]bool{}, []string{l.vars["user_dn"]}
	for len(next) > 0 && len(seen) < maxNestedGroups {
		filter := "(" + attribute + "=" + ldap.EscapeFilter(next[0]) + ")"
		found, err := l.search(l.groupBase, scope, filter, maxNestedGroups, noAttributes)
		if err != nil {
			return false, err
		}
		next = next[1:]
		for _, e := range found {
			dn, err := ldap.ParseDN(e.DN)
			if err == nil && dn.EqualFold(target) {
				return true, nil
			}
			if key := strings.ToLower(e.DN); !seen[key] {
				seen[key] = true
				next = append(next, e.DN)
			}
		}
	}
	if len(next) > 0 {
		return false, fmt.Errorf("in_group_nested exceeded the limit of %d groups", maxNestedGroups)
	}
	return false, nil
}
