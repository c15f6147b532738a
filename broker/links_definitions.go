package broker

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/exchange"
	"github.com/leveretmq/leveret/internal/message"
)

// LinkDefinitions is the part of the metadata from which links are derived.
type LinkDefinitions struct {
	Parameters []LinkParameter
	Federated  []FederatedResource
	Suspended  bool // see LinkStore.Suspend
}

// LinkParameter is a shovel, an upstream or an upstream set.
type LinkParameter struct {
	meta.Parameter
	Unowned  bool   // no record approves the value, so the link is paused and connects to nothing
	User     string // see LinkRecord
	Revision uint64 // see LinkRecord
	Paused   bool
}

// FederatedResource is an exchange or a queue whose policy names upstreams. Its contents must not be modified.
type FederatedResource struct {
	VHost, Name string
	Policy      map[string]any
	Author      LinkRecord      // of the policy; zero for an administrator
	Queue       *meta.Queue     // nil for an exchange
	Exchange    *meta.Exchange  // nil for a queue
	Bindings    []*meta.Binding // those whose source is Exchange
}

// InternalPurposeArgument marks the queues and exchanges that links declare for themselves. They are never
// federated.
const InternalPurposeArgument = "x-internal-purpose"

// belongsToLink reports whether a link, of this or another cluster, has declared a queue or exchange for itself.
func belongsToLink(args message.Table) bool {
	purpose, _ := args.Get(InternalPurposeArgument)
	return purpose == "shovel" || purpose == "federation"
}

// linkBinding is a link's binding to an exchange that was deleted. Declaring the exchange again restores it in the same
// step, because the link would miss the messages that are published until it notices. It is kept only in memory.
type linkBinding struct {
	*meta.Binding
	kind   string // of the exchange; another type may need other permissions
	destID uint64
}

// linkDestination returns the ID of a binding's destination if that belongs to a link, or else 0. mu must be held.
func (v *vhost) linkDestination(bd *meta.Binding) uint64 {
	if x := v.exchanges[bd.Dest]; bd.ToExchange && x != nil && belongsToLink(x.def.Arguments) {
		return x.def.ID
	}
	if q := v.queues[bd.Dest]; !bd.ToExchange && q != nil && belongsToLink(q.def.Arguments) {
		return q.def.ID
	}
	return 0
}

// rememberBindings must be called before an exchange and its bindings are deleted. A link reads one exchange, so only
// the last one is kept for each destination, which bounds the memory. mu must be held.
func (s *LinkStore) rememberBindings(x *meta.Exchange) {
	v := s.vhosts[x.VHost]
	if v == nil || belongsToLink(x.Arguments) {
		return
	}
	var added []linkBinding
	replaced := map[uint64]bool{}
	for _, bd := range s.meta.BindingsFrom(meta.Name{VHost: x.VHost, Name: x.Name}) {
		if id := v.linkDestination(bd); id != 0 {
			added, replaced[id] = append(added, linkBinding{bd, x.Kind, id}), true
		}
	}
	v.linkBindings = append(slices.DeleteFunc(v.linkBindings, func(l linkBinding) bool {
		return l.Source == x.Name || replaced[l.destID] || v.linkDestination(l.Binding) != l.destID
	}), added...)
}

// forgetLinkBinding applies an unbind to a deleted exchange. mu must be held.
func (v *vhost) forgetLinkBinding(bd *meta.Binding) {
	v.linkBindings = slices.DeleteFunc(v.linkBindings, func(l linkBinding) bool {
		return l.Source == bd.Source && l.Dest == bd.Dest && l.ToExchange == bd.ToExchange && l.Key == bd.Key
	})
}

