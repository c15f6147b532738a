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
func (r *run) callRetained(method string, query url.Values, result any) error {
	_, err := r.fetch(method, "leveret/"+api.Path("mqtt", "retained", r.vhost)+"?"+query.Encode(), nil, result)
	if api.HasStatus(err, http.StatusNotFound) {
		return noVHost(r.vhost)
	}
	return err
}

func listRetained(r *run, filter string) (all []Table, _ error) {
	for query := (api.RetainedQuery{Filter: filter, Limit: 1000}); ; {
		var page api.RetainedMessages
		if err := r.callRetained(http.MethodGet, api.Query(query), &page); err != nil {
			return nil, err
		}
		if all = append(all, rowsOf(page.Items)...); page.Next == nil {
			return all, nil
		}
		query.After = *page.Next
	}
}

func deleteRetained(r *run) error {
	var result api.DeletedRetained
	plan := api.DeleteRetainedQuery{Filter: r.args[0], DryRun: true}
	if err := r.callRetained(http.MethodDelete, api.Query(plan), &result); err != nil {
		return err
	}
	if n := int64(result.Deleted); n > 0 {
		fmt.Fprintf(r.errOut, "Warning: %s deletes the retained messages that match %q in vhost %q (messages: %d)\n",
			r.command.name(), r.args[0], r.vhost, n)
		if err := r.askToContinue(); err != nil {
			return err
		}
		if err := r.removeSeen(n, func(query url.Values) error {
			query.Set("filter", r.args[0])
			return r.callRetained(http.MethodDelete, query, &result)
		}); err != nil {
			return err
		}
	}
	r.printMessage(fmt.Sprint("Retained messages deleted: ", result.Deleted))
	if n := result.Refused; n > 0 {
		return failed(exitUnavailable, fmt.Sprint("Retained messages kept because you lack write permission: ", n))
	}
	return nil
}
