package link

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"slices"
	"time"

	"github.com/leveretmq/leveret/amqp/client"
	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/internal/message"
)

// definition describes one link. It is immutable.
type definition struct {
	Key
	// version changes whenever the link must be restarted.
	version   string
	parameter meta.Parameter // the shovel or the upstream; zero for a static shovel
	revision  uint64         // see broker.LinkRecord
	user      string         // see broker.LinkRecord
	unowned   bool
	paused    bool
	invalid   string // why the parameter cannot be used; the following fields are not set then

	reconnectDelay time.Duration
	// follows is the local queue on whose node the link runs. Its name is empty if the link has none.
	follows meta.Name

	shovel *shovel

	upstream     *upstream
	upstreamName string // of the exchange or queue on the upstream
	// selectors are the users, other than administrators, who have set the policy or the upstream set. They choose
	// what the link reads, so their permissions limit it too.
	selectors []string
	// borrower is the policy's author, if the link reads another name than its own with a password of another user.
	borrower string
	exchange *meta.Exchange
	bindings []*meta.Binding
	queue    *meta.Queue
}

func (d *definition) newJob(r *runner) job {
	switch d.Kind {
	case FederatedExchange:
		return newExchangeJob(r)
	case FederatedQueue:
		return newQueueJob(r)
	}
	return newShovelJob(r)
}

// replacesResources reports whether next, a new definition of the same link, may not use the internal queue of d.
// Another host does not count, because it may belong to the same cluster.
func (d *definition) replacesResources(next *definition) bool {
	switch {
	case next.invalid != "":
		return false
	case d.shovel != nil:
		return d.revision != next.revision // see shovelJob.cleanUp
	}
	return d.upstreamName != next.upstreamName || d.upstream.uris[0].VHost != next.upstream.uris[0].VHost
}

// movesLike reports whether next, a new definition of the same link, moves the same messages in the same way.
func (d *definition) movesLike(next *definition) bool {
	return d.user == next.user && bytes.Equal(d.parameter.Value, next.parameter.Value)
}

// isRemote reports whether a valid link can connect to another broker.
func (d *definition) isRemote() bool {
	return slices.ContainsFunc((&parsedParameter{shovel: d.shovel, upstream: d.upstream}).targets(), target.isRemote)
}

func (t target) isRemote() bool {
	return slices.ContainsFunc(t.uris, func(u client.URI) bool { return !t.isLocal(u) })
}

// usesAMQP10 reports whether the link is a valid shovel with an AMQP 1.0 endpoint.
func (d *definition) usesAMQP10() bool {
	return d.shovel != nil && (d.shovel.source.amqp10 != nil || d.shovel.dest.amqp10 != nil)
}

// connectionName returns the name under which other brokers list the link's connections.
func (d *definition) connectionName() string {
	if d.Kind.IsShovel() {
		return "Shovel " + d.Name
	}
	return fmt.Sprintf("Federation link (upstream: %s, %s: %s)", d.Upstream, d.Kind, d.Name)
}

func (d *definition) consumerTag() string {
	if d.shovel == nil {
		return d.upstream.consumerTag
	}
	return cmp.Or(d.shovel.consumerTag, "shovel-"+d.shortName())
}

// shortName returns as much of the link's name as fits in the name of a queue or consumer.
func (d *definition) shortName() string {
	return string(message.TrimPartialRune([]byte(d.Name[:min(len(d.Name), 200)])))
}

func (d *definition) logAttrs() []any {
	switch name := broker.EscapeForLog(d.Name); d.Kind {
	case StaticShovel:
		return []any{"shovel", name}
	case DynamicShovel:
		return []any{"vhost", broker.EscapeForLog(d.VHost), "shovel", name}
	default:
		return []any{"vhost", broker.EscapeForLog(d.VHost), string(d.Kind), name,
			"upstream", broker.EscapeForLog(d.Upstream)}
	}
}

// status returns the status of the link before it has moved a message.
func (d *definition) status(node string, state State, reason string) Status {
	s := Status{Key: d.Key, Node: node, State: state, Reason: reason, Remaining: -1, Paused: d.paused}
	if d.invalid != "" {
		return s
	}
	if s.ConsumerTag = d.consumerTag(); d.shovel != nil {
		s.Source, s.Destination = d.shovel.source.status(), d.shovel.dest.status()
		s.Remaining = int(min(max(d.shovel.deleteAfter, -1), unlimited))
		return s
	}
	s.Source = EndpointStatus{Protocol: "amqp091", URI: d.upstream.uris[0].String()}
	if d.Kind == FederatedQueue {
		s.Source.Queue, s.Destination.Queue = &d.upstreamName, &d.Name
	} else {
		s.Source.Exchange, s.Destination.Exchange = &d.upstreamName, &d.Name
	}
	return s
}

func (e *shovelEnd) status() EndpointStatus {
	optional := func(present bool, value string) *string {
		if !present {
			return nil
		}
		return &value
	}
	s := EndpointStatus{e.protocol, e.uris[0].String(),
		optional(e.hasQueue, e.queue), optional(e.hasExchange, e.exchange), optional(e.hasKey, e.key), nil}
	if e.amqp10 != nil {
		s.Address = &e.amqp10.Address
	}
	return s
}

// digest returns a hexadecimal hash of strings, or of lists of strings. The names of queues contain such hashes, so
// the encoding must not change.
func digest(parts ...any) string {
	sum := sha256.Sum256(fmt.Appendf(nil, "%q", parts))
	return hex.EncodeToString(sum[:])
}
