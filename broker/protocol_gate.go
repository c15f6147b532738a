package broker

import (
	"context"
	"sync/atomic"

	"github.com/leveretmq/leveret/broker/meta"
)

// gateProtocol is the inter-node protocol version that ProtocolGate stands for.
const gateProtocol = 7

// gateParameter is a hidden global parameter that exists once all members have spoken gateProtocol. It is
// never removed.
const gateParameter = "internal_protocol_7"

// ProtocolGate decides whether this node may write replicated state that a node before inter-node
// protocol 7 would misread. Unlike the features that record their first use, such state arises on the
// message path, which cannot wait for a metadata change. So the cluster opens the gate by itself when all
// members are upgraded, and admits no older node afterwards.
type ProtocolGate struct {
	b    *Broker
	open atomic.Bool // the node is standalone, or gateParameter is committed
}

func (g *ProtocolGate) init(b *Broker) {
	g.b = b
	g.open.Store(b.opt.MetadataLog == nil || g.RefusesOlderNodes())
}

// IsOpen reports whether every present and future member reads protocol 7. It takes no lock, and never
// becomes false again. Nodes see the change at different times, so only writers may depend on it.
func (g *ProtocolGate) IsOpen() bool { return g.open.Load() }

// RefusesOlderNodes reports whether the gate of a cluster is open, or about to open.
func (g *ProtocolGate) RefusesOlderNodes() bool {
	g.b.mu.RLock()
	defer g.b.mu.RUnlock()
	return g.b.meta.GlobalParameters[gateParameter] != nil
}

// TryOpen opens the gate, unless a member may be older.
func (g *ProtocolGate) TryOpen(ctx context.Context) error {
	return g.b.updates.administer(ctx, func() ([]meta.Change, error) {
		if len(g.b.nodesWithout(gateParameter, gateProtocol)) > 0 {
			return nil, nil
		}
		cs := g.b.recordFirstUse(gateParameter)
		if cs != nil {
			g.b.updates.onCommit(func() { g.committed(gateParameter) })
		}
		return cs, nil
	})
}

// committed is called with the name of a global parameter that the cluster has committed.
func (g *ProtocolGate) committed(parameter string) {
	if parameter == gateParameter {
		g.open.Store(true)
	}
}
