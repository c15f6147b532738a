package broker

import (
	"cmp"
	"context"
	"encoding/json"
	"slices"
	"strings"

	"github.com/leveretmq/leveret/broker/feature"
	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/fault"
)

// Components whose runtime parameters are stored as virtual host limits or as policies instead.
const (
	componentLimits         = "vhost-limits"
	componentPolicy         = "policy"
	componentOperatorPolicy = "operator_policy"
)

// Parameters returns the runtime parameters of a component, sorted by component, virtual host and
// name. An empty component selects all components.
//
// RabbitMQ treats policies and virtual host limits as runtime parameters too. As in RabbitMQ,
// ordinary policies are listed only if component is "policy", whereas operator policies and limits
// are also listed for an empty component.
func (b *Broker) Parameters(component string) []meta.Parameter {
	var all []meta.Parameter
	if component == componentPolicy {
		for _, p := range b.Policies(false) {
			all = append(all, policyParameter(p))
		}
		return all
	}
	all = sortedCopies(&b.mu, b.meta.Parameters, compareParameters)
	for _, v := range b.VHosts() {
		if len(v.Limits) > 0 {
			all = append(all, limitsParameter(v))
		}
	}
	for _, p := range b.Policies(true) {
		all = append(all, policyParameter(p))
	}
	return slices.DeleteFunc(all, func(p meta.Parameter) bool {
		return component != "" && p.Component != component || isHidden(&p)
	})
}

func compareParameters(x, y meta.Parameter) int {
	return cmp.Or(strings.Compare(x.Component, y.Component), strings.Compare(x.VHost, y.VHost),
		strings.Compare(x.Name, y.Name))
}

// limitsParameter returns the limits of a virtual host as a runtime parameter.
func limitsParameter(v meta.VHost) meta.Parameter {
	name := meta.ParameterName{Component: componentLimits, VHost: v.Name, Name: "limits"}
	return meta.Parameter{ParameterName: name, Value: mustJSON(v.Limits)}
}

// policyValue is a policy as the value of a runtime parameter.
type policyValue struct {
	Pattern    string          `json:"pattern"`
	Definition json.RawMessage `json:"definition"`
	Priority   int64           `json:"priority"`
	ApplyTo    string          `json:"apply-to"`
}

// policyParameter returns a policy as a runtime parameter.
func policyParameter(p meta.Policy) meta.Parameter {
	return meta.Parameter{ParameterName: meta.ParameterName{Component: componentOf(p.PolicyName),
		VHost: p.VHost, Name: p.Name},
		Value: mustJSON(policyValue{p.Pattern, p.Definition, p.Priority, p.ApplyTo})}
}

// Parameter returns one runtime parameter, or a NotFound *Error.
func (b *Broker) Parameter(n meta.ParameterName) (meta.Parameter, error) {
	for _, p := range b.Parameters(n.Component) {
		if p.ParameterName == n {
			return p, nil
		}
	}
	return meta.Parameter{}, parameterNotFound(n)
}

func parameterNotFound(n meta.ParameterName) error {
	return notFoundError("not_found", n.Name, "Parameter '%s' of component '%s' does not exist in virtual host '%s'",
		n.Name, n.Component, n.VHost)
}

// PutParameter sets a fault rule, or the limits of a virtual host, which are the component vhost-limits. It
// refuses all other components, like a RabbitMQ node without plugins. Use PutPolicy for policies, and
// package link for shovels and federation.
func (b *Broker) PutParameter(ctx context.Context, p meta.Parameter) error {
	if p.Component == componentLimits {
		return b.setVHostLimits(ctx, p.VHost, p.Value)
	}
	b.mu.RLock()
	vhost := b.meta.VHosts[p.VHost]
	b.mu.RUnlock()
	switch {
	case p.Component == componentPolicy || p.Component == componentOperatorPolicy:
		return &Error{Kind: Refused, Text: "policies may not be set using this method"}
	case vhost == nil:
		return vhostNotFound(p.VHost)
	case p.Component == fault.Component:
		return b.putFaultRule(ctx, p)
	case IsLinkComponent(p.Component):
		return invalidf("Validation failed\n\ncomponent %s not found: run `rabbitmq-plugins enable %s`\n",
			p.Component, LinkPlugin(p.Component))
	}
	return invalidf("Validation failed\n\ncomponent %s not found\n", p.Component)
}

