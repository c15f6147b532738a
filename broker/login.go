package broker

import (
	"context"
	"errors"
	"slices"

	"github.com/leveretmq/leveret/broker/meta"
)

// Auth authenticates users, with the metadata, a login token or Options.Auth.
type Auth struct {
	*topology
	opt     *Options
	updates *updater
	events  *events
	users   *Users

	tokenTimes tokenTimes
}

// User is an authenticated user.
type User struct {
	def                *meta.User
	operator           bool
	authorizer         Authorizer // decides the user's permissions; nil means those in the metadata
	principal          string     // see Session.Principal
	externallyModified bool       // an external backend authenticated the user or changed the tags
}

// Name returns the user's name.
func (u *User) Name() string { return u.def.Name }

// HasTag reports whether the user has a tag, e.g. "administrator".
func (u *User) HasTag(tag string) bool { return slices.Contains(u.def.Tags, tag) }

// Tags returns a copy of the user's tags.
func (u *User) Tags() []string { return slices.Clone(u.def.Tags) }

// The reasons why a login is refused. They are for the log; clients learn only that the login
// failed.
var (
	// ErrCredentials means that the user is unknown or the password is wrong.
	ErrCredentials = errors.New("invalid credentials")
	// ErrLoopback means that a loopback user, such as guest, connected from another machine.
	ErrLoopback = errors.New("user can only connect via localhost")
	// ErrPublicGuest is the result of Options.PrivateGuest.
	ErrPublicGuest = errors.New("guest has its default password, and so can only connect from private addresses; " +
		"change the password, or create another user")
)

// LoginAttempt holds the credentials and origin of a login. Nodes exchange it as JSON, so its keys
// must not change.
type LoginAttempt struct {
	User, Password string
	// Preauthenticated is true if the name was verified by other means, such as a client
	// certificate. There is no password in that case.
	Preauthenticated bool   `json:"Proved"`
	Loopback         bool   // the client is on this machine
	Public           bool   `json:",omitempty"` // the client is not known to be in a private network
	Web              bool   // the login is for the management API
	VHost            string // the virtual host of a management API request or an MQTT client; may be empty
	ClientID         string `json:",omitempty"` // of an MQTT client
}

// AuthProvider authenticates users, including users that are not in the metadata.
type AuthProvider interface {
	// Login authenticates a user. It may block until ctx is cancelled. It checks users in the
	// metadata with Auth.AuthenticateInternal.
	Login(ctx context.Context, a LoginAttempt) (*User, error)
	// ClearCache drops the backend responses that are cached for all connections.
	ClearCache()
	// Close is called when there can be no further logins.
	Close()
}

// Login authenticates a user. It refuses the users in Options.LoopbackUsers if they connect from
// another machine.
func (au *Auth) Login(ctx context.Context, a LoginAttempt) (u *User, err error) {
	if au.opt.Auth == nil {
		u, err = au.AuthenticateInternal(a)
	} else {
		u, err = au.opt.Auth.Login(ctx, a)
	}
	if err == nil && !a.Loopback && au.IsLoopbackUser(u.Name()) {
		err = ErrLoopback
	}
	if err == nil && a.Public {
		err = au.CheckPublicLogin(u)
	}
	au.events.login(a.User, err) // the name that the client sent
	if err != nil {
		return nil, err
	}
	return u, nil
}

// CheckPublicLogin returns ErrPublicGuest if a user may not log in from a public address.
func (au *Auth) CheckPublicLogin(u *User) error {
	if !au.opt.PrivateGuest || u.Name() != "guest" {
		return nil
	}
	if stored, err := au.users.Get("guest"); err == nil && stored.Matches("guest") {
		return ErrPublicGuest
	}
	return nil
}

// HasPrivateGuest returns Options.PrivateGuest.
func (au *Auth) HasPrivateGuest() bool { return au.opt.PrivateGuest }

// HasExternalAuth reports whether an AuthProvider is configured, in which case a login may block.
func (au *Auth) HasExternalAuth() bool { return au.opt.Auth != nil }

// ClearAuthCache drops the backend responses that are cached for all connections and by each, and checks their
// consumers again.
func (au *Auth) ClearAuthCache() {
	if au.opt.Auth != nil {
		au.opt.Auth.ClearCache()
		accessChanged(au.users.externalSessions())
	}
}

// AuthenticateInternal authenticates a user against the metadata. The only error is ErrCredentials.
func (au *Auth) AuthenticateInternal(a LoginAttempt) (*User, error) {
	au.mu.RLock()
	def := au.meta.Users[a.User]
	au.mu.RUnlock()
	// As in RabbitMQ, an empty password is never accepted.
	if def == nil || !a.Preauthenticated && (a.Password == "" || !def.Matches(a.Password)) {
		return nil, ErrCredentials
	}
	return &User{def: def}, nil
}

// PeerAuthenticatedUser returns a user that another cluster node has authenticated. It publishes no
// login event.
func (au *Auth) PeerAuthenticatedUser(user string) (*User, error) {
	au.mu.RLock()
	defer au.mu.RUnlock()
	if def := au.meta.Users[user]; def != nil {
		return &User{def: def}, nil
	}
	return nil, ErrCredentials
}

// IsLoopbackUser reports whether a user may log in only from this machine.
func (au *Auth) IsLoopbackUser(user string) bool { return slices.Contains(au.opt.LoopbackUsers, user) }

// Operator returns the user of the node's own CLI tools: an administrator with all permissions in
// every virtual host. This user is not in the metadata and has no password, so the caller must
// verify that the client is the operator.
func Operator() *User {
	// rmq-cli is RabbitMQ's user name for its CLI tools.
	return &User{def: &meta.User{Name: "rmq-cli", Tags: []string{"administrator"}}, operator: true}
}

// IsOperator reports whether u came from Operator. It is false for a stored user with the same
// name.
func (u *User) IsOperator() bool { return u.operator }
