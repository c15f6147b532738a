package ctl

import (
	"encoding/json"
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
			long: "The command runs each task that passes all filters once. It skips the tasks that are waiting or " +
				"running, and those that have succeeded or were cancelled or dismissed, unless --result asks for that " +
				"result. It waits until the replay ends, with no limit unless you set --timeout. If you interrupt the " +
				"command, the replay continues. If a queue's length limit could remove messages, the command warns, and " +
				"asks for confirmation on a terminal.",
			example: "replay tasks.history --result failed --since 2h",
			flags:   replay,
			yes:     promptHelp,
		},
		enableHistoryCommand, listTasksCommand, listFailuresCommand, dismissFailuresCommand, findTaskCommand,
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
		return failed(exitUnavailable, EscapeLine(strings.ReplaceAll(strings.TrimSpace(err.Error()), "\n\n", ": ")))
	}
	return err
}

// findByID returns the response of a search.
func (r *run) findByID() (api.Messages, error) {
	found := api.Messages{Search: &api.Search{}}
	err := r.get(fmt.Sprintf("%s&limit=%d&truncate=%d", r.messagesPath(), maxFoundMessages, peekBodyBytes), &found)
	return found, explainMessageError(err)
}

func (r *run) warnIfIncomplete(warning string, unindexed int) {
	if warning != "" {
		fmt.Fprintf(r.errOut, "Warning: %s\n", EscapeLine(warning))
	}
	if unindexed > 0 {
		fmt.Fprintf(r.errOut, "Warning: %v messages in %q are not indexed, and were not searched\n", unindexed, r.args[0])
	}
}

func findMessage(r *run) error {
	r.banner("Finding messages with ID %q in queue %q in vhost %q ...", r.args[1], r.args[0], r.vhost)
	found, err := r.findByID()
	if err != nil {
		return err
	}
	rows, marked := rowsOf(found.Items), 0
	for i, m := range found.Items {
		rows[i] = append(rows[i], Pair{"due", formatMillis(m.DueAt)},
			Pair{"finished", formatMillis(orZero(orZero(m.Match).Outcome).FinishedAt)})
		if r.formatter != "json" {
			formatForTerminal(rows[i])
		}
		if m.Marked {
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
	r.warnIfIncomplete(found.Warning, int(found.Unindexed))
	if found.Truncated {
		fmt.Fprintln(r.errOut, "Warning: more messages have this ID than are shown")
	}
	history := orZero(found.History)
	if problem := orZero(history.Error); problem != "" {
		fmt.Fprintf(r.errOut, "Warning: finished messages were not searched: %s\n", EscapeLine(problem))
	}
	if n := history.Unindexed; n > 0 {
		fmt.Fprintf(r.errOut, "Warning: %v finished messages are not indexed, and were not searched\n", n)
	}
	return nil
}

// formatMillis converts a Unix time in milliseconds to RFC 3339, and nil to "".
func formatMillis(ms *int64) string {
	if ms == nil {
		return ""
	}
	return time.UnixMilli(*ms).UTC().Format(time.RFC3339)
}

func rescheduleMessage(r *run, at string) error {
	r.banner("Rescheduling messages with ID %q in queue %q in vhost %q ...", r.args[1], r.args[0], r.vhost)
	where := strings.Replace(r.messagesPath(), "?", "/reschedule?", 1)
	var result api.Rescheduling
	raw, err := r.fetch(http.MethodPost, where, api.RescheduleRequest{At: api.Time(at)}, &result)
	if err != nil {
		return explainMessageError(err)
	}
	r.printValue(tableOf(raw), fmt.Sprintf("Rescheduled: %v. Unchanged: %v. Unacknowledged and not rescheduled: %v.",
		result.Rescheduled, result.Unchanged, result.Held))
	if result.Unchanged > 0 && at != "now" {
		fmt.Fprintln(r.errOut, "Warning: ready and retrying messages cannot be postponed; cancel and publish them again")
	}
	r.warnIfIncomplete(result.Warning, result.Unindexed)
	return nil
}

func cancelMessage(f *pflag.FlagSet) action {
	held := f.Bool("held", false, "also delete unacknowledged messages, once their consumer requeues or rejects them")
	return func(r *run) error {
		found, err := r.findByID()
		if err != nil {
			return err
		}
		waiting := slices.DeleteFunc(found.Items, func(m api.Message) bool {
			return m.State == "finished" || m.State == "parked" && orZero(m.Parked).Reason != "invalid_due_time"
		})
		where, scope := r.messagesPath(), "unless they are unacknowledged"
		if *held {
			where, scope = where+"&held=cancel", "including unacknowledged ones"
		}
		// Even without a match, the command warns: a message may arrive or be requeued in the meantime.
		fmt.Fprintf(r.errOut, "Warning: cancel_message deletes the messages with ID %q from queue %q in vhost %q, "+
			"%s. Current matches: %d\n", r.args[1], r.args[0], r.vhost, scope, len(waiting))
		for _, m := range waiting {
			fmt.Fprintf(r.errOut, "  %s, %v bytes: %q\n", m.State, m.PayloadBytes, m.Text)
		}
		if found.Truncated {
			fmt.Fprintln(r.errOut, "  and possibly more")
		}
		if err := r.askToContinue(); err != nil {
			return err
		}
		var result api.Cancellation
		raw, err := r.fetch(http.MethodDelete, where, nil, &result)
		if err != nil {
			return explainMessageError(err)
		}
		text := fmt.Sprintf("Cancelled: %v. Unacknowledged and not cancelled: %v.", result.Cancelled, result.Held)
		if *held {
			text += fmt.Sprintf(" Of these, never delivered again: %v.", orZero(result.Marked))
		} else if result.Held > 0 {
			fmt.Fprintln(r.errOut, "Warning: unacknowledged messages are delivered again if their consumer disconnects; "+
				"to prevent that, repeat the command with --held")
		}
		r.printValue(tableOf(raw), text)
		r.warnIfIncomplete(result.Warning, result.Unindexed)
		return nil
	}
}

func replay(f *pflag.FlagSet) action {
	tasks := failureFilterFlags(f)
	repeat := f.Bool("repeat", false, "replay every matching entry, whatever has become of its task")
	skipCancelled := f.Bool("skip-cancelled", false, "with --repeat, do not replay cancelled messages")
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
			return r.command.argumentError(r.tool, r.args, filterRequired)
		}
		if *skipCancelled {
			filter = append(filter, Pair{"skip_cancelled", true})
		} else if *repeat && tasks.result == "" && tasks.group == "" {
			fmt.Fprintln(r.errOut, "Warning: --repeat also replays cancelled messages; to skip them, add --skip-cancelled")
		}
		body := Table{{"replay", true}}
		if len(filter) > 0 {
			body = append(body, Pair{"filter", filter})
		}
		body = append(body, given(f, Table{{"limit", *limit}, {"repeat", *repeat}})...)
		q, err := r.queue(r.args[0], "type")
		if err != nil {
			return explainMessageError(err)
		}
		if q.Type != "stream" {
			return failed(exitUnavailable, fmt.Sprintf("queue %q is not a stream; name its history stream instead", r.args[0]))
		}
		r.banner("Replaying messages from stream %q in vhost %q ...", r.args[0], r.vhost)
		const leftovers = "not replayed: %v messages whose queue no longer exists, and %v whose queue is full, down " +
			"or not writable for this user; fix the queue and replay them with --queue"
		preview := slices.Concat(body, Table{{"dry_run", true}})
		if *dryRun {
			return r.redrive(preview, "replay", "Dry run, would replay", leftovers)
		} else if err := r.confirmPreview(preview, "replay"); err != nil {
			return err
		}
		return r.redrive(append(body, given(f, Table{{"rate", *rate}})...), "replay", "Replayed", leftovers)
	}
}

