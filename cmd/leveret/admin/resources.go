package admin

import (
	"context"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/leveretmq/leveret/cmd/leveret/ctl"
	"github.com/leveretmq/leveret/mgmt/api"
)

// resource describes a kind of object that a subcommand declares, deletes, closes or purges.
type resource struct {
	name     string
	path     string   // API path; {name} stands for an argument
	required []string // a|b means either of the two
	optional []string
	json     []string       // arguments whose values are JSON
	defaults map[string]any // values sent for optional arguments that are omitted
}

// The paths of resources in the API.
const (
	exchangePath    = "/exchanges/{vhost}/{name}"
	queuePath       = "/queues/{vhost}/{name}"
	bindingPath     = "/bindings/{vhost}/e/{source}/{destination_char}/{destination}"
	vhostPath       = "/vhosts/{name}"
	userPath        = "/users/{name}"
	permissionsPath = "/permissions/{vhost}/{user}"
	parameterPath   = "/parameters/{component}/{vhost}/{name}"
	policyPath      = "/policies/{vhost}/{name}"
	operatorPath    = "/operator-policies/{vhost}/{name}"
	limitPath       = "/vhost-limits/{vhost}/{name}"
)

var declarable = []resource{
	{"exchange", exchangePath, []string{"name", "type"}, []string{"auto_delete", "durable", "internal", "arguments"},
		[]string{"arguments"},
		map[string]any{"auto_delete": "false", "durable": "true", "internal": "false", "arguments": ctl.Table{}}},
	{"queue", queuePath, []string{"name"}, []string{"auto_delete", "durable", "arguments", "node", "queue_type"},
		[]string{"arguments"},
		map[string]any{"auto_delete": "false", "durable": "true", "arguments": ctl.Table{}}},
	{"binding", bindingPath, []string{"source", "destination"},
		[]string{"destination_type", "routing_key", "arguments"}, []string{"arguments"},
		map[string]any{"destination_type": "queue", "routing_key": "", "arguments": ctl.Table{}}},
	{"vhost", vhostPath, []string{"name"}, []string{"tracing", "description", "tags", "default_queue_type"}, nil, nil},
	{"user", userPath, []string{"name", "password|password_hash", "tags"}, []string{"hashing_algorithm"}, nil, nil},
	{"permission", permissionsPath, []string{"vhost", "user", "configure", "write", "read"}, nil, nil, nil},
	{"parameter", parameterPath, []string{"component", "name", "value"}, nil, []string{"value"}, nil},
	{"policy", policyPath, []string{"name", "pattern", "definition"}, []string{"priority", "apply-to"},
		[]string{"definition", "priority"},
		map[string]any{"priority": 0}},
	{"operator_policy", operatorPath, []string{"name", "pattern", "definition"}, []string{"priority", "apply-to"},
		[]string{"definition", "priority"},
		map[string]any{"priority": 0}},
	{"vhost_limit", limitPath, []string{"vhost", "name", "value"}, nil, []string{"value"}, nil},
}

var deletable = []resource{
	{name: "exchange", path: exchangePath, required: []string{"name"}},
	{name: "queue", path: queuePath, required: []string{"name"}},
	{name: "binding", path: bindingPath + "/{properties_key}",
		required: []string{"source", "destination_type", "destination"},
		optional: []string{"properties_key"}, defaults: map[string]any{"properties_key": "~"}},
	{name: "vhost", path: vhostPath, required: []string{"name"}},
	{name: "user", path: userPath, required: []string{"name"}},
	{name: "permission", path: permissionsPath, required: []string{"vhost", "user"}},
	{name: "parameter", path: parameterPath, required: []string{"component", "name"}},
	{name: "policy", path: policyPath, required: []string{"name"}},
	{name: "operator_policy", path: operatorPath, required: []string{"name"}},
	{name: "vhost_limit", path: limitPath, required: []string{"vhost", "name"}},
}

var closable = []resource{
	{name: "connection", path: "/connections/{name}", required: []string{"name"}},
}

var purgeable = []resource{
	{name: "queue", path: queuePath + "/contents", required: []string{"name"}},
}

