package broker

import (
	"cmp"
	"context"
	"encoding/json"
	"strings"

	"github.com/leveretmq/leveret/broker/meta"
)

// Policies returns the ordinary policies, or the operator policies if operator is true, sorted by
// virtual host and name.
func (b *Broker) Policies(operator bool) []meta.Policy {
	all := sortedCopies(&b.mu, b.meta.Policies, func(x, y meta.Policy) int {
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

// Policy returns one policy, or a NotFound *Error.
func (b *Broker) Policy(n meta.PolicyName) (meta.Policy, error) {
	b.mu.RLock()
	defer b.mu.RUnlock()
	if p := b.meta.Policies[n]; p != nil {
		return *p, nil
	}
	return meta.Policy{}, policyNotFound(n)
}

func policyNotFound(n meta.PolicyName) error {
	return notFoundError("not_found", n.Name, "Policy '%s' does not exist in virtual host '%s'", n.Name, n.VHost)
}

// PutPolicy creates or updates a policy, and applies it to the matching queues and exchanges before
// it returns. An empty ApplyTo means "all". It returns an *Error if the policy is invalid, or if
// its pattern takes too long to match the existing names.
func (b *Broker) PutPolicy(ctx context.Context, p meta.Policy) (created bool, err error) {
	p.ApplyTo = cmp.Or(p.ApplyTo, "all")
	if err := b.newPolicyCostChecker().check(&p); err != nil {
		return false, err
	}
	return administerResult(ctx, b.updates, func() ([]meta.Change, bool, error) {
		if b.vhosts[p.VHost] == nil {
			return nil, false, vhostNotFound(p.VHost)
		}
		if p.Definition != nil && !json.Valid(p.Definition) {
			return nil, false, invalidf("not_json")
		}
		body := mustJSON(policyValue{p.Pattern, p.Definition, p.Priority, p.ApplyTo})
		if _, err := b.ParsePolicy(p.PolicyName, body); err != nil {
			return nil, false, err
		}
		if err := enableWork(&p).check(b.Features); err != nil {
			return nil, false, err
		}
		created := b.meta.Policies[p.PolicyName] == nil
		if created {
			if err := b.Limits.checkNewParameter(componentOf(p.PolicyName), 0); err != nil {
				return nil, false, err
			}
		}
		cs := append(policyUses(p).record(b.Features), b.putPolicy(&p)...)
		return append(cs, b.recordPolicyUser(ctx, &p)...), created, nil
	})
}

// putPolicy applies and stores a validated policy. mu must be held.
func (b *Broker) putPolicy(p *meta.Policy) []meta.Change {
	p.Definition, _ = canonicalJSON(p.Definition)
	cs := b.meta.PutPolicy(p)
	b.setPolicy(b.vhosts[p.VHost], p.PolicyName, b.compilePolicy(p))
	return cs
}

// DeletePolicy removes a policy. Before it returns, the affected queues and exchanges switch to
// their next matching policy.
func (b *Broker) DeletePolicy(ctx context.Context, n meta.PolicyName) error {
	return b.updates.administer(ctx, func() ([]meta.Change, error) {
		if b.meta.Policies[n] == nil {
			return nil, policyNotFound(n)
		}
		cs := b.meta.DeletePolicy(n)
		b.setPolicy(b.vhosts[n.VHost], n, nil)
		record := meta.ParameterName{Component: componentOf(n), VHost: n.VHost, Name: n.Name}
		return append(cs, b.deleteLinkRecord(record)...), nil
	})
}
