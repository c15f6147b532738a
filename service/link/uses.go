package link

import (
	"cmp"
	"slices"

	"github.com/leveretmq/leveret/amqp/client"
	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/broker/meta"
)

// Use says that a link reads from or writes to a virtual host of this cluster, through a local URI.
type Use struct {
	Key
	Paused, IsSource bool
	In               string // the virtual host
	// Either name may be empty. A source has both if the link reads an exchange through its internal queue.
	Queue, Exchange string
}

// Uses returns the local ends of all valid links in a virtual host, whether or not a node runs them.
func (m *Manager) Uses(vhost string) (all []Use) {
	m.refreshIfInvalid()
	m.mu.Lock()
	links := m.links
	m.mu.Unlock()
	for _, d := range links {
		all = append(all, slices.DeleteFunc(m.usesOf(d), func(u Use) bool { return u.In != vhost })...)
	}
	slices.SortStableFunc(all, func(a, b Use) int { return a.Key.compare(b.Key) })
	return all
}

func (m *Manager) usesOf(d *definition) (all []Use) {
	if d.invalid != "" {
		return nil
	}
	add := func(t target, u Use) {
		for _, uri := range t.uris {
			if u.In = uri.VHost; d.mayInspect(t, uri) && !slices.Contains(all, u) {
				all = append(all, u)
			}
		}
	}
	source := Use{Key: d.Key, Paused: d.paused, IsSource: true, Queue: m.sourceQueue(d)}
	dest := Use{Key: d.Key, Paused: d.paused, In: d.VHost}
	switch d.Kind {
	case FederatedExchange:
		source.Exchange, dest.Exchange = d.upstreamName, d.Name
		all = append(all, dest)
	case FederatedQueue:
		dest.Queue = d.Name
		all = append(all, dest)
	default:
		source.Exchange = d.shovel.source.exchange
		dest.Queue, dest.Exchange = d.shovel.dest.queue, d.shovel.dest.exchange
		add(d.shovel.dest.target, dest)
	}
	add(d.source(), source)
	return all
}

// mayInspect reports whether u is local, and the link's user is known to have access to its virtual host. Set does not
// verify a login, so anyone can name any virtual host with one.
func (d *definition) mayInspect(t target, u client.URI) bool {
	return t.isLocal(u) && (!u.HasLogin || d.user == "" || u.VHost == d.VHost)
}

// source returns the broker that a valid link reads from.
func (d *definition) source() target {
	if d.shovel != nil {
		return d.shovel.source.target
	}
	return d.upstream.target
}

// sourceQueue returns the queue that a valid link consumes from, or "" for an AMQP 1.0 address.
func (m *Manager) sourceQueue(d *definition) string {
	switch {
	case d.Kind == FederatedQueue:
		return d.upstreamName
	case d.shovel != nil && d.shovel.source.hasQueue:
		return d.shovel.source.queue
	}
	return m.internalQueue(d).name
}

// pausedSources returns the argument of broker.LinkStore.SetPausedSources.
func (m *Manager) pausedSources(links map[Key]*definition) map[meta.Name]bool {
	all := map[meta.Name]bool{}
	for _, d := range links {
		if !d.paused {
			continue
		}
		for _, u := range m.usesOf(d) {
			if u.IsSource {
				all[meta.Name{VHost: u.In, Name: u.Queue}] = true
			}
		}
	}
	return all
}

func (k Key) compare(o Key) int {
	return cmp.Or(cmp.Compare(k.VHost, o.VHost), cmp.Compare(k.Name, o.Name), cmp.Compare(k.Kind, o.Kind),
		cmp.Compare(k.Upstream, o.Upstream), cmp.Compare(k.Override, o.Override))
}

// RemoteSource is what a link consumes from another broker. An upstream that names neither a queue nor an exchange
// uses the name of each federated one.
type RemoteSource struct {
	meta.ParameterName
	Brokers         []string // URIs without their logins
	Queue, Exchange string   // Queue may be an AMQP 1.0 address
}

// RemoteSources returns the links from other brokers that an import creates or changes, and the running upstreams for
// which it federates further queues.
func RemoteSources(plan *broker.ImportPlan) (all []RemoteSource) {
	before := planner{parameters: map[meta.ParameterName]*parsedParameter{}}
	after := planner{parameters: map[meta.ParameterName]*parsedParameter{}}
	upstreams := map[string][]string{}
	for _, l := range plan.Links {
		after.parameters[l.ParameterName] = parseParameter(broker.LinkParameter{Parameter: l.Parameter})
		if l.Old != nil && l.Component == broker.ComponentUpstreamSet {
			before.parameters[l.ParameterName] = parseParameter(broker.LinkParameter{Parameter: *l.Old})
		} else if l.Component == broker.ComponentUpstream {
			upstreams[l.VHost] = append(upstreams[l.VHost], l.Name)
		}
	}
	gains, matchers := map[meta.ParameterName]bool{}, map[string]func(string) bool{}
	for _, f := range plan.Federated {
		members := func(pl *planner, policy map[string]any) []setMember {
			ms, _ := pl.members(broker.FederatedResource{VHost: f.VHost, Policy: policy}, upstreams[f.VHost], matchers)
			return ms
		}
		var had []setMember
		if f.Before != nil {
			had = members(&before, f.Before)
		}
		for _, m := range members(&after, f.After) {
			if !slices.ContainsFunc(had, m.hasSameQueue) {
				gains[meta.ParameterName{Component: broker.ComponentUpstream, VHost: f.VHost, Name: m.upstream}] = true
			}
		}
	}
	for _, l := range plan.Links {
		s := remoteSourceOf(after.parameters[l.ParameterName])
		if s != nil && (l.Changes() || gains[l.ParameterName] && !l.IsPaused) {
			all = append(all, *s)
		}
	}
	return all
}

func (m setMember) hasSameQueue(o setMember) bool {
	return m.upstream == o.upstream && textField(m.overrides, "queue") == textField(o.overrides, "queue")
}

// remoteSourceOf returns nil unless the parameter is a valid shovel or upstream whose source has a host.
func remoteSourceOf(parsed *parsedParameter) *RemoteSource {
	s := RemoteSource{ParameterName: parsed.ParameterName}
	var from target
	switch {
	case parsed.err != nil:
	case parsed.shovel != nil:
		end := &parsed.shovel.source
		if from, s.Queue, s.Exchange = end.target, end.queue, end.exchange; end.amqp10 != nil {
			s.Queue = end.amqp10.Address
		}
	case parsed.upstream != nil:
		from, s.Queue, s.Exchange = parsed.upstream.target, parsed.upstream.queue, parsed.upstream.exchange
	}
	for _, uri := range from.uris {
		if !from.isLocal(uri) {
			s.Brokers = append(s.Brokers, uri.String())
		}
	}
	if s.Brokers == nil {
		return nil
	}
	return &s
}
