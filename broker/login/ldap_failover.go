package login

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"
)

// A server that drops packets looks the same as a slow one. The pool therefore does not abandon a
// request that gets no response. It repeats the request on the next connection, and uses the first
// result. A slow server keeps the whole timeout, and a dead one costs only the failover delay.
// An unverified password is repeated later than other requests; see passwordGate.

const (
	maxFailoverDelay  = 2 * time.Second  // without any response, before the next connection is tried
	ldapProbeInterval = 30 * time.Second // between checks of a server that is down
)

// ldapTarget is one way to run a request.
type ldapTarget struct {
	server *ldapServer
	pooled *ldapConn // nil to open a new connection
}

// ldapOutcome is the result of a request on one target.
type ldapOutcome[T any] struct {
	target  int
	value   T
	err     error // the server's verdict, such as a refused bind
	failure error // set if the server gave no verdict
}

// failoverDelay is short enough for every target to start within the timeout.
func (p *ldapPool) failoverDelay() time.Duration {
	return min(maxFailoverDelay, p.opt.Timeout/time.Duration(len(p.servers)+2))
}

// withConn calls f with a connection that is bound as b, and fails over if the server does not
// respond. f may run several times, also concurrently, so it must have no effect but its result.
func withConn[T any](ctx context.Context, p *ldapPool, b Bind, f func(*ldapConn) (T, error)) (T, error) {
	var none T
	if err := context.Cause(ctx); err != nil {
		return none, fmt.Errorf("%w: %w", errNoResponse, err)
	}
	var attempts sync.WaitGroup
	defer attempts.Wait()
	ctx, cancel := context.WithTimeout(ctx, p.opt.Timeout)
	defer cancel()
	targets, start, gate := p.targets(), time.Now(), p.newPasswordGate()
	outcomes := make(chan ldapOutcome[T], len(targets))
	failures := make([]error, 0, len(targets)) // by started target; nil until it fails or stalls
	stalled := time.NewTimer(p.failoverDelay())
	defer stalled.Stop()
	postpone := func() { stalled.Reset(p.failoverDelay()) }
	running := 0
	startNext := func() {
		if n := len(failures); n < len(targets) {
			failures, running = append(failures, nil), running+1
			postpone()
			attempts.Go(func() {
				o := attempt(ctx, p, targets[n], postpone, func(c *ldapConn) (T, error) {
					if err := gate.bind(ctx, c, b); err != nil {
						return none, err
					}
					return f(c)
				})
				o.target = n
				outcomes <- o
			})
		}
	}
	for startNext(); running > 0; {
		select {
		case <-stalled.C:
			if last := len(failures) - 1; failures[last] == nil {
				failures[last] = errNoResponse
			}
			startNext()
		case o := <-outcomes:
			running--
			if failures[o.target] = o.failure; o.failure == nil {
				_ = p.recordFailures(targets[:o.target], failures, start) // they do not fail the request
				p.markUp(targets[o.target].server)
				return o.value, o.err
			}
			if ctx.Err() == nil {
				startNext()
			}
		}
	}
	if errors.Is(ctx.Err(), context.Canceled) { // the client has left, which says nothing about the servers
		return none, context.Cause(ctx)
	}
	return none, p.recordFailures(targets[:len(failures)], failures, start)
}

// attempt runs a request on one target. It returns soon after ctx has ended.
func attempt[T any](
	ctx context.Context, p *ldapPool, t ldapTarget, onResponse func(), f func(*ldapConn) (T, error),
) (o ldapOutcome[T]) {
	c := t.pooled
	if c == nil {
		if c, o.failure = p.dial(ctx, t.server); o.failure != nil {
			return o
		}
	}
	c.use(ctx, onResponse, func() { o.value, o.err = f(c) })
	o.failure = c.failure
	p.put(c)
	return o
}

// targets returns an idle connection to the preferred server, if there is one, followed by all
// servers. Servers that are down come last. targets also starts their probes when those are due.
func (p *ldapPool) targets() []ldapTarget {
	var up, down []ldapTarget
	now := p.now()
	p.mu.Lock()
	for _, s := range p.servers {
		if !s.down {
			up = append(up, ldapTarget{server: s})
			continue
		}
		down = append(down, ldapTarget{server: s})
		if !now.Before(s.nextProbe) && p.ctx.Err() == nil {
			s.nextProbe = now.Add(ldapProbeInterval)
			p.probes.Go(func() { p.probe(s) })
		}
	}
	p.mu.Unlock()
	all := append(up, down...)
	if c := p.takeIdle(all[0].server); c != nil {
		return append([]ldapTarget{{c.server, c}}, all...)
	}
	return all
}

// probe marks a server as up if it responds. No login waits for a probe.
func (p *ldapPool) probe(s *ldapServer) {
	ctx, cancel := context.WithTimeout(p.ctx, maxFailoverDelay)
	defer cancel()
	c, err := p.dial(ctx, s)
	if err != nil {
		return
	}
	defer c.close()
	c.use(ctx, func() {}, c.ping)
	if c.failure == nil {
		p.markUp(s)
	}
}

// recordFailures marks the servers of failed targets as down, and returns their errors. A failed
// pooled connection discredits only the connections that were already idle at the start of the
// request, because a firewall may have dropped them while the server is healthy.
func (p *ldapPool) recordFailures(targets []ldapTarget, failures []error, start time.Time) error {
	var all []error
	for n, t := range targets {
		if failures[n] == nil {
			continue
		}
		p.closeIdle(func(c *ldapConn) bool { return c.server == t.server && !c.idleSince.After(start) })
		if t.pooled == nil {
			p.markDown(t.server, failures[n])
		}
		if t.pooled == nil || len(targets) == 1 {
			all = append(all, fmt.Errorf("%s: %w", t.server.host, failures[n]))
		}
	}
	return errors.Join(all...)
}

func (p *ldapPool) markDown(s *ldapServer, cause error) {
	p.mu.Lock()
	wasDown := s.down
	s.down, s.nextProbe = true, p.now().Add(ldapProbeInterval)
	p.mu.Unlock()
	if !wasDown {
		p.log.Warn("LDAP server is down; other servers are tried first until it responds again",
			"server", s.host, "err", cause)
	}
}

func (p *ldapPool) markUp(s *ldapServer) {
	p.mu.Lock()
	wasDown := s.down
	s.down = false
	p.mu.Unlock()
	if wasDown {
		p.log.Info("LDAP server is up again", "server", s.host)
	}
}
