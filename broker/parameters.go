package broker

import (
	"cmp"
	"context"
	"encoding/json"
	"slices"
	"strings"

	"github.com/leveretmq/leveret/broker/fault"
	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/internal/upgrade"
)

// Parameters keeps the runtime parameters and the global parameters.
type Parameters struct {
	*topology
	opt       *Options
	updates   *updater
	limits    *Limits
	faults    *Faults
	links     *LinkStore
	schedules *ScheduleStore
	policies  *Policies
	hosts     *VHosts
}

// Components whose runtime parameters are stored as virtual host limits or as policies instead.
const (
	componentLimits         = "vhost-limits"
	componentPolicy         = "policy"
	componentOperatorPolicy = "operator_policy"
)

// List returns the runtime parameters of a component, sorted by component, virtual host and
// name. An empty component selects all components.
//
// RabbitMQ treats policies and virtual host limits as runtime parameters too. As in RabbitMQ,
// ordinary policies are listed only if component is "policy", whereas operator policies and limits
// are also listed for an empty component.
func (ps *Parameters) List(component string) []meta.Parameter {
	var all []meta.Parameter
	if component == componentPolicy {
		for _, p := range ps.policies.List(false) {
			all = append(all, policyParameter(p))
		}
		return all
	}
	all = sortedCopies(&ps.mu, ps.meta.Parameters, compareParameters)
	for _, v := range ps.hosts.List() {
		if len(v.Limits) > 0 {
			all = append(all, limitsParameter(v))
		}
	}
	for _, p := range ps.policies.List(true) {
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

// Get returns one runtime parameter, or a NotFound *Error.
func (ps *Parameters) Get(n meta.ParameterName) (meta.Parameter, error) {
	ps.mu.RLock()
	defer ps.mu.RUnlock()
	if p := ps.meta.Parameters[n]; p != nil && !isHidden(p) && n.Component != componentPolicy {
		return *p, nil
	}
	name := meta.PolicyName{Operator: n.Component == componentOperatorPolicy, VHost: n.VHost, Name: n.Name}
	if p := ps.meta.Policies[name]; p != nil && n.Component == componentOf(name) {
		return policyParameter(*p), nil
	}
	if v := ps.meta.VHosts[n.VHost]; v != nil && len(v.Limits) > 0 {
		if p := limitsParameter(*v); p.ParameterName == n {
			return p, nil
		}
	}
	return meta.Parameter{}, parameterNotFound(n)
}

func parameterNotFound(n meta.ParameterName) error {
	return notFoundError("not_found", n.Name, "Parameter '%s' of component '%s' does not exist in virtual host '%s'",
		n.Name, n.Component, n.VHost)
}

// Put sets a fault rule, or the limits of a virtual host, which are the component vhost-limits. It
// refuses all other components, like a RabbitMQ node without plugins. Use Policies.Put for policies, and
// the packages link and schedule for their components.
func (ps *Parameters) Put(ctx context.Context, p meta.Parameter) error {
	if p.Component == componentLimits {
		return ps.hosts.setVHostLimits(ctx, p.VHost, p.Value)
	}
	ps.mu.RLock()
	vhost := ps.meta.VHosts[p.VHost]
	ps.mu.RUnlock()
	switch {
	case p.Component == componentPolicy || p.Component == componentOperatorPolicy:
		return &Error{Kind: Refused, Text: "policies may not be set using this method"}
	case vhost == nil:
		return vhostNotFound(p.VHost)
	case p.Component == fault.Component:
		return ps.putFaultRule(ctx, p)
	case IsLinkComponent(p.Component):
		return invalidf("Validation failed\n\ncomponent %s not found: run `leveret plugins enable %s`\n",
			p.Component, LinkPlugin(p.Component))
	}
	return invalidf("Validation failed\n\ncomponent %s not found\n", p.Component)
}

// Delete removes a runtime parameter. With component vhost-limits, it
// removes all limits of the virtual host.
func (ps *Parameters) Delete(ctx context.Context, n meta.ParameterName) error {
	if n.Component == componentLimits {
		return ps.hosts.ClearLimit(ctx, n.VHost, "")
	}
	return ps.updates.administer(ctx, func() ([]meta.Change, error) {
		if n.Component == componentPolicy || n.Component == componentOperatorPolicy {
			return nil, &Error{Kind: Refused, Text: "policies may not be cleared using this method"}
		}
		if p := ps.meta.Parameters[n]; p == nil || isHidden(p) {
			return nil, parameterNotFound(n)
		}
		if n.Component == ComponentSchedule {
			return ps.removeSchedule(n), nil
		}
		return append(ps.removeParameter(n), ps.links.deleteLinkRecord(n)...), nil
	})
}

// removeSchedule removes a schedule and its record. mu must be held.
func (ps *Parameters) removeSchedule(n meta.ParameterName) []meta.Change {
	return append(ps.removeParameter(n), ps.removeParameter(scheduleRecordName(n))...)
}

// storeParameter adds or replaces a runtime parameter. mu must be held.
func (ps *Parameters) storeParameter(p *meta.Parameter) []meta.Change {
	if rules := ps.faults.rulesFor(p.ParameterName); rules != nil {
		rules.Put(p.Name, p.Value)
	}
	if !ps.schedules.noteChange(p.ParameterName) {
		ps.links.signal()
	}
	ps.policies.noteParameter(p.ParameterName)
	return ps.meta.PutParameter(p)
}

// removeParameter removes a runtime parameter. mu must be held.
func (ps *Parameters) removeParameter(n meta.ParameterName) []meta.Change {
	if rules := ps.faults.rulesFor(n); rules != nil {
		rules.Delete(n.Name)
	}
	ps.schedules.noteChange(n)
	ps.policies.noteParameter(n)
	return ps.meta.DeleteParameter(n)
}

// putFaultRule sets a rule and resets its counters.
func (ps *Parameters) putFaultRule(ctx context.Context, p meta.Parameter) error {
	if ps.faults.injector == nil {
		return invalidf("Validation failed\n\nfault rules require testing mode; %s\n", TestingModeAdvice)
	}
	if err := cmp.Or(checkNames(p.Name), checkFaultRule(p.Value)); err != nil {
		return err
	}
	p.Value, _ = canonicalJSON(p.Value) // checkFaultRule has parsed it
	if ps.opt.MetadataLog != nil {
		// Other nodes ignore a change to an equal value, and would keep their counters.
		if err := ps.updates.administer(ctx, func() ([]meta.Change, error) {
			if old := ps.meta.Parameters[p.ParameterName]; old == nil || !meta.Equal(old, &p) {
				return nil, nil
			}
			return ps.removeParameter(p.ParameterName), nil
		}); err != nil {
			return err
		}
	}
	return ps.updates.administer(ctx, func() ([]meta.Change, error) {
		if ps.meta.VHosts[p.VHost] == nil {
			return nil, vhostNotFound(p.VHost)
		}
		if ps.meta.Parameters[p.ParameterName] == nil {
			if err := cmp.Or(ps.limits.checkNewParameter(p.Component, 0),
				ps.faults.checkCount(p.VHost, p)); err != nil {
				return nil, err
			}
		}
		return ps.storeParameter(&p), nil
	})
}

// importParameter stores a new or changed parameter of an import, which only an administrator can run. mu must be
// held.
func (ps *Parameters) importParameter(p *meta.Parameter) []meta.Change {
	if IsLinkComponent(p.Component) {
		return ps.links.storeLink(p, "", nil)
	}
	return ps.storeParameter(p)
}

// isHiddenName reports whether a global parameter holds state of the cluster, which users can neither
// see nor change.
func isHiddenName(name string) bool {
	_, isVersion := parameterVersion(name)
	return name == shrunkNodesParameter || name == linksSuspendedParameter || isVersion ||
		name == transactionsParameter || name == compactionParameter || upgrade.IsRetiredParameter(name) ||
		strings.HasPrefix(name, archiveParameterPrefix) || strings.HasPrefix(name, linkNodePrefix) ||
		name == linkOriginParameter || name == importedAccessParameter || strings.HasPrefix(name, logoutsPrefix) ||
		strings.HasPrefix(name, generationPrefix)
}

// isHidden reports whether a definition is the record of a link or a schedule, or a hidden global parameter.
func isHidden(definition any) bool {
	switch p := definition.(type) {
	case *meta.Parameter:
		return p.Component == meta.LinkRecordComponent || p.Component == componentScheduleRecord
	case *meta.GlobalParameter:
		return isHiddenName(p.Name)
	}
	return false
}

// checkGlobalWritable refuses changes to the cluster ID, by which the nodes of a cluster recognize
// each other, and to hidden parameters.
func (ps *Parameters) checkGlobalWritable(name string) error {
	if isHiddenName(name) {
		return &Error{Kind: Refused, Text: "the name " + name + " is reserved for the state of the cluster; use another name"}
	}
	if name == clusterIDName && ps.opt.MetadataLog != nil {
		return &Error{Kind: Refused,
			Text: clusterIDName + " identifies the cluster to its nodes and cannot be changed; set cluster_name instead"}
	}
	return nil
}

// ListGlobal lists the global parameters by name.
func (ps *Parameters) ListGlobal() []meta.GlobalParameter {
	all := sortedCopies(&ps.mu, ps.meta.GlobalParameters, func(x, y meta.GlobalParameter) int {
		return strings.Compare(x.Name, y.Name)
	})
	return slices.DeleteFunc(all, func(p meta.GlobalParameter) bool { return isHidden(&p) })
}

// GetGlobal returns one global parameter, or a NotFound *Error.
func (ps *Parameters) GetGlobal(name string) (meta.GlobalParameter, error) {
	ps.mu.RLock()
	defer ps.mu.RUnlock()
	if p := ps.meta.GlobalParameters[name]; p != nil && !isHidden(p) {
		return *p, nil
	}
	return meta.GlobalParameter{}, notFoundError("not_found", name, "Global parameter '%s' does not exist", name)
}

// PutGlobal creates or updates a global parameter.
func (ps *Parameters) PutGlobal(ctx context.Context, p meta.GlobalParameter) (created bool, err error) {
	return administerResult(ctx, ps.updates, func() ([]meta.Change, bool, error) {
		if err := cmp.Or(checkNames(p.Name), ps.checkGlobalWritable(p.Name)); err != nil {
			return nil, false, err
		}
		value, ok := canonicalJSON(p.Value)
		if !ok {
			return nil, false, invalidf("value is not valid JSON")
		}
		if err := ps.opt.Rules.checkGlobal(p.Name, value); err != nil {
			return nil, false, err
		}
		p.Value = value
		created := ps.meta.GlobalParameters[p.Name] == nil
		return ps.meta.PutGlobalParameter(&p), created, nil
	})
}

// DeleteGlobal removes a global parameter.
func (ps *Parameters) DeleteGlobal(ctx context.Context, name string) error {
	return ps.updates.administer(ctx, func() ([]meta.Change, error) {
		if err := ps.checkGlobalWritable(name); err != nil {
			return nil, err
		}
		if ps.meta.GlobalParameters[name] == nil {
			return nil, notFoundError("not_found", name, "Global parameter '%s' does not exist", name)
		}
		return ps.meta.DeleteGlobalParameter(name), nil
	})
}
