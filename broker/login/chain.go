package login

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/leveretmq/leveret/internal/hostnet"
)

// Dependencies is what package login needs from the node.
type Dependencies struct {
	// Internal is the backend for the users in the broker's metadata.
	Internal Backend
	// TLS builds a client TLS configuration, reading the files that the options name.
	TLS func(TLS) (*tls.Config, error)
	Now func() time.Time
	// Logger receives events that belong to no single login, such as the failure of a server. nil
	// discards them.
	Logger *slog.Logger
	// Network is a simulated network for the HTTP backend, or nil.
	Network hostnet.Network
}

func (d *Dependencies) logger() *slog.Logger {
	if d.Logger == nil {
		return slog.New(slog.DiscardHandler)
	}
	return d.Logger
}

// Chain authenticates users against the configured backends, in order.
type Chain struct {
	backends  map[string]Backend
	amqp, web stepList
	cache     *cacheBackend // nil if not configured
	closers   []func()
}

// New returns the Chain that o describes. An error names the backend that is misconfigured.
func New(o Options, node Dependencies) (*Chain, error) {
	l := &Chain{backends: map[string]Backend{"internal": node.Internal}}
	var err error
	if len(o.Backends) == 0 {
		o.Backends = []Step{{Authn: "internal", Authz: []string{"internal"}}}
	}
	if l.amqp, err = l.buildSteps(o.Backends, &o, &node); err == nil {
		l.web, err = l.buildSteps(o.Web, &o, &node)
	}
	if err != nil {
		l.Close()
		return nil, err
	}
	if len(o.Web) == 0 {
		l.web = l.amqp
	}
	return l, nil
}

func (l *Chain) buildSteps(steps []Step, o *Options, node *Dependencies) (c stepList, err error) {
	for _, named := range steps {
		if len(named.Authz) == 0 { // a step without an authorization backend would allow everything
			named.Authz = []string{named.Authn}
		}
		s := step{name: named.Authn, loopbackOnly: named.Authn == "internal_loopback"}
		if s.authn, err = l.backend(named.Authn, o, node); err != nil {
			return nil, err
		}
		for _, name := range named.Authz {
			b, err := l.backend(name, o, node)
			if err != nil {
				return nil, err
			}
			s.authz = append(s.authz, b)
		}
		c = append(c, s)
	}
	return c, nil
}

// backend returns the backend with that name, creating it on first use.
func (l *Chain) backend(name string, o *Options, node *Dependencies) (Backend, error) {
	if name == "internal_loopback" { // step.loopbackOnly enforces the restriction
		name = "internal"
	}
	if b := l.backends[name]; b != nil {
		return b, nil
	}
	b, err := l.newBackend(name, o, node)
	if err != nil {
		return nil, fmt.Errorf("auth backend %s: %w", name, err)
	}
	l.backends[name] = b
	return b, nil
}

func (l *Chain) newBackend(name string, o *Options, node *Dependencies) (Backend, error) {
	switch name {
	case "http":
		h, err := newHTTP(o.HTTP, node.TLS, node.Network)
		if err != nil {
			return nil, err
		}
		l.closers = append(l.closers, h.client.CloseIdleConnections)
		return h, nil
	case "ldap":
		b, err := newLDAP(o.LDAP, node)
		if err != nil {
			return nil, err
		}
		l.closers = append(l.closers, b.pool.close)
		return b, nil
	case "oauth2":
		b, err := newOAuth2(o.OAuth2.withBrowserIssuers(&o.Page), node.TLS, node.Now)
		if err != nil {
			return nil, err
		}
		for _, k := range b.keyrings {
			k.log = node.logger()
		}
		l.closers = append(l.closers, b.close)
		return b, nil
	case "cache":
		of := o.Cache.Of
		if of.Authn == "" {
			of.Authn = "internal"
		}
		if slices.Contains(append(of.Authz, of.Authn), "cache") {
			return nil, errors.New("auth_cache.cached_backend cannot be the cache itself")
		}
		inner, err := l.buildSteps([]Step{of}, o, node)
		if err != nil {
			return nil, err
		}
		l.cache = newCache(inner[0], o.Cache, node.Now)
		return l.cache, nil
	}
	return nil, errors.New("unknown backend")
}

// ClearCache empties the cache backend, if there is one.
func (l *Chain) ClearCache() {
	if l.cache != nil {
		l.cache.clear()
	}
}

// Login tries the backends in order. If none accepts the user, the error includes the reason of
// each.
func (l *Chain) Login(ctx context.Context, a Attempt) (*User, error) {
	return l.LoginWithTrace(ctx, a, func(string, error) {})
}

// LoginWithTrace is like Login, and also calls trace with the outcome of each step that it tries. A
// nil error means that the step accepted the user.
func (l *Chain) LoginWithTrace(ctx context.Context, a Attempt, trace func(backend string, err error)) (*User, error) {
	if a.Web {
		return l.web.login(ctx, a, trace)
	}
	return l.amqp.login(ctx, a, trace)
}

// Renew extends an expiring login with a new secret, such as a fresh token. Backends whose login
// does not expire accept any secret.
func (l *Chain) Renew(ctx context.Context, u *User, secret string) (*User, error) {
	renewed := &User{Name: u.Name}
	for _, v := range u.authorizers {
		identity := *v.identity // copy, because other goroutines are reading it
		if v.identity = &identity; !identity.ExpiresAt.IsZero() {
			e, err := v.backend.Login(ctx, &Attempt{User: u.Name, Password: secret})
			if err != nil {
				return nil, err
			}
			if e.Name != u.Name {
				return nil, fmt.Errorf("%w: the new secret belongs to another user, %.100q", ErrRefused, e.Name)
			}
			v.identity = e
		}
		renewed.Tags = append(renewed.Tags, v.identity.Tags...)
		renewed.authorizers = append(renewed.authorizers, v)
	}
	return renewed.finalize(), nil
}

// Close releases the connections and goroutines of the backends. No login may be in progress.
func (l *Chain) Close() {
	for _, f := range l.closers {
		f()
	}
}