// declare creates or updates a resource.
func (r *run) declare() error {
	t, given, err := r.resource(declarable)
	if err != nil {
		return err
	}
	path, err := t.expandPath(given)
	if err != nil {
		return err
	}
	if err := moveQueueType(given); err != nil {
		return err
	}
	method := http.MethodPut
	if t.name == "binding" { // a binding has no name of its own to PUT to
		method = http.MethodPost
	}
	if _, err := r.call(method, path, given); err != nil {
		return err
	}
	return r.inform("%s declared", t.name)
}

// moveQueueType copies queue_type to the queue argument x-queue-type, where the node expects it.
func moveQueueType(given map[string]any) error {
	kind, ok := given["queue_type"]
	if !ok {
		return nil
	}
	arguments, ok := given["arguments"].(ctl.Table)
	if !ok {
		return usageError("arguments must be a JSON object when queue_type is given")
	}
	arguments = slices.DeleteFunc(slices.Clone(arguments), func(m ctl.Pair) bool { return m.Name == "x-queue-type" })
	given["arguments"] = append(arguments, ctl.Pair{Name: "x-queue-type", Value: kind})
	return nil
}

// remove sends a DELETE request to delete, close or purge a resource. done is the verb for the
// status message.
func (r *run) remove(all []resource, done string) error {
	t, given, err := r.resource(all)
	if err != nil {
		return err
	}
	path, err := t.expandPath(given)
	if err != nil {
		return err
	}
	if _, err := r.api.Call(context.Background(), http.MethodDelete, path[1:], nil); err != nil {
		if r.settings.on("idempotent") && api.HasStatus(err, http.StatusNotFound) {
			return nil
		}
		return r.explain(err, path)
	}
	return r.inform("%s %s", t.name, done)
}

// resource returns the resource that the first argument names, and the values of the other
// arguments.
func (r *run) resource(all []resource) (*resource, map[string]any, error) {
	if len(r.args) == 0 {
		return nil, nil, usageError("Type not specified")
	}
	n := slices.IndexFunc(all, func(t resource) bool { return t.name == r.args[0] })
	if n < 0 {
		return nil, nil, usageError("Type %s not recognised", r.args[0])
	}
	given, err := r.parseArguments(&all[n], r.args[1:])
	return &all[n], given, err
}

// parseArguments parses a resource's name=value arguments, and adds the defaults and the virtual
// host.
func (r *run) parseArguments(t *resource, words []string) (map[string]any, error) {
	all := maps.Clone(t.defaults)
	if all == nil {
		all = map[string]any{}
	}
	known := slices.Concat(strings.Split(strings.Join(t.required, "|"), "|"), t.optional)
	for _, word := range words {
		name, value, ok := strings.Cut(word, "=")
		switch {
		case !ok:
			return nil, usageError("Argument \"%s\" not in the name=value format", word)
		case !slices.Contains(known, name):
			return nil, usageError("Argument \"%s\" is not recognised", name)
		}
		all[name] = value
		if slices.Contains(t.json, name) {
			var err error
			if all[name], err = ctl.Parse([]byte(value)); err != nil {
				// err omits the value, which may be a password
				return nil, usageError("Could not parse JSON of %s: %v", name, err)
			}
		}
	}
	for _, arg := range t.required {
		if !slices.ContainsFunc(strings.Split(arg, "|"), func(name string) bool { _, ok := all[name]; return ok }) {
			return nil, usageError("mandatory argument \"%s\" is required", strings.ReplaceAll(arg, "|", `" or "`))
		}
	}
	if !slices.Contains(t.required, "vhost") {
		all["vhost"] = r.settings.vhost()
	}
	return all, nil
}

// vhost returns the virtual host for every subcommand except list.
func (s settings) vhost() string {
	if v := s["vhost"]; v != "" {
		return v
	}
	return s["declare_vhost"]
}

// expandPath returns the resource's path with the arguments substituted. None of them may be empty.
func (t *resource) expandPath(given map[string]any) (string, error) {
	segments := strings.Split(t.path, "/")
	for i, s := range segments {
		name := strings.Trim(s, "{}")
		switch {
		case name == s:
			continue
		case name == "destination_char":
			name = "destination_type"
		}
		value, _ := given[name].(string)
		if value == "" {
			return "", usageError("Argument \"%s\" must not be empty", name)
		}
		if s == "{destination_char}" {
			_, size := utf8.DecodeRuneInString(value)
			value = value[:size]
		}
		segments[i] = url.PathEscape(value)
	}
	return strings.Join(segments, "/"), nil
}
