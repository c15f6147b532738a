package broker

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/exchange"
)

// Pruning deletes the policies, schedules and bindings that definitions no longer have. PlanImport selects them, the
// caller checks the permissions and the impact on messages, and the import deletes exactly that selection.

// Removals are the definitions that an import prunes.
type Removals struct {
	Policies  []meta.PolicyName
	Schedules []meta.ParameterName
	Bindings  []*meta.Binding // must not be modified

	// routing has those of Policies that are deleted with the bindings, because they route messages until then.
	routing map[meta.PolicyName]bool
}

// pruneScope is the part of the broker that definitions describe completely.
type pruneScope struct {
	sections map[string]bool             // that are given as a list
	vhosts   map[string]bool             // see note
	listed   map[meta.ParameterName]bool // policies and schedules, including those that the import skips
}

// note adds an item that has been read. Permissions, limits, links and operator policies do not add their virtual
// host, because a file often has them for the virtual hosts of other teams.
func (s *pruneScope) note(only, section string, item json.RawMessage) {
	var id itemIdentity
	_ = json.Unmarshal(item, &id) // the section has checked the members that it uses
	vhost := cmp.Or(only, id.VHost)
	if section == "policies" {
		id.Component = componentPolicy
	}
	switch section {
	case "vhosts":
		s.vhosts[id.Name] = true
	case "exchanges", "queues", "bindings":
		s.vhosts[vhost] = true
	case "policies", "parameters":
		if id.Component == componentPolicy || id.Component == ComponentSchedule {
			s.vhosts[vhost] = true
			s.listed[meta.ParameterName{Component: id.Component, VHost: vhost, Name: id.Name}] = true
		} else if !IsLinkComponent(id.Component) { // such as "schedules", which must not delete the schedule
			s.listed[meta.ParameterName{Component: ComponentSchedule, VHost: vhost, Name: id.Name}] = true
		}
	}
}

// lacks reports whether a policy or schedule belongs in a section, and is not there.
func (s *pruneScope) lacks(section string, n meta.ParameterName) bool {
	return s.sections[section] && s.vhosts[n.VHost] && !s.listed[n]
}

// checkPrunable refuses valid definitions that a template or a merge has probably damaged.
func (s *pruneScope) checkPrunable(definitions json.RawMessage) error {
	if len(s.vhosts) == 0 {
		return invalidf("cannot prune, because the definitions have no virtual host, queue, exchange, binding, " +
			"policy or schedule; check that the file is complete")
	}
	d, seen := json.NewDecoder(bytes.NewReader(definitions)), map[json.Token]bool{}
	_, err := d.Token()
	for err == nil && d.More() {
		name, _ := d.Token() // Decode repeats an error
		if seen[name] {
			return invalidf("cannot prune, because the definitions have the member %.64q twice; merge the two", name)
		}
		seen[name], err = true, d.Decode(new(json.RawMessage))
	}
	return err
}

// planRemovals sets ImportPlan.Removals and lists them. It needs ImportPlan.Policies.
func (p *planner) planRemovals(ctx context.Context) error {
	r := &p.plan.Removals
	for _, x := range p.b.Policies.List(false) {
		if p.scope.lacks("policies", meta.ParameterName{Component: componentPolicy, VHost: x.VHost, Name: x.Name}) {
			if err := ctx.Err(); err != nil {
				return err
			}
			r.Policies = append(r.Policies, x.PolicyName)
			if p.routesUntilTheEnd(x.PolicyName) {
				r.routing[x.PolicyName] = true
			}
			p.addPruned(plannedPolicy(&x))
		}
	}
	for _, x := range p.b.Parameters.List(ComponentSchedule) {
		if p.scope.lacks("parameters", x.ParameterName) {
			r.Schedules = append(r.Schedules, x.ParameterName)
			p.addPruned(PlannedItem{Kind: "parameter", VHost: x.VHost, Name: x.Name, Text: x.Component})
		}
	}
	if !p.scope.sections["bindings"] {
		return nil
	}
	return p.planUnbinding(ctx)
}

func (p *planner) addPruned(item PlannedItem) { addPlanned(&p.plan.Pruned, &p.plan.MorePruned, item) }

