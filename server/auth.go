package server

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"sync/atomic"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/broker/login"
	"github.com/leveretmq/leveret/internal/certs"
	"github.com/leveretmq/leveret/mgmt"
)

// openAuth returns the chain of auth backends that Options.Logins configures, or nil if it
// configures none.
func (s *Server) openAuth() (broker.AuthProvider, error) {
	if len(s.opt.Logins.Backends)+len(s.opt.Logins.Web) == 0 {
		return nil, nil
	}
	internal := internalBackend{s}
	l, err := login.New(s.opt.Logins, login.Dependencies{Internal: internal, TLS: clientTLS, Now: s.opt.Clock.Now,
		Logger: s.opt.Logger, Network: s.opt.Trial.Network})
	if err != nil {
		return nil, err
	}
	s.logins = l
	return authProvider{l, internal, s.opt.Logger}, nil
}

// singleSignOn returns the management UI's single sign-on, or nil if it is not available. An
// incomplete configuration is only logged, because RabbitMQ also starts with one.
func (s *Server) singleSignOn() mgmt.SingleSignOn {
	webLogin, err := login.NewWebLogin(s.opt.Logins, clientTLS)
	if err != nil {
		s.opt.Logger.Warn("single sign-on is unavailable; the management UI accepts only passwords", "err", err)
	}
	if webLogin == nil {
		return nil
	}
	return webSignOn{webLogin}
}

// webSignOn adapts login.WebLogin to mgmt.SingleSignOn.
type webSignOn struct{ *login.WebLogin }

// Finish exchanges an authorization code for an access token.
func (w webSignOn) Finish(
	ctx context.Context, provider, back, code, verifier string,
) (string, mgmt.ProviderSession, error) {
	token, session, err := w.WebLogin.Finish(ctx, provider, back, code, verifier)
	if err != nil {
		return "", nil, err
	}
	return token, session, nil
}

// authProvider implements broker.AuthProvider with a chain of auth backends.
type authProvider struct {
	*login.Chain
	internal internalBackend
	log      *slog.Logger
}

// Login authenticates a user against the backends. If one backend fails and another accepts the
// user, the failure is logged.
func (p authProvider) Login(ctx context.Context, a broker.LoginAttempt) (*broker.User, error) {
	var backendErrs []error
	u, err := p.LoginWithTrace(ctx, login.Attempt(a), func(backend string, err error) {
		if err != nil && !errors.Is(err, login.ErrRefused) {
			backendErrs = append(backendErrs, fmt.Errorf("%s: %w", backend, err))
		}
	})
	if err == nil && backendErrs != nil {
		p.log.Warn("login succeeded, but an auth backend failed",
			"user", a.User, "err", errors.Join(backendErrs...))
	}
	if err != nil {
		return nil, err
	}
	// If only the internal backend authorizes the user, the broker checks the stored permissions
	// itself.
	if e := u.SoleIdentity(p.internal); e != nil {
		stored := e.BackendData.(*broker.User).WithTags(u.Tags)
		if !u.AuthenticatedBy(p.internal) {
			stored = stored.AuthenticatedExternally()
		}
		return stored, nil
	}
	authorizer := &chainAuthorizer{chain: p.Chain}
	authorizer.user.Store(u)
	return broker.NewExternalUser(u.Name, u.Tags, authorizer).WithPrincipal(p.Principal(u)), nil
}

// chainAuthorizer implements broker.Authorizer for one user of the backend chain.
type chainAuthorizer struct {
	chain *login.Chain
	user  atomic.Pointer[login.User]
}

// Authorize checks an access request with the user's authorization backends.
func (a *chainAuthorizer) Authorize(ctx context.Context, q broker.AccessRequest) error {
	u := a.user.Load()
	err := u.Authorize(ctx, login.AccessRequest(q))
	if err != nil && !u.NonBlocking() && !errors.Is(err, login.ErrRefused) {
		return fmt.Errorf("%w: %w", broker.ErrUndecided, err)
	}
	return err
}

// NonBlocking reports whether Authorize never blocks.
func (a *chainAuthorizer) NonBlocking() bool { return a.user.Load().NonBlocking() }

// ExpiresAt returns the time at which the user's credentials expire.
func (a *chainAuthorizer) ExpiresAt() time.Time { return a.user.Load().ExpiresAt }

// Renew authenticates the user again with a new secret, such as a refreshed token.
func (a *chainAuthorizer) Renew(ctx context.Context, secret string) error {
	u, err := a.chain.Renew(ctx, a.user.Load(), secret)
	if err == nil {
		a.user.Store(u)
	}
	return err
}

// internalBackend is the auth backend for the users that are stored in the node's metadata.
type internalBackend struct{ s *Server }

