package ctl

import (
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/leveretmq/leveret/mgmt/api"
)

// messageCommands returns the commands that find, cancel, reschedule and replay messages (Leveret extensions).
func messageCommands() []command {
	return []command{
		{
			use:   "find_message QUEUE ID",
			short: "Show the state of the messages with an ID, including finished ones",
			long: "QUEUE is a queue with x-id-by, or a history stream. The command shows at most 500 queued and " +
				"500 finished messages, and the first 64 bytes of each body.",
			example: "find_message celery 7f3c9a2e --vhost shop",
			do:      findMessage,
		},
		{
			use:   "run_message QUEUE ID",
			short: "Make the scheduled and retrying messages with an ID ready now",
			long: "The queue needs x-id-by. A scheduled message gets the current time in its header, and moves to the " +
				"end of the queue. A retrying message keeps its delivery count.",
			example: "run_message celery 7f3c9a2e",
			do:      func(r *run) error { return rescheduleMessage(r, "now") },
		},
		{
			use:   "reschedule_message QUEUE ID TIME",
			short: "Change the due time of the scheduled messages with an ID",
			long: "The queue needs x-id-by. TIME is now, an ISO 8601 time, which is in UTC unless it has an offset, " +
				"Unix milliseconds, or a duration from now such as 1h. " +
				"A message with an expiration still expires at its original time.",
			example: "reschedule_message celery 7f3c9a2e 2030-05-01T10:00:00+02:00",
			do:      func(r *run) error { return rescheduleMessage(r, r.args[2]) },
		},
		{
			use:   "cancel_message QUEUE ID",
			short: "Delete the scheduled, ready and retrying messages with an ID",
			long: "The queue needs x-id-by. The messages are not dead-lettered, and unacknowledged messages are not " +
				"affected without --held. The command lists the messages first, and asks for confirmation on a terminal.",
			example: "cancel_message celery 7f3c9a2e",
			flags:   cancelMessage,
			yes:     promptHelp,
		},
		{
			use:   "replay STREAM",
			short: "Copy finished messages from a history stream to the end of their queues",
			long: "The command replays the messages that pass all filters. It waits until the replay ends, with no " +
				"limit unless you set --timeout. If you interrupt the command, the replay continues.",
			example: "replay tasks.history --result rejected --since 2026-05-01T08:00:00Z",
			flags:   replay,
		},
		listTasksCommand,
	}
}

const maxFoundMessages = 500 // the limit of the API

func (r *run) messagesPath() string {
	return "leveret/" + api.Path("queues", r.vhost, r.args[0], "messages") + "?id=" + url.QueryEscape(r.args[1])
}

// explainMessageError converts an error of the endpoints for messages. Their reasons name the queue and
// the next step.
func explainMessageError(err error) error {
	if api.HasStatus(err, http.StatusNotFound) || api.HasStatus(err, http.StatusBadRequest) {
		return failed(exitUnavailable, EscapeLine(err.Error()))
	}
	return err
}

// findByID returns the response of a search.
func (r *run) findByID() (Table, error) {
	found, err := r.object(http.MethodGet,
		fmt.Sprintf("%s&limit=%d&truncate=%d", r.messagesPath(), maxFoundMessages, peekBodyBytes), nil)
	return found, explainMessageError(err)
}

// isPositive reports whether v is a JSON number above 0.
func isPositive(v any) bool { return v != nil && fmt.Sprint(v) != "0" }

func (r *run) warnIfIncomplete(response Table) {
	if warning := response.text("warning"); warning != "" {
		fmt.Fprintf(r.errOut, "Warning: %s\n", EscapeLine(warning))
	}
	if n := response.get("unindexed"); isPositive(n) {
		fmt.Fprintf(r.errOut, "Warning: %v messages in %q are not indexed, and were not searched\n", n, r.args[0])
	}
}

