package ctl

import (
	"encoding/json"
	"fmt"
	"net/http"

	"github.com/spf13/pflag"

	"github.com/leveretmq/leveret/mgmt/api"
)

// linkComponent is a component of parameters whose links can be edited and paused.
type linkComponent struct {
	name, suffix, noun string // in the HTTP API, in commands and in texts
	list, plugin       string // see listLinks
}

var (
	shovelComponent   = linkComponent{"shovel", "shovel", "dynamic shovel", "shovels", "rabbitmq_shovel"}
	upstreamComponent = linkComponent{"federation-upstream", "federation_upstream", "federation upstream",
		"federation-links", "rabbitmq_federation"}
)

const pauseCaveat = "Leveret cannot check per-message TTLs, or the policies and some queue arguments of another " +
	"broker. They can remove messages during the pause."

func (c linkComponent) commands() []command {
	return []command{
		{
			use:   "pause_" + c.suffix + " NAME",
			short: "Pause a " + c.noun + ", so that messages wait at the source",
			long: "The pause lasts across restarts and failovers. The command refuses a pause if it finds that " +
				"messages can be lost, for example if the source queue has a TTL. " + pauseCaveat,
			example: "pause_" + c.suffix + " --vhost shop orders",
			flags: func(f *pflag.FlagSet) action {
				force := forceFlag(f)
				return func(r *run) error { return c.change(r, "Pausing", "pause", *force, nil) }
			},
		},
		{
			use:     "resume_" + c.suffix + " NAME",
			short:   "Resume a paused " + c.noun,
			example: "resume_" + c.suffix + " --vhost shop orders",
			do:      func(r *run) error { return c.change(r, "Resuming", "resume", false, nil) },
		},
		{
			use:     "edit_" + c.suffix + " NAME JSON",
			short:   "Change some keys of a " + c.noun + ", and keep the others",
			long:    "null removes a key. Unlike set_parameter, the command refuses a change that can lose messages.",
			example: "edit_" + c.suffix + ` orders '{"reconnect-delay": 30, "ack-mode": null}'`,
			flags: func(f *pflag.FlagSet) action {
				force := forceFlag(f)
				return func(r *run) error { return c.edit(r, *force) }
			},
		},
	}
}

func forceFlag(f *pflag.FlagSet) *bool {
	return f.Bool("force", false, "proceed even if messages can be lost or left behind")
}

func (c linkComponent) edit(r *run, force bool) error {
	var changes map[string]json.RawMessage
	if json.Unmarshal([]byte(r.args[1]), &changes) != nil { // the error could quote a password
		return failed(exitUsage, `The changes must be a JSON object, such as '{"reconnect-delay": 30}'.`)
	}
	owner := func() string {
		var link api.Link
		_ = r.get(api.Path("leveret", "links", c.name, r.vhost, r.args[0]), &link) // the edit reports any error
		if link.User != nil {
			return fmt.Sprintf("the permissions of user %q", *link.User)
		}
		return "all permissions"
	}
	before := owner()
	if err := c.change(r, "Editing", "edit", force, map[string]any{"changes": changes}); err != nil {
		return err
	}
	if after := owner(); after != before {
		fmt.Fprintf(r.errOut, "Warning: the edit has changed the owner. The %s now runs with %s instead of %s.\n",
			c.noun, after, before)
	}
	return nil
}

func (c linkComponent) change(r *run, verb, action string, force bool, body any) error {
	r.banner("%s %s %q in vhost %q ...", verb, c.noun, r.args[0], r.vhost)
	if action == "pause" {
		r.banner(pauseCaveat)
	}
	where := api.Path("leveret", "links", c.name, r.vhost, r.args[0], action)
	if force {
		where += "?force=true"
	}
	_, err := r.call(http.MethodPut, where, body)
	if e, ok := err.(*api.StatusError); ok && e.Code == "needs_force" {
		return failed(exitUnavailable, e.Reason+"\nNothing was changed. To accept that, add --force.")
	}
	if !api.HasStatus(err, http.StatusNotFound) {
		return validationError(err)
	}
	if _, err := r.listLinks(c.list, c.plugin); err != nil {
		return err
	}
	return failed(exitUnavailable, fmt.Sprintf("There is no %s %q in virtual host %q. "+
		"`leveret ctl list_parameters` lists them.", c.noun, r.args[0], r.vhost))
}
