package mgmt

import (
	"slices"

	"github.com/leveretmq/leveret/broker/meta"
)

var permissionColumns = []column[meta.Permission]{
	{"user", func(p meta.Permission) any { return p.User }},
	{"vhost", func(p meta.Permission) any { return p.VHost }},
	{"configure", func(p meta.Permission) any { return p.Configure }},
	{"write", func(p meta.Permission) any { return p.Write }},
	{"read", func(p meta.Permission) any { return p.Read }},
}

var topicPermissionColumns = []column[meta.TopicPermission]{
	{"user", func(p meta.TopicPermission) any { return p.User }},
	{"vhost", func(p meta.TopicPermission) any { return p.VHost }},
	{"exchange", func(p meta.TopicPermission) any { return p.Exchange }},
	{"write", func(p meta.TopicPermission) any { return p.Write }},
	{"read", func(p meta.TopicPermission) any { return p.Read }},
}

// filterByPath returns the entries of the virtual host and the user in the path, if the path names
// them. It fails if either does not exist.
func filterByPath[T any](c *request, all func() []T, ofUser func(string) []T, vhostOf func(T) string) ([]T, error) {
	if err := c.checkVHost(); err != nil {
		return nil, err
	}
	in := c.listScope()
	if user, byUser := c.vars["user"]; byUser {
		if _, err := c.broker().Users.Get(user); err != nil {
			return nil, err
		}
		all = func() []T { return ofUser(user) }
	}
	return slices.DeleteFunc(all(), func(p T) bool { return !in(vhostOf(p)) }), nil
}

func (c *request) permissions() error {
	matching, err := filterByPath(c, c.broker().Users.Permissions, c.broker().Users.PermissionsOf,
		func(p meta.Permission) string { return p.VHost })
	if err != nil {
		return err
	}
	return respondRows(c, permissionColumns, matching)
}

func (c *request) permission() error {
	p, err := c.broker().Users.Permission(c.vhost(), c.vars["user"])
	if err != nil {
		return err
	}
	return respondRow(c, permissionColumns, p)
}

func (c *request) putPermission() error {
	b, err := c.readObject("configure", "write", "read")
	if err != nil {
		return err
	}
	p := meta.Permission{User: c.vars["user"], VHost: c.vhost()}
	fields := map[string]*string{"configure": &p.Configure, "write": &p.Write, "read": &p.Read}
	if err := b.getStrings(fields); err != nil {
		return err
	}
	return c.respondPutPermission(c.broker().Users.PutPermission(c.r.Context(), p))
}

// respondPutPermission is respondPut with RabbitMQ's error for a missing virtual host or user.
func (c *request) respondPutPermission(created bool, err error) error {
	if isNotFound(err) {
		return badRequest("vhost_or_user_not_found")
	}
	return c.respondPut(created, err)
}

func (c *request) deletePermission() error {
	return c.respondChange(c.broker().Users.DeletePermission(c.r.Context(), c.vhost(), c.vars["user"]))
}

func (c *request) topicPermissions() error {
	matching, err := filterByPath(c, c.broker().Users.TopicPermissions, c.broker().Users.TopicPermissionsOf,
		func(p meta.TopicPermission) string { return p.VHost })
	if err != nil {
		return err
	}
	if _, hasVHost := c.vars["vhost"]; hasVHost && len(matching) == 0 && c.vars["user"] != "" {
		return notFound()
	}
	return respondRows(c, topicPermissionColumns, matching)
}

func (c *request) putTopicPermission() error {
	b, err := c.readObject("exchange", "write", "read")
	if err != nil {
		return err
	}
	p := meta.TopicPermission{User: c.vars["user"], VHost: c.vhost()}
	fields := map[string]*string{"exchange": &p.Exchange, "write": &p.Write, "read": &p.Read}
	if err := b.getStrings(fields); err != nil {
		return err
	}
	others := slices.ContainsFunc(c.broker().Users.TopicPermissionsOf(p.User), func(o meta.TopicPermission) bool {
		return o.VHost == p.VHost
	})
	created, err := c.broker().Users.PutTopicPermission(c.r.Context(), p)
	// RabbitMQ responds with 201 only for the user's first topic permission in the virtual host.
	return c.respondPutPermission(created && !others, err)
}

func (c *request) deleteTopicPermissions() error {
	var exchange *string
	if name, ok := c.vars["exchange"]; ok {
		exchange = &name
	}
	return c.respondChange(c.broker().Users.DeleteTopicPermissions(c.r.Context(), c.vhost(), c.vars["user"], exchange))
}