func findMessage(r *run) error {
	r.banner("Finding messages with ID %q in queue %q in vhost %q ...", r.args[1], r.args[0], r.vhost)
	found, err := r.findByID()
	if err != nil {
		return err
	}
	rows, marked := tables(found.get("items")), 0
	for i, m := range rows {
		rows[i] = append(m, Pair{"due", formatMillis(m.get("due_at"))},
			Pair{"finished", formatMillis(m.at("outcome.finished_at"))})
		if r.formatter != "json" {
			formatForTerminal(rows[i])
		}
		if m.get("marked") == true {
			marked++
		}
	}
	r.printBoxedList(slices.Concat(plainColumns("state"), []column{{name: "result", field: "outcome.result"}},
		plainColumns("attempts consumer due finished payload")), rows)
	if len(rows) == 0 {
		fmt.Fprintln(r.errOut, "No message has this ID.")
	}
	if marked > 0 {
		fmt.Fprintf(r.errOut, "Unacknowledged, but cancelled and never delivered again: %d.\n", marked)
	}
	r.warnIfIncomplete(found)
	if found.get("truncated") == true {
		fmt.Fprintln(r.errOut, "Warning: more messages have this ID than are shown")
	}
	if problem := found.text("history.error"); problem != "" {
		fmt.Fprintf(r.errOut, "Warning: finished messages were not searched: %s\n", EscapeLine(problem))
	}
	if n := found.at("history.unindexed"); isPositive(n) {
		fmt.Fprintf(r.errOut, "Warning: %v finished messages are not indexed, and were not searched\n", n)
	}
	return nil
}

// formatMillis converts a Unix time in milliseconds to RFC 3339, and anything else to nil.
func formatMillis(v any) any {
	var ms int64
	if _, err := fmt.Sscan(fmt.Sprint(v), &ms); err != nil {
		return nil
	}
	return time.UnixMilli(ms).UTC().Format(time.RFC3339)
}

func rescheduleMessage(r *run, at string) error {
	r.banner("Rescheduling messages with ID %q in queue %q in vhost %q ...", r.args[1], r.args[0], r.vhost)
	where := strings.Replace(r.messagesPath(), "?", "/reschedule?", 1)
	result, err := r.object(http.MethodPost, where, Table{{"at", at}})
	if err != nil {
		return explainMessageError(err)
	}
	r.printValue(result, fmt.Sprintf("Rescheduled: %v. Unchanged: %v. Unacknowledged and not rescheduled: %v.",
		result.get("rescheduled"), result.get("unchanged"), result.get("held")))
	if isPositive(result.get("unchanged")) && at != "now" {
		fmt.Fprintln(r.errOut, "Warning: ready and retrying messages cannot be postponed; cancel and publish them again")
	}
	r.warnIfIncomplete(result)
	return nil
}

func cancelMessage(f *pflag.FlagSet) action {
	held := f.Bool("held", false, "also delete unacknowledged messages, once their consumer requeues or rejects them")
	return func(r *run) error {
		found, err := r.findByID()
		if err != nil {
			return err
		}
		waiting := slices.DeleteFunc(tables(found.get("items")), func(m Table) bool {
			return m.text("state") == "finished" ||
				m.text("state") == "parked" && m.text("parked.reason") != "invalid_due_time"
		})
		where, scope := r.messagesPath(), "unless they are unacknowledged"
		if *held {
			where, scope = where+"&held=cancel", "including unacknowledged ones"
		}
		// Even without a match, the command warns: a message may arrive or be requeued in the meantime.
		fmt.Fprintf(r.errOut, "Warning: cancel_message deletes the messages with ID %q from queue %q in vhost %q, "+
			"%s. Current matches: %d\n", r.args[1], r.args[0], r.vhost, scope, len(waiting))
		for _, m := range waiting {
			fmt.Fprintf(r.errOut, "  %s, %v bytes: %q\n", m.text("state"), m.get("payload_bytes"), m.text("payload"))
		}
		if found.get("truncated") == true {
			fmt.Fprintln(r.errOut, "  and possibly more")
		}
		if err := r.askToContinue(); err != nil {
			return err
		}
		result, err := r.object(http.MethodDelete, where, nil)
		if err != nil {
			return explainMessageError(err)
		}
		text := fmt.Sprintf("Cancelled: %v. Unacknowledged and not cancelled: %v.", result.get("cancelled"), result.get("held"))
		if *held {
			text += fmt.Sprintf(" Of these, never delivered again: %v.", result.get("marked"))
		} else if isPositive(result.get("held")) {
			fmt.Fprintln(r.errOut, "Warning: unacknowledged messages are delivered again if their consumer disconnects; "+
				"to prevent that, repeat the command with --held")
		}
		r.printValue(result, text)
		r.warnIfIncomplete(result)
		return nil
	}
}

