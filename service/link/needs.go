package link

import (
	"context"
	"fmt"
	"slices"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/broker/meta"
)

// checkOwner fails if the link's owner was deleted or may not use its virtual host. No session would notice that for a
// link between other brokers.
func (r *runner) checkOwner(ctx context.Context) error {
	if r.def.user == "" {
		return nil
	}
	const advice = "restore the access, or take the link over as an administrator"
	user, err := r.m.store.User(r.def.user)
	if err != nil {
		return fmt.Errorf("%w; %s", err, advice)
	}
	if !r.m.broker.Auth.CanAccessVHost(ctx, user, r.def.VHost, "") {
		return fmt.Errorf("access to vhost '%s' refused for user '%s'; %s", r.def.VHost, r.def.user, advice)
	}
	return nil
}

// Needs is what links need of one user's permissions.
type Needs struct {
	AsOwner map[meta.ParameterName][]broker.AccessRequest // by shovel or upstream
	AsLogin map[meta.ParameterName][]broker.AccessRequest // of those that have the user in a local URI
	// AsSelector is for the user's federation policies and upstream sets, by their virtual host.
	AsSelector map[string][]broker.AccessRequest
}

// Needs returns what the cluster's dynamic links need of a user. It includes the permission to declare a queue that
// exists, and omits the routing keys that only messages reveal. m may be nil.
func (m *Manager) Needs(ctx context.Context, user string) Needs {
	n := Needs{map[meta.ParameterName][]broker.AccessRequest{}, map[meta.ParameterName][]broker.AccessRequest{},
		map[string][]broker.AccessRequest{}}
	if m == nil {
		return n
	}
	m.Refresh(ctx)
	m.planMu.Lock()
	defer m.planMu.Unlock()
	for _, d := range m.planner.links {
		p := m.planner.parameters[d.parameter.ParameterName]
		if p == nil || d.invalid != "" || d.unowned {
			continue
		}
		name := p.ParameterName
		if d.user == user && d.upstream != nil {
			n.AsOwner[name] = append(n.AsOwner[name], d.downstreamNeeds()...)
		}
		for end, t := range p.targets() {
			for _, u := range t.uris {
				switch {
				case !t.isLocal(u):
				case u.HasLogin && u.User == user:
					n.AsLogin[name] = append(n.AsLogin[name], m.endNeeds(d, end, u.VHost)...)
				case !u.HasLogin && d.user == user:
					n.AsOwner[name] = append(n.AsOwner[name], m.endNeeds(d, end, u.VHost)...)
				}
				if t.isLocal(u) && !u.HasLogin && slices.Contains(d.selectors, user) {
					n.AsSelector[d.VHost] = append(n.AsSelector[d.VHost], d.upstreamNeeds(u.VHost)...)
				}
			}
		}
	}
	return n
}

func queueNeeds(vhost, queue string, needed ...broker.Access) (all []broker.AccessRequest) {
	for _, r := range needed {
		all = append(all, broker.AccessRequest{VHost: vhost, Kind: "queue", Name: queue, Permission: r.String()})
	}
	return all
}

// endNeeds returns the checks for a local URI of the target with the index end.
func (m *Manager) endNeeds(d *definition, end int, vhost string) []broker.AccessRequest {
	all := []broker.AccessRequest{{VHost: vhost}}
	internalQueue := func(name string) []broker.AccessRequest {
		return queueNeeds(vhost, name, broker.Configure, broker.Write, broker.Read)
	}
	switch s := d.shovel; {
	case d.Kind == FederatedExchange: // the name of its internal queue continues with that of the downstream cluster
		return slices.Concat(all, d.upstreamNeeds(vhost), internalQueue("federation: "+d.upstreamName))
	case s == nil:
		return append(all, d.upstreamNeeds(vhost)...)
	case end == 0 && s.source.hasQueue:
		return append(all, queueNeeds(vhost, s.source.queue, broker.Configure, broker.Read)...)
	case end == 0:
		return slices.Concat(all, broker.ExchangeRequests(vhost, s.source.exchange, s.source.key, broker.Read),
			internalQueue(m.store.Record(d.parameter).Queue.Name))
	case s.dest.hasQueue:
		return slices.Concat(all, broker.ExchangeRequests(vhost, "", s.dest.queue, broker.Write),
			queueNeeds(vhost, s.dest.queue, broker.Configure))
	default:
		return append(all, broker.ExchangeRequests(vhost, s.dest.exchange, s.dest.key, broker.Write)...)
	}
}

// upstreamNeeds returns the checks of checkUpstreamAccess.
func (d *definition) upstreamNeeds(vhost string) []broker.AccessRequest {
	if d.Kind == FederatedQueue {
		return queueNeeds(vhost, d.upstreamName, broker.Read)
	}
	return broker.ExchangeRequests(vhost, d.upstreamName, "#", broker.Read)
}

// downstreamNeeds returns the checks for what a federation link publishes.
func (d *definition) downstreamNeeds() []broker.AccessRequest {
	if d.Kind == FederatedQueue {
		return broker.ExchangeRequests(d.VHost, "", d.Name, broker.Write)
	}
	return broker.ExchangeRequests(d.VHost, d.Name, "#", broker.Write)
}
