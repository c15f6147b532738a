package mgmt

import (
	"slices"

	"github.com/leveretmq/leveret/broker/meta"
)

var vhostLimitColumns = []column[meta.VHost]{
	{"vhost", func(v meta.VHost) any { return v.Name }},
	{"value", func(v meta.VHost) any { return limitsObject(v.Limits) }},
}

var userLimitColumns = []column[meta.User]{
	{"user", func(u meta.User) any { return u.Name }},
	{"value", func(u meta.User) any { return limitsObject(u.Limits) }},
}

// vhostLimits lists the virtual hosts that have limits.
func (c *request) vhostLimits() error {
	all := c.broker().VHosts.List()
	if vhost, ok := c.vars["vhost"]; ok {
		v, err := c.broker().VHosts.Get(vhost)
		if err != nil {
			return err
		}
		all = []meta.VHost{v}
	}
	canSee := c.vhostFilter()
	return respondRows(c, vhostLimitColumns, slices.DeleteFunc(all, func(v meta.VHost) bool {
		return len(v.Limits) == 0 || !c.isMonitor() && !canSee(v.Name)
	}))
}

func (c *request) putVHostLimit() error {
	b, err := c.readObjectInVHost("value")
	if err != nil {
		return err
	}
	return c.respondChange(c.broker().VHosts.SetLimit(c.r.Context(), c.vhost(), c.vars["name"], b["value"]))
}

func (c *request) deleteVHostLimit() error {
	return c.respondChange(c.broker().VHosts.ClearLimit(c.r.Context(), c.vhost(), c.vars["name"]))
}

// userLimits lists the users that have limits.
func (c *request) userLimits() error {
	all := c.broker().Users.List()
	if name, ok := c.vars["user"]; ok {
		u, err := c.broker().Users.Get(name)
		if err != nil {
			return err
		}
		all = []meta.User{u}
	}
	return respondRows(c, userLimitColumns, slices.DeleteFunc(all, func(u meta.User) bool {
		return len(u.Limits) == 0
	}))
}

func (c *request) putUserLimit() error {
	b, err := c.readObject("value")
	if err != nil {
		return err
	}
	err = c.broker().Users.SetLimit(c.r.Context(), c.vars["user"], c.vars["name"], b["value"])
	if isNotFound(err) {
		return badRequest(list{"no_such_user", c.vars["user"]})
	}
	return c.respondChange(err)
}

func (c *request) deleteUserLimit() error {
	return c.respondChange(c.broker().Users.ClearLimit(c.r.Context(), c.vars["user"], c.vars["name"]))
}
