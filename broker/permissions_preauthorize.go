package broker

import (
	"context"
	"strings"
	"time"

	"github.com/leveretmq/leveret/message"
)

// An authorization backend may be slow, so a caller that must not block preauthorizes each method
// of an external user. A dry run of the method's checks collects the requests for the backend, and
// another goroutine fetches the decisions. The method then finds all decisions without blocking.

// IsExternalUser reports whether an authorization backend decides the permissions of the session's
// user.
func (s *Session) IsExternalUser() bool { return s.opt.User.IsExternal() }

// ExpiresAt returns when the session's login expires, or the zero time if it does not.
func (s *Session) ExpiresAt() time.Time { return s.opt.User.ExpiresAt() }

// Renew handles connection.update-secret. It accepts any secret from a user in the metadata, whose
// login does not expire; RabbitMQ also asks only the backends whose secrets expire. A client may
// therefore announce its next password before the broker knows it.
func (s *Session) Renew(ctx context.Context, secret string) error {
	if !s.IsExternalUser() {
		return nil
	}
	if err := s.opt.User.authorizer.Renew(ctx, secret); err != nil {
		s.b.opt.Logger.Warn("auth backend refused the new secret of connection.update-secret",
			"user", s.opt.User.Name(), "err", err)
		return message.Errorf(message.NotAllowed, "New secret was refused by one of the backends")
	}
	s.access.Store(newExternalPermissions(s))
	s.preauthorized.Store(nil)
	return nil
}

// Preauthorize prepares an external user's method m, so that m does not wait for the backend. If it
// returns a function, the caller runs that function on a goroutine that may block, and then calls
// Preauthorize again with the same m and c. If it returns nil, the caller runs m immediately.
func (s *Session) Preauthorize(m Request, c *Preauthorization) (fetch func(context.Context)) {
	if !s.IsExternalUser() || s.opt.User.authorizer.NonBlocking() {
		return nil
	}
	c.begin(s.access.Load().cache)
	dryRun := &Session{b: s.b, vhost: s.vhost, opt: s.opt, access: &sharedPermissions{}}
	dryRun.access.Store(&permissions{cache: c.cache, collecting: c})
	dryRun.collectChecks(m)
	if fetch = c.fetchFunc(); fetch != nil {
		return fetch
	}
	s.preauthorized.Store(&Preauthorization{decisions: c.decisions, queueName: c.queueName,
		expiresAt: s.b.Now().Add(preauthorizationTTL)})
	*c = Preauthorization{}
	return nil
}

// collectChecks runs the permission checks of a method and ignores their results. The method
// reports any errors when it runs.
func (s *Session) collectChecks(m Request) {
	switch m := m.(type) {
	case *ExchangeDeclare:
		declare := *m
		declare.Exchange = stripLineBreaks(m.Exchange)
		if m.Passive {
			_ = s.checkPassiveAccess("exchange", declare.Exchange)
		} else if s.checkAccess(Configure, "exchange", declare.Exchange) == nil {
			_ = s.checkAlternateAccess(&declare)
		}
	case *ExchangeDelete:
		_ = s.checkAccess(Configure, "exchange", stripLineBreaks(m.Exchange))
	case *ExchangeBind:
		s.collectBindingChecks(m.Source, m.Destination, m.RoutingKey, true)
	case *ExchangeUnbind:
		s.collectBindingChecks(m.Source, m.Destination, m.RoutingKey, true)
	case *QueueBind:
		s.collectBindingChecks(m.Exchange, m.Queue, m.RoutingKey, false)
	case *QueueUnbind:
		s.collectBindingChecks(m.Exchange, m.Queue, m.RoutingKey, false)
	case *QueueDeclare:
		s.collectDeclareChecks(m)
	case *QueueDelete:
		_ = s.checkAccess(Configure, "queue", stripLineBreaks(m.Queue))
	case *QueuePurge:
		_ = s.checkAccess(Read, "queue", m.Queue)
	case *QueueConsume:
		if m.Queue != replyPrefix {
			_ = s.checkAccess(Read, "queue", m.Queue)
		}
	case *QueueGet:
		_ = s.checkAccess(Read, "queue", m.Queue)
	}
}

func (s *Session) collectBindingChecks(source, dest, key string, toExchange bool) {
	bd := s.newBinding(source, dest, key, nil)
	bd.ToExchange = toExchange
	if s.checkBindAccess(bd) == nil {
		_ = s.checkTopicAccessByName(Read, bd.Source, key)
	}
}

func (s *Session) collectDeclareChecks(m *QueueDeclare) {
	declare := *m
	declare.Queue = stripLineBreaks(m.Queue)
	if strings.HasPrefix(declare.Queue, replyPrefix) {
		return
	}
	name, err := s.checkDeclareAccess(&declare)
	s.b.mu.RLock()
	q := s.vhost.queues[name]
	exists := q != nil && !s.b.Nodes.isAbandoned(q)
	s.b.mu.RUnlock()
	if err == nil && !m.Passive && !exists {
		_ = s.checkDeadLetterAccess(name, m.Arguments)
		_ = s.checkHistoryAccess(name, m.Arguments)
	}
}

// isOtherThanTopic reports whether the exchange exists and is not a topic exchange.
func (s *Session) isOtherThanTopic(exchange string) bool {
	s.b.mu.RLock()
	defer s.b.mu.RUnlock()
	x := s.vhost.exchanges[exchange]
	return x != nil && x.def.Kind != "topic"
}
