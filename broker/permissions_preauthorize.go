package broker

import (
	"context"
	"strings"
	"time"

	"github.com/leveretmq/leveret/internal/message"
)

// An authorization backend may be slow, so a caller that must not block preauthorizes each method
// of an external user. A dry run of the method's checks collects the requests for the backend, and
// another goroutine fetches the decisions. The method then finds all decisions without blocking.

// IsExternalUser reports whether an authorization backend decides the permissions of the session's
// user.
func (s *Session) IsExternalUser() bool { return s.opt.User.IsExternal() }

// AsksBackend reports whether a permission check of the session may wait for an authorization backend.
func (s *Session) AsksBackend() bool {
	return s.IsExternalUser() && !s.opt.User.authorizer.NonBlocking()
}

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
	s.renewals.Add(1) // after the cache is replaced; see Preauthorization.begin
	return nil
}

// Preauthorize prepares an external user's method m, so that m does not wait for the backend. If it
// returns a function, the caller runs that function on a goroutine that may block, and then calls
// Preauthorize again with the same m and c. If it returns nil, the caller runs m immediately.
func (s *Session) Preauthorize(m Request, c *Preauthorization) (fetch func(context.Context)) {
	if !s.AsksBackend() {
		return nil
	}
	if running := s.preauthorization(); running != nil && running.held {
		return nil // m is a step of what PreauthorizeAll has prepared
	}
	return s.preauthorize(c, func(d DryRun) { d.Request(m) }, false)
}

// PreauthorizeAll is Preauthorize for an operation of several steps, whose permission checks the function checks
// makes. The decisions apply until EndPreauthorization. AsksBackend must be true.
func (s *Session) PreauthorizeAll(c *Preauthorization, checks func(DryRun)) (fetch func(context.Context)) {
	return s.preauthorize(c, checks, true)
}

// EndPreauthorization follows the operation that PreauthorizeAll has prepared.
func (s *Session) EndPreauthorization() { s.preauthorized.Store(nil) }

func (s *Session) preauthorize(c *Preauthorization, checks func(DryRun), held bool) (fetch func(context.Context)) {
	c.begin(s)
	dryRun := &Session{b: s.b, vhost: s.vhost, opt: s.opt, access: &sharedPermissions{}}
	dryRun.access.Store(&permissions{cache: c.cache, collecting: c})
	checks(DryRun{dryRun})
	if fetch = c.fetchFunc(); fetch != nil {
		return fetch
	}
	complete, ttl := *c, preauthorizationTTL
	if held {
		ttl = authzCacheTTL
	}
	complete.held, complete.expiresAt = held, s.b.Now().Add(ttl)
	s.preauthorized.Store(&complete)
	*c = Preauthorization{}
	return nil
}

// DryRun is a session whose permission checks never wait: a check whose decision is missing notes the request, and
// succeeds. Use it only for checks. The operation itself repeats them on the real session, so a check that the dry
// run omits costs a wait, but is not skipped.
type DryRun struct{ *Session }

// Request makes the checks of a request.
func (d DryRun) Request(m Request) { d.collectChecks(m) }

// QueueName returns the name that a declare gives to a queue: name, or the generated one if that is empty.
func (d DryRun) QueueName(name string) string {
	if name == "" {
		name, _ = d.generatedQueueName() // the declare reports the error
	}
	return name
}

// StreamAccess makes the check of Stream.CheckAccess.
func (d DryRun) StreamAccess(st *Stream, r Access) {
	c, q := d.access.Load().collecting, st.accessRequest(r)
	if _, known := c.find(q); !known && st.IsGranted(r) {
		c.add(q, true) // the cache may have evicted it
	}
	c.collect(q)
}

// Undecided reports whether a decision is missing. If the checks stop there, the next dry run continues them, and a
// denial saves the backend the remaining requests.
func (d DryRun) Undecided() bool { return len(d.access.Load().collecting.toFetch) > 0 }

