package ctl

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/spf13/pflag"

	"github.com/leveretmq/leveret/internal/units"
	"github.com/leveretmq/leveret/mgmt/api"
	"github.com/leveretmq/leveret/queue/selector"
)

const maxTasksPerRequest = 1000 // the limit of the API

var listTasksCommand = command{
	use:   "list_tasks STREAM",
	short: "List the finished tasks in a history stream, newest first, or their totals by name",
	long: "A task's name is its header task, or else its property type, or else its routing key. Times are in UTC. " +
		"The command reads the stream backwards until it has enough tasks, or with --totals to its start. " +
		"Use --since to shorten that. With --result failed, the list omits the failures that have been resolved. " +
		"The status of an acknowledged Celery task is finished, unless an event has reported its result.",
	example: "list_tasks celery.history --result failed",
	flags:   listTasks,
}

// taskFilter holds the flags that list_tasks and replay share.
type taskFilter struct{ id, group, name, nameBy, queue, result, since, until string }

func taskFilterFlags(f *pflag.FlagSet) *taskFilter {
	t := &taskFilter{}
	f.StringVar(&t.name, "name", "", "only tasks with this `NAME`")
	f.StringVar(&t.nameBy, "name-by", "", "take the name from this `SELECTOR`: "+selector.Syntax)
	f.StringVar(&t.queue, "queue", "", "only messages from this `QUEUE`")
	f.StringVar(&t.result, "result", "", "only messages with this `RESULT`: acked, rejected, expired, maxlen, "+
		"delivery_limit, cancelled, dismissed, succeeded, raised, retried, continued, or failed for any failure")
	f.StringVar(&t.since, "since", "", "only messages that finished at or after this `TIME`"+pastTimeExamples)
	f.StringVar(&t.until, "until", "", "only messages that finished before this `TIME`")
	return t
}

// members returns the flags that are set, under their names in the API.
func (t *taskFilter) members(r *run) (filter Table, err error) {
	for _, p := range (Table{{"id", t.id}, {"group", t.group}, {"name", t.name}, {"name_by", t.nameBy},
		{"queue", t.queue}, {"result", t.result}, {"since", t.since}, {"until", t.until}}) {
		if p.Value == "" {
			continue
		}
		if p.Name == "since" || p.Name == "until" {
			if p.Value, err = r.pastTime(p.Name, p.Value.(string)); err != nil {
				return nil, err
			}
		}
		filter = append(filter, p)
	}
	return filter, nil
}

// pastTime returns the time in a flag, in Unix milliseconds. The tool converts it, so that an age such as 1h means the
// same for every page of a list.
func (r *run) pastTime(flag, text string) (int64, error) {
	ms, err := units.ParsePastTime(text, time.Now())
	if err != nil {
		return 0, r.command.argumentError(r.tool, r.args, fmt.Sprintf("Invalid value for --%s, it %v.", flag, err))
	}
	return ms, nil
}

// pastTimeExamples continues the help of a flag for pastTime.
const pastTimeExamples = ", such as 2026-05-01T08:00:00Z, 2026-05-01 (UTC) or 1h (an hour ago)"

func listTasks(f *pflag.FlagSet) action {
	scan := &taskScan{taskFilter: taskFilterFlags(f)}
	limit := f.Int("limit", 100, "list at most `N` tasks; does not apply to --totals")
	totals := f.Bool("totals", false, "show the counts and processing times of each name")
	f.BoolVar(&scan.archive, "archive", false, "also read the tasks that are only in the archive")
	return func(r *run) error {
		if *limit < 1 {
			return r.command.argumentError(r.tool, r.args, "Invalid value for --limit, expected a positive integer.")
		}
		r.banner("Listing finished tasks in stream %q in vhost %q ...", r.args[0], r.vhost)
		if *totals {
			return listTaskTotals(r, scan)
		}
		var rows []Table
		err := scan.pages(r, "tasks", *limit, func(where string) (*api.Coverage, error) {
			var page api.Tasks
			err := r.get(where, &page)
			if rows = append(rows, rowsOf(page.Items)...); len(rows) >= *limit {
				return nil, err
			}
			return &page.Coverage, err
		})
		if err == nil {
			r.printMessageRows(rows[:min(len(rows), *limit)],
				plainColumns("finished_at name id queue result attempts processing_ms seq status error"))
		}
		return err
	}
}

// taskScan selects the tasks that list_tasks reads.
type taskScan struct {
	*taskFilter
	archive bool
}

// pages calls read with the path of each page of an endpoint, until it returns no coverage.
func (s *taskScan) pages(r *run, endpoint string, limit int, read func(string) (*api.Coverage, error)) error {
	query, err := s.query(r)
	if err != nil {
		return err
	}
	query.Set("archive", fmt.Sprint(s.archive))
	query.Set("limit", fmt.Sprint(min(limit, maxTasksPerRequest)))
	for where := "leveret/" + api.Path("queues", r.vhost, r.args[0]) + "/" + endpoint + "?"; ; {
		page, err := read(where + query.Encode())
		if err != nil || page == nil {
			return explainMessageError(r.explainMissingView(err))
		}
		if n := page.Archived; n > 0 {
			fmt.Fprintf(r.errOut, "Warning: %d older entries are only in the archive; to read them, add --archive\n", n)
		}
		if page.NextBefore == nil {
			return nil
		}
		query.Set("before", fmt.Sprint(*page.NextBefore))
	}
}

func listTaskTotals(r *run, scan *taskScan) error {
	type total struct {
		count, acked, failed, cancelled, timed int
		sum, longest                           int64
	}
	totals, other := map[string]total{}, 0
	err := scan.pages(r, "tasks/totals", maxTasksPerRequest, func(where string) (*api.Coverage, error) {
		var page api.TaskTotals
		err := r.get(where, &page)
		for _, n := range page.Items {
			t, acked := totals[orZero(n.Name)], n.Results.Acked+n.Results.Succeeded+n.Results.Retried
			totals[orZero(n.Name)] = total{t.count + n.Count, t.acked + acked, t.failed + n.Failed,
				t.cancelled + n.Results.Cancelled, t.timed + n.Processing.Count,
				t.sum + n.Processing.Sum, max(t.longest, n.Processing.Max)}
		}
		other += orZero(page.Other).Count
		return &page.Coverage, err
	})
	if err != nil {
		return err
	}
	var rows []Table
	for _, name := range slices.SortedFunc(maps.Keys(totals), func(a, b string) int {
		return cmp.Or(cmp.Compare(totals[b].count, totals[a].count), cmp.Compare(a, b))
	}) {
		t := totals[name]
		var mean, longest any
		if t.timed > 0 {
			mean, longest = t.sum/int64(t.timed), t.longest
		}
		rows = append(rows, Table{{"name", name}, {"count", t.count}, {"acked", t.acked}, {"failed", t.failed},
			{"cancelled", t.cancelled}, {"mean_ms", mean}, {"max_ms", longest}})
	}
	r.printMessageRows(rows, plainColumns("name count acked failed cancelled mean_ms max_ms"))
	if other > 0 {
		fmt.Fprintf(r.errOut, "Warning: the totals omit %d tasks, because there are too many names; "+
			"narrow them with --name or --name-by\n", other)
	}
	return nil
}
