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

// preauthorizationTTL is how long a completed Preauthorization applies to its session. Its method
// runs immediately, so the limit only keeps later callers from reusing the decisions.
const preauthorizationTTL = time.Second

// Preauthorization collects the authorization decisions for one AMQP method of an external user.
// The method is then checked against these decisions, even if the connection's cache has expired in
// the meantime. Each request therefore reaches the backend once, however slow the backend is, and
// never from the goroutine that runs the method.
//
// The zero value is ready to use. A channel owns its Preauthorization, except while the function
// returned by Session.Preauthorize or Publisher.Preauthorize is running.
type Preauthorization struct {
	cache     *authzCache // the connection's cache when the method arrived
	decisions []decision
	toFetch   []AccessRequest
	retry     bool      // the backend has responded, and the same method is being retried
	queueName string    // the generated name of a server-named queue, as sent to the backend
	expiresAt time.Time // see preauthorizationTTL
}

type decision struct {
	AccessRequest
	allowed bool
}

// begin prepares c for a new method, or for the retry of the method that waited.
func (c *Preauthorization) begin(cache *authzCache) {
	if !c.retry {
		c.cache, c.decisions, c.queueName = cache, c.decisions[:0], ""
	}
	c.retry, c.toFetch = false, c.toFetch[:0]
}

// find returns the collected decision for q. c may be nil.
func (c *Preauthorization) find(q AccessRequest) (allowed, known bool) {
	if c != nil {
		for i := range c.decisions {
			if c.decisions[i].AccessRequest == q {
				return c.decisions[i].allowed, true
			}
		}
	}
	return false, false
}

// collect adds the decision for q if it is available without blocking. Otherwise it adds q to
// toFetch and returns true, so that the method's further checks are collected too.
func (c *Preauthorization) collect(q AccessRequest) bool {
	allowed, known := c.find(q)
	if known {
		return allowed
	}
	if allowed, known = c.cache.find(q); !known {
		s := c.cache.s
		if !s.opt.User.authorizer.NonBlocking() {
			c.toFetch = append(c.toFetch, q)
			return true
		}
		allowed = c.cache.fetch(s.context(), q)
	}
	c.decisions = append(c.decisions, decision{q, allowed})
	return allowed
}

// fetchFunc returns the function that asks the backend, or nil if no decision is missing.
func (c *Preauthorization) fetchFunc() func(context.Context) {
	if len(c.toFetch) == 0 {
		return nil
	}
	return c.fetch
}

func (c *Preauthorization) fetch(ctx context.Context) {
	c.retry = true
	for _, q := range c.toFetch {
		allowed := c.cache.fetch(ctx, q)
		c.decisions = append(c.decisions, decision{q, allowed})
		if !allowed { // as in RabbitMQ, the remaining requests are skipped
			return
		}
	}
}

// preauthorization returns the decisions for the running method, or nil.
func (s *Session) preauthorization() *Preauthorization {
	if c := s.preauthorized.Load(); c != nil && s.b.Now().Before(c.expiresAt) {
		return c
	}
	return nil
}

// authorizeExternal decides q for an external user. It waits for the backend only if neither the
// running method's Preauthorization nor the cache has the decision.
func (s *Session) authorizeExternal(perms *permissions, q AccessRequest) bool {
	if perms.collecting != nil {
		return perms.collecting.collect(q)
	}
	if allowed, known := s.preauthorization().find(q); known {
		return allowed
	}
	return perms.cache.authorize(q)
}

// generatedQueueName returns the name for a server-named queue. For an external user, this is the
// name that the backend was asked about.
func (s *Session) generatedQueueName() (name string, err error) {
	perms := s.access.Load()
	if perms != nil && perms.collecting != nil {
		c := perms.collecting
		if c.queueName == "" {
			c.queueName, err = s.b.generateName("amq.gen-")
		}
		return c.queueName, err
	}
	if c := s.preauthorization(); c != nil && c.queueName != "" {
		return c.queueName, nil
	}
	return s.b.generateName("amq.gen-")
}
