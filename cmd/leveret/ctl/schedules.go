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
	var all []api.Schedule
	if err := r.get(api.Path("leveret", "schedules", r.vhost), &all); err != nil {
		return r.settingError(err)
	}
	rows := rowsOf(all)
	for i, s := range all {
		if len(s.Next) > 0 && s.State != "paused" {
			rows[i] = append(rows[i], Pair{"next_run", formatMillis(&s.Next[0])})
		}
		if s.Last != nil {
			rows[i] = append(rows[i], Pair{"last_run", formatMillis(&s.Last.Time)})
		}
		if s.Error == "" && s.Warning != "" {
			fmt.Fprintf(r.errOut, "Warning: schedule %q probably does not run as it was meant: %s\n", s.Name, s.Warning)
		}
	}
	r.printRows(plainColumns("name state next_run last_run published missed skipped node error"), rows)
	return nil
}

// printNextRuns shows when a schedule that was just set will run, so that its author can check the expression.
func (r *run) printNextRuns(name string, value json.RawMessage) {
	var preview api.NextRuns
	where := api.Path("leveret", "schedules", r.vhost, name, "preview")
	if _, err := r.fetch(http.MethodPost, where, api.SchedulePreview{Value: value}, &preview); err != nil {
		fmt.Fprintf(r.errOut, "Warning: the schedule is set, but its next runs are unknown: %v\n", err)
		return
	}
	var keys struct {
		Timezone string
		Paused   bool
	}
	_ = json.Unmarshal(value, &keys) // the node has accepted it
	if keys.Paused {
		r.banner("The schedule is paused. If you resume it now, its next runs are:")
	} else {
		r.banner("Next runs:")
	}
	for i, t := range preview.Next {
		if keys.Timezone != "" && i < len(preview.NextLocal) {
			r.banner("  %v (%v in %s)", formatMillis(&t), preview.NextLocal[i], keys.Timezone)
		} else {
			r.banner("  %v", formatMillis(&t))
		}
	}
}

func runSchedule(r *run) error {
	r.banner("Running schedule %q in vhost %q ...", r.args[0], r.vhost)
	var result api.StartedRun
	raw, err := r.fetch(http.MethodPost, api.Path("leveret", "schedules", r.vhost, r.args[0], "run"), Table{}, &result)
	if api.HasStatus(err, http.StatusNotFound) {
		return failed(exitUsage, fmt.Sprintf("schedule %q does not exist in vhost %q; see list_schedules", r.args[0], r.vhost))
	} else if err != nil {
		return validationError(err)
	}
	r.printValue(tableOf(raw), result.ID)
	return nil
}