func replay(f *pflag.FlagSet) action {
	tasks := taskFilterFlags(f)
	f.StringVar(&tasks.id, "id", "", "only messages with this `ID`")
	skipCancelled := f.Bool("skip-cancelled", false, "do not replay cancelled messages")
	all := f.Bool("all", false, "replay the whole stream; required if there is no filter")
	limit := f.Int("limit", 0, "replay at most this `NUMBER` of messages")
	rate := f.Int("rate", 0, "replay at most this `NUMBER` of messages per second")
	dryRun := f.Bool("dry-run", false, "only count the messages")
	return func(r *run) error {
		filter, err := tasks.members(r)
		if err != nil {
			return err
		}
		if *all != (len(filter) == 0) {
			return r.command.argumentError(r.tool, r.args,
				"Specify either --all, or at least one of --id, --name, --queue, --result, --since, --until.")
		}
		if *skipCancelled {
			filter = append(filter, Pair{"skip_cancelled", true})
		} else if tasks.result == "" {
			fmt.Fprintln(r.errOut, "Warning: the replay includes cancelled messages; to skip them, add --skip-cancelled")
		}
		body := Table{{"replay", true}}
		if len(filter) > 0 {
			body = append(body, Pair{"filter", filter})
		}
		body = slices.Concat(body, Table{{"dry_run", *dryRun}}, given(f, Table{{"limit", *limit}, {"rate", *rate}}))
		q, err := r.object(http.MethodGet, api.Path("queues", r.vhost, r.args[0]), nil)
		if err != nil {
			return explainMessageError(err)
		}
		if q.text("type") != "stream" {
			return failed(exitUnavailable, fmt.Sprintf("queue %q is not a stream; name its history stream instead", r.args[0]))
		}
		r.banner("Replaying messages from stream %q in vhost %q ...", r.args[0], r.vhost)
		job, err := r.awaitRedrive(body, "replay")
		if err != nil {
			return err
		}
		return r.reportReplay(job)
	}
}

// awaitRedrive starts a job on the queue in the first argument, and returns it when it has ended. noun names the job.
func (r *run) awaitRedrive(body Table, noun string) (Table, error) {
	where, deadline := "leveret/"+api.Path("queues", r.vhost, r.args[0], "redrive"), r.moveDeadline()
	job, err := r.object(http.MethodPost, where, body)
	if err != nil {
		return nil, explainMessageError(err)
	}
	for where += fmt.Sprint("/", job.get("id")); ; time.Sleep(movePollInterval) {
		switch job, err = r.object(http.MethodGet, where, nil); {
		case err != nil || job.text("state") != "running":
			return job, explainMessageError(err)
		case isPast(deadline):
			return nil, &Exit{exitTimeout, "Error: timed out waiting for the " + noun + ", which continues in the " +
				"background; to stop it, send DELETE /api/" + where}
		}
	}
}

// redriveError returns the error for a job that has not run to its end, or nil.
func redriveError(job Table, noun string) error {
	switch job.text("state") {
	case "done":
		return nil
	case "cancelled":
		return failed(exitUnavailable, "the "+noun+" was cancelled before its end")
	}
	return failed(exitUnavailable, "the "+noun+" failed: "+EscapeLine(job.text("reason")))
}

// reportReplay prints the result of a finished job, and fails unless it has replayed every match.
func (r *run) reportReplay(job Table) error {
	label := "Replayed"
	if job.get("dry_run") == true {
		label = "Dry run, would replay"
	}
	r.printValue(job, fmt.Sprintf("%s: %v.", label, job.get("moved")))
	switch err := redriveError(job, "replay"); {
	case err != nil:
		return err
	case isPositive(job.get("unroutable")) || isPositive(job.get("refused")):
		return failed(exitUnavailable, fmt.Sprintf("not replayed: %v messages whose queue no longer exists, and %v whose "+
			"queue is full, down or not writable for this user; fix the queue and replay them with --queue",
			job.get("unroutable"), job.get("refused")))
	}
	return nil
}
