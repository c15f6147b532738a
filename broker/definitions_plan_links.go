package broker

import (
	"cmp"
	"context"
	"maps"
	"slices"

	"github.com/leveretmq/leveret/broker/meta"
)

// planLinks sets ImportPlan.Links.
func (p *planner) planLinks() {
	p.b.mu.RLock()
	defer p.b.mu.RUnlock()
	links := map[meta.ParameterName]PlannedLink{}
	for name, old := range p.b.meta.Parameters {
		if IsLinkComponent(name.Component) {
			r, _ := p.b.Links.linkRecord(old)
			links[name] = PlannedLink{*old, old, r.Paused}
		}
	}
	for _, x := range p.parameters {
		if l := links[x.ParameterName]; IsLinkComponent(x.Component) {
			links[x.ParameterName] = PlannedLink{x, l.Old, l.IsPaused}
		}
	}
	p.plan.Links = slices.SortedFunc(maps.Values(links), func(x, y PlannedLink) int {
		return cmp.Or(cmp.Compare(x.VHost, y.VHost), cmp.Compare(x.Name, y.Name), cmp.Compare(x.Component, y.Component))
	})
}

// planFederation sets ImportPlan.Federated for the virtual hosts that already have an upstream. An imported policy or
// queue can make such an upstream consume from a queue on another broker.
func (p *planner) planFederation(ctx context.Context) error {
	done := map[string]bool{}
	for _, l := range p.plan.Links {
		if l.Component != ComponentUpstream || l.Old == nil || done[l.VHost] {
			continue
		}
		done[l.VHost] = true
		current, targets := p.queueTargets(l.VHost)
		proposed := current
		for _, def := range p.plan.Policies {
			if def.VHost == l.VHost {
				proposed, _ = proposed.withPolicy(def.PolicyName, p.b.Policies.compilePolicy(&def))
			}
		}
		for _, n := range p.plan.Removals.Policies {
			if n.VHost == l.VHost {
				proposed, _ = proposed.withPolicy(n, nil)
			}
		}
		listed := map[[2]*policy]bool{}
		for t, exists := range targets { // mu is not held, because patterns may be slow to match
			if err := ctx.Err(); err != nil {
				return err
			}
			pair := [2]*policy{nil, firstMatch(proposed.ordinary, t)}
			if pair[1] == nil || !namesUpstreams(pair[1].values) || t.kind == "streams" {
				continue
			}
			f := PlannedFederation{VHost: l.VHost, After: pair[1].values}
			if old := firstMatch(current.ordinary, t); exists && old != nil && namesUpstreams(old.values) {
				pair[0], f.Before = old, old.values
			}
			if !listed[pair] {
				listed[pair], p.plan.Federated = true, append(p.plan.Federated, f)
			}
		}
	}
	return nil
}

// queueTargets returns the policies of a virtual host, and the queues that it would have after the import. exists is
// false for those that the import creates.
func (p *planner) queueTargets(vhost string) (_ *policySet, exists map[policyTarget]bool) {
	p.b.mu.RLock()
	defer p.b.mu.RUnlock()
	v := p.b.vhosts[vhost]
	if v == nil {
		return new(policySet), nil
	}
	exists = map[policyTarget]bool{}
	for _, q := range v.queues {
		if !q.def.Exclusive {
			exists[q.target()] = true
		}
	}
	for i := range p.queues {
		if q := &p.queues[i]; q.VHost == vhost && v.queues[q.Name] == nil {
			if args, err := argumentsOf(q); err == nil {
				exists[policyTarget{q.Name, queueKind(args.Type)}] = false
			}
		}
	}
	return v.policies, exists
}
