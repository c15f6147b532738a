package ctl

import (
	"cmp"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/leveretmq/leveret/mgmt/api"
)

// linkCommands returns the commands of RabbitMQ's shovel and federation plugins. Unlike RabbitMQ's, they cover the
// links of the whole cluster.
func linkCommands() []command {
	return slices.Concat([]command{
		{
			use:     "shovel_status",
			short:   "List the shovels of all virtual hosts, with their state and last error",
			example: "shovel_status --formatter json",
			do:      shovelStatus,
		},
		{
			use:     "restart_shovel NAME",
			short:   "Restart a dynamic shovel",
			example: "restart_shovel --vhost shop orders",
			do:      restartShovel,
		},
		{
			use:     "delete_shovel NAME",
			short:   "Delete a dynamic shovel",
			example: "delete_shovel --vhost shop orders",
			flags: func(f *pflag.FlagSet) action {
				f.Bool("force", false, "no effect: no shovel is protected from deletion")
				return deleteShovel
			},
		},
		{
			use:     "federation_status",
			short:   "List the federation links of all virtual hosts, with their state and last error",
			example: "federation_status --only-down --formatter pretty_table",
			flags:   federationStatus,
		},
		{
			use:     "restart_federation_link ID",
			short:   "Restart a federation link",
			long:    "federation_status shows the ID of each link.",
			example: "restart_federation_link 912d620a",
			do:      restartFederationLink,
		},
		{
			use:   "resume_links",
			short: "Start the links and schedules that a restore or force_boot --alone has suspended",
			long: "Both stop the shovels and federation links with a remote URI, and force_boot --alone also stops " +
				"recurring schedules. Do not resume them on a copy whose original node or cluster still runs: the copy " +
				"would take messages from the original's sources, and repeat its schedules.",
			example: "resume_links",
			do:      resumeLinks,
		},
	}, shovelComponent.commands(), upstreamComponent.commands())
}

// getLinks gets a list of links. If the plugin is disabled, it fails with the exit code of an unknown command, as
// RabbitMQ does.
func (r *run) getLinks(path, plugin string, result any) error {
	err := r.get(path, result)
	if api.HasStatus(err, http.StatusNotFound) {
		return failed(exitUsage, fmt.Sprintf("Command '%s' needs the plugin %s, which is not enabled on node %s. "+
			"Run `leveret plugins enable %[2]s`.", r.command.name(), plugin, r.nodeName()))
	}
	return err
}

// listLinks returns the links as rows, with the additional field last_changed.
func (r *run) listLinks(path, plugin string) (all []Table, err error) {
	err = r.getLinks(path, plugin, &all)
	for i, l := range all {
		if t, err := time.Parse(time.DateTime, l.text("timestamp")); err == nil { // the API does not pad the hour
			all[i] = append(l, Pair{"last_changed", t.Format(time.DateTime)})
		}
	}
	return all, err
}

var shovelColumns = slices.Concat(plainColumns("name type state"),
	[]column{{name: "source", field: "src_uri"}, {name: "destination", field: "dest_uri"}},
	plainColumns("vhost last_changed"), []column{{name: "termination_reason", field: "reason"}},
	plainColumns("node link_state forwarded pending"))

// shovelDetailColumns are only in the JSON output. RabbitMQ's table has them without a header.
var shovelDetailColumns = append([]column{
	{name: "destination_protocol", field: "dest_protocol"}, {name: "source_protocol", field: "src_protocol"},
	{name: "source_queue", field: "src_queue"}, {name: "destination_queue", field: "dest_queue"},
	{name: "source_exchange", field: "src_exchange"}, {name: "source_exchange_key", field: "src_exchange_key"},
	{name: "destination_exchange", field: "dest_exchange"},
	{name: "destination_exchange_key", field: "dest_exchange_key"},
	{name: "source_address", field: "src_address"}, {name: "destination_address", field: "dest_address"},
}, plainColumns("remaining remaining_unacked held")...)

