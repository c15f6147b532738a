package ctl

import (
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"time"
	"unicode"

	"github.com/spf13/pflag"

	"github.com/leveretmq/leveret/mgmt/api"
)

// The commands and columns for scheduled delivery, limits and message groups are Leveret extensions.

// workColumns returns columns of list_queues.
func workColumns() []column {
	const counts = "messages_stored messages_removed messages_delayed messages_scheduled messages_deliverable " +
		"messages_parked message_bytes_parked"
	return append(plainColumns(counts), []column{
		{name: "max_in_flight", field: "work.limits.max_in_flight"},
		{name: "delivery_rate", field: "work.limits.rate.count"},
		{name: "delivery_rate_period", field: "work.limits.rate.period_ms"},
		{name: "throttled_by", field: "work.limits.throttled_by"},
		{name: "groups", field: "work.groups.count"},
		{name: "groups_blocked", field: "work.groups.blocked"},
	}...)
}

var listScheduledCommand = command{
	use:     "list_scheduled QUEUE",
	short:   "List the next scheduled messages of a queue, earliest due time first",
	long:    "Times are in UTC. The body is truncated to 64 bytes.",
	example: "list_scheduled celery --limit 10",
	flags:   listScheduled,
}

var listGroupsCommand = command{
	use:   "list_groups QUEUE",
	short: "List the largest or the longest-blocked message groups of a queue",
	long: "A blocked group has ready messages that it may not deliver. blocked_by is in_flight, retry, rate, " +
		"held or backlog. Times are in UTC.",
	example: "list_groups orders --blocked",
	flags:   listGroups,
}

// fetchQueueView gets an endpoint below the queue in the first argument. query is appended to the
// parameter for --limit.
func (r *run) fetchQueueView(endpoint string, limit int, query string, result any) error {
	where := fmt.Sprintf("leveret/%s?limit=%d%s", api.Path("queues", r.vhost, r.args[0], endpoint), limit, query)
	return r.explainMissingView(r.get(where, result))
}

// explainMissingView converts the 404 of an endpoint below the queue in the first argument.
func (r *run) explainMissingView(err error) error {
	if api.HasStatus(err, http.StatusNotFound) {
		return failed(exitUnavailable, fmt.Sprintf("queue %q in vhost %q was not found; check the name with "+
			"`leveret ctl list_queues`, and set the virtual host with --vhost", r.args[0], r.vhost))
	}
	return err
}

func listScheduled(f *pflag.FlagSet) action {
	limit := f.Int("limit", 20, "list at most `N` messages, up to 500")
	return func(r *run) error {
		var v api.Counted[Table]
		if err := r.fetchQueueView("scheduled", *limit, fmt.Sprint("&truncate=", peekBodyBytes), &v); err != nil {
			return err
		}
		r.banner("Scheduled messages in queue %q: %v", r.args[0], v.Total)
		r.printMessageRows(v.Items, append(plainColumns("due_at seq routing_key"),
			column{name: "message_id", field: "properties.message_id"},
			column{name: "correlation_id", field: "properties.correlation_id"}, column{name: "payload", field: "payload"}))
		return nil
	}
}

func listGroups(f *pflag.FlagSet) action {
	blocked := f.Bool("blocked", false, "list the groups that have been blocked longest, instead of the largest")
	limit := f.Int("limit", 20, "list at most `N` groups, up to 100")
	return func(r *run) error {
		var v api.Groups
		if err := r.fetchQueueView("groups", *limit, "", &v); err != nil {
			return err
		}
		if v.By == nil {
			return failed(exitUnavailable, fmt.Sprintf("queue %q in vhost %q has no message groups; "+
				"enable them with the policy key group-by", r.args[0], r.vhost))
		}
		r.banner("Groups in queue %q by %q, mode %s: %v, of which blocked: %v", r.args[0], *v.By, orZero(v.Mode),
			v.Total, v.Blocked)
		groups := v.Largest
		if *blocked {
			groups = v.LongestBlocked
		}
		r.printMessageRows(rowsOf(groups), plainColumns("name ready in_flight blocked_by blocked_since"))
		return nil
	}
}

// printMessageRows prints rows whose texts come from publishers. Except in JSON, it quotes texts with
// control characters, which a terminal would interpret, and formats times.
func (r *run) printMessageRows(rows []Table, columns []column) {
	if r.formatter != "json" {
		for _, row := range rows {
			formatForTerminal(row)
		}
	}
	r.printStreamed(columns, rows)
}

func formatForTerminal(row Table) {
	for i, p := range row {
		switch v := p.Value.(type) {
		case nil:
		case Table:
			formatForTerminal(v)
		case string:
			if strings.ContainsFunc(v, func(c rune) bool { return !unicode.IsPrint(c) }) {
				row[i].Value = strconv.Quote(v)
			}
		default:
			if p.Name == "due_at" || p.Name == "blocked_since" || p.Name == "finished_at" {
				row[i].Value = time.UnixMilli(row.integer(p.Name)).UTC().Format("2006-01-02T15:04:05.000Z")
			}
		}
	}
}

// warnIfWaiting warns that the command deletes the messages of a queue that are neither ready nor unacknowledged. q
// must have the countColumns.
func (r *run) warnIfWaiting(name string, q api.QueueStatus) {
	warn := func(state string, n int64) {
		if n > 0 {
			fmt.Fprintf(r.errOut, "Warning: %s also deletes the %s messages of queue %q (messages: %d).\n",
				r.command.name(), state, name, n)
		}
	}
	retrying, parked := max(0, q.Delayed-q.Scheduled), orZero(q.Parked)
	if q.Parked == nil && q.Ready != nil { // MixedCluster: only the total has them
		parked = orZero(q.Messages) - *q.Ready - q.Unacked - retrying
	}
	warn("scheduled", q.Scheduled)
	warn("retrying", retrying)
	warn("parked", parked)
}
