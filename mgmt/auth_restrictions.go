package mgmt

import (
	"bytes"
	"cmp"
	"encoding/json"
	"net/http"
	"slices"
	"strings"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/broker/meta"
)

// Restrictions reserve some changes for the operator. Administrators cannot make them through the
// API, but the CLI tools on the node's machine can.

// notAllowed returns RabbitMQ's error for a disabled operation.
func notAllowed(reason string) error {
	return &apiError{http.StatusMethodNotAllowed, "method_not_allowed", reason}
}

// errOperatorPolicies is the error for a change of operator policies while that is disabled.
var errOperatorPolicies = notAllowed("Broker settings disallow editing of operator policies.")

// checkRestrictions rejects requests for paths that the settings disable. As in RabbitMQ, this also
// blocks reading a single operator policy, although lists still include it.
func (c *request) checkRestrictions(path string) error {
	o := &c.srv.opt.API.Restrictions
	switch {
	case c.user.IsOperator():
	case o.OperatorPolicies && path == "/api/operator-policies/{vhost}/{name}":
		return errOperatorPolicies
	case o.Replicas && path == movePath && c.r.Method != http.MethodGet:
		return notAllowed("Broker settings disallow replica operations, including queue moves; run `leveret queues move` on a node instead.")
	case o.Replicas && strings.Contains(path, "/replicas/"):
		return notAllowed("Broker settings disallow quorum queue replica operations.")
	}
	return nil
}

// checkUserNotProtected rejects a change to a user with the tag "protected". RabbitMQ 4.2 has the
// same check, but omits it for bulk deletion.
func (c *request) checkUserNotProtected(name string) error {
	u, err := c.broker().Users.Get(name)
	if err != nil || !slices.Contains(u.Tags, "protected") || c.user.IsOperator() {
		return nil
	}
	return badRequest("Protected users cannot be modified via the HTTP API")
}

// checkImport rejects definitions that would change protected users or restricted operator
// policies, so that an import cannot bypass the restrictions. Unchanged entries are allowed, so
// that an export can be imported again. vhost is the virtual host to import into, or empty for the
// whole broker.
func (c *request) checkImport(vhost string, definitions json.RawMessage) error {
	if c.user.IsOperator() {
		return nil
	}
	var sections map[string]json.RawMessage // case-sensitive keys, as in the import
	var users []json.RawMessage
	var parameters []broker.DefinedParameter
	if json.Unmarshal(definitions, &sections) != nil {
		return nil // the import reports invalid JSON, here and below
	}
	_ = json.Unmarshal(sections["users"], &users)
	_ = json.Unmarshal(sections["parameters"], &parameters)
	for _, item := range users {
		var u struct {
			Name string `json:"name"`
		}
		_ = json.Unmarshal(item, &u)
		if err := c.checkUserNotProtected(u.Name); err != nil && vhost == "" && !c.isUserUnchanged(u.Name, item) {
			return err
		}
	}
	for _, p := range parameters {
		p.VHost = cmp.Or(vhost, p.VHost)
		if c.srv.opt.API.Restrictions.OperatorPolicies && p.Component == "operator_policy" && !c.isPolicyUnchanged(p) {
			return errOperatorPolicies
		}
	}
	return nil
}

// isUserUnchanged reports whether importing a definition would leave a user unchanged.
func (c *request) isUserUnchanged(name string, item json.RawMessage) bool {
	have, err := c.broker().Users.Get(name)
	o, parseErr := broker.ParseUser(name, item)
	return err == nil && parseErr == nil && o.Password == nil && o.PasswordHash != nil &&
		*o.PasswordHash == have.PasswordHash && slices.Equal(o.Tags, have.Tags)
}

// isPolicyUnchanged reports whether importing a definition would leave an operator policy
// unchanged.
func (c *request) isPolicyUnchanged(p broker.DefinedParameter) bool {
	n := meta.PolicyName{Operator: true, VHost: p.VHost, Name: p.Name}
	have, err := c.broker().Policies.Get(n)
	want, parseErr := c.broker().Policies.Parse(n, p.Value)
	return err == nil && parseErr == nil && want.Pattern == have.Pattern && want.ApplyTo == have.ApplyTo &&
		want.Priority == have.Priority && bytes.Equal(want.Definition, have.Definition)
}
