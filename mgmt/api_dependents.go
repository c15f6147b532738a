package mgmt

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/broker/meta"
)

// This file serves the links and schedules that run with a user's permissions.

func dependentObject(n meta.ParameterName, role string) object {
	return object{{"component", n.Component}, {"vhost", n.VHost}, {"name", n.Name}, {"role", role}}
}

// dependents lists what depends on a user, who may have been deleted. If the query describes a change, it lists only
// what that change can stop.
func (c *request) dependents() error {
	user := c.vars["user"]
	stops, err := c.plannedChange()
	if err != nil {
		return err
	}
	all, links := []object{}, c.srv.opt.Links.Needs(c.r.Context(), user)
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
			all = append(all, dependentObject(n, "owner"))
		}
	}
	for _, n := range slices.SortedFunc(maps.Keys(links.AsLogin), func(x, y meta.ParameterName) int {
		return cmp.Or(cmp.Compare(x.Component, y.Component), cmp.Compare(x.VHost, y.VHost), cmp.Compare(x.Name, y.Name))
	}) {
		if stops(n, links.AsLogin[n]) {
			all = append(all, dependentObject(n, "login"))
		}
	}
	return c.respond(all)
}

// plannedChange returns a function that reports whether the change in the query of dependents can stop something.
func (c *request) plannedChange() (stops func(meta.ParameterName, []broker.AccessRequest) bool, err error) {
	q := c.query
	change := broker.PermissionChange{User: c.vars["user"], VHost: q.Get("vhost")}
	var given []string
	for _, name := range []string{"tags", "vhost", "exchange", "configure", "write", "read"} {
		if q.Has(name) {
			given = append(given, name)
		}
	}
	switch strings.Join(given, " ") {
	case "":
		return func(meta.ParameterName, []broker.AccessRequest) bool { return true }, nil
	case "tags":
		mayOwn := slices.ContainsFunc(strings.Split(q.Get("tags"), ","), func(tag string) bool {
			return slices.Contains([]string{"policymaker", "administrator"}, strings.TrimSpace(tag))
		})
		return func(n meta.ParameterName, _ []broker.AccessRequest) bool {
			return n.Component == broker.ComponentSchedule && !mayOwn
		}, nil
	case "vhost":
	case "vhost configure write read":
		change.Permission = &meta.Permission{User: change.User, VHost: change.VHost, Configure: q.Get("configure"),
			Write: q.Get("write"), Read: q.Get("read")}
	case "vhost exchange write read":
		change.Topic = &meta.TopicPermission{User: change.User, VHost: change.VHost, Exchange: q.Get("exchange"),
			Write: q.Get("write"), Read: q.Get("read")}
	default:
		return nil, badRequest("the query must have tags; or vhost alone; or vhost, write and read with configure or exchange")
	}
	revokes := c.broker().Users.Revokes(change)
	return func(_ meta.ParameterName, needs []broker.AccessRequest) bool {
		return slices.ContainsFunc(needs, revokes)
	}, nil
}

// takeOver makes all that a user owns, or one parameter, run as if an administrator had set it.
func (c *request) takeOver() error {
	var only *meta.ParameterName
	if _, named := c.vars["name"]; named {
		only = new(c.parameterName())
	}
	taken, err := c.broker().Parameters.TakeOver(c.r.Context(), c.vars["user"], only)
	if err != nil {
		return err
	}
	all := []object{}
	for _, n := range taken {
		all = append(all, dependentObject(n, "owner"))
		c.srv.opt.Logger.Info("taken over by an administrator, and no longer limited by its owner's permissions",
			"vhost", broker.EscapeForLog(n.VHost), "component", n.Component, "name", broker.EscapeForLog(n.Name),
			"previous_owner", broker.EscapeForLog(c.vars["user"]), "by", broker.EscapeForLog(c.user.Name()))
	}
	return c.respond(all)
}

func dependentSpecs() map[string]operationSpec {
	all := arraySchema(objectSchema("component:string vhost:string name:string role:string"))
	return map[string]operationSpec{
		"GET users/{user}/dependents": {response: all,
			query: "tags:string* vhost:string exchange:string* configure:string* write:string* read:string*"},
		"POST users/{user}/take-over":                            {status: "200", response: all},
		"POST users/{user}/take-over/{component}/{vhost}/{name}": {status: "200", response: all},
	}
}
