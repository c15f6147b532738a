package ctl

import (
	"encoding/json"
	"fmt"
	"net/http"

	"github.com/leveretmq/leveret/mgmt/api"
)

func scheduleCommands() []command {
	return []command{
		{
			use:   "list_schedules",
			short: "List the recurring schedules of a virtual host with their state and next run",
			long: "Set a schedule with `set_parameter schedule NAME JSON`, and delete it with `clear_parameter schedule " +
				"NAME`. The state is running, paused, blocked or invalid. Times are in UTC.",
			example: "list_schedules -p billing",
			do:      listSchedules,
		},
		{
			use:   "run_schedule NAME",
			short: "Publish an extra run of a recurring schedule now",
			long: "The command prints the run's ID once its message is stored. It also runs a schedule that is paused, " +
				"or whose previous run is unfinished. The planned runs are not affected.",
			example: "run_schedule nightly",
			do:      runSchedule,
		},
	}
}

func listSchedules(r *run) error {
	r.banner("Listing schedules for vhost %q ...", r.vhost)
	all, err := r.list(api.Path("leveret", "schedules", r.vhost))
	if err != nil {
		return r.settingError(err)
	}
	for i, s := range all {
		var next any
		if times, _ := s.get("next").([]any); len(times) > 0 && s.get("state") != "paused" {
			next = times[0]
		}
		if s.text("error") == "" && s.text("warning") != "" {
			fmt.Fprintf(r.errOut, "Warning: schedule %q probably does not run as it was meant: %s\n",
				s.text("name"), s.text("warning"))
		}
		last, _ := s.get("last").(Table)
		all[i] = append(s, Table{{"next_run", formatJSONMillis(next)}, {"last_run", formatJSONMillis(last.get("time"))}}...)
	}
	var columns []column
	for _, name := range []string{"name", "state", "next_run", "last_run", "published", "missed", "skipped", "node", "error"} {
		columns = append(columns, column{name: name, field: name})
	}
	r.printRows(columns, all)
	return nil
}

// printNextRuns shows when a schedule that was just set will run, so that its author can check the expression.
func (r *run) printNextRuns(name string, value any) {
	preview, err := r.object(http.MethodPost, api.Path("leveret", "schedules", r.vhost, name, "preview"), Table{{"value", value}})
	if err != nil {
		fmt.Fprintf(r.errOut, "Warning: the schedule is set, but its next runs are unknown: %v\n", err)
		return
	}
	var keys struct {
		Timezone string
		Paused   bool
	}
	text, _ := json.Marshal(value) // the node has accepted it
	_ = json.Unmarshal(text, &keys)
	if keys.Paused {
		r.banner("The schedule is paused. If you resume it now, its next runs are:")
	} else {
		r.banner("Next runs:")
	}
	times, _ := preview.get("next").([]any)
	local, _ := preview.get("next_local").([]any)
	for i, t := range times {
		if keys.Timezone != "" && i < len(local) {
			r.banner("  %v (%v in %s)", formatJSONMillis(t), local[i], keys.Timezone)
		} else {
			r.banner("  %v", formatJSONMillis(t))
		}
	}
}

func runSchedule(r *run) error {
	r.banner("Running schedule %q in vhost %q ...", r.args[0], r.vhost)
	result, err := r.object(http.MethodPost, api.Path("leveret", "schedules", r.vhost, r.args[0], "run"), Table{})
	if api.HasStatus(err, http.StatusNotFound) {
		return failed(exitUsage, fmt.Sprintf("schedule %q does not exist in vhost %q; see list_schedules", r.args[0], r.vhost))
	} else if err != nil {
		return validationError(err)
	}
	r.printValue(result, fmt.Sprint(result.get("id")))
	return nil
}

func formatJSONMillis(v any) string {
	n, _ := v.(json.Number)
	ms, err := n.Int64()
	if err != nil {
		return ""
	}
	return formatMillis(&ms)
}