func shovelStatus(r *run) error {
	r.banner("Shovel status on node %s", r.nodeName())
	all, err := r.listLinks("shovels", "rabbitmq_shovel")
	if err != nil {
		return err
	}
	if r.formatter == "json" {
		r.printStreamed(slices.Concat(shovelColumns, shovelDetailColumns), all)
	} else {
		r.printStreamed(shovelColumns, all)
	}
	return nil
}

// findShovel returns the API path of the shovel that the command names, and whether that shovel exists.
func (r *run) findShovel() (where string, exists bool, err error) {
	var all []api.LinkStatus
	err = r.getLinks("shovels", "rabbitmq_shovel", &all)
	return api.Path("shovels", "vhost", r.vhost, r.args[0]), slices.ContainsFunc(all, func(s api.LinkStatus) bool {
		return s.VHost == r.vhost && s.Name == r.args[0]
	}), err
}

func restartShovel(r *run) error {
	r.banner("Restarting dynamic Shovel %s in virtual host %s on node %s", r.args[0], r.vhost, r.nodeName())
	where, exists, err := r.findShovel()
	if !exists {
		return cmp.Or(err, failed(exitUnavailable, fmt.Sprintf("Shovel with the given name was not found on the "+
			"target node '%s' and / or virtual host '%s'", r.nodeName(), r.vhost)))
	}
	return validationError(r.remove(where + "/restart"))
}

func deleteShovel(r *run) error {
	r.banner("Deleting shovel %s in vhost %s", r.args[0], r.vhost)
	where, exists, err := r.findShovel()
	if !exists {
		return cmp.Or(err, failed(exitUnavailable, fmt.Sprintf("Shovel with the given name was not found on the "+
			"target node '%s' and/or virtual host '%s'.", r.nodeName(), r.vhost)))
	}
	return r.remove(where)
}

var federationColumns = plainColumns("error id status type exchange queue uri vhost consumer_tag last_changed " +
	"local_connection upstream_exchange upstream_queue upstream node link_state")

func federationStatus(f *pflag.FlagSet) action {
	onlyDown := f.Bool("only-down", false, "omit the links that are running, starting or paused")
	return func(r *run) error {
		where, which := "federation-links", ""
		if *onlyDown {
			where, which = where+"/state/down", " which are down"
		}
		r.banner("Listing federation links%s on node %s...", which, r.nodeName())
		all, err := r.listLinks(where, "rabbitmq_federation")
		switch {
		case err != nil:
			return err
		case r.cmd.Flags().Changed("formatter"):
			r.printStreamed(federationColumns, all)
		default:
			fmt.Fprintln(r.out, erlangLinks(all))
		}
		return nil
	}
}

// erlangLinks formats federation links as a list of Erlang maps, which is the default of RabbitMQ's federation_status.
// Scripts search that output for "status => running".
func erlangLinks(all []Table) string {
	links := make([]string, len(all))
	for i, l := range all {
		pairs := make([]string, len(federationColumns))
		for k, c := range federationColumns {
			value := l.text(c.field)
			switch {
			case c.name == "status" || c.name == "type" || c.name == "link_state": // atoms
			case value == "":
				value = "<<>>"
			default:
				value = "<<" + erlangValue(value) + ">>"
			}
			pairs[k] = c.name + " => " + value
		}
		links[i] = "#{" + strings.Join(pairs, ",") + "}"
	}
	return "[" + strings.Join(links, ",\n ") + "]"
}

func restartFederationLink(r *run) error {
	id := r.args[0]
	r.banner("Restarting federation link %s on node %s", id, r.nodeName())
	var all []api.LinkStatus
	err := r.getLinks("federation-links", "rabbitmq_federation", &all)
	i := slices.IndexFunc(all, func(l api.LinkStatus) bool { return l.ID == id })
	if i < 0 {
		return cmp.Or(err, failed(exitUnavailable, "Link with the given ID was not found"))
	}
	return validationError(
		r.remove(api.Path("federation-links", "vhost", all[i].VHost, id, all[i].Node, "restart")))
}

func resumeLinks(r *run) error {
	r.banner("Resuming shovels and federation links on node %s ...", r.nodeName())
	_, err := r.call(http.MethodPost, "leveret/links/resume", nil)
	return err
}
