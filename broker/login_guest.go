package broker

import (
	"context"
	"slices"
	"time"

	"github.com/leveretmq/leveret/broker/meta"
)

// Authority says what a user may do whose permissions are not in the metadata. Several
// goroutines may ask it at the same time.
type Authority interface {
	// Allows returns nil if the user has that right, and else why not. It may wait for another
	// service until ctx ends, unless AtOnce is true.
	Allows(ctx context.Context, q Question) error
	AtOnce() bool
	// Until is when the login ends; zero: it does not.
	Until() time.Time
	// Renew lets the user in again by a new secret. Any will do if the login does not end.
	Renew(ctx context.Context, secret string) error
}

// Question is what an Authority is asked.
type Question struct {
	VHost string
	Kind  string // "queue", "exchange" or "topic"; empty: may the user enter the virtual host?
	Name  string // of the queue or exchange
	Right string // "configure", "write" or "read"
	Key   string // the routing key of a topic
	From  string // for a virtual host: the client's IP address
}

// Guest returns a user who need not be in the metadata: another service has let him in.
func Guest(name string, tags []string, a Authority) *User {
	return &User{def: &meta.User{Name: name, Tags: tags}, authority: a}
}

// IsGuest says that another service decides about the user's rights.
func (u *User) IsGuest() bool { return u.authority != nil }

// IsStored says that the metadata has the user as he is.
func (u *User) IsStored() bool { return !u.IsGuest() && !u.tagged }

// Until is when the user's login ends; zero: it does not.
func (u *User) Until() (end time.Time) {
	if u.IsGuest() {
		end = u.authority.Until()
	}
	return end
}

// Tagged returns the user with these tags, which another service has given him.
func (u *User) Tagged(tags []string) *User {
	if slices.Equal(slices.Sorted(slices.Values(u.def.Tags)), tags) {
		return u
	}
	def, with := *u.def, *u
	def.Tags, with.def, with.tagged = tags, &def, true
	return &with
}

// AuthenticatedExternally returns the user, marked as authenticated by an external backend. The
// metadata cannot tell whether such a login is still valid, so IsStored is false.
func (u *User) AuthenticatedExternally() *User {
	with := *u
	with.tagged = true
	return &with
}

// MayEnter says whether a user may enter a virtual host. It may wait for the user's authority.
func (b *Broker) MayEnter(ctx context.Context, u *User, vhost, from string) bool {
	switch {
	case u.operator:
		return true
	case u.authority != nil:
		return b.consult(ctx, u, Question{VHost: vhost, From: from})
	}
	_, err := b.Permission(vhost, u.Name())
	return err == nil
}

// Permitted says whether the permissions in the metadata allow something to a user.
func (b *Broker) Permitted(user string, q Question) bool {
	b.mu.RLock()
	have := b.compile(q.VHost, user)
	b.mu.RUnlock()
	if have == nil || q.Kind == "" {
		return have != nil
	}
	right, name, limited := slices.Index([]string{"configure", "write", "read"}, q.Right), q.Name, true
	patterns := have.may
	if q.Kind == "topic" {
		name = q.Key
		patterns, limited = have.topics[q.Name]
	}
	found, _ := patterns[right].try(name)
	return found || !limited
}

// consult asks the user's authority. The operator is told why it refuses something, the client is not.
func (b *Broker) consult(ctx context.Context, u *User, q Question) bool {
	err := u.authority.Allows(ctx, q)
	if err != nil {
		b.opt.Logger.Info("access refused", "user", u.Name(), "vhost", q.VHost, "kind", q.Kind, "name", q.Name, "right", q.Right, "err", err)
	}
	return err == nil
}
