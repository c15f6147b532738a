package kafka

import (
	"context"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/frontend"
)

// Responses are ordered, so a request that waits for an authorization backend holds up its connection. Fetch and
// Produce therefore wait only as long as the client allows, and then serve the partitions that are already granted.
// The backend's decisions are kept for the client's next attempt.

// errUndecided refuses a batch whose permission is not known yet. Clients retry it.
var errUndecided = errorf(codeRequestTimedOut, "the authorization backend has not responded within the request's "+
	"timeout; check the backend")

// pendingAccess holds a connection's decisions for one kind of request.
type pendingAccess struct {
	decisions broker.Preauthorization // belongs to a helper until fetched is closed
	fetched   <-chan struct{}         // nil before the first fetch
}

// preauthorize returns true if no decision for checks is missing. They then apply until
// Session.EndPreauthorization. Otherwise it has a helper fetch them.
func (c *conn) preauthorize(a *pendingAccess, checks func(broker.DryRun)) bool {
	if a.fetched != nil && !frontend.IsDone(a.fetched) {
		return false
	}
	fetch := c.session.PreauthorizeAll(&a.decisions, checks)
	if fetch != nil {
		a.fetched = c.base.Go(func() { fetch(c.ctx) })
	}
	return fetch == nil
}

// awaitDecisions repeats preauthorize until it succeeds, or returns false at the deadline.
func (c *conn) awaitDecisions(a *pendingAccess, checks func(broker.DryRun), deadline time.Time) bool {
	ctx, cancel := context.WithDeadline(c.ctx, deadline)
	defer cancel()
	for !c.preauthorize(a, checks) {
		select {
		case <-a.fetched:
		case <-ctx.Done():
			return false
		}
	}
	return true
}

// collectChecks makes the permission checks of openPartition.
func (c *conn) collectChecks(d broker.DryRun, topic string, index int32, access broker.Access) {
	st := c.lookUpStream(topic, index)
	switch {
	case st != nil && c.partitions.byID[st.ID()] != nil:
		d.StreamAccess(c.partitions.byID[st.ID()].stream, access)
	case st != nil:
		d.StreamAccess(st, access)
	case len(topic) <= maxTopicName:
		mayKnowTopic(d.Session, topic)
	}
}

// authorize sets f.undecided unless the next pass over the partitions has its decisions by the deadline.
func (f *fetcher) authorize(deadline time.Time) {
	c := f.c
	if !c.session.AsksBackend() {
		return
	}
	if soon := time.Now().Add(scanTimeout); deadline.Before(soon) {
		deadline = soon
	}
	c.session.EndPreauthorization()
	f.undecided = !c.awaitDecisions(&c.readAccess, func(d broker.DryRun) {
		for _, t := range f.request.Topics {
			for _, p := range t.Partitions {
				c.collectChecks(d, t.Topic, p.Partition, broker.Read)
			}
		}
	}, deadline)
}

// authorizeProduce stalls until the decisions for r are known, or its timeout has passed.
func (c *conn) authorizeProduce(r *kmsg.ProduceRequest) (undecided bool, err error) {
	if r.Acks == 0 || r.TimeoutMillis <= 0 { // the client would not retry, or has set no limit
		return false, nil
	}
	topics := r.Topics
	checks := func(d broker.DryRun) {
		for _, t := range topics {
			for _, p := range t.Partitions {
				c.collectChecks(d, t.Topic, p.Partition, broker.Write)
			}
		}
	}
	if c.preauthorize(&c.writeAccess, checks) {
		return false, nil
	}
	decided, deadline := false, c.partitions.now.Add(time.Duration(r.TimeoutMillis)*time.Millisecond)
	if err := c.base.Await(func() { decided = c.awaitDecisions(&c.writeAccess, checks, deadline) }); err != nil {
		return false, err
	}
	return !decided, nil
}
