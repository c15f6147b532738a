package ctl

import (
	"fmt"
	"net/http"
	"net/url"

	"github.com/spf13/pflag"

	"github.com/leveretmq/leveret/mgmt/api"
)

// retainedCommands returns the commands for MQTT's retained messages, which are Leveret extensions.
func retainedCommands() []command {
	list := listing{
		name:     "list_mqtt_retained_messages",
		short:    "List the retained MQTT messages in a virtual host",
		example:  "list_mqtt_retained_messages --filter sensors/+/status topic payload",
		banner:   "Listing retained MQTT messages for vhost %s ...",
		unboxed:  true,
		columns:  plainColumns("topic qos payload_bytes payload payload_encoding expires_at exchange routing_key"),
		defaults: "topic qos payload_bytes",
		flags: func(f *pflag.FlagSet, l *listing) {
			filter := f.String("filter", "", "list only the topics that match this MQTT topic `FILTER`")
			l.rows = func(r *run) ([]Table, error) { return listRetained(r, *filter) }
		},
	}
	return []command{
		list.command(),
		{
			use:   "delete_mqtt_retained_messages FILTER",
			short: "Delete the retained MQTT messages whose topics match FILTER",
			long: "FILTER is an MQTT topic filter, with the wildcards + and #. The command first prints how many " +
				"messages it deletes, and asks for confirmation on a terminal. Subscribers are not notified.",
			example: "delete_mqtt_retained_messages sensors/+/status",
			do:      deleteRetained,
			yes:     promptHelp + " before deleting messages",
		},
	}
}

// callRetained sends a request about the retained messages of the selected virtual host.
func (r *run) callRetained(method string, query url.Values) (Table, error) {
	t, err := r.object(method, "leveret/"+api.Path("mqtt", "retained", r.vhost)+"?"+query.Encode(), nil)
	if api.HasStatus(err, http.StatusNotFound) {
		return nil, noVHost(r.vhost)
	}
	return t, err
}

func listRetained(r *run, filter string) (all []Table, _ error) {
	for query := (url.Values{"filter": {filter}, "limit": {"1000"}}); ; {
		page, err := r.callRetained(http.MethodGet, query)
		if err != nil {
			return nil, err
		}
		all = append(all, tables(page.get("items"))...)
		next, more := page.get("next").(string)
		if !more {
			return all, nil
		}
		query.Set("after", next)
	}
}

func deleteRetained(r *run) error {
	plan, err := r.callRetained(http.MethodDelete, url.Values{"filter": {r.args[0]}, "dry_run": {"true"}})
	if err != nil {
		return err
	}
	result := plan
	if n := plan.integer("deleted"); n > 0 {
		fmt.Fprintf(r.errOut, "Warning: %s deletes the retained messages that match %q in vhost %q (messages: %d)\n",
			r.command.name(), r.args[0], r.vhost, n)
		if err := r.askToContinue(); err != nil {
			return err
		}
		if err := r.removeSeen(n, func(query url.Values) (err error) {
			query.Set("filter", r.args[0])
			result, err = r.callRetained(http.MethodDelete, query)
			return err
		}); err != nil {
			return err
		}
	}
	r.printMessage(fmt.Sprint("Retained messages deleted: ", result.integer("deleted")))
	if n := result.integer("refused"); n > 0 {
		return failed(exitUnavailable, fmt.Sprint("Retained messages kept because you lack write permission: ", n))
	}
	return nil
}
