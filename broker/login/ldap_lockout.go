package login

import (
	"context"
	"sync"
	"sync/atomic"
	"time"
)

// passwordGate keeps the attempts of one request from sending an unverified password at the same
// time. Every copy of a wrong password counts towards an account lockout, and directories are often
// slowest for wrong passwords: Active Directory first consults its primary domain controller.
type passwordGate struct {
	turn     chan struct{}              // a lock whose waiters can give up; held to send the password
	pending  atomic.Pointer[ldapServer] // received the password last, and has not failed
	patience time.Duration              // without a response, before another server gets the password
}

func (p *ldapPool) newPasswordGate() *passwordGate {
	return &passwordGate{turn: make(chan struct{}, 1), patience: p.opt.Timeout / time.Duration(len(p.servers)+1)}
}

// bind binds c as b. If the password is unverified, bind first waits for its turn. It sets c.failure
// if it gives up.
func (g *passwordGate) bind(ctx context.Context, c *ldapConn, b Bind) error {
	if b.user == nil || b.user.verified {
		return c.bind(b)
	}
	if !c.idleSince.IsZero() { // afterwards, a dropped connection would look like a slow bind
		c.ping()
	}
	if c.failure == nil && !g.takeTurn(ctx, c.server) {
		c.failure = errNoResponse
	}
	if c.failure != nil {
		return c.failure
	}
	release := sync.OnceFunc(func() { <-g.turn })
	time.AfterFunc(g.patience, release) // also runs after a verdict, because a search may hang next
	err := c.bind(b)
	if c.failure != nil {
		g.pending.CompareAndSwap(c.server, nil)
		release()
	}
	return err
}

// takeTurn waits until s may get the password. It returns false if ctx ends, or if s already has the
// password.
func (g *passwordGate) takeTurn(ctx context.Context, s *ldapServer) bool {
	if g.pending.Load() == s {
		return false
	}
	select {
	case g.turn <- struct{}{}:
		g.pending.Store(s)
		return ctx.Err() == nil
	case <-ctx.Done():
		return false
	}
}
