package ctl

import (
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/leveretmq/leveret/mgmt/api"
)

var findTaskCommand = command{
	use:   "find_task TERM",
	short: "Show the timeline of the tasks with an ID, a business key or a trace ID",
	long: "The command searches all queues and history streams of the virtual host that you may read. TERM is an ID, " +
		"the key that the policy key key-by selects, a trace ID, or a traceparent. Times are in UTC. The exit code " +
		"is 69 if it finds nothing and could not search everything.",
	example: "find_task 4711 --vhost shop",
	flags:   findTask,
}

// maxUnsearchedShown limits the warnings of a user who may read only few of many queues.
const maxUnsearchedShown = 20

func findTask(f *pflag.FlagSet) action {
	limit := f.Int("limit", 100, "read at most `N` matching messages of each queue and stream, up to 500")
	return func(r *run) error {
		r.banner("Finding tasks with ID, key or trace ID %q in vhost %q ...", r.args[0], r.vhost)
		query := url.Values{"q": {r.args[0]}, "limit": {fmt.Sprint(*limit)}}
		var found api.TaskSearch
		raw, err := r.fetch(http.MethodGet, "leveret/"+api.Path("tasks", r.vhost)+"?"+query.Encode(), nil, &found)
		if err != nil {
			return explainMessageError(err)
		}
		stories := make([]string, len(found.Items))
		for i := range found.Items {
			stories[i] = formatStory(&found.Items[i])
		}
		if len(stories) == 0 && len(found.Unsearched) == 0 {
			stories = []string{"No task has this ID, key or trace ID."}
		} else if len(stories) == 0 {
			stories = []string{"No task was found in the queues that could be searched."}
		}
		r.printValue(tableOf(raw), strings.Join(stories, "\n\n"))
		for _, q := range found.Unsearched[:min(len(found.Unsearched), maxUnsearchedShown)] {
			fmt.Fprintf(r.errOut, "Warning: %q may have further matches: %s\n", q.Queue, EscapeLine(q.Reason))
		}
		if n := len(found.Unsearched) - maxUnsearchedShown; n > 0 {
			fmt.Fprintf(r.errOut, "Warning: so may %d other queues; --formatter json lists them\n", n)
		}
		if len(found.Items) == 0 && len(found.Unsearched) > 0 {
			return failed(exitUnavailable, "the search is incomplete")
		}
		return nil
	}
}

// formatStory returns a heading, and one line for each event.
func formatStory(s *api.TaskStory) string {
	title := "Message without an ID"
	if s.ID != nil {
		title = "Task " + EscapeLine(*s.ID)
	}
	lines := []string{title + ": " + EscapeLine(s.Status) +
		details("name", orZero(s.Name), "key", orZero(s.Key), "trace", orZero(s.TraceID))}
	width := 0
	for _, e := range s.Timeline {
		width = max(width, len(EscapeLine(e.Queue)))
	}
	for _, e := range s.Timeline {
		at, attempt, due := "now", "", ""
		if e.At != nil {
			at = time.UnixMilli(*e.At).UTC().Format("2006-01-02T15:04:05.000Z")
		} else if e.Stream != "" || e.Attempt > 0 {
			at = "unknown"
		}
		if e.Attempt > 0 {
			attempt = fmt.Sprint(e.Attempt)
		}
		if e.DueAt != 0 {
			due = formatMillis(&e.DueAt)
		}
		lines = append(lines, fmt.Sprintf("  %-24s  %-*s  %s%s", at, width, EscapeLine(e.Queue), EscapeLine(e.Event),
			details("attempt", attempt, "connection", e.Connection, "host", e.Host, "user", e.User, "by", e.By,
				"from", e.From, "due", due, "reason", e.Reason, "error", e.Error)))
		for line := range strings.Lines(e.Traceback) {
			lines = append(lines, "      "+EscapeLine(strings.TrimRight(line, "\r\n")))
		}
	}
	return strings.Join(lines, "\n")
}

// details formats those of the pairs of labels and values that have a value.
func details(pairs ...string) string {
	var parts []string
	for ; len(pairs) > 0; pairs = pairs[2:] {
		if pairs[1] != "" {
			parts = append(parts, pairs[0]+" "+EscapeLine(pairs[1]))
		}
	}
	if parts == nil {
		return ""
	}
	return " (" + strings.Join(parts, ", ") + ")"
}
