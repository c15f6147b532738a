package mgmt

import (
	"errors"
	"net/http"
	"slices"
	"strings"

	"github.com/leveretmq/leveret/broker"
)

// RabbitMQ's PUT replaces a whole user or virtual host, so a client that reads one and writes it back undoes what
// another has changed meanwhile. The query parameter "only" limits the PUT to the named members of an object that
// exists, and "if_absent" to the creation of one. RabbitMQ ignores both, so one request serves both brokers.

// onlyMembers removes the members from b that the query parameter "only" does not name, and reports whether there is
// such a parameter. valid lists the members that it may name.
func (c *request) onlyMembers(b jsonBody, valid ...string) (limited bool, err error) {
	if !c.query.Has("only") {
		return false, nil
	}
	names := strings.Split(strings.Join(c.query["only"], ","), ",")
	for _, name := range names {
		if !slices.Contains(valid, name) {
			return false, badField("only", "must list some of "+strings.Join(valid, ", "))
		}
		if b[name] == nil || string(b[name]) == "null" {
			return false, badField(name, "is required, because the query parameter only names it")
		}
	}
	for name := range b {
		if !slices.Contains(names, name) {
			delete(b, name)
		}
	}
	return true, nil
}

// ifAbsent returns the query parameter of that name.
func (c *request) ifAbsent() (bool, error) {
	v := c.query.Get("if_absent")
	if c.query.Has("if_absent") && v != "true" && v != "false" {
		return false, badField("if_absent", "must be true or false")
	}
	return v == "true", nil
}

// fromExistsError gives broker.ErrExists its status.
func fromExistsError(err error) error {
	if errors.Is(err, broker.ErrExists) {
		return &apiError{http.StatusConflict, "exists", err.Error() + "; nothing was changed"}
	}
	return err
}
