package ctl

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"
)

func environmentCommands() []command {
	return []command{
		{
			use:   "environment",
			short: "Print the settings in effect, including defaults, in advanced.config notation",
			do:    environment,
		},
		{
			use: "report",
			short: "Print a support report: status, settings, connections, channels, queues, exchanges, " +
				"bindings, permissions and policies",
			long:    "Passwords are redacted.",
			example: "report > report.txt",
			do:      report,
		},
	}
}

// processEnvironment fetches the node's settings by application, and its environment variables.
func (r *run) processEnvironment() (applications, variables Table, err error) {
	raw, err := r.control(http.MethodGet, "environment", nil)
	var all struct{ Applications, Variables json.RawMessage }
	if err == nil {
		err = json.Unmarshal(raw, &all)
	}
	return tableOf(all.Applications), tableOf(all.Variables), err
}

// environment prints JSON, or Erlang terms with one setting per line so that scripts can use grep.
func environment(r *run) error {
	r.banner("Application environment of node %s ...", r.nodeName())
	applications, _, err := r.processEnvironment()
	if err != nil {
		return err
	}
	var blocks []string
	for _, app := range applications {
		settings, _ := app.Value.(Table)
		var lines []string
		for _, s := range settings {
			lines = append(lines, "{"+s.Name+","+erlangTerm(s.Value)+"}")
		}
		blocks = append(blocks, "{"+app.Name+",\n     ["+strings.Join(lines, ",\n      ")+"]}")
	}
	r.printValue(applications, "["+strings.Join(blocks, ",\n ")+"]")
	return nil
}

// erlangTerm formats a value as an Erlang term. Strings become binaries, and objects become lists
// of pairs.
func erlangTerm(v any) string {
	var parts []string
	switch v := v.(type) {
	case string:
		return `<<` + string(appendJSON(nil, v)) + `>>`
	case json.Number:
		return v.String()
	case []any:
		for _, e := range v {
			parts = append(parts, erlangTerm(e))
		}
	case Table:
		for _, p := range v {
			parts = append(parts, "{"+p.Name+","+erlangTerm(p.Value)+"}")
		}
	case nil:
	default:
		return fmt.Sprint(v)
	}
	return "[" + strings.Join(parts, ",") + "]"
}

// osEnv lists the RABBITMQ_* variables of the node's process.
func osEnv(r *run) error {
	r.banner("Listing RabbitMQ-specific environment variables defined on node %s...", r.nodeName())
	_, variables, err := r.processEnvironment()
	if err != nil {
		return err
	}
	var lines []string
	for _, v := range variables {
		lines = append(lines, fmt.Sprintf("%s=%v", v.Name, v.Value))
	}
	r.printValue(Table{{"node", r.nodeName()}, {"result", "ok"}, {"variables", variables}}, strings.Join(lines, "\n"))
	return nil
}

// report runs the same commands as RabbitMQ's report, with all columns in each listing.
func report(r *run) error {
	if _, err := r.fetchName(); err != nil {
		return err
	}
	r.banner("Reporting server status of node %s ...\n", r.name)
	vhosts, err := r.names("vhosts")
	if err != nil {
		return err
	}
	node := []action{func(r *run) error { return status(r, "gb") }, clusterStatus,
		environment, reportListing("list_connections"),
		reportListing("list_channels"), osEnv,
		reportListing("list_global_parameters")}
	inVHost := []action{reportListing("list_queues"), reportListing("list_exchanges"),
		reportListing("list_bindings"),
		reportListing("list_permissions"), reportListing("list_policies"), reportParameters(r)}
	for _, part := range node {
		err = cmp.Or(err, r.reportPart(part, r.vhost))
	}
	for _, vhost := range vhosts {
		for _, part := range inVHost {
			err = cmp.Or(err, r.reportPart(part, vhost))
		}
	}
	return err
}

// reportPart prints the output of one command. It redacts passwords in URIs, because reports are
// shared with other people.
func (r *run) reportPart(do action, vhost string) error {
	var text bytes.Buffer
	part := *r
	part.out, part.vhost = &text, vhost
	err := do(&part)
	fmt.Fprintln(r.out, redactPasswords(text.String()))
	return err
}

// reportListing returns a function that prints the named listing with all columns.
func reportListing(name string) action {
	return func(r *run) error {
		all := listings()
		l := &all[slices.IndexFunc(all, func(l listing) bool { return l.name == name })]
		if l.defaults != "" {
			for _, c := range l.columns {
				r.args = append(r.args, c.name)
			}
		}
		return l.print(r)
	}
}