// routesUntilTheEnd reports whether a pruned policy must stay until the new bindings exist, because it sets an
// alternate exchange. It cannot stay if it might take over a queue meanwhile, with a limit that no preview has shown.
func (p *planner) routesUntilTheEnd(n meta.PolicyName) bool {
	current, queues := p.queueTargets(n.VHost)
	at := slices.IndexFunc(current.ordinary, func(x *policy) bool { return x.def.PolicyName == n })
	if at < 0 || current.ordinary[at].values["alternate-exchange"] == nil {
		return false
	}
	for t, exists := range queues { // mu is not held, because patterns may be slow to match
		if x := current.ordinary[at]; x.matches(t) && (!exists || firstMatch(current.ordinary, t) != x) {
			return false
		}
	}
	return true
}

// planUnbinding selects among the bindings to the queues and exchanges of the definitions.
func (p *planner) planUnbinding(ctx context.Context) error {
	declared := map[bindingDest]bool{}
	for _, q := range p.queues {
		declared[bindingDest{meta.Name{VHost: q.VHost, Name: q.Name}, false}] = true
	}
	for _, x := range p.exchanges {
		declared[bindingDest{meta.Name{VHost: x.VHost, Name: x.Name}, true}] = true
	}
	type identity struct {
		bindingDest
		bindingForm
	}
	listed := map[identity]bool{}
	for i := range p.bindings {
		listed[identity{destOfBinding(&p.bindings[i]), formOfBinding(&p.bindings[i])}] = true
	}
	var extra []*meta.Binding
	keptBecause := map[*meta.Binding]string{}
	for chunk := range slices.Chunk(slices.Collect(maps.Keys(declared)), chunkSize) {
		if err := ctx.Err(); err != nil {
			return err
		}
		p.b.mu.RLock()
		for _, dest := range chunk {
			for _, bd := range p.b.meta.BindingsTo(dest.name, dest.isExchange) {
				if !listed[identity{dest, formOfBinding(bd)}] {
					extra, keptBecause[bd] = append(extra, bd), p.whyKept(bd, declared)
				}
			}
		}
		p.b.mu.RUnlock()
	}
	slices.SortFunc(extra, func(x, y *meta.Binding) int {
		if order := cmp.Or(strings.Compare(x.VHost, y.VHost), strings.Compare(x.Source, y.Source),
			strings.Compare(x.Dest, y.Dest), strings.Compare(x.Key, y.Key)); order != 0 {
			return order
		}
		return strings.Compare(importedForm(x.Arguments), importedForm(y.Arguments))
	})
	for _, bd := range extra {
		item := plannedBinding(bd)
		if item.Reason = keptBecause[bd]; item.Reason != "" {
			addPlanned(&p.plan.Kept, &p.plan.MoreKept, item)
		} else {
			p.plan.Removals.Bindings = append(p.plan.Removals.Bindings, bd)
			p.addPruned(item)
		}
	}
	return nil
}

// whyKept returns why a binding to a declared destination is not pruned, or "". A file that began as an export also
// declares the queues of clients. mu must be held, at least for reading.
func (p *planner) whyKept(bd *meta.Binding, declared map[bindingDest]bool) string {
	from, to := meta.Name{VHost: bd.VHost, Name: bd.Source}, meta.Name{VHost: bd.VHost, Name: bd.Dest}
	x, q := p.b.meta.Exchanges[from], p.b.meta.Queues[to]
	switch {
	case !declared[bindingDest{from, true}] && !isPredeclared(bd.Source):
		return "the definitions do not declare its source exchange"
	case x.AutoDelete || bd.ToExchange && p.b.meta.Exchanges[to].AutoDelete:
		return "its exchange is auto-delete"
	case marksSuperStream(x.Arguments):
		return "it belongs to a super stream"
	case belongsToLink(x.Arguments) || p.b.vhosts[bd.VHost].linkDestination(bd) != 0:
		return "it belongs to a shovel or to federation"
	case strings.HasPrefix(bd.Source, "celery_delayed_"):
		return "it belongs to Celery's delayed delivery"
	case bd.ToExchange:
		return ""
	case bd.Subscriber != "" || hasMQTTName(q.Name) || strings.HasPrefix(q.Name, "stomp-subscription"):
		return "it is a subscription of an MQTT or STOMP client"
	case q.Exclusive || q.AutoDelete || strings.HasPrefix(q.Name, "amq."):
		return "its queue is exclusive, auto-delete or server-named"
	}
	return ""
}