// SuperStream makes the checks of CreateSuperStream and DeleteSuperStream.
func (d DryRun) SuperStream(name string, partitions []string) {
	view := SuperStreamView{Name: stripLineBreaks(name)}
	if d.checkSuperStreamAccess(view) != nil || d.Undecided() {
		return
	}
	for _, stream := range partitions[:min(len(partitions), MaxPartitions)] {
		view.Partitions = append(view.Partitions, Partition{Stream: stripLineBreaks(stream)})
	}
	_ = d.checkSuperStreamAccess(view)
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

// Preauthorization collects the authorization decisions for one method of an external user.
// The method is then checked against these decisions, even if the connection's cache has expired in
// the meantime. Each request therefore reaches the backend once, however slow the backend is, and
// never from the goroutine that runs the method.
//
// The zero value is ready to use. A channel owns its Preauthorization, except while the function
// returned by Session.Preauthorize or Publisher.Preauthorize is running.
type Preauthorization struct {
	cache     *authzCache            // the connection's cache when the method arrived
	renewals  uint32                 // Session.renewals at that time
	decisions []decision             // the first fewRequests
	further   map[AccessRequest]bool // the other decisions
	toFetch   []AccessRequest
	missing   map[AccessRequest]bool // toFetch as a set
	held      bool                   // see PreauthorizeAll
	retry     bool                   // the backend has responded, and the same method is being retried
	queueName string                 // the generated name of a server-named queue, as sent to the backend
	expiresAt time.Time              // of the decisions
}

type decision struct {
	AccessRequest
	allowed bool
}

const (
	// fewRequests is more than a single method needs. More requests are those of a list, such as the topic filters of
	// an MQTT client.
	fewRequests = 16
	// maxPreauthorized limits the requests of a Preauthorization. The operation itself waits for further decisions.
	maxPreauthorized = 32 << 10
)

// begin prepares c for a new method, or for the retry of the method that waited. A retry keeps its decisions, unless
// they are too old or belong to a secret that has been replaced.
func (c *Preauthorization) begin(s *Session) {
	if renewals := s.renewals.Load(); !c.retry || c.renewals != renewals || s.b.Now().After(c.expiresAt) {
		*c = Preauthorization{cache: s.access.Load().cache, decisions: c.decisions[:0], renewals: renewals}
	}
	c.retry, c.toFetch, c.missing = false, nil, nil
}

// find returns the collected decision for q. c may be nil.
func (c *Preauthorization) find(q AccessRequest) (allowed, known bool) {
	if c == nil {
		return false, false
	}
	for i := range c.decisions {
		if c.decisions[i].AccessRequest == q {
			return c.decisions[i].allowed, true
		}
	}
	allowed, known = c.further[q]
	return allowed, known
}

func (c *Preauthorization) add(q AccessRequest, allowed bool) {
	switch {
	case len(c.decisions) < fewRequests:
		c.decisions = append(c.decisions, decision{q, allowed})
	case c.further == nil:
		c.further = map[AccessRequest]bool{q: allowed}
	default:
		c.further[q] = allowed
	}
}

// collect adds the decision for q if it is available without blocking. Otherwise it adds q to
// toFetch and returns true, so that the method's further checks are collected too.
func (c *Preauthorization) collect(q AccessRequest) bool {
	allowed, known := c.find(q)
	if known {
		return allowed
	}
	if c.missing[q] || len(c.further)+len(c.toFetch) >= maxPreauthorized {
		return true
	}
	if allowed, known = c.cache.find(q); !known {
		s := c.cache.s
		if !s.opt.User.authorizer.NonBlocking() {
			if c.missing == nil {
				c.missing = map[AccessRequest]bool{}
			}
			c.toFetch, c.missing[q] = append(c.toFetch, q), true
			return true
		}
		allowed = c.cache.fetch(s.context(), q)
	}
	c.add(q, allowed)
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
	// Only the wait extends the earlier decisions, so that a client cannot renew them by adding requests.
	b, left := c.cache.s.b, authzCacheTTL
	if !c.expiresAt.IsZero() {
		left = c.expiresAt.Sub(b.Now())
	}
	for _, q := range c.toFetch {
		if ctx.Err() != nil {
			c.add(q, false)
			continue
		}
		allowed := c.cache.fetch(ctx, q)
		// As in RabbitMQ, a denial skips the remaining requests of a method. A list continues after a denial, and would
		// need another dry run for each.
		if c.add(q, allowed); !allowed && len(c.toFetch) <= fewRequests {
			break
		}
	}
	c.retry, c.expiresAt = true, b.Now().Add(left)
}

// preauthorization returns the decisions for the running method, or nil.
func (s *Session) preauthorization() *Preauthorization {
	if c := s.preauthorized.Load(); c != nil && c.renewals == s.renewals.Load() && s.b.Now().Before(c.expiresAt) {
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
