package broker

import (
	"cmp"
	"context"
	"encoding/json"
	"strings"

	"github.com/leveretmq/leveret/broker/meta"
)

// Policies validates and stores policies, and applies them to the queues and exchanges that they match.
type Policies struct {
	*topology
	opt           *Options
	compat        *Compat
	updates       *updater
	compacts      *Switch
	limits        *Limits
	nodes         *Nodes
	replication   *Replicas
	links         *LinkStore
	users         *Users
	delayByPolicy func(*exchangeRef)
}

// List returns the ordinary policies, or the operator policies if operator is true, sorted by
// virtual host and name.
func (pc *Policies) List(operator bool) []meta.Policy {
	all := sortedCopies(&pc.mu, pc.meta.Policies, func(x, y meta.Policy) int {
		return cmp.Or(strings.Compare(x.VHost, y.VHost), strings.Compare(x.Name, y.Name))
	})
	out := all[:0]
	for _, p := range all {
		if p.Operator == operator {
			out = append(out, p)
		}
	}
	return out
}

// Get returns one policy, or a NotFound *Error.
func (pc *Policies) Get(n meta.PolicyName) (meta.Policy, error) {
	pc.mu.RLock()
	defer pc.mu.RUnlock()
	if p := pc.meta.Policies[n]; p != nil {
		return *p, nil
	}
	return meta.Policy{}, policyNotFound(n)
}

func policyNotFound(n meta.PolicyName) error {
	return notFoundError("not_found", n.Name, "Policy '%s' does not exist in virtual host '%s'", n.Name, n.VHost)
}

// Put creates or updates a policy, and applies it to the matching queues and exchanges before
// it returns. An empty ApplyTo means "all". It returns an *Error if the policy is invalid, or if
// its pattern takes too long to match the existing names.
func (pc *Policies) Put(ctx context.Context, p meta.Policy) (created bool, err error) {
	if err := pc.prepare(ctx, &p); err != nil {
		return false, err
	}
	return administerResult(ctx, pc.updates, func() ([]meta.Change, bool, error) {
		if err := pc.checkStorable(&p); err != nil {
			return nil, false, err
		}
		created := pc.meta.Policies[p.PolicyName] == nil
		p.Definition, _ = canonicalJSON(p.Definition)
		cs := pc.recordAuthor(limitedAuthor(ctx), &p) // putPolicy reads the record
		return append(cs, pc.putPolicy(&p)...), created, nil
	})
}

// Check returns the error with which Put would refuse a policy now.
func (pc *Policies) Check(ctx context.Context, p meta.Policy) error {
	if err := pc.prepare(ctx, &p); err != nil {
		return err
	}
	pc.mu.RLock()
	defer pc.mu.RUnlock()
	return pc.checkStorable(&p)
}

// prepare normalizes a policy, and makes the checks that match patterns. mu must not be held.
func (pc *Policies) prepare(ctx context.Context, p *meta.Policy) error {
	p.ApplyTo, p.Definition = cmp.Or(p.ApplyTo, "all"), NormalizePolicy(p.Definition)
	if err := pc.newPolicyCostChecker().check(p); err != nil {
		return err
	}
	return pc.checkAuthor(limitedAuthor(ctx), *p)
}

// checkStorable makes the checks that follow prepare. mu must be held.
func (pc *Policies) checkStorable(p *meta.Policy) error {
	if pc.vhosts[p.VHost] == nil {
		return vhostNotFound(p.VHost)
	}
	if p.Definition != nil && !json.Valid(p.Definition) {
		return invalidf("not_json")
	}
	body := mustJSON(policyValue{p.Pattern, p.Definition, p.Priority, p.ApplyTo})
	if _, err := pc.Parse(p.PolicyName, body); err != nil {
		return err
	}
	if err := pc.checkSupported(p); err != nil || pc.meta.Policies[p.PolicyName] != nil {
		return err
	}
	return pc.limits.checkNewParameter(componentOf(p.PolicyName), 0)
}

// putPolicy applies and stores a validated policy. mu must be held.
func (pc *Policies) putPolicy(p *meta.Policy) []meta.Change {
	return append(pc.applyPolicy(p), useCompaction(pc.compacts, p.Flags())...)
}

// applyPolicy is the part of putPolicy that every node runs.
func (pc *Policies) applyPolicy(p *meta.Policy) []meta.Change {
	p.Definition, _ = canonicalJSON(p.Definition)
	cs := pc.meta.PutPolicy(p)
	pc.setPolicy(pc.vhosts[p.VHost], p.PolicyName, pc.compilePolicy(p))
	return cs
}

// Delete removes a policy. Before it returns, the affected queues and exchanges switch to
// their next matching policy.
func (pc *Policies) Delete(ctx context.Context, n meta.PolicyName) error {
	return pc.updates.administer(ctx, func() ([]meta.Change, error) {
		if pc.meta.Policies[n] == nil {
			return nil, policyNotFound(n)
		}
		return pc.removePolicy(n), nil
	})
}

// removePolicy removes a policy that exists, and the record of its author. mu must be held.
func (pc *Policies) removePolicy(n meta.PolicyName) []meta.Change {
	cs := pc.meta.DeletePolicy(n)
	pc.setPolicy(pc.vhosts[n.VHost], n, nil)
	record := meta.ParameterName{Component: componentOf(n), VHost: n.VHost, Name: n.Name}
	return append(cs, pc.links.deleteLinkRecord(record)...)
}
