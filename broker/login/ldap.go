package login

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"strings"
	"time"

	"github.com/go-ldap/ldap/v3"
)

// LDAP configures the ldap backend (auth_ldap.*).
type LDAP struct {
	// Servers lists the host names or addresses to try, in order. A server that has failed is tried
	// last until it responds again. At least one is required.
	Servers []string
	// Port is the port of all servers. 0 means 389.
	Port int
	// UserDN is the pattern for the user's DN (user_dn_pattern), such as
	// "uid=${username},ou=people". With LookupAttribute, it is instead the value to search for.
	// Empty means "${username}". UserBind is the pattern for the name to bind with, if that differs
	// from the DN (user_bind_pattern).
	UserDN, UserBind string
	// If LookupAttribute is set, the user's DN is found by searching below LookupBase for the entry
	// whose LookupAttribute equals UserDN (dn_lookup_attribute, dn_lookup_base).
	LookupAttribute, LookupBase string
	// LookupBind is the identity for that search (dn_lookup_bind), and OtherBind the identity for
	// the authorization and tag queries (other_bind).
	LookupBind, OtherBind Bind
	// GroupBase is the search base for in_group_nested (group_lookup_base). Empty means LookupBase.
	GroupBase string

	// Secure connects with LDAPS (use_ssl). StartTLS upgrades a plain connection (use_starttls).
	Secure, StartTLS bool
	// TLS configures the client side of LDAPS and StartTLS.
	TLS TLS

	// Timeout limits a whole login or authorization check. 0 means 15 s.
	Timeout time.Duration
	// IdleTimeout is how long an idle connection may be reused. 0 means 5 minutes, and a negative
	// value closes each connection after use.
	IdleTimeout time.Duration
	// PoolSize is the maximum number of idle connections. 0 means 64.
	PoolSize int
	// Log logs every bind and search with its result, but no passwords (log).
	Log bool

	// VHost, Resource and Topic decide on access to virtual hosts, to queues and exchanges, and to
	// topic routing keys. A nil query allows everything.
	VHost, Resource, Topic *Query
	// Tags assigns user tags at login.
	Tags []TagFor
}

// TagFor gives the tag Tag to every user for whom the query If is true.
type TagFor struct {
	Tag string
	If  *Query
}

// Bind selects the identity for LDAP searches. The zero value binds as the user who is logging in.
type Bind struct {
	// Anonymous selects an anonymous bind.
	Anonymous bool
	// DN and Password select a service account.
	DN, Password string

	user *credentials
}

// credentials are the name and password that a user binds with.
type credentials struct {
	name, password string
	verified       bool // a server has accepted them; set before the login returns
}

// ldapBackend implements the ldap backend.
type ldapBackend struct {
	opt  LDAP
	pool *ldapPool
}

func newLDAP(o LDAP, node *Dependencies) (*ldapBackend, error) {
	if len(o.Servers) == 0 {
		return nil, errors.New("no server is configured: set auth_ldap.servers")
	}
	tlsConfig, err := node.TLS(o.TLS)
	if err != nil {
		return nil, err
	}
	o.Port, o.PoolSize = cmp.Or(o.Port, 389), cmp.Or(o.PoolSize, 64)
	o.Timeout, o.IdleTimeout = cmp.Or(o.Timeout, 15*time.Second), cmp.Or(o.IdleTimeout, 5*time.Minute)
	o.UserDN, o.GroupBase = cmp.Or(o.UserDN, "${username}"), cmp.Or(o.GroupBase, o.LookupBase)
	return &ldapBackend{o, newLDAPPool(o, tlsConfig, node)}, nil
}

// NonBlocking reports whether there are no access queries, in which case every request is allowed.
func (b *ldapBackend) NonBlocking() bool {
	return b.opt.VHost == nil && b.opt.Resource == nil && b.opt.Topic == nil
}

// ldapUser is the BackendData of a user that the LDAP backend has accepted.
type ldapUser struct {
	vars  variableMap
	creds *credentials // nil after a certificate login, and for a principal
}

