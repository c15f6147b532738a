package amqp10proto

import (
	"math"
	"slices"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/protocol/amqp10proto/wire"
)

// A client's attach has the terminus that it wants, and the reply the one that exists (section 2.6.3 of the
// specification). The client decides whether that is enough. Many clients ask for more than they need by default, so
// source.go refuses only a link that would get other messages than it has asked for.

// expiryPolicies is ordered by how long a terminus lasts.
var expiryPolicies = []string{"link-detach", "session-end", "connection-close", "never"}

// nodeTraits is the most that the terminus of a node can promise.
type nodeTraits struct {
	durable      bool
	expiryPolicy string // "" if the node does not expire
	timeout      uint32 // seconds from the event of expiryPolicy until the node is deleted
	copies       bool   // a receiver takes no message from other receivers
	capabilities []string
}

// subscriptionTraits describes a source that binds a temporary queue to an exchange.
var subscriptionTraits = nodeTraits{expiryPolicy: "link-detach", copies: true, capabilities: []string{"topic"}}

// traitsOf describes a queue or an exchange.
func (c *conn) traitsOf(n node) nodeTraits {
	if !n.isQueue {
		x, _ := c.srv.opt.Broker.Views.Exchange(c.peer.vhost, n.exchange)
		t := nodeTraits{durable: x.Durable, capabilities: []string{"topic"}}
		if x.AutoDelete {
			t.expiryPolicy = "link-detach"
		}
		return t
	}
	ref, ok := c.broker.QueueRefByName(n.key)
	if !ok { // the pseudo-queue of direct reply-to
		return nodeTraits{expiryPolicy: "link-detach", capabilities: []string{"queue", volatileCapability}}
	}
	var q broker.QueueView
	ref.View(&q)
	t := nodeTraits{durable: q.Durable && !q.Exclusive, copies: q.Type() == "stream", capabilities: []string{"queue"}}
	if t.copies {
		t.capabilities = append(t.capabilities, "topic")
	}
	if q.Exclusive {
		t.expiryPolicy, t.capabilities = "connection-close", append(t.capabilities, temporaryCapability)
	}
	if expires := ref.Settings().Expires; q.AutoDelete || expires > 0 {
		if t.expiryPolicy = "link-detach"; !q.AutoDelete && !q.Exclusive {
			t.timeout = uint32(min(expires/time.Second, math.MaxUint32))
		}
	}
	return t
}

// limit reduces the terminus that a client has asked for to what the node provides.
func (n nodeTraits) limit(t *wire.Terminus) {
	t.Dynamic, t.DynamicNodeProperties = false, nil
	if t.Durable.N = min(t.Durable.N, 1); !n.durable { // 2 would also keep the state of unsettled deliveries
		t.Durable.N = 0
	}
	wanted := slices.Index(expiryPolicies, t.ExpiryPolicy)
	if wanted < 0 {
		t.ExpiryPolicy, wanted = "", slices.Index(expiryPolicies, "session-end") // the default
	}
	if most := slices.Index(expiryPolicies, n.expiryPolicy); most >= 0 && wanted > most {
		t.ExpiryPolicy, t.Timeout = n.expiryPolicy, wire.Some(n.timeout)
	} else if most >= 0 {
		t.Timeout.N = min(t.Timeout.N, n.timeout)
	}
	if t.DistributionMode != "" {
		if t.DistributionMode = "move"; n.copies {
			t.DistributionMode = "copy"
		}
	}
	var kept []string
	for _, capability := range n.capabilities {
		if slices.Contains(t.Capabilities, capability) {
			kept = append(kept, capability)
		}
	}
	t.Capabilities = kept
}

// defaultOutcome returns what happens to a delivery to which the client gives no outcome. It is always a requeue,
// because the application may never have seen the message.
func defaultOutcome(wanted wire.Raw) wire.State {
	if wire.ParseState(wanted).DeliveryFailed {
		return wire.State{Code: wire.Modified, DeliveryFailed: true}
	}
	return wire.State{Code: wire.Released}
}
