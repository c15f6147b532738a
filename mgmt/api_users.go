package mgmt

import (
	"crypto/rand"
	"encoding/json"
	"errors"
	"slices"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/broker/meta"
)

var userColumns = []column[meta.User]{
	{"name", func(u meta.User) any { return u.Name }},
	{"password_hash", func(u meta.User) any { return u.PasswordHash }},
	{"hashing_algorithm", func(u meta.User) any { return u.Algorithm }},
	{"tags", func(u meta.User) any { return u.Tags }},
	{"limits", func(u meta.User) any { return limitsObject(u.Limits) }},
}

func limitsObject(l meta.Limits) object {
	o := object{}
	for _, name := range []string{"max-connections", "max-channels", "max-queues"} {
		if n, ok := l[name]; ok {
			o = append(o, field{name, n})
		}
	}
	return o
}

func (c *request) whoami() error {
	return c.respond(object{{"name", c.user.Name()}, {"tags", c.user.Tags()},
		{"is_internal_user", !c.user.IsExternal()}})
}

func (c *request) users() error { return respondRows(c, userColumns, c.broker().Users.List()) }

// usersWithoutPermissions lists the users that have no permission in any virtual host.
func (c *request) usersWithoutPermissions() error {
	permitted := map[string]bool{}
	for _, p := range c.broker().Users.Permissions() {
		permitted[p.User] = true
	}
	all := c.broker().Users.List()
	return respondRows(c, userColumns, slices.DeleteFunc(all, func(u meta.User) bool { return permitted[u.Name] }))
}

func (c *request) getUser() error {
	u, err := c.broker().Users.Get(c.vars["user"])
	if err != nil {
		return err
	}
	return respondRow(c, userColumns, u)
}

func (c *request) putUser() error {
	b, err := c.readObject()
	if err != nil {
		return err
	}
	limited, err := c.onlyMembers(b, "password", "password_hash", "hashing_algorithm", "tags")
	if err != nil {
		return err
	}
	keepTags := limited && b["tags"] == nil
	if keepTags {
		b["tags"] = json.RawMessage("[]") // ParseUser needs them
	}
	o, err := broker.ParseUser(c.vars["user"], b.json())
	if err != nil {
		return err
	}
	o.KeepTags, o.KeepPassword = keepTags, limited && o.Password == nil && o.PasswordHash == nil
	if o.IfAbsent, err = c.ifAbsent(); err != nil {
		return err
	}
	if err := c.checkUserNotProtected(o.Name); err != nil {
		return err
	}
	created, err := c.broker().Users.Put(c.r.Context(), o)
	var e *broker.Error
	if errors.As(err, &e) && e.Kind == broker.Invalid && c.user.IsOperator() {
		err = badRequest(e.Text) // RabbitMQ's CLI tools explain why a password is invalid, but its API does not.
	}
	return c.respondPut(created, fromExistsError(err))
}

func (c *request) deleteUser() error {
	if err := c.checkUserNotProtected(c.vars["user"]); err != nil {
		return err
	}
	return c.respondChange(c.broker().Users.Delete(c.r.Context(), c.vars["user"]))
}

func (c *request) deleteUsers() error {
	b, err := c.readObject("users")
	if err != nil {
		return err
	}
	var names []string
	if json.Unmarshal(b["users"], &names) != nil {
		return badRequest(list{"not_names", b["users"]})
	}
	if c.srv.isRabbitMQ4() { // RabbitMQ 4 skips users that do not exist
		names = slices.DeleteFunc(names, func(name string) bool {
			_, err := c.broker().Users.Get(name)
			return err != nil
		})
	}
	for _, name := range names {
		if _, err := c.broker().Users.Get(name); err != nil {
			return badRequest(list{"no_such_user", name})
		}
		if err := c.checkUserNotProtected(name); err != nil {
			return err
		}
	}
	return c.respondChange(c.broker().Users.DeleteAll(c.r.Context(), names))
}

// hashPassword responds with a salted password hash in the format that users have (RabbitMQ 4).
func (c *request) hashPassword() error {
	var salt [4]byte
	if _, err := rand.Read(salt[:]); err != nil {
		return err
	}
	return c.respond(object{{"ok", meta.HashPassword(meta.SHA256, salt, c.vars["password"])}})
}