// NonBlocking returns true, because the users are held in memory.
func (internalBackend) NonBlocking() bool { return true }

// Login checks the user's password.
func (i internalBackend) Login(_ context.Context, a *login.Attempt) (*login.Identity, error) {
	u, err := i.s.broker.Auth.AuthenticateInternal(broker.LoginAttempt(*a))
	if err != nil {
		return nil, login.Refused(err)
	}
	return &login.Identity{Name: u.Name(), Tags: u.Tags(), BackendData: u}, nil
}

// Lookup returns a user that was authenticated elsewhere, without checking a password.
func (i internalBackend) Lookup(ctx context.Context, a *login.Attempt) (*login.Identity, error) {
	known := *a
	known.Preauthenticated = true
	return i.Login(ctx, &known)
}

// Authorize checks an access request against the user's stored permissions.
func (i internalBackend) Authorize(_ context.Context, e *login.Identity, q login.AccessRequest) error {
	if !i.s.broker.Users.HasPermission(e.Name, broker.AccessRequest(q)) {
		return login.Refused(errors.New("the user lacks the required permission"))
	}
	return nil
}

// clientTLS builds the TLS configuration for connections to an auth backend.
func clientTLS(o login.TLS) (*tls.Config, error) {
	c := &tls.Config{ServerName: o.ServerName, MinVersion: o.MinVersion, MaxVersion: o.MaxVersion,
		CipherSuites: o.Ciphers, InsecureSkipVerify: o.NoVerify}
	var err error
	if o.CAFile != "" {
		if c.RootCAs, err = certs.LoadPool(o.CAFile, os.ReadFile); err != nil {
			return nil, fmt.Errorf("TLS CA certificates: %w", err)
		}
	}
	if !o.NoVerify && (o.AnyHost || o.Depth != nil) {
		c.InsecureSkipVerify, c.VerifyConnection = o.AnyHost, certs.VerifyChain(c.RootCAs, o.Depth)
	}
	if o.CertFile == "" {
		return c, nil
	}
	cert, err := TLS{CertFile: o.CertFile, KeyFile: o.KeyFile, Password: o.Password}.Certificate()
	if err != nil {
		return nil, fmt.Errorf("TLS certificate: %w", err)
	}
	c.Certificates = []tls.Certificate{cert}
	return c, nil
}

// LoginTrial describes a login attempt for [TryLogin].
type LoginTrial struct {
	// User and Password are the credentials, and VHost is the virtual host to check access to.
	User, Password, VHost string
	// Answered is called with the result from each backend that was consulted. A nil err means that
	// the backend accepted the user. Answered must not be nil.
	Answered func(backend string, err error)
}

// ErrStoredUsers is joined to the error that LoginTrial.Answered receives from the internal backend
// if the data directory has metadata. It warns that [TryLogin] does not read the users stored
// there.
var ErrStoredUsers = errors.New("users stored in the data directory were not checked; " +
	"use `leveret ctl authenticate_user` on the running node")

// TryLogin tests a login against the auth configuration in o, and returns the user's name and tags.
// It returns an error if the user cannot log in or has no access to the virtual host.
//
// TryLogin briefly runs an in-memory node without listeners, so it does not see the users in
// o.DataDir. It does send real requests to external backends such as LDAP.
func TryLogin(ctx context.Context, o Options, t LoginTrial) (name string, tags []string, err error) {
	_, statErr := os.Stat(filepath.Join(o.DataDir, "meta.db"))
	hasStoredUsers := o.DataDir != "" && statErr == nil
	o.DataDir, o.Logger, o.Cluster = "", nil, Cluster{}
	s := newServer(o)
	defer func() { err = errors.Join(err, s.release(ctx)) }()
	if err := errors.Join(s.open(ctx), s.importDefinitions(ctx)); err != nil {
		return "", nil, err
	}
	l, err := login.New(s.opt.Logins, login.Dependencies{Internal: internalBackend{s}, TLS: clientTLS,
		Now: s.opt.Clock.Now})
	if err != nil {
		return "", nil, err
	}
	defer l.Close()
	u, err := l.LoginWithTrace(ctx, login.Attempt{User: t.User, Password: t.Password, Loopback: true},
		func(backend string, err error) {
			if err != nil && hasStoredUsers && (backend == "internal" || backend == "internal_loopback") {
				err = errors.Join(err, ErrStoredUsers)
			}
			t.Answered(backend, err)
		})
	if err != nil {
		return "", nil, err
	}
	return u.Name, u.Tags, u.Authorize(ctx, login.AccessRequest{VHost: t.VHost, ClientIP: "127.0.0.1"})
}