// restoreBindings gives a new exchange the bindings that links had to its predecessor. mu must be held.
func (s *LinkStore) restoreBindings(x *meta.Exchange) (all []meta.Change) {
	v := s.vhosts[x.VHost]
	// A link that has bindings again reads another exchange now.
	v.linkBindings = slices.DeleteFunc(v.linkBindings, func(l linkBinding) bool {
		return l.Source == x.Name && len(s.meta.BindingsTo(meta.Name{VHost: l.VHost, Name: l.Dest}, l.ToExchange)) > 0
	})
	for _, l := range v.linkBindings {
		b := exchange.Binding{Dest: exchange.Dest{Exchange: l.ToExchange}, Key: l.Key, Args: l.Arguments}
		if l.Source != x.Name || l.kind != x.Kind || v.linkDestination(l.Binding) != l.destID ||
			exchange.CheckBinding(x.Kind, x.Arguments, b) != nil {
			continue
		}
		if cs, added := s.meta.PutBinding(l.Binding); added {
			s.addRoute(l.Binding)
			all = append(all, cs...)
		}
	}
	return all
}

var errUncommitted = errors.New("a metadata change was rolled back")

// Definitions returns the link definitions. In a cluster, it waits until they are committed, because starting or
// removing a link cannot be rolled back. After an error, the caller should try again.
func (s *LinkStore) Definitions(ctx context.Context) (d LinkDefinitions, err error) {
	if err := s.updates.commits.readCommitted(ctx, func() { d = s.linkDefinitions() }); err != nil {
		return LinkDefinitions{}, err
	}
	return d, nil
}

// readCommitted calls read, and waits until the cluster has committed the metadata that it has seen.
func (c *committer) readCommitted(ctx context.Context, read func()) error {
	aborted := c.lastAborted.Load()
	read()
	decided := make(chan error, 1)
	if !c.awaitProposals(0, func(err error) { decided <- err }) {
		decided <- nil
	}
	select {
	case err := <-decided:
		if err != nil || c.lastAborted.Load() != aborted {
			return errUncommitted
		}
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (s *LinkStore) linkDefinitions() (d LinkDefinitions) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	d.Suspended = s.isSuspended()
	hasUpstreams := map[*vhost]bool{}
	for _, p := range s.meta.Parameters {
		if !IsLinkComponent(p.Component) {
			continue
		}
		r, active := s.linkRecord(p)
		d.Parameters = append(d.Parameters, LinkParameter{*p, !active, r.User, r.Revision, r.Paused})
		if v := s.vhosts[p.VHost]; v != nil && p.Component == ComponentUpstream {
			hasUpstreams[v] = true
		}
	}
	s.watchTopology.Store(len(d.Parameters) > 0 || d.Suspended)
	authors := map[*policy]LinkRecord{}
	authorOf := func(p *policy) LinkRecord { // p is not nil, because operator policies cannot name upstreams
		if _, known := authors[p]; !known {
			authors[p] = s.policyAuthor(p.def)
		}
		return authors[p]
	}
	for v := range hasUpstreams {
		for name, x := range v.exchanges {
			if name != "" && !x.def.Internal && isFederated(x.applied, x.def.Arguments) {
				d.Federated = append(d.Federated, FederatedResource{VHost: v.name, Name: name,
					Policy: x.applied.values, Author: authorOf(x.applied.policy), Exchange: x.def,
					Bindings: s.meta.BindingsFrom(x.name())})
			}
		}
		for name, q := range v.queues {
			if isFederated(q.applied, q.def.Arguments) && !q.def.Exclusive && !q.IsStream() {
				d.Federated = append(d.Federated, FederatedResource{VHost: v.name, Name: name,
					Policy: q.applied.values, Author: authorOf(q.applied.policy), Queue: new(*q.def)})
			}
		}
	}
	return d
}

func namesUpstreams(policy map[string]any) bool {
	return policy["federation-upstream"] != nil || policy["federation-upstream-set"] != nil ||
		policy["federation-upstream-pattern"] != nil
}

func isFederated(a *appliedPolicies, args message.Table) bool {
	if a == nil || !namesUpstreams(a.values) {
		return false
	}
	_, internal := args.Get(InternalPurposeArgument)
	return !internal
}

// AccessDigest returns a value that changes whenever a stored user's password, tags or permissions change.
func (s *LinkStore) AccessDigest(user string) string {
	m := s.meta
	s.mu.RLock()
	defer s.mu.RUnlock()
	return meta.LinkDigest(fmt.Appendf(nil, "%v %q %q", m.Users[user], m.PermissionsOf(user), m.TopicPermissionsOf(user)))
}
