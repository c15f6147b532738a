package ctl

import (
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"strings"

	"github.com/spf13/pflag"

	"github.com/leveretmq/leveret/mgmt/api"
)

var listFailuresCommand = command{
	use:   "list_failures STREAM",
	short: "List the unresolved failures in a history stream, newest first, or their groups",
	long: "A failure is resolved when its task succeeds or is cancelled, or when you dismiss it. A group has the " +
		"failures with the same queue, task name and error, apart from the numbers in the error. Times are in UTC.",
	example: "list_failures celery.history --groups",
	flags:   listFailures,
}

var dismissFailuresCommand = command{
	use:   "dismiss_failures STREAM",
	short: "Resolve failures without running their tasks again",
	long: "Replays and redrives then skip these tasks. The history keeps their messages, so that you can still " +
		"run them with replay --result dismissed.",
	example: "dismiss_failures celery.history --group 3f9a1c07b2e4",
	flags:   dismissFailures,
}

// failureFilterFlags adds the flags that select one task or one group to those of taskFilterFlags.
func failureFilterFlags(f *pflag.FlagSet) *taskFilter {
	t := taskFilterFlags(f)
	f.StringVar(&t.id, "id", "", "only messages with this `ID`")
	f.StringVar(&t.group, "group", "", "only the failures of this `GROUP` from list_failures")
	return t
}

const filterRequired = "Specify either --all, or at least one of --id, --group, --name, --queue, --result, --since, --until."

// query returns the flags that are set as query parameters.
func (t *taskFilter) query(r *run) (url.Values, error) {
	filter, err := t.members(r)
	query := url.Values{}
	for _, p := range filter {
		query.Set(p.Name, fmt.Sprint(p.Value))
	}
	return query, err
}

func (r *run) failuresPath() string {
	return "leveret/" + api.Path("queues", r.vhost, r.args[0], "failures")
}

func listFailures(f *pflag.FlagSet) action {
	filter := failureFilterFlags(f)
	limit := f.Int("limit", 100, "list at most `N` failures or groups")
	groups := f.Bool("groups", false, "count the failures by queue, task name and error; takes no filter but --queue")
	return func(r *run) error {
		query, err := filter.query(r)
		switch {
		case err != nil:
			return err
		case *limit < 1:
			return r.command.argumentError(r.tool, r.args, "Invalid value for --limit, expected a positive integer.")
		case *groups && *filter != taskFilter{queue: filter.queue}:
			return r.command.argumentError(r.tool, r.args, "--groups takes no filter but --queue.")
		}
		r.banner("Listing unresolved failures in stream %q in vhost %q ...", r.args[0], r.vhost)
		counts := maps.Clone(query)
		maps.DeleteFunc(counts, func(name string, _ []string) bool { return name != "queue" })
		if counts.Set("limit", "0"); *groups {
			counts.Set("limit", fmt.Sprint(min(*limit, maxTasksPerRequest)))
		}
		var summary api.FailureGroups
		if err := r.get(r.failuresPath()+"/groups?"+counts.Encode(), &summary); err != nil {
			return explainMessageError(r.explainMissingView(err))
		}
		if *groups {
			r.printFailureGroups(&summary)
		} else if err := r.printFailures(query, *limit); err != nil {
			return err
		}
		if n := summary.WithoutID; n > 0 {
			fmt.Fprintf(r.errOut, "Warning: %d failed messages have no ID, so nothing can resolve them; "+
				"list them with list_tasks --result failed\n", n)
		}
		r.warnIfIncomplete("", int(summary.Unindexed))
		return nil
	}
}

func (r *run) printFailureGroups(all *api.FailureGroups) {
	rows := rowsOf(all.Items)
	for i, g := range all.Items {
		rows[i] = append(rows[i], Pair{"group", g.ID}, Pair{"first", formatMillis(g.FirstAt)},
			Pair{"last", formatMillis(g.LastAt)})
	}
	r.printMessageRows(rows, plainColumns("group count queue name cause first last"))
	if all.Other > 0 {
		fmt.Fprintf(r.errOut, "Warning: %d of the %d failures are in further groups\n", all.Other, all.Total)
	}
}

func (r *run) printFailures(query url.Values, limit int) error {
	var rows []Table
	for more := true; more; {
		if len(rows) >= limit {
			defer fmt.Fprintln(r.errOut, "Warning: there are more failures; raise --limit, or use --groups")
			break
		}
		var page api.Failures
		query.Set("limit", fmt.Sprint(min(limit-len(rows), maxTasksPerRequest)))
		if err := r.get(r.failuresPath()+"?"+query.Encode(), &page); err != nil {
			return explainMessageError(err)
		}
		rows, more = append(rows, rowsOf(page.Items)...), page.NextBefore != nil
		query.Set("before", fmt.Sprint(orZero(page.NextBefore)))
	}
	r.printMessageRows(rows, plainColumns("finished_at name id key queue result error group"))
	return nil
}

func dismissFailures(f *pflag.FlagSet) action {
	filter := failureFilterFlags(f)
	all := f.Bool("all", false, "dismiss all unresolved failures; required if there is no filter")
	dryRun := f.Bool("dry-run", false, "only count the failures")
	return func(r *run) error {
		query, err := filter.query(r)
		if err != nil {
			return err
		} else if *all != (len(query) == 0) {
			return r.command.argumentError(r.tool, r.args, filterRequired)
		}
		query.Set("all", fmt.Sprint(*all))
		query.Set("dry_run", fmt.Sprint(*dryRun))
		r.banner("Dismissing failures in stream %q in vhost %q ...", r.args[0], r.vhost)
		dismissed, skipped := 0, 0
		for more := true; more && err == nil; {
			var page api.Dismissal
			_, err = r.fetch(http.MethodDelete, r.failuresPath()+"?"+query.Encode(), nil, &page)
			dismissed, skipped, more = dismissed+page.Dismissed, skipped+page.Skipped, page.NextBefore != nil
			query.Set("before", fmt.Sprint(orZero(page.NextBefore)))
		}
		text := fmt.Sprintf("Dismissed: %d.", dismissed)
		if *dryRun {
			text = fmt.Sprintf("Dry run, would dismiss: %d.", dismissed)
		}
		if skipped > 0 {
			text += fmt.Sprintf(" Skipped, because the task is waiting or has run again: %d.", skipped)
		}
		if err == nil || dismissed > 0 {
			r.printValue(Table{{"dismissed", dismissed}, {"skipped", skipped}, {"dry_run", *dryRun}}, text)
		}
		return explainMessageError(err)
	}
}

// describeSkipped returns the sentences about the messages that a replay or a redrive has skipped, or "".
func describeSkipped(s *api.SkippedTasks) string {
	var parts []string
	total := 0
	for _, p := range []struct {
		n    int
		what string
	}{{s.Succeeded, "succeeded"}, {s.Finished, "finished"}, {s.Cancelled, "cancelled"}, {s.Dismissed, "dismissed"},
		{s.Waiting, "waiting"}, {s.Running, "running"}, {s.Parked, "parked"},
		{s.Superseded, "superseded by another run of the task"}, {s.NoBody, "without a body in the history"}} {
		if total += p.n; p.n > 0 {
			parts = append(parts, fmt.Sprint(p.n, " ", p.what))
		}
	}
	if total == 0 {
		return ""
	}
	text := fmt.Sprintf("\nSkipped: %d (%s).", total, strings.Join(parts, ", "))
	if total > s.NoBody {
		text += " To send them anyway, add --repeat."
	}
	return text
}
