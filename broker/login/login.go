package login

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"
)

// Attempt is a login attempt.
type Attempt struct {
	User, Password   string
	Preauthenticated bool   // there is no password; a client certificate, for example, proved the name
	Loopback         bool   // the client connects from localhost
	Public           bool   // the client is not known to be in a private network; only the broker checks this
	Web              bool   // the login is for the management API
	VHost            string // virtual host of a management API request or an MQTT client; may be empty
	ClientID         string // of an MQTT client; empty for other protocols
}

// AccessRequest describes an operation to authorize.
type AccessRequest struct {
	VHost      string
	Kind       string // "queue", "exchange" or "topic"; empty for access to the virtual host itself
	Name       string // name of the queue or exchange
	Permission string // "configure", "write" or "read"
	Key        string // routing key, if Kind is "topic"
	ClientIP   string // the client's IP address, if Kind is empty
	ClientID   string // of an MQTT client; empty for other protocols
}

// Identity is one backend's record of a user that it has accepted.
type Identity struct {
	Name        string
	Tags        []string
	BackendData any // private state for the backend's Authorize
	// ExpiresAt is when the login expires unless it is renewed. The zero time means never.
	ExpiresAt time.Time
}

// Backend authenticates and authorizes users. It must be safe for concurrent use.
type Backend interface {
	// Login authenticates a user by name and password.
	Login(ctx context.Context, a *Attempt) (*Identity, error)
	// Lookup finds a user that another backend has authenticated. a.User is the name that the other
	// backend returned.
	Lookup(ctx context.Context, a *Attempt) (*Identity, error)
	// Authorize returns nil if the request is allowed, and otherwise the reason.
	Authorize(ctx context.Context, e *Identity, q AccessRequest) error
	// NonBlocking reports whether Authorize never blocks. If it is false, the result of Authorize
	// must depend on no field of the Identity other than Name and Tags, because the cache shares
	// results between logins.
	NonBlocking() bool
}

// ErrRefused means that a backend denied a login or an access request, as opposed to failing.
var ErrRefused = errors.New("refused")

var errNotLoopback = fmt.Errorf("%w: the user can only connect from localhost", ErrRefused)

// Refused wraps err so that it matches ErrRefused.
func Refused(err error) error { return refusal{err} }

type refusal struct{ error }

// Is reports whether target is ErrRefused.
func (refusal) Is(target error) bool { return target == ErrRefused }

// Unwrap returns the reason.
func (r refusal) Unwrap() error { return r.error }

// User is an authenticated user.
type User struct {
	Name        string
	Tags        []string
	ExpiresAt   time.Time // when the login expires; the zero time means never
	authn       Backend   // checked the credential
	authorizers []authorizer
}

// authorizer is one of a user's authorization backends, with its record of that user.
type authorizer struct {
	backend  Backend
	identity *Identity
}

// Authorize returns nil if all the user's authorization backends allow the request.
func (u *User) Authorize(ctx context.Context, q AccessRequest) error {
	for _, v := range u.authorizers {
		if err := v.backend.Authorize(ctx, v.identity, q); err != nil {
			return err
		}
	}
	return nil
}

// NonBlocking reports whether Authorize never blocks.
func (u *User) NonBlocking() bool {
	return !slices.ContainsFunc(u.authorizers, func(v authorizer) bool { return !v.backend.NonBlocking() })
}

// SoleIdentity returns b's record of the user if b is the user's only authorization backend, and
// nil otherwise.
func (u *User) SoleIdentity(b Backend) *Identity {
	if len(u.authorizers) == 1 && u.authorizers[0].backend == b {
		return u.authorizers[0].identity
	}
	return nil
}

// AuthenticatedBy reports whether b checked the user's credential.
func (u *User) AuthenticatedBy(b Backend) bool { return u.authn == b }

// step is a Step with its backends resolved.
type step struct {
	name         string
	loopbackOnly bool // accept only clients on localhost
	authn        Backend
	authz        []Backend
}

type stepList []step

// login tries the steps in order and reports the outcome of each to trace. If all fail, the error
// includes the reason of each.
func (c stepList) login(ctx context.Context, a Attempt, trace func(backend string, err error)) (*User, error) {
	var all error
	for _, s := range c {
		u, err := s.login(ctx, a)
		if trace(s.name, err); err == nil {
			return u, nil
		}
		switch {
		case len(c) == 1:
			all = err
		case all == nil:
			all = fmt.Errorf("%s: %w", s.name, err)
		default:
			all = fmt.Errorf("%w; %s: %w", all, s.name, err)
		}
		if ctx.Err() != nil {
			break
		}
	}
	return nil, all
}

func (s *step) login(ctx context.Context, a Attempt) (*User, error) {
	if s.loopbackOnly && !a.Loopback {
		return nil, errNotLoopback
	}
	first, err := s.authn.Login(ctx, &a)
	if err != nil {
		return nil, err
	}
	u := &User{Name: first.Name, Tags: slices.Clone(first.Tags), authn: s.authn}
	a.User = first.Name
	if slices.Equal(s.authz, []Backend{s.authn}) {
		u.authorizers = []authorizer{{s.authn, first}}
		return u.finalize(), nil
	}
	return s.lookup(ctx, a, u)
}

// lookup looks up an authenticated user in each of the step's authorization backends, and adds them
// to u.
func (s *step) lookup(ctx context.Context, a Attempt, u *User) (*User, error) {
	for _, b := range s.authz {
		e, err := b.Lookup(ctx, &a)
		if err != nil {
			return nil, err
		}
		u.Tags = append(u.Tags, e.Tags...)
		u.authorizers = append(u.authorizers, authorizer{b, e})
	}
	return u.finalize(), nil
}

// finalize copies the user's name and merged tags into every Identity, and sets ExpiresAt to the
// earliest expiry.
func (u *User) finalize() *User {
	slices.Sort(u.Tags)
	u.Tags = slices.Compact(u.Tags)
	for _, v := range u.authorizers {
		v.identity.Name, v.identity.Tags = u.Name, u.Tags
		if end := v.identity.ExpiresAt; !end.IsZero() && (u.ExpiresAt.IsZero() || end.Before(u.ExpiresAt)) {
			u.ExpiresAt = end
		}
	}
	return u
}
