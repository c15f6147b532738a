package frontend

import (
	"context"
	"time"

	"github.com/leveretmq/leveret/broker"
)

// This file has the waits for an authorization backend that stop the reader. Deferred has those that do not.

// backendRequests ends a connection's requests to a backend once Handler.Close has returned.
type backendRequests struct {
	ctx    context.Context
	cancel context.CancelFunc
}

func (c *Conn) backendContext() context.Context {
	if c.backend == nil {
		c.backend = new(backendRequests)
		c.backend.ctx, c.backend.cancel = context.WithCancel(c.acceptor.ctx)
	}
	return c.backend.ctx
}

// Authorize calls preauthorize until that returns nil, and stalls while each function that it returns is running. It
// is for a frame that nothing may overtake. flush commits the work of earlier frames before a stall.
func (c *Conn) Authorize(flush func(), preauthorize func() (fetch func(context.Context))) error {
	for {
		fetch := preauthorize()
		if fetch == nil {
			return nil
		}
		flush()
		ctx := c.backendContext()
		done := c.Go(func() { fetch(ctx) })
		c.in.BeginOperation()
		err := c.awaitBackend(done, func() bool { return !IsDone(done) })
		if c.in.EndOperation(); err != nil {
			return err
		}
	}
}

// Preauthorized is the body of a Step. It calls handle unless a decision for checks is missing.
func (c *Conn) Preauthorized(
	decisions *broker.Preauthorization, checks func(broker.DryRun), handle func() error,
) (fetch func(context.Context), err error) {
	if fetch = c.session.PreauthorizeAll(decisions, checks); fetch != nil {
		return fetch, nil
	}
	defer c.session.EndPreauthorization()
	return nil, handle()
}

// awaitBackend is Stall, except that a failed socket does not discard the frames that have arrived.
func (c *Conn) awaitBackend(ready <-chan struct{}, cond func() bool) error {
	err := c.Stall(ready, cond)
	if !IsDisconnect(err) || err == errAbandoned {
		return err
	}
	for cond() {
		<-ready
	}
	return c.Failure()
}

// renewalWait is how long a new secret holds up its connection.
const renewalWait = 250 * time.Millisecond

// StartRenewal runs renew, which replaces the connection's secret, on a helper goroutine. It then closes done and wakes
// the reader. StartRenewal waits briefly, so that a client can rely on a prompt renewal in its next frame. After that
// the reader continues, and the previous secret applies until the backend has responded.
func (c *Conn) StartRenewal(renew func(context.Context)) (done <-chan struct{}) {
	ctx, renewed := c.backendContext(), make(chan struct{})
	c.Go(func() {
		renew(ctx)
		close(renewed)
		c.in.Wake()
	})
	c.out.Flush()
	select {
	case <-renewed:
	case <-time.After(renewalWait):
	}
	return renewed
}
