package broker

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/leveretmq/leveret/broker/meta"
)

// Authorizer decides the permissions of an external user, whose permissions are not in the
// metadata. It must be safe for concurrent use.
type Authorizer interface {
	// Authorize returns nil if the request is allowed, and otherwise the reason for the denial.
	// Unless NonBlocking returns true, it may wait for a backend until ctx is cancelled.
	Authorize(ctx context.Context, q AccessRequest) error
	NonBlocking() bool
	// ExpiresAt returns when the login expires, or the zero time if it does not.
	ExpiresAt() time.Time
	// Renew reauthenticates the user with a new secret. It accepts any secret if the login does not
	// expire.
	Renew(ctx context.Context, secret string) error
}

// AccessRequest is one permission check for an Authorizer.
type AccessRequest struct {
	VHost      string
	Kind       string // "queue", "exchange" or "topic"; empty for access to the virtual host
	Name       string // name of the queue or exchange
	Permission string // "configure", "write" or "read"
	Key        string // the routing key, if Kind is "topic"
	ClientIP   string // set only for access to the virtual host
	ClientID   string // of an MQTT client
}

// NewExternalUser returns a user whose permissions a decides. The user need not be in the metadata.
func NewExternalUser(name string, tags []string, a Authorizer) *User {
	return &User{def: &meta.User{Name: name, Tags: tags}, authorizer: a}
}

// WithPrincipal returns an external user with the text for Session.Principal.
func (u *User) WithPrincipal(principal string) *User {
	copied := *u
	copied.principal = principal
	return &copied
}

// Principal describes an external user to its backends, for checks after the session has ended. It is empty for other
// users, and if the decisions cannot change.
func (s *Session) Principal() string { return s.opt.User.principal }

// IsExternal reports whether an authorization backend decides the user's permissions.
func (u *User) IsExternal() bool { return u.authorizer != nil }

// IsStored reports whether the user's authentication, tags and permissions all come from the
// metadata.
func (u *User) IsStored() bool { return !u.IsExternal() && !u.externallyModified }

// ExpiresAt returns when the user's login expires, or the zero time if it does not.
func (u *User) ExpiresAt() (end time.Time) {
	if u.IsExternal() {
		end = u.authorizer.ExpiresAt()
	}
	return end
}

// WithTags returns the user with the tags that an external backend has assigned.
func (u *User) WithTags(tags []string) *User {
	if slices.Equal(slices.Sorted(slices.Values(u.def.Tags)), tags) {
		return u
	}
	def, copied := *u.def, *u
	def.Tags, copied.def, copied.externallyModified = tags, &def, true
	return &copied
}

// AuthenticatedExternally returns the user, marked as authenticated by an external backend. The
// metadata cannot tell whether such a login is still valid, so IsStored is false.
func (u *User) AuthenticatedExternally() *User {
	copied := *u
	copied.externallyModified = true
	return &copied
}

// CanAccessVHost reports whether a user may access a virtual host. It may wait for the user's
// authorization backend.
func (au *Auth) CanAccessVHost(ctx context.Context, u *User, vhost, clientIP string) bool {
	return au.canAccessVHost(ctx, u, AccessRequest{VHost: vhost, ClientIP: clientIP})
}

func (au *Auth) canAccessVHost(ctx context.Context, u *User, q AccessRequest) bool {
	switch {
	case u.operator:
		return true
	case u.authorizer != nil:
		return au.authorizeExternal(ctx, u, q) == nil
	}
	_, err := au.users.Permission(q.VHost, u.Name())
	return err == nil
}

// authorizeExternal calls the user's Authorizer, and logs the reason for a denial.
func (au *Auth) authorizeExternal(ctx context.Context, u *User, q AccessRequest) error {
	err := u.authorizer.Authorize(ctx, q)
	if err != nil {
		au.opt.Logger.Info("access refused", "user", u.Name(), "vhost", q.VHost,
			"kind", q.Kind, "name", q.Name, "right", q.Permission, "err", err)
	}
	return err
}

// disclosedError is a denial by an Authorizer whose reason the client may see. The reasons of all
// other denials are only logged.
type disclosedError interface {
	error
	ClientReason() string
}

// disclosedReason returns the text to append to the reply that refuses q, or "".
func (s *Session) disclosedReason(q AccessRequest) string {
	perms := s.access.Load()
	if perms == nil || perms.cache == nil {
		return ""
	}
	q.VHost = s.vhost.name
	perms.cache.mu.Lock()
	defer perms.cache.mu.Unlock()
	if denial, ok := errors.AsType[disclosedError](perms.cache.entries[q].denial); ok {
		return " " + denial.ClientReason()
	}
	return ""
}
