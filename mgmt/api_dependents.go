package mgmt

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/mgmt/api"
)

// This file serves the links and schedules that run with a user's permissions.

func dependentOf(n meta.ParameterName, role string) api.Dependent {
	return api.Dependent{ParameterName: api.ParameterName(n), Role: role}
}

// dependents lists what depends on a user, who may have been deleted. If the query describes a change, it lists only
// what that change can stop.
func (c *request) dependents(in *api.DependentsQuery) (all []api.Dependent, _ error) {
	user := c.vars["user"]
	stops, err := c.plannedChange(in)
	if err != nil {
		return nil, err
	}
	links := c.srv.opt.Links.Needs(c.r.Context(), user)
	for _, n := range c.broker().Parameters.OwnedBy(user) {
		needs := []broker.AccessRequest{{VHost: n.VHost}}
		switch n.Component {
		case broker.ComponentSchedule:
			needs = append(needs, c.srv.opt.Schedules.Needs(n.VHost, n.Name)...)
		case broker.ComponentShovel, broker.ComponentUpstream:
			needs = append(needs, links.AsOwner[n]...)
		default:
			needs = links.AsSelector[n.VHost]
		}
		if stops(n, needs) {
			all = append(all, dependentOf(n, "owner"))
		}
	}
	for _, n := range slices.SortedFunc(maps.Keys(links.AsLogin), func(x, y meta.ParameterName) int {
		return cmp.Or(cmp.Compare(x.Component, y.Component), cmp.Compare(x.VHost, y.VHost), cmp.Compare(x.Name, y.Name))
	}) {
		if stops(n, links.AsLogin[n]) {
			all = append(all, dependentOf(n, "login"))
		}
	}
	return all, nil
}

// plannedChange returns a function that reports whether the change in the query of dependents can stop something.
func (c *request) plannedChange(
	in *api.DependentsQuery,
) (stops func(meta.ParameterName, []broker.AccessRequest) bool, err error) {
	change := broker.PermissionChange{User: c.vars["user"], VHost: valueOr(in.VHost, "")}
	switch strings.Join(slices.Sorted(maps.Keys(api.Query(in))), " ") {
	case "":
		return func(meta.ParameterName, []broker.AccessRequest) bool { return true }, nil
	case "tags":
		mayOwn := slices.ContainsFunc(strings.Split(*in.Tags, ","), func(tag string) bool {
			return slices.Contains([]string{"policymaker", "administrator"}, strings.TrimSpace(tag))
		})
		return func(n meta.ParameterName, _ []broker.AccessRequest) bool {
			return n.Component == broker.ComponentSchedule && !mayOwn
		}, nil
	case "vhost":
	case "configure read vhost write":
		change.Permission = &meta.Permission{User: change.User, VHost: change.VHost, Configure: *in.Configure,
			Write: *in.Write, Read: *in.Read}
	case "exchange read vhost write":
		change.Topic = &meta.TopicPermission{User: change.User, VHost: change.VHost, Exchange: *in.Exchange,
			Write: *in.Write, Read: *in.Read}
	default:
		return nil, badRequest("the query must have tags; or vhost alone; or vhost, write and read with configure or exchange")
	}
	revokes := c.broker().Users.Revokes(change)
	return func(_ meta.ParameterName, needs []broker.AccessRequest) bool {
		return slices.ContainsFunc(needs, revokes)
	}, nil
}

// takeOver makes all that a user owns, or one parameter, run as if an administrator had set it.
func (c *request) takeOver() (all []api.Dependent, _ error) {
	var only *meta.ParameterName
	if _, named := c.vars["name"]; named {
		only = new(c.parameterName())
	}
	taken, err := c.broker().Parameters.TakeOver(c.r.Context(), c.vars["user"], only)
	if err != nil {
		return nil, err
	}
	for _, n := range taken {
		all = append(all, dependentOf(n, "owner"))
		c.srv.opt.Logger.Info("taken over by an administrator, and no longer limited by its owner's permissions",
			"vhost", broker.EscapeForLog(n.VHost), "component", n.Component, "name", broker.EscapeForLog(n.Name),
			"previous_owner", broker.EscapeForLog(c.vars["user"]), "by", broker.EscapeForLog(c.user.Name()))
	}
	return all, nil
}