// Login binds as the user and evaluates the tag queries.
func (b *ldapBackend) Login(ctx context.Context, a *Attempt) (*Identity, error) {
	// Many servers treat a bind with an empty password as a successful anonymous bind.
	if a.User == "" || a.Password == "" && !a.Preauthenticated {
		return nil, fmt.Errorf("%w: empty user name or password", ErrRefused)
	}
	if strings.Contains(a.User, "\x00") { // a server might read only the part before it
		return nil, fmt.Errorf("%w: the user name contains a NUL character", ErrRefused)
	}
	m := &ldapUser{vars: variableMap{"username": a.User}}
	if domain, user, ok := strings.Cut(a.User, `\`); ok && !strings.Contains(user, `\`) {
		m.vars["ad_domain"], m.vars["ad_user"] = domain, user
	}
	ctx, cancel := context.WithTimeout(ctx, b.opt.Timeout) // covers all steps
	defer cancel()
	if err := b.authenticate(ctx, m, a); err != nil {
		return nil, err
	}
	tags, err := runQueries(ctx, b, m, m.vars, func(l *queryContext) (tags []string, _ error) {
		for _, t := range b.opt.Tags {
			if matched, err := t.If.eval(l); matched && err == nil { // a failed query grants no tag
				tags = append(tags, t.Tag)
			}
		}
		return tags, nil
	})
	if err != nil {
		return nil, err
	}
	return &Identity{Name: a.User, Tags: tags, BackendData: m}, nil
}

// Lookup is the same as Login: the LDAP server must accept the user as well.
func (b *ldapBackend) Lookup(ctx context.Context, a *Attempt) (*Identity, error) {
	return b.Login(ctx, a)
}

// authenticate checks the password, if there is one, and sets the variable user_dn if the DN is known to be this
// user's. Without that variable, the queries that need it fail.
func (b *ldapBackend) authenticate(ctx context.Context, m *ldapUser, a *Attempt) error {
	dn, found := m.vars.expandName(b.opt.UserDN), false
	if !a.Preauthenticated {
		m.creds = &credentials{name: m.vars.expandName(cmp.Or(b.opt.UserBind, b.opt.UserDN)), password: a.Password}
	}
	if b.opt.LookupAttribute != "" {
		bind, err := b.opt.LookupBind.forUser(m)
		if err != nil {
			return err
		}
		entry, err := b.findUserDN(ctx, bind, m)
		switch {
		case err != nil:
			return err
		case bind.user != nil:
			m.creds.verified = true
		case entry == "":
			return fmt.Errorf("%w: the user name matches no LDAP entry", ErrRefused)
		case m.creds != nil && b.opt.UserBind == "":
			m.creds.name = entry
		}
		if found = entry != ""; !found && !isDN(dn) {
			b.warnUnknownDN(a.User, "no entry below auth_ldap.dn_lookup_base has this name in "+b.opt.LookupAttribute)
			return nil
		}
		dn = cmp.Or(entry, dn)
	}
	if m.creds != nil {
		if err := b.verify(ctx, m.creds); err != nil {
			return err
		}
	}
	// The bind name and the DN can belong to two accounts: Active Directory gives jsmith@corp.example to the account
	// with that userPrincipalName, even if another one has the sAMAccountName jsmith. A second bind proves the DN,
	// because not every server supports "Who am I?".
	if m.creds != nil && isDN(dn) && !strings.EqualFold(dn, m.creds.name) {
		switch err := b.verify(ctx, &credentials{name: dn, password: a.Password}); {
		case errors.Is(err, ErrRefused) && found:
			return fmt.Errorf("the password is valid for %.200q, but the DN lookup found another account, %.200q; check "+
				"auth_ldap.user_bind_pattern: %w", m.creds.name, dn, err)
		case errors.Is(err, ErrRefused):
			b.warnUnknownDN(a.User, "the password is not valid for the DN of auth_ldap.user_dn_pattern")
			return nil
		case err != nil:
			return err
		}
	}
	m.vars["user_dn"] = dn
	return nil
}

// verify binds with c, unless a server has already accepted c.
func (b *ldapBackend) verify(ctx context.Context, c *credentials) (err error) {
	if !c.verified {
		_, err = withConn(ctx, b.pool, Bind{user: c}, func(*ldapConn) (bool, error) { return true, nil })
		c.verified = err == nil
	}
	return err
}

func isDN(name string) bool { return strings.Contains(name, "=") }

func (b *ldapBackend) warnUnknownDN(user, reason string) {
	if !b.NonBlocking() || len(b.opt.Tags) > 0 {
		b.pool.log.Warn("the DN of an LDAP user is unknown, so queries for groups or user_dn grant no access and no tags",
			"user", fmt.Sprintf("%.200s", user), "reason", reason)
	}
}

// expandName expands the pattern of a user's DN or bind name. A pattern without "=" is not a DN, so
// Active Directory names such as CORP\ann and ann@corp.example are inserted as typed. A value with
// "=" could turn such a pattern into a DN, and is escaped. The pattern ${username} has no structure
// to protect, so users can log in with a full DN there.
func (v variableMap) expandName(pattern string) string {
	switch {
	case pattern == "${username}":
		return v["username"]
	case strings.Contains(pattern+v["username"], "="):
		return v.expandDN(pattern)
	}
	return v.expand(pattern, func(_, value string) string { return value })
}

// findUserDN searches for the user's entry and returns its DN, or "" if there is none.
func (b *ldapBackend) findUserDN(ctx context.Context, bind Bind, m *ldapUser) (string, error) {
	wanted := m.vars.expand(b.opt.UserDN, func(_, value string) string { return value })
	filter := "(" + b.opt.LookupAttribute + "=" + ldap.EscapeFilter(wanted) + ")"
	return withConn(ctx, b.pool, bind, func(d *ldapConn) (string, error) {
		found, err := d.search(b.opt.LookupBase, ldap.ScopeWholeSubtree, filter, 2, noAttributes)
		switch {
		case ldap.IsErrorWithCode(err, ldap.LDAPResultSizeLimitExceeded), err == nil && len(found.Entries) > 1:
			return "", fmt.Errorf("%w: the user name matches several LDAP entries", ErrRefused)
		case err != nil:
			return "", err
		case len(found.Entries) == 1:
			return found.Entries[0].DN, nil
		}
		return "", nil
	})
}

// forUser resolves b for one user: the zero Bind gets that user's credentials.
func (b Bind) forUser(m *ldapUser) (Bind, error) {
	if b.Anonymous || b.DN != "" {
		return b, nil
	}
	if m.creds == nil {
		return b, fmt.Errorf("%w: a certificate login or a stored MQTT will has no password for the LDAP bind: "+
			"set auth_ldap.other_bind", ErrRefused)
	}
	b.user = m.creds
	return b, nil
}

// runQueries calls f with a connection that is bound as OtherBind.
func runQueries[T any](
	ctx context.Context, b *ldapBackend, m *ldapUser, vars variableMap, f func(*queryContext) (T, error),
) (none T, _ error) {
	bind, err := b.opt.OtherBind.forUser(m)
	if err != nil {
		return none, err
	}
	return withConn(ctx, b.pool, bind, func(d *ldapConn) (T, error) {
		return f(&queryContext{ldapConn: d, vars: vars})
	})
}

// Authorize evaluates the query that applies to the kind of request.
func (b *ldapBackend) Authorize(ctx context.Context, e *Identity, q AccessRequest) error {
	m, query := e.BackendData.(*ldapUser), b.opt.Resource
	vars := maps.Clone(m.vars)
	vars["vhost"] = q.VHost
	if q.ClientID != "" { // RabbitMQ has the second name in topic queries, and the first in the others
		vars["client_id"], vars["variable_map.client_id"] = q.ClientID, q.ClientID
	}
	switch q.Kind {
	case "":
		query = b.opt.VHost
	case "topic":
		query = b.opt.Topic
		vars["routing_key"] = q.Key
	}
	if q.Kind != "" {
		vars["resource"], vars["name"], vars["permission"] = q.Kind, q.Name, q.Permission
	}
	if query == nil {
		return nil
	}
	matched, err := runQueries(ctx, b, m, vars, func(l *queryContext) (bool, error) {
		matched, err := query.eval(l)
		if err != nil {
			return false, fmt.Errorf("cannot evaluate the LDAP query: %w", err)
		}
		return matched, nil
	})
	if err == nil && !matched {
		return fmt.Errorf("%w by the LDAP query", ErrRefused)
	}
	return err
}
