package ctl

import (
	"encoding/json"
	"net/http"
	"strings"
	"sync"

	"github.com/spf13/pflag"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/internal/lazyregexp"
	"github.com/leveretmq/leveret/mgmt/api"
)

func settingCommands() []command {
	return []command{
		{
			use:     "set_policy NAME PATTERN JSON",
			short:   "Create or update a policy",
			long:    "PATTERN is a regular expression for queue or exchange names. JSON is the policy's definition.",
			example: `set_policy limit '^jobs' '{"max-length":100000}' --apply-to queues`,
			flags:   func(f *pflag.FlagSet) action { return setPolicy(f, "policies", "policy") },
		},
		{
			use:   "clear_policy NAME",
			short: "Delete a policy",
			do:    func(r *run) error { return r.clearPolicy("policies", "policy") },
		},
		{
			use:     "set_operator_policy NAME PATTERN JSON",
			short:   "Create or update an operator policy, which caps the values of regular policies",
			long:    "PATTERN is a regular expression for queue names. JSON is the policy's definition.",
			example: `set_operator_policy cap '.*' '{"max-length":1000000}' --apply-to queues`,
			flags:   func(f *pflag.FlagSet) action { return setPolicy(f, "operator-policies", "operator policy override") },
		},
		{
			use:   "clear_operator_policy NAME",
			short: "Delete an operator policy",
			do:    func(r *run) error { return r.clearPolicy("operator-policies", "operator policy") },
		},
		{
			use:     "set_parameter COMPONENT NAME JSON",
			short:   "Set a runtime parameter in a virtual host",
			long:    "The components shovel, federation-upstream and federation-upstream-set need their plugin.",
			example: `set_parameter shovel s '{"src-uri":"amqp://","src-queue":"a","dest-uri":"amqp://","dest-queue":"b"}'`,
			do:      setParameter,
		},
		{
			use:   "clear_parameter COMPONENT NAME",
			short: "Delete a runtime parameter from a virtual host",
			do:    clearParameter,
		},
		{use: "list_parameters", short: "List the runtime parameters in a virtual host", do: listParameters},
		{
			use:   "set_global_parameter NAME JSON",
			short: "Set a global runtime parameter",
			do:    setGlobalParameter,
		},
		{
			use:   "clear_global_parameter NAME",
			short: "Delete a global runtime parameter",
			do:    clearGlobalParameter,
		},
		{
			use:   "enable_feature_flag FLAG|all",
			short: "No effect: all supported feature flags are always enabled",
			flags: func(f *pflag.FlagSet) action {
				f.Bool("opt-in", false, "no effect: no feature flag is experimental")
				f.Bool("experimental", false, "no effect: no feature flag is experimental")
				return enableFeature
			},
		},
		{
			use:   "check_if_any_deprecated_features_are_used",
			short: "Fail if a deprecated feature is in use",
			do:    checkDeprecated,
		},
		{
			use:   "set_cluster_name NAME",
			short: "Set the cluster name that clients see",
			do:    setClusterName,
		},
	}
}

// badJSON is RabbitMQ's message for an argument that is not valid JSON.
const badJSON = "JSON decoding error. Reason: badarg"

// parseJSON validates a JSON argument and returns it unchanged.
func parseJSON(text string) (json.RawMessage, error) {
	if problem := meta.DescribeJSONError([]byte(text)); problem != "" {
		return nil, failed(exitUnavailable, badJSON+", "+problem)
	}
	return json.RawMessage(text), nil
}

func setPolicy(f *pflag.FlagSet, of, what string) action {
	priority := f.Int("priority", 0, "priority; of the policies that match, the one with the highest priority applies")
	applyTo := f.String("apply-to", "all",
		"what the policy applies to: all, queues or exchanges, and from compatibility level 3.13 also "+
			"classic_queues, quorum_queues or streams")
	return func(r *run) error {
		name, pattern, definition := r.args[0], r.args[1], r.args[2]
		r.banner(`Setting %s "%s" for pattern "%s" to "%s" with priority "%d" for vhost "%s" ...`, what, name, pattern,
			definition, *priority, r.vhost)
		raw, err := parseJSON(definition)
		if err != nil {
			return err
		}
		_, err = r.call(http.MethodPut, api.Path(of, r.vhost, name), map[string]any{
			"pattern": pattern, "definition": raw, "priority": *priority, "apply-to": *applyTo})
		return r.settingError(err)
	}
}

// settingError converts the error of a PUT to RabbitMQ's text and exit code.
func (r *run) settingError(err error) error {
	if api.HasStatus(err, http.StatusNotFound) {
		return noVHost(r.vhost)
	}
	return validationError(err)
}

// clear deletes a parameter or policy. RabbitMQ uses one message for anything that is missing,
// including the virtual host.
func (r *run) clear(where string) error {
	err := r.remove(where)
	if api.HasStatus(err, http.StatusNotFound) {
		return failed(exitUnavailable, "Parameter does not exist")
	}
	return err
}

