package ctl

import (
	"cmp"
	"errors"
	"net/http"
	"slices"
	"strings"

	"github.com/spf13/pflag"

	"github.com/leveretmq/leveret/mgmt/api"
)

func limitCommands() []command {
	return []command{
		{
			use:   "set_vhost_limits JSON",
			short: "Set the limits of a virtual host",
			long: "JSON replaces all current limits. The keys are max-connections and max-queues; a " +
				"negative value means no limit.",
			example: `set_vhost_limits --vhost shop '{"max-connections":100,"max-queues":-1}'`,
			do:      setVHostLimits,
		},
		{use: "clear_vhost_limits", short: "Remove all limits of a virtual host", do: clearVHostLimits},
		{
			use:   "list_vhost_limits",
			short: "List the limits of a virtual host, or of all virtual hosts with --global",
			flags: listVHostLimits,
		},
		{
			use:   "set_user_limits USER JSON",
			short: "Set the limits of a user",
			long: "The keys are max-connections and max-channels; a negative value means no limit. Limits " +
				"that JSON omits are kept.",
			example: `set_user_limits alice '{"max-connections":10,"max-channels":-1}'`,
			do:      setUserLimits,
		},
		{
			use:   "clear_user_limits USER LIMIT|all",
			short: "Remove one or all limits of a user",
			long:  "LIMIT is max-connections or max-channels.",
			do:    clearUserLimits,
		},
		{
			use:   "list_user_limits",
			short: "List the limits of all users, or of one user with --user",
			flags: listUserLimits,
		},
	}
}

func globalFlag(f *pflag.FlagSet) *bool {
	return f.Bool("global", false, "include all virtual hosts instead of only --vhost")
}

// vhostLimits returns the API path of the parameter that holds the virtual host's limits.
func (r *run) vhostLimits() string { return api.Path("parameters", "vhost-limits", r.vhost, "limits") }

// setVHostLimits replaces all limits, as RabbitMQ does.
func setVHostLimits(r *run) error {
	r.banner(`Setting vhost limits to "%s" for vhost "%s" ...`, r.args[0], r.vhost)
	limits, err := parseJSON(r.args[0])
	if err != nil {
		return err
	}
	return r.settingError(r.put(r.vhostLimits(), Table{{"value", limits}}))
}

func clearVHostLimits(r *run) error {
	r.banner("Clearing vhost %q limits ...", r.vhost)
	return r.clear(r.vhostLimits())
}

// listVHostLimits prints the limits of a single virtual host as an object, not as a row.
func listVHostLimits(f *pflag.FlagSet) action {
	all := globalFlag(f)
	return func(r *run) error {
		columns := []column{{name: "vhost", field: "vhost"}, {name: "limits", field: "value", shape: shapeJSON}}
		if *all {
			r.banner("Listing limits for all vhosts ...")
			rows, err := r.list("vhost-limits")
			if err == nil {
				r.printRows(columns, rows)
			}
			return err
		}
		r.banner("Listing limits for vhost %q ...", r.vhost)
		rows, err := r.list(api.Path("vhost-limits", r.vhost))
		switch {
		case api.HasStatus(err, http.StatusNotFound):
			return noVHost(r.vhost)
		case err != nil:
			return err
		case len(rows) == 0:
			r.printRows(columns, nil)
			return nil
		}
		text := string(appendJSON(nil, rows[0].get("value")))
		r.printValue(Table{{"node", r.nodeName()}, {"result", "ok"}, {"value", text}}, text)
		return nil
	}
}

// setUserLimits sets the given limits and keeps the others, as RabbitMQ does.
func setUserLimits(r *run) error {
	name, text := r.args[0], r.args[1]
	r.banner(`Setting user limits to "%s" for user "%s" ...`, text, name)
	if found, err := r.exists(api.Path("users", name)); err != nil || !found {
		return cmp.Or(err, noSuchUser(name))
	}
	v, err := Parse([]byte(text))
	limits, ok := v.(Table)
	if err != nil {
		return failed(exitUnavailable, badJSON+", "+err.Error())
	}
	if !ok {
		return failed(exitUnavailable, badJSON)
	}
	for _, l := range limits {
		if err := r.put(api.Path("user-limits", name, l.Name), Table{{"value", l.Value}}); err != nil {
			return validationError(err)
		}
	}
	return nil
}

func clearUserLimits(r *run) error {
	name, limit := r.args[0], r.args[1]
	which := "all limits"
	if limit != "all" {
		which = `"` + limit + `" limit`
	}
	r.banner("Clearing %s for user %q ...", which, name)
	rows, err := r.list(api.Path("user-limits", name))
	if api.HasStatus(err, http.StatusNotFound) {
		return noSuchUser(name)
	}
	if err != nil {
		return err
	}
	var errs []error
	for _, row := range rows {
		limits, _ := row.get("value").(Table)
		for _, l := range limits {
			if limit == "all" || limit == l.Name {
				errs = append(errs, r.remove(api.Path("user-limits", name, l.Name)))
			}
		}
	}
	return errors.Join(errs...)
}

// listUserLimits prints the limits of a single user as an object, not as a row.
func listUserLimits(f *pflag.FlagSet) action {
	f.Bool("global", false, "list the limits of all users, which is the default without --user")
	name := f.String("user", "", "list only this user's limits")
	return func(r *run) error {
		if *name == "" {
			r.banner("Listing limits for all users ...")
			rows, err := r.list("user-limits")
			if err != nil {
				return err
			}
			r.printRows([]column{{name: "user", field: "user"}, {name: "limits", field: "value", shape: shapeJSON}}, rows)
			return nil
		}
		r.banner("Listing limits for user %q ...", *name)
		rows, err := r.list(api.Path("user-limits", *name))
		if api.HasStatus(err, http.StatusNotFound) {
			return noSuchUser(*name)
		}
		if err != nil {
			return err
		}
		var limits Table
		if len(rows) > 0 {
			limits, _ = rows[0].get("value").(Table)
		}
		slices.SortFunc(limits, func(a, b Pair) int { return strings.Compare(a.Name, b.Name) })
		text := string(appendJSON(nil, limits))
		r.printMessage(text)
		return nil
	}
}
