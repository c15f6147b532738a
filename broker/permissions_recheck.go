package broker

import (
	"context"
	"errors"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/queue"
)

// A consumer is checked when it starts, and never for a message. When the permissions of a user change, each node tells
// that user's connections, which pass their consumers to Session.Recheck.

// ErrUndecided is wrapped by an Authorizer's error if its backend has failed instead of refusing. A new operation is
// denied then, but a running consumer continues.
var ErrUndecided = errors.New("the authorization backend has failed")

// BackendFailsIn calls checks, and reports whether one of them was refused because the authorization backend failed.
func (s *Session) BackendFailsIn(checks func()) bool {
	s.undecided.Store(false)
	checks()
	return s.undecided.Load()
}

// Grant is something that keeps running on the strength of an earlier permission check.
type Grant struct {
	// Consumer needs the permission to read its queue. If the queue is exclusive, only this connection can have bound
	// it, so the consumer also needs the permissions to read what the bindings select. Consumer may be nil.
	Consumer *queue.Consumer
	// Check, if not nil, replaces the check of those bindings. It must use only the session that it is given.
	Check func(*Session) error
	// Revoke ends the grant and tells the client. Any goroutine may call it, also after the grant has ended.
	Revoke func(denial error)
}

// Recheck revokes the grants that the user's permissions no longer allow, and returns their number and the first
// denial. It blocks if AsksBackend is true, and stops when the backend fails.
func (s *Session) Recheck(ctx context.Context, grants []Grant) (revoked int, first error) {
	checker, undecided := s, func() bool { return false }
	var noAccess error
	if s.IsExternalUser() { // its cached decisions may be outdated, and belong to the connection's reader
		checker = &Session{b: s.b, vhost: s.vhost, opt: s.opt}
		checker.opt.Context, checker.access = ctx, checker.newExternalAccess()
		undecided = func() bool { return checker.undecided.Load() || ctx.Err() != nil }
		q := AccessRequest{VHost: s.opt.VHost, ClientIP: s.opt.clientIP()}
		if s.AsksBackend() && !checker.access.Load().cache.authorize(q) {
			noAccess = message.Errorf(message.AccessRefused, "access to vhost '%s' refused for user '%s'",
				s.opt.VHost, s.opt.User.Name())
		}
	}
	for _, g := range grants {
		denial := noAccess
		if denial == nil {
			denial = checker.checkGrant(g)
		}
		if undecided() {
			break
		}
		if denial == nil {
			continue
		}
		if s.revoked.Store(true); revoked == 0 && s.IsExternalUser() {
			s.access.Store(newExternalPermissions(s)) // or a cached decision would let the client subscribe again
		}
		if g.Consumer != nil {
			s.SpareQueue(g.Consumer)
		}
		if g.Revoke(denial); revoked == 0 {
			first = denial
		}
		revoked++
	}
	return revoked, first
}

func (s *Session) checkGrant(g Grant) error {
	var name string
	if g.Consumer != nil {
		name = g.Consumer.Queue().Options().Name
		if err := s.checkAccess(Read, "queue", name); err != nil {
			return err
		}
	}
	if g.Check != nil {
		return g.Check(s)
	}
	for _, bd := range s.exclusiveBindings(name) {
		if err := s.CheckTopicAccess(bd.Source, bd.Key, Read); err != nil {
			return err
		}
	}
	return nil
}

// CheckSubscriptions checks that the user may still read the topics to which the user has bound a queue with
// BindSubscription. The bindings of others are their decision.
func (s *Session) CheckSubscriptions(queue string) error {
	s.b.mu.RLock()
	all := s.b.meta.BindingsTo(meta.Name{VHost: s.vhost.name, Name: queue}, false)
	s.b.mu.RUnlock()
	for _, bd := range all {
		if bd.Subscriber == "" || bd.Subscriber != s.opt.User.Name() {
			continue
		}
		if err := s.CheckTopicAccess(bd.Source, bd.Key, Read); err != nil {
			return message.Errorf(message.AccessRefused, "%s; a subscription has bound queue '%s' to it: use another "+
				"queue, or have the binding removed", errorText(err), queue)
		}
	}
	return nil
}

// exclusiveBindings returns the bindings of a queue if it is exclusive.
func (s *Session) exclusiveBindings(name string) []*meta.Binding {
	s.b.mu.RLock()
	defer s.b.mu.RUnlock()
	if q := s.vhost.queues[name]; q == nil || !q.def.Exclusive {
		return nil
	}
	return s.b.meta.BindingsTo(meta.Name{VHost: s.vhost.name, Name: name}, false)
}

// SpareQueue keeps an auto-delete queue that holds messages from being deleted with c, which a revocation ends.
func (s *Session) SpareQueue(c *queue.Consumer) {
	if q := c.Queue(); q.Options().AutoDelete && (q.Remote() == nil || !s.b.Version.MixedCluster()) {
		c.SpareQueue()
	}
}

// spareForbiddenQueues calls SpareQueue for the consumers that a stored user may no longer have. Such consumers also
// end without Recheck: with the connection of a deleted user, and with a link.
func (s *Session) spareForbiddenQueues(cs ...*queue.Consumer) {
	for _, c := range cs {
		if o := c.Queue().Options(); o.AutoDelete && !s.IsExternalUser() && s.checkAccess(Read, "queue", o.Name) != nil {
			s.SpareQueue(c)
		}
	}
}

// logRevokedQueues logs the messages that are deleted with the exclusive queues of a session after a revocation.
func (s *Session) logRevokedQueues(owned map[*queueRef]bool) {
	if !s.revoked.Load() && s.access.Load() != nil {
		return
	}
	for q := range owned {
		if n := new(q.clientQueue.Stats()).Stored(); n > 0 {
			s.b.opt.Logger.Warn("deleting an exclusive queue with its messages, because its connection has ended "+
				"after the user lost access", "vhost", EscapeForLog(s.vhost.name),
				"queue", EscapeForLog(q.clientQueue.Options().Name), "user", EscapeForLog(s.opt.User.Name()),
				"messages", n)
		}
	}
}

// announceAccessChange tells a user's connections in a virtual host, once the change is committed. mu must be held.
func (us *Users) announceAccessChange(vhost, user string) {
	us.updates.onCommit(func() {
		v, usage := us.vhosts[vhost], us.usageByUser[user]
		if v == nil || usage == nil {
			return
		}
		sessions := usage.sessions
		if len(v.sessions) < len(sessions) {
			sessions = v.sessions
		}
		var affected []*Session
		for s := range sessions {
			if s.vhost == v && s.usage == usage {
				affected = append(affected, s)
			}
		}
		us.updates.afterUnlock = append(us.updates.afterUnlock, func() { accessChanged(affected) })
	})
}

// accessChanged makes connections check their grants. The backends of an external user may include the stored
// permissions, so its cached decisions are dropped.
func accessChanged(sessions []*Session) {
	for _, s := range sessions {
		if s.IsExternalUser() {
			s.access.Store(newExternalPermissions(s))
		}
		if s.opt.AccessChanged != nil {
			s.opt.AccessChanged()
		}
	}
}

// externalSessions returns the connections whose permissions a backend decides.
func (us *Users) externalSessions() (all []*Session) {
	us.mu.RLock()
	defer us.mu.RUnlock()
	for _, usage := range us.usageByUser {
		for s := range usage.sessions {
			if s.IsExternalUser() {
				all = append(all, s)
			}
		}
	}
	return all
}