func (r *run) clearPolicy(of, what string) error {
	r.banner("Clearing %s %q on vhost %q ...", what, r.args[0], r.vhost)
	return r.clear(api.Path(of, r.vhost, r.args[0]))
}

var uriPasswordPattern = lazyregexp.New(`(://[^:@/"\s]*):[^"\s]*@`)

// redactPasswords hides the passwords in any URIs in value. Tool output often ends up in CI logs.
func redactPasswords(value string) string {
	return uriPasswordPattern().ReplaceAllString(value, "$1:...@")
}

func setParameter(r *run) error {
	component, name, value := r.args[0], r.args[1], r.args[2]
	r.banner(`Setting runtime parameter "%s" for component "%s" to "%s" in vhost "%s" ...`, name, component,
		redactPasswords(value), r.vhost)
	raw, err := parseJSON(value)
	if err != nil {
		return err
	}
	_, err = r.call(http.MethodPut, api.Path("parameters", component, r.vhost, name), map[string]any{"value": raw})
	if err == nil && component == "schedule" {
		r.printNextRuns(name, raw)
	}
	return r.settingError(err)
}

func clearParameter(r *run) error {
	r.banner(`Clearing runtime parameter "%s" for component "%s" on vhost "%s" ...`, r.args[1], r.args[0], r.vhost)
	return r.clear(api.Path("parameters", r.args[0], r.vhost, r.args[1]))
}

// listParameters includes operator policies, because RabbitMQ stores them as parameters.
func listParameters(r *run) error {
	return r.printParameters(func() ([]Table, error) { return r.list("parameters") })
}

// reportParameters returns listParameters without passwords and payloads, because reports are shared with other people.
// The API cannot list the parameters of one virtual host, so all of them share one request.
func reportParameters(r *run) action {
	load := sync.OnceValues(func() ([]Table, error) { return r.list("parameters?hide_secrets=true") })
	return func(part *run) error { return part.printParameters(load) }
}

func (r *run) printParameters(load func() ([]Table, error)) error {
	r.banner("Listing runtime parameters for vhost %q ...", r.vhost)
	all, err := load()
	if err != nil {
		return err
	}
	var rows []Table
	for _, p := range all {
		if p.text("vhost") == r.vhost {
			rows = append(rows, p)
		}
	}
	policies, err := r.list(api.Path("operator-policies", r.vhost))
	if api.HasStatus(err, http.StatusNotFound) {
		return noVHost(r.vhost)
	}
	if err != nil {
		return err
	}
	for _, p := range policies {
		value := Table{}
		for _, field := range []string{"pattern", "definition", "priority", "apply-to"} {
			value = append(value, Pair{field, p.get(field)})
		}
		rows = append(rows, Table{{"component", "operator_policy"}, {"name", p.get("name")}, {"value", value}})
	}
	r.printRows([]column{{name: "component", field: "component"}, {name: "name", field: "name"},
		{name: "value", field: "value", shape: shapeJSON}}, rows)
	return nil
}

func setGlobalParameter(r *run) error {
	r.banner(`Setting global runtime parameter "%s" to "%s" ...`, r.args[0], redactPasswords(r.args[1]))
	raw, err := parseJSON(r.args[1])
	if err != nil {
		return err
	}
	_, err = r.call(http.MethodPut, api.Path("global-parameters", r.args[0]), map[string]any{"value": raw})
	return validationError(err)
}

func clearGlobalParameter(r *run) error {
	r.banner("Clearing global runtime parameter %q ...", r.args[0])
	return r.clear(api.Path("global-parameters", r.args[0]))
}

func setClusterName(r *run) error {
	r.banner("Setting cluster name to %s ...", r.args[0])
	_, err := r.call(http.MethodPut, "cluster-name", map[string]any{"name": r.args[0]})
	return err
}

func checkDeprecated(r *run) error {
	r.banner("Checking if any deprecated features are used ...")
	used, err := r.list("deprecated-features/used")
	if err != nil {
		return err
	}
	var names []string
	for _, f := range used {
		names = append(names, f.text("name"))
	}
	if names != nil {
		text := "Deprecated features in use: " + strings.Join(names, ", ")
		return r.checkFailed(failed(exitUnavailable, text), Pair{"deprecated_features", list(used)},
			Pair{"message", text})
	}
	r.printPassed("Cluster reported no deprecated features in use")
	return nil
}

func enableFeature(r *run) error {
	if r.args[0] == "all" {
		r.banner("Enabling all feature flags ...")
		_, err := r.fetchName()
		return err
	}
	r.banner("Enabling feature flag %q ...", r.args[0])
	_, err := r.call(http.MethodPut, api.Path("feature-flags", r.args[0], "enable"), nil)
	if api.HasStatus(err, http.StatusBadRequest) {
		return failed(exitUsage, "This feature flag is not supported by node "+r.nodeName())
	}
	return err
}