// DeleteParameter removes a runtime parameter. With component vhost-limits, it
// removes all limits of the virtual host.
func (b *Broker) DeleteParameter(ctx context.Context, n meta.ParameterName) error {
	if n.Component == componentLimits {
		return b.ClearVHostLimit(ctx, n.VHost, "")
	}
	return b.updates.administer(ctx, func() ([]meta.Change, error) {
		if n.Component == componentPolicy || n.Component == componentOperatorPolicy {
			return nil, &Error{Kind: Refused, Text: "policies may not be cleared using this method"}
		}
		if p := b.meta.Parameters[n]; p == nil || isHidden(p) {
			return nil, parameterNotFound(n)
		}
		return b.deleteParameter(n), nil
	})
}

// isHiddenName reports whether a global parameter holds state of the cluster, which users can neither
// see nor change.
func isHiddenName(name string) bool {
	return name == shrunkNodesParameter || name == linksSuspendedParameter || feature.IsParameter(name) ||
		strings.HasPrefix(name, archiveParameterPrefix) || strings.HasPrefix(name, linkNodePrefix)
}

// isHidden reports whether a definition is a link record, or a global parameter with a hidden name.
func isHidden(definition any) bool {
	switch p := definition.(type) {
	case *meta.Parameter:
		return p.Component == componentLinkRecord
	case *meta.GlobalParameter:
		return isHiddenName(p.Name)
	}
	return false
}

// checkGlobalWritable refuses changes to the cluster ID, by which the nodes of a cluster recognize
// each other, and to hidden parameters.
func (b *Broker) checkGlobalWritable(name string) error {
	if isHiddenName(name) {
		return &Error{Kind: Refused, Text: "the name " + name + " is reserved for the state of the cluster; use another name"}
	}
	if name == clusterIDName && b.opt.MetadataLog != nil {
		return &Error{Kind: Refused,
			Text: clusterIDName + " identifies the cluster to its nodes and cannot be changed; set cluster_name instead"}
	}
	return nil
}

// GlobalParameters lists the global parameters by name.
func (b *Broker) GlobalParameters() []meta.GlobalParameter {
	all := sortedCopies(&b.mu, b.meta.GlobalParameters, func(x, y meta.GlobalParameter) int {
		return strings.Compare(x.Name, y.Name)
	})
	return slices.DeleteFunc(all, func(p meta.GlobalParameter) bool { return isHidden(&p) })
}

// GlobalParameter returns one global parameter, or a NotFound *Error.
func (b *Broker) GlobalParameter(name string) (meta.GlobalParameter, error) {
	b.mu.RLock()
	defer b.mu.RUnlock()
	if p := b.meta.GlobalParameters[name]; p != nil && !isHidden(p) {
		return *p, nil
	}
	return meta.GlobalParameter{}, notFoundError("not_found", name, "Global parameter '%s' does not exist", name)
}

// PutGlobalParameter creates or updates a global parameter.
func (b *Broker) PutGlobalParameter(ctx context.Context, p meta.GlobalParameter) (created bool, err error) {
	return administerResult(ctx, b.updates, func() ([]meta.Change, bool, error) {
		if err := cmp.Or(checkNames(p.Name), b.checkGlobalWritable(p.Name)); err != nil {
			return nil, false, err
		}
		value, ok := canonicalJSON(p.Value)
		if !ok {
			return nil, false, invalidf("value is not valid JSON")
		}
		if err := b.opt.Rules.checkGlobal(p.Name, value); err != nil {
			return nil, false, err
		}
		p.Value = value
		created := b.meta.GlobalParameters[p.Name] == nil
		return b.meta.PutGlobalParameter(&p), created, nil
	})
}

// DeleteGlobalParameter removes a global parameter.
func (b *Broker) DeleteGlobalParameter(ctx context.Context, name string) error {
	return b.updates.administer(ctx, func() ([]meta.Change, error) {
		if err := b.checkGlobalWritable(name); err != nil {
			return nil, err
		}
		if b.meta.GlobalParameters[name] == nil {
			return nil, notFoundError("not_found", name, "Global parameter '%s' does not exist", name)
		}
		return b.meta.DeleteGlobalParameter(name), nil
	})
}