// pruneRefusal returns why an import with this report must not prune, or "". The definition that was skipped may be
// the replacement of one that would be deleted.
func (r *ImportReport) pruneRefusal() string {
	at := slices.IndexFunc(r.Warnings, func(w ImportWarning) bool { return w.Skipped })
	if at < 0 {
		return ""
	}
	return fmt.Sprintf("cannot prune, because the import is incomplete (skipped: %d); correct the definitions, "+
		"starting with %s", r.CountSkipped(), r.Warnings[at])
}

// pruneSettings deletes schedules and policies in the change that stores the imported ones. A renamed schedule
// therefore never exists twice, and no queue passes through a policy that its preview has not shown. mu must be held.
func (i *importer) pruneSettings() (cs []meta.Change) {
	for _, n := range i.removals.Schedules {
		if i.b.meta.Parameters[n] != nil {
			cs = append(cs, i.b.Parameters.removeSchedule(n)...)
			i.report.Pruned++
		}
	}
	for _, n := range i.removals.Policies {
		if !i.removals.routing[n] {
			cs = append(cs, i.prunePolicy(n)...)
		}
	}
	return cs
}

func (i *importer) prunePolicy(n meta.PolicyName) []meta.Change {
	if i.b.meta.Policies[n] == nil {
		return nil
	}
	i.report.Pruned++
	return i.b.Policies.removePolicy(n)
}

// pruneRoutes deletes bindings and alternate exchanges, once the cluster has committed all additions.
func (i *importer) pruneRoutes(ctx context.Context) error {
	if len(i.removals.Bindings)+len(i.removals.routing) == 0 {
		return nil
	}
	if i.report.CountSkipped() > 0 { // a client has changed something since the plan
		i.skip("sections", "", "bindings", "no binding or alternate exchange was pruned, because the import is incomplete")
		return nil
	}
	// A rollback would have taken back additions that the import did not wait for.
	if err := i.b.updates.administer(ctx, func() ([]meta.Change, error) { return nil, nil }); err != nil {
		return err
	} else if i.b.updates.commits.lastAborted.Load() != i.abortedBefore {
		return notCommittedError(fmt.Errorf("no binding was pruned, because %w; import again", errUncommitted))
	}
	for chunk := range slices.Chunk(i.removals.Bindings, chunkSize) {
		if err := i.pruneBindings(ctx, chunk); err != nil {
			return err
		}
	}
	return i.b.updates.applyChange(ctx, func() (cs []meta.Change, _ error) {
		for n := range i.removals.routing {
			cs = append(cs, i.prunePolicy(n)...)
		}
		return cs, nil
	})
}

// pruneBindings writes its own audit lines, because the updater writes none for a change that stores nothing, as with
// a transient queue.
func (i *importer) pruneBindings(ctx context.Context, all []*meta.Binding) error {
	lines, err := administerResult(ctx, i.b.updates, func() (cs []meta.Change, lines auditLines, _ error) {
		for _, bd := range all {
			if deleted, existed := i.b.meta.DeleteBinding(bd); existed {
				cs = append(append(cs, deleted...), i.b.removeRoutes([]*meta.Binding{bd}, exchange.Dest{})...)
				lines.add("Pruned the binding of %s '%s' to exchange '%s' with routing key '%s' in virtual host '%s'",
					definedBinding(bd, "").Kind, bd.Dest, bd.Source, bd.Key, bd.VHost)
			}
		}
		return cs, lines, nil
	})
	i.report.Pruned += len(lines)
	for _, line := range lines {
		i.b.opt.Logger.Info(line, "by", EscapeForLog(actorFrom(ctx)))
	}
	return err
}

// CheckUnbind returns the error that the session's user would get for deleting a binding.
func (s *Session) CheckUnbind(bd *meta.Binding) error {
	if err := s.checkBindAccess(bd); err != nil || s.isOtherThanTopic(bd.Source) {
		return err
	}
	return s.checkRoutingKey(Read, bd.Source, bd.Key)
}
