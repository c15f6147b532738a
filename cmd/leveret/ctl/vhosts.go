package ctl

import (
	"fmt"
	"net/http"
	"net/url"
	"strings"

	"github.com/spf13/pflag"

	"github.com/leveretmq/leveret/mgmt/api"
)

func vhostCommands() []command {
	return []command{
		{
			use:     "add_vhost VHOST",
			short:   "Add a virtual host",
			example: "add_vhost shop --default-queue-type quorum",
			flags:   addVHost,
		},
		{
			use:   "delete_vhost VHOST",
			short: "Delete a virtual host and everything in it, including messages",
			do:    deleteVHost,
		},
		{
			use:   "update_vhost_metadata VHOST",
			short: "Change the description, tags or default queue type of a virtual host",
			flags: updateVHost,
		},
		{
			use:   "enable_vhost_deletion_protection VHOST",
			short: "Protect a virtual host from deletion",
			do:    func(r *run) error { return r.protectVHost(true) },
		},
		{
			use:   "disable_vhost_deletion_protection VHOST",
			short: "Remove the deletion protection of a virtual host",
			do:    func(r *run) error { return r.protectVHost(false) },
		},
		{
			use:   "restart_vhost",
			short: "No effect: a virtual host cannot fail independently of its node",
			do:    restartVHost,
		},
		{
			use:   "set_vhost_tags VHOST [TAG ...]",
			short: "Replace the tags of a virtual host",
			do:    setVHostTags,
		},
		{
			use:   "trace_on",
			short: "Start publishing copies of a virtual host's messages to amq.rabbitmq.trace",
			do:    func(r *run) error { return r.trace(true) },
		},
		{
			use:   "trace_off",
			short: "Stop publishing copies of a virtual host's messages to amq.rabbitmq.trace",
			do:    func(r *run) error { return r.trace(false) },
		},
	}
}

// vhostFlags returns a function that returns the API fields for the flags that the user has set.
func vhostFlags(f *pflag.FlagSet) (metadata func() Table) {
	description := f.String("description", "", "description of the virtual host")
	tags := f.String("tags", "", "comma-separated tags")
	queueType := f.String("default-queue-type", "", "default queue type: classic, quorum or stream")
	protected := f.Bool("protected-from-deletion", false, "protect the virtual host from deletion")
	return func() Table {
		return given(f, Table{{"description", *description}, {"tags", *tags}, {"default_queue_type", *queueType},
			{"protected_from_deletion", *protected}})
	}
}

// addVHost does nothing if the virtual host exists.
func addVHost(f *pflag.FlagSet) action {
	metadata := vhostFlags(f)
	return func(r *run) error {
		r.banner("Adding vhost %q ...", r.args[0])
		if found, err := r.exists(api.Path("vhosts", r.args[0])); err != nil || found {
			return err
		}
		if err := r.put(api.Path("vhosts", r.args[0])+"?if_absent=true", metadata()); !api.HasStatus(err, http.StatusConflict) {
			return err
		}
		return nil
	}
}

// updateVHost changes the given fields and keeps the others.
func updateVHost(f *pflag.FlagSet) action {
	metadata := vhostFlags(f)
	return func(r *run) error {
		changed := metadata()
		if len(changed) == 0 {
			return r.command.argumentError(r.tool, r.args, "not enough arguments.")
		}
		r.banner("Updating metadata of vhost %q ...", r.args[0])
		err := r.changeVHost(r.args[0], changed...)
		if api.HasStatus(err, http.StatusNotFound) {
			return noVHost(r.args[0])
		}
		return validationError(err)
	}
}

func (r *run) protectVHost(on bool) error {
	method, banner := http.MethodPost, "Protecting virtual host %q from removal by updating its metadata..."
	if !on {
		method, banner = http.MethodDelete, "Removing deletion protection from virtual host %q by updating "+
			"its metadata..."
	}
	r.banner(banner, r.args[0])
	_, err := r.call(method, api.Path("vhosts", r.args[0], "deletion", "protection"), nil)
	if api.HasStatus(err, http.StatusNotFound) {
		return noVHost(r.args[0])
	}
	return err
}

func deleteVHost(r *run) error {
	r.banner("Deleting vhost %q ...", r.args[0])
	r.warnAboutHiddenMessages(r.args[0])
	err := r.remove(api.Path("vhosts", r.args[0]))
	if api.HasStatus(err, http.StatusNotFound) {
		return noVHost(r.args[0])
	}
	return err
}

// restartVHost has nothing to restart. An error that RabbitMQ confines to one virtual host stops
// the whole node in Leveret.
func restartVHost(r *run) error {
	r.banner("Trying to restart vhost '%s' on node '%s' ...", r.vhost, r.nodeName())
	found, err := r.exists(api.Path("vhosts", r.vhost))
	if err != nil {
		return err
	}
	if !found {
		return failed(exitSoftware, fmt.Sprintf("Failed to start vhost '%s' on node '%s'Reason: {:no_such_vhost, %q}",
			r.vhost, r.name, r.vhost))
	}
	r.printMessage(fmt.Sprintf("Vhost '%s' is already running on node '%s'", r.vhost, r.name))
	return nil
}

// changeVHost changes fields of a virtual host. It also sends the current description and tags,
// for RabbitMQ, which ignores the query and would clear them.
func (r *run) changeVHost(name string, changed ...Pair) error {
	var v Table
	if err := r.get(api.Path("vhosts", name)+"?columns=description,tags", &v); err != nil {
		return err
	}
	body := Table(changed)
	for _, p := range v {
		if body.get(p.Name) == nil {
			body = append(body, p)
		}
	}
	only := url.Values{}
	for _, p := range changed {
		only.Add("only", p.Name)
	}
	return r.put(withQuery(api.Path("vhosts", name), only), body)
}

// missingVHost converts a 404 for the commands where RabbitMQ's text differs from noVHost.
func missingVHost(err error, name string) error {
	if api.HasStatus(err, http.StatusNotFound) {
		return failed(exitData, fmt.Sprintf("Virtual host %q does not exist", name))
	}
	return err
}

func setVHostTags(r *run) error {
	wanted := r.args[1:]
	r.banner("Setting tags for virtual host %q to [%s] ...", r.args[0], strings.Join(wanted, ", "))
	return missingVHost(r.changeVHost(r.args[0], Pair{"tags", strings.Join(wanted, ",")}), r.args[0])
}

func (r *run) trace(on bool) error {
	doing, done := "Starting", "enabled"
	if !on {
		doing, done = "Stopping", "disabled"
	}
	r.banner("%s tracing for vhost %q ...", doing, r.vhost)
	if err := r.changeVHost(r.vhost, Pair{"tracing", on}); err != nil {
		return missingVHost(err, r.vhost)
	}
	r.printResult(fmt.Sprintf("Trace %s for vhost %s", done, r.vhost))
	return nil
}
