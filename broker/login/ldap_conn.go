package login

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"strconv"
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

// search returns the entries that match filter, and the referrals to other servers. More than limit matches are an
// error.
func (c *ldapConn) search(
	base string, scope int, filter string, limit int, attributes ...string,
) (found ldap.SearchResult, _ error) {
	req := ldap.NewSearchRequest(base, scope, ldap.NeverDerefAliases, limit, 0, false, filter, attributes, nil)
	r, err := c.Search(req)
	c.finishRequest(err)
	if err == nil {
		found = *r
	}
	if c.trace != nil {
		c.trace.Info("LDAP search", "server", c.server.host, "base", base, "filter", filter,
			"entries", len(found.Entries), "err", err)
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
	return len(found.Entries) > 0, err
}

// entry reads one attribute of an entry. An entry that the server hides is an error, like a missing one.
func (c *ldapConn) entry(dn, attribute string) (*ldap.Entry, error) {
	found, err := c.search(dn, ldap.ScopeBaseObject, "(objectClass=*)", 1, attribute)
	if err == nil && len(found.Entries) == 0 {
		err = errors.New("the server does not show it")
	}
	if err != nil {
		return nil, fmt.Errorf("cannot read the entry %.200q: %w", dn, err)
	}
	return found.Entries[0], nil
}

const maxAttributeValues = 100_000

// attribute returns all values of an attribute. Active Directory returns at most 1,500 at a time, under a name such as
// member;range=0-1499. The last range ends with an asterisk.
func (c *ldapConn) attribute(dn, name string) (values []string, _ error) {
	for request := name; len(values) < maxAttributeValues; request = fmt.Sprintf("%s;range=%d-*", name, len(values)) {
		e, err := c.entry(dn, request)
		if err != nil {
			return nil, err
		}
		before, more, other := len(values), false, ""
		for _, a := range e.Attributes {
			switch kind, span, ranged := strings.Cut(strings.ToLower(a.Name), ";range="); {
			case !strings.EqualFold(kind, name):
				other = a.Name
			case ranged && !strings.HasPrefix(span, strconv.Itoa(before)+"-"):
				return nil, fmt.Errorf("the server returned %.100q for %s", a.Name, request)
			default:
				values, more = append(values, a.Values...), more || ranged && !strings.HasSuffix(span, "*")
			}
		}
		switch {
		case len(values) == 0 && other != "": // name is an alias, such as commonName for cn
			return nil, fmt.Errorf("the server calls the attribute %s %.100q; use that name in the query", name, other)
		case len(values) == before && (more || before > 0):
			return nil, fmt.Errorf("the server returned no values for %s", request)
		case !more:
			return values, nil
		}
	}
	return nil, fmt.Errorf("the attribute %s exceeds the limit of %d values", name, maxAttributeValues)
}
