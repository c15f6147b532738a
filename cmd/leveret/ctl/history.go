package ctl

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net/http"
	"strings"

	"github.com/spf13/pflag"

	"github.com/leveretmq/leveret/mgmt/api"
)

var enableHistoryCommand = command{
	use:   "enable_history QUEUE",
	short: "Record the finished tasks of a queue in a history stream",
	long: "The command declares the stream if it is missing, and changes no other queue. It updates the queue's policy " +
		"if that has the pattern ^QUEUE$. Otherwise it creates a policy for this queue, with the keys of the present " +
		"policy and a higher priority. A setting that you omit keeps its present value, or else gets its default.",
	example: "enable_history celery --celery --key-by header:order_id",
	flags:   enableHistory,
}

func enableHistory(f *pflag.FlagSet) action {
	var in api.HistoryRequest
	f.StringVar(&in.IDBy, "id-by", "", "the `SELECTOR` of a task's ID, such as correlation-id or header:NAME "+
		"(default message-id)")
	f.StringVar(&in.KeyBy, "key-by", "", "the `SELECTOR` of a business key to search by, such as header:order_id")
	f.StringVar(&in.Stream, "stream", "", "the `NAME` of the history stream (default QUEUE.history)")
	f.StringVar(&in.MaxAge, "max-age", "", "the `AGE` up to which a new stream retains tasks, in Y, M, D, h, m or s "+
		"(default 7D)")
	f.BoolVar(&in.Celery, "celery", false, "default to id-by correlation-id, task-events celeryev and schedule-header eta")
	f.StringVar(&in.TaskEvents, "task-events", "", "the `EXCHANGE` to which Celery workers send their events")
	f.StringVar(&in.Bodies, "bodies", "", "the `TASKS` whose bodies the history keeps: all or failed (default all)")
	f.BoolVar(&in.DryRun, "dry-run", false, "only show the stream and the policy")
	return func(r *run) error {
		r.banner("Enabling the history of queue %q in vhost %q ...", r.args[0], r.vhost)
		var setup api.HistorySetup
		_, err := r.fetch(http.MethodPut, "leveret/"+api.Path("queues", r.vhost, r.args[0], "history"), in, &setup)
		if err != nil {
			return explainMessageError(r.explainMissingView(err))
		}
		r.printValue(rowsOf([]api.HistorySetup{setup})[0], describeHistorySetup(&setup))
		if in.Celery && setup.IDBy == "message-id" {
			fmt.Fprintln(r.errOut, "Warning: id-by is message-id, which Celery does not set; add --id-by correlation-id")
		}
		return nil
	}
}

func describeHistorySetup(s *api.HistorySetup) string {
	var lines []string
	add := func(format string, values ...any) { lines = append(lines, EscapeLine(fmt.Sprintf(format, values...))) }
	if s.DryRun {
		add("Dry run, nothing has changed. The result would be:")
	}
	retention := "no max-age"
	if s.Stream.MaxAge != nil {
		retention = "max-age " + *s.Stream.MaxAge
	}
	add("Stream %s: %s, %s", s.Stream.Name, s.Stream.Action, retention)
	p := s.Policy
	if p == nil {
		add("Policy: none is needed, because the queue's arguments have these settings")
		add("If you import a definitions file, add the stream to it.")
		return strings.Join(lines, "\n")
	}
	add("Policy %s: %s, pattern %s, apply-to %s, priority %d", p.Name, p.Action, p.Pattern, p.ApplyTo, p.Priority)
	var definition bytes.Buffer
	_ = json.Compact(&definition, p.Definition) // it was decoded, so it is valid
	add("  %s", &definition)
	if p.CopiedFrom != nil {
		add("It has a copy of the keys of policy %s, whose later changes do not apply to this queue.", *p.CopiedFrom)
	}
	add("If you import a definitions file, add the stream and the policy to it.")
	return strings.Join(lines, "\n")
}
