package mgmt

import (
	"cmp"
	"slices"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/broker/meta"
)

// parameterColumns returns the fields of a parameter. The value has only the secrets that the user may see, and none
// if the query has hide_secrets=true.
func parameterColumns(c *request) ([]column[meta.Parameter], error) {
	hides, err := c.queryBool("hide_secrets")
	return []column[meta.Parameter]{
		{"value", func(p meta.Parameter) any {
			if hides {
				return c.broker().Parameters.WithoutSecrets(p)
			}
			return c.broker().Parameters.ValueFor(c.user, p)
		}},
		{"vhost", func(p meta.Parameter) any { return p.VHost }},
		{"component", func(p meta.Parameter) any { return p.Component }},
		{"name", func(p meta.Parameter) any { return p.Name }},
	}, err
}

var globalColumns = []column[meta.GlobalParameter]{
	{"name", func(p meta.GlobalParameter) any { return p.Name }},
	{"value", func(p meta.GlobalParameter) any { return p.Value }},
}

// parameters lists the runtime parameters that match the path's component and virtual host, and
// that the user may see.
func (c *request) parameters() error {
	columns, err := parameterColumns(c)
	if err := cmp.Or(c.checkVHost(), err); err != nil {
		return err
	}
	in := c.listScope()
	return respondRows(c, columns,
		slices.DeleteFunc(c.broker().Parameters.List(c.vars["component"]), func(p meta.Parameter) bool {
			return !in(p.VHost)
		}))
}

func (c *request) parameterName() meta.ParameterName {
	return meta.ParameterName{Component: c.vars["component"], VHost: c.vhost(), Name: c.vars["name"]}
}

func (c *request) parameter() error {
	p, err := c.broker().Parameters.Get(c.parameterName())
	columns, queryErr := parameterColumns(c)
	if err := cmp.Or(err, queryErr); err != nil {
		return err
	}
	return respondRow(c, columns, p)
}

func (c *request) putParameter() error {
	b, err := c.readObjectInVHost("value")
	if err != nil {
		return err
	}
	p := meta.Parameter{ParameterName: c.parameterName(), Value: b["value"]}
	p.Value = broker.NormalizeParameter(p.Component, p.Value)
	if links := c.srv.opt.Links; links != nil && broker.IsLinkComponent(p.Component) {
		return c.respondPut(links.Set(c.r.Context(), c.user, p))
	}
	if schedules := c.srv.opt.Schedules; schedules != nil && p.Component == broker.ComponentSchedule {
		return c.respondPut(schedules.Set(c.r.Context(), c.user, p))
	}
	return c.respondChange(c.broker().Parameters.Put(c.r.Context(), p))
}

func (c *request) deleteParameter() error {
	err := c.broker().Parameters.Delete(c.r.Context(), c.parameterName())
	if links := c.srv.opt.Links; links != nil && broker.IsLinkComponent(c.vars["component"]) {
		links.Invalidate()
	}
	return c.respondChange(err)
}

func (c *request) globalParameters() error {
	return respondRows(c, globalColumns, c.broker().Parameters.ListGlobal())
}

func (c *request) globalParameter() error {
	p, err := c.broker().Parameters.GetGlobal(c.vars["name"])
	if err != nil {
		return err
	}
	return respondRow(c, globalColumns, p)
}

func (c *request) putGlobalParameter() error {
	b, err := c.readObject("value")
	if err != nil {
		return err
	}
	return c.respondPut(c.broker().Parameters.PutGlobal(c.r.Context(),
		meta.GlobalParameter{Name: c.vars["name"], Value: b["value"]}))
}

func (c *request) deleteGlobalParameter() error {
	return c.respondChange(c.broker().Parameters.DeleteGlobal(c.r.Context(), c.vars["name"]))
}

const clusterNameParameter = "cluster_name" // a global parameter

func (c *request) clusterName() error { return c.respond(object{{"name", c.srv.clusterName()}}) }

func (c *request) putClusterName() error {
	b, err := c.readObject("name")
	if err != nil {
		return err
	}
	if _, err := b.getString("name"); err != nil {
		return err
	}
	_, err = c.broker().Parameters.PutGlobal(c.r.Context(),
		meta.GlobalParameter{Name: clusterNameParameter, Value: b["name"]})
	return c.respondChange(err)
}

// clusterName returns the configured cluster name, or the node's name if there is none.
func (s *Server) clusterName() string { return s.opt.Broker.Nodes.ClusterName() }