// redrive runs a job on the queue in the first argument, and prints label with the number of moved messages. noun
// names the job. It fails unless the job has moved every message that it selected; leftovers formats the numbers of
// the unroutable and the refused ones.
func (r *run) redrive(body Table, noun, label, leftovers string) error {
	job, raw, err := r.awaitRedrive(body, noun)
	if err != nil {
		return err
	}
	r.printValue(tableOf(raw), fmt.Sprintf("%s: %v.", label, job.Moved)+r.describeTargets(&job)+
		describeSkipped(&job.Skipped))
	switch {
	case job.State == "cancelled":
		return failed(exitUnavailable, "the "+noun+" was cancelled before its end")
	case job.State != "done":
		return failed(exitUnavailable, "the "+noun+" failed: "+EscapeLine(job.Reason))
	case job.Unroutable > 0 || job.Refused > 0:
		r.warnIfIncomplete(job.Reason, 0)
		return failed(exitUnavailable, fmt.Sprintf(leftovers, job.Unroutable, job.Refused))
	}
	return nil
}

// awaitRedrive starts a job on the queue in the first argument, and returns it when it has ended.
func (r *run) awaitRedrive(body Table, noun string) (job api.RedriveJob, raw json.RawMessage, err error) {
	where, deadline := "leveret/"+api.Path("queues", r.vhost, r.args[0], "redrive"), r.moveDeadline()
	raw, err = r.fetch(http.MethodPost, where, body, &job)
	for where += fmt.Sprint("/", job.ID); err == nil; time.Sleep(movePollInterval) {
		if raw, err = r.fetch(http.MethodGet, where, nil, &job); err != nil || job.State != "running" {
			break
		}
		if isPast(deadline) {
			return job, nil, &Exit{exitTimeout, "Error: timed out waiting for the " + noun + ", which continues in the " +
				"background; to stop it, send DELETE /api/" + where}
		}
	}
	return job, raw, explainMessageError(err)
}
