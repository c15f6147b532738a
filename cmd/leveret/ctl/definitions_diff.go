package ctl

import (
	"cmp"
	"fmt"
	"io"
	"strings"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/mgmt/api"
)

// importDiff is the response to the dry run of an import.
type importDiff struct {
	broker.ImportPlan
	Impact      []api.Impact `json:"impact"`
	RemoteLinks []struct {
		Component string   `json:"component"`
		VHost     string   `json:"vhost"`
		Name      string   `json:"name"`
		Brokers   []string `json:"brokers"`
	} `json:"remote_links"`
}

func (d *importDiff) print(w io.Writer) {
	printPlanned(w, "+", d.New, 0)
	printPlanned(w, "~", d.Changed, d.More)
	printPlanned(w, "-", d.Pruned, d.MorePruned)
	printPlanned(w, "=", d.Kept, d.MoreKept)
	printPlanned(w, "?", d.Unknown, d.MoreUnknown)
	fmt.Fprintf(w, "%d new or changed, %d pruned, %d conflicting, %d skipped, %d unchanged\n",
		len(d.New)+len(d.Changed)+d.More, len(d.Pruned)+d.MorePruned, d.Conflicts, d.Skipped-d.Conflicts, d.Same)
}

// printPlanned prints a line for each item, and one for each of its changed fields.
func printPlanned(w io.Writer, sign string, items []broker.PlannedItem, more int) {
	for i := range items {
		item, sign := &items[i], sign
		if item.Skipped {
			sign = "!"
		}
		fmt.Fprintln(w, sign, EscapeLine(describePlanned(item, sign == "!" || sign == "?")))
		for _, c := range item.Changes {
			from, to := cmp.Or(string(c.From), "null"), cmp.Or(string(c.To), "null")
			change := from + " -> " + to
			if from == to { // the node has withheld a secret
				change = "changed"
			}
			fmt.Fprintln(w, "   ", EscapeLine(c.Field+": "+change))
		}
	}
	if more > 0 {
		fmt.Fprintf(w, "  and %d more\n", more)
	}
}

func describePlanned(item *broker.PlannedItem, isWarning bool) string {
	kind, details := strings.ReplaceAll(item.Kind, "_", " "), []string{}
	switch {
	case item.Conflict:
		details = append(details, "exists with other properties, which an import cannot change")
	case isWarning:
		details = append(details, item.Text)
	case kind == "parameter":
		kind = item.Text
	case kind == "binding":
		details = append(details, fmt.Sprintf("routing key %q", item.Text))
	case item.Text != "" && (len(item.Changes) == 0 || item.Patterns != ""): // a topic permission's exchange
		details = append(details, item.Text)
	}
	if len(item.Changes) == 0 && item.Patterns+string(item.Details) != "" {
		details = append(details, item.Patterns+string(item.Details))
	}
	if len(item.Next) > 0 {
		details = append(details, fmt.Sprint("runs next at ", formatMillis(&item.Next[0])))
	}
	if item.Reason != "" {
		details = append(details, "kept because "+item.Reason)
	}
	text := fmt.Sprintf("%s %q", kind, item.Name)
	if item.VHost != "" {
		text += fmt.Sprintf(" in vhost %q", item.VHost)
	}
	if len(details) > 0 {
		text += ": " + strings.Join(details, ", ")
	}
	return text
}

// messagesAtRisk returns the part of seen_messages that belongs to one virtual host.
func messagesAtRisk(i *api.Impact) int {
	n := i.Dropped + i.DeadLettered + i.Parked + i.AfterRequeue
	for _, s := range i.Stricter {
		if s.Key == "expires" {
			n += s.Messages
		}
	}
	return n
}

// printImpact warns about what the import would do to messages.
func (d *importDiff) printImpact(w io.Writer) {
	for _, i := range d.Impact {
		var lines []string
		add := func(n int, format string, args ...any) {
			if n > 0 {
				lines = append(lines, "  "+EscapeLine(fmt.Sprintf(format, args...))+fmt.Sprintf(": %d\n", n))
			}
		}
		add(i.Dropped, "messages that are dropped immediately")
		add(i.DeadLettered, "messages that are dead-lettered immediately")
		add(i.Parked, "messages that are parked immediately")
		for _, q := range i.Losing {
			add(q.Removed, "  from queue %q", q.Name)
		}
		add(i.AfterRequeue, "messages that are removed if consumers requeue theirs")
		add(i.Displaced, "messages that dead letters push out of full queues")
		for _, s := range i.Stricter {
			add(s.Queues, "queues that can lose more messages, because %s changes or no longer applies", s.Key)
		}
		add(i.Uncounted, "queues whose messages cannot be counted, because their node is unreachable")
		add(i.ReplicaChanges, "queues whose replica settings change")
		if len(lines) > 0 {
			fmt.Fprintf(w, "Warning: the policies affect queues in vhost %q:\n%s", i.VHost, strings.Join(lines, ""))
		}
	}
	for _, l := range d.RemoteLinks {
		fmt.Fprintf(w, "Warning: %s %q in vhost %q consumes from another broker: %s\n", l.Component, l.Name, l.VHost,
			EscapeLine(strings.Join(l.Brokers, ", ")))
	}
}
