package broker

import (
	"context"
	"strings"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/message"
)

// A node before nativeProtocol would take the envelope of a message (see queue.Content.Native) for its
// properties, and knows neither link credit nor annotations. So AMQP 1.0 is available only if all members
// support it, and the cluster admits no older node afterwards.

// The first inter-node protocol versions that support a feature; see Cluster.OutdatedNodes.
const (
	workProtocol   = 3
	nativeProtocol = 5
)

// nativeMessagesParameter is a hidden global parameter that exists from the first use of AMQP 1.0 or of
// the selector group-id. It is never removed, because messages outlive their connection.
const nativeMessagesParameter = "internal_native_messages"

// UsesNativeMessages reports whether the cluster has ever used AMQP 1.0 or the selector group-id.
func (b *Broker) UsesNativeMessages() bool {
	b.mu.RLock()
	defer b.mu.RUnlock()
	return b.meta.GlobalParameters[nativeMessagesParameter] != nil
}

// CheckNativeMessages must succeed before the session creates an envelope, or uses link credit,
// annotations or filter expressions. It refuses while a member may not support them. The first success in
// a cluster is a metadata change, so it needs a majority and waits for the commit.
func (s *Session) CheckNativeMessages() error { return s.b.checkNativeMessages(s.opt.Context) }

func (b *Broker) checkNativeMessages(ctx context.Context) error {
	return b.checkFirstUse(ctx, nativeMessagesParameter, b.recordNativeMessages)
}

// checkFirstUse returns nil once the hidden global parameter of a feature is committed. If necessary, it
// makes the change record, which creates the parameter or refuses the feature.
func (b *Broker) checkFirstUse(
	ctx context.Context, parameter string, record func() (uint64, []meta.Change, error),
) error {
	b.mu.RLock()
	// A change is visible on the node that proposes it before it is committed.
	committed := b.meta.GlobalParameters[parameter] != nil && b.nativeProposals.Load() == 0
	b.mu.RUnlock()
	if committed {
		return nil
	}
	if ctx == nil {
		ctx = context.Background()
	}
	done := make(chan error, 1)
	b.nativeProposals.Add(1)
	b.updates.updateTopology("", func(err error) {
		b.nativeProposals.Add(-1)
		done <- err
	}, record)
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// recordNativeMessages is the change that records the first use of AMQP 1.0. mu must be held.
func (b *Broker) recordNativeMessages() (uint64, []meta.Change, error) {
	if err := b.refuseNativeMessages(); err != nil {
		return 0, nil, err
	}
	return 0, b.recordFirstUse(nativeMessagesParameter), nil
}

// refuseNativeMessages returns an error if a member may not support AMQP 1.0. mu must be held.
func (b *Broker) refuseNativeMessages() *message.Error {
	if nodes := b.nodesWithout(nativeMessagesParameter, nativeProtocol); len(nodes) > 0 {
		return message.Errorf(message.PreconditionFailed,
			"AMQP 1.0 needs all cluster nodes to run a version that supports it; upgrade and start %s",
			strings.Join(nodes, ", "))
	}
	return nil
}
