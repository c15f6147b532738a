package kafka

import (
	"context"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/protocol/frontend"
	"github.com/leveretmq/leveret/protocol/kafka/txn"
)

// Responses are ordered, so a request that waits for an authorization backend holds up its connection. Fetch and
// Produce therefore wait only as long as the client allows, and then serve the partitions that are already granted.
// Admin requests end at their timeout too. The backend's decisions are kept for the client's next attempt.

// errUndecided refuses a batch or topic whose permission is not known yet. Clients retry it.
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
	if a.fetched != nil && !frontend.IsDone(a.fetched) { // this request may not need what an earlier one has asked for
		return c.session.PreauthorizeAll(new(broker.Preauthorization), checks) == nil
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
	case topic != "" && len(topic) <= maxTopicName:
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
	topics, transaction := r.Topics, stringOf(r.TransactionID)
	checks := func(d broker.DryRun) {
		if txn.IsValidID(transaction) && d.CheckQueueAccess(transaction, broker.Write) != nil {
			return
		}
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

// adminDeadline returns until when an admin request waits for the backend, or the zero time if it has no timeout.
func adminDeadline(timeoutMillis int32) time.Time {
	if timeoutMillis <= 0 {
		return time.Time{}
	}
	return time.Now().Add(max(time.Duration(timeoutMillis)*time.Millisecond, minAdminWait))
}

// minAdminWait protects the clients that send a tiny timeout and do not retry.
const minAdminWait = 5 * time.Second

// authorizeAdmin returns errUndecided unless the decisions for checks are known by the deadline. They apply until
// Session.EndPreauthorization.
func (c *conn) authorizeAdmin(deadline time.Time, checks func(broker.DryRun)) error {
	if c.session.AsksBackend() && !deadline.IsZero() && !c.awaitDecisions(&c.adminAccess, checks, deadline) {
		return errUndecided
	}
	return nil
}

// findTopicToChange is findTopic with a deadline for the backend. further makes the other checks for a super stream,
// and may be nil.
func (c *conn) findTopicToChange(
	name string, deadline time.Time, further func(broker.DryRun, broker.Topic),
) (broker.Topic, error) {
	if err := c.authorizeAdmin(deadline, func(d broker.DryRun) {
		t, ok := c.session.Topic(name)
		if !ok && len(name) <= maxTopicName {
			mayKnowTopic(d.Session, name)
		}
		for i, st := range t.Partitions {
			if st != nil && (d.CheckQueueAccess(st.Name(), broker.Configure) != nil || i == 0 && d.Undecided()) {
				return
			}
		}
		if ok && t.Super && further != nil {
			further(d, t)
		}
	}); err != nil {
		return broker.Topic{}, err
	}
	return c.findTopic(name, broker.Configure)
}

// collectNewPartitions makes the checks for adding the partitions from first to end-1 to a topic.
func collectNewPartitions(d broker.DryRun, topic string, first, end int) {
	var streams []string
	for n := first; n < end && end <= broker.MaxPartitions; n++ {
		streams = append(streams, topic+"-"+strconv.Itoa(n))
	}
	if streams != nil && len(topic) <= maxTopicName {
		d.SuperStream(topic, streams)
	}
}
