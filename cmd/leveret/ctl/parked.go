package ctl

import (
	"cmp"
	"fmt"
	"math"
	"net/url"
	"slices"

	"github.com/spf13/pflag"

	"github.com/leveretmq/leveret/mgmt/api"
)

// parkedCommands returns the commands for parked messages (Leveret extensions).
func parkedCommands() []command {
	return []command{
		{
			use:   "list_parked [NAME]",
			short: "List the queues and exchanges with parked messages, or the parked messages of one",
			long: "The broker parks a message that it cannot dead-letter, route or deliver, instead of dropping it. " +
				"Times are in UTC. The body is truncated to 64 bytes.",
			example: "list_parked orders --limit 10",
			flags:   listParked,
		},
		{
			use:   "redrive_parked QUEUE",
			short: "Move the parked messages of a queue to its end, or to another queue",
			long: "The messages start again with a new TTL and delivery count. The command waits until the redrive " +
				"ends, with no limit unless you set --timeout. If the target's length limit could remove messages, the " +
				"command warns, and asks for confirmation on a terminal.",
			example: "redrive_parked orders --to orders.failed",
			flags:   redriveParked,
			yes:     promptHelp,
		},
		{
			use:     "purge_parked NAME",
			short:   "Delete the parked messages of a queue or exchange, and keep its other messages",
			long:    "The command shows the number of messages first, and asks for confirmation on a terminal.",
			example: "purge_parked orders",
			flags:   purgeParked,
			yes:     promptHelp,
		},
	}
}

// ownerFlag returns a function that tells whether the first argument is a "queue" or an "exchange".
func ownerFlag(f *pflag.FlagSet) func() string {
	isExchange := f.Bool("exchange", false, "NAME is an exchange that delays messages")
	return func() string {
		if *isExchange {
			return "exchange"
		}
		return "queue"
	}
}

func (r *run) parkedExchangePath() string {
	return "leveret/" + api.Path("exchanges", r.vhost, r.args[0], "parked")
}

func listParked(f *pflag.FlagSet) action {
	ownerKind := ownerFlag(f)
	limit := f.Int("limit", 20, "list at most `N` messages, up to 500")
	return func(r *run) error {
		if len(r.args) == 0 {
			return listParkedBacklogs(r)
		}
		r.banner("Listing parked messages of %s %q in vhost %q ...", ownerKind(), r.args[0], r.vhost)
		if ownerKind() == "exchange" {
			var v api.Counted[Table]
			err := r.get(fmt.Sprint(r.parkedExchangePath(), "?limit=", *limit), &v)
			if err == nil {
				r.printMessageRows(v.Items, plainColumns("due_at reason routing_key payload_bytes"))
			}
			return explainMessageError(err)
		}
		var rows []Table
		// A page ends after a number of examined messages, so it can be empty although more are parked.
		for after := new(uint64); after != nil && len(rows) < *limit; {
			var v api.Messages
			err := r.get(fmt.Sprintf("leveret/%s?state=parked&truncate=%d&limit=%d&after=%v",
				api.Path("queues", r.vhost, r.args[0], "messages"), peekBodyBytes, *limit-len(rows), *after), &v)
			if err != nil {
				return explainMessageError(err)
			}
			for _, m := range v.Items {
				rows = append(rows, append(tableOf(m), Pair{"since", formatMillis(new(orZero(m.Parked).Since))}))
			}
			after = orZero(v.Page).Next
		}
		r.printMessageRows(rows, slices.Concat(plainColumns("seq since"), []column{{name: "reason", field: "parked.reason"},
			{name: "cause", field: "parked.cause"}, {name: "needs_redrive", field: "parked.needs_redrive"}},
			plainColumns("routing_key payload")))
		return nil
	}
}

func listParkedBacklogs(r *run) error {
	r.banner("Listing parked messages in vhost %q ...", r.vhost)
	var rows []Table
	for _, kind := range []string{"queue", "exchange"} {
		all, err := r.list(api.Path(kind+"s", r.vhost) + "?columns=name,messages_parked,message_bytes_parked,parked_reasons")
		if err != nil {
			return err
		}
		for _, row := range all {
			if row.integer("messages_parked") > 0 {
				rows = append(rows, append(row, Pair{"kind", kind}))
			}
		}
	}
	r.printMessageRows(rows, append(plainColumns("kind name messages_parked message_bytes_parked"),
		column{name: "parked_reasons", field: "parked_reasons", shape: shapeJSON}))
	return nil
}

func redriveParked(f *pflag.FlagSet) action {
	to := f.String("to", "", "move the messages to this `QUEUE`")
	limit := f.Int("limit", 0, "move at most this `NUMBER` of messages")
	rate := f.Int("rate", 0, "move at most this `NUMBER` of messages per second")
	return func(r *run) error {
		body := Table{{"filter", Table{{"state", "parked"}}}}
		if *to != "" {
			body = append(body, Pair{"to", Table{{"queue", *to}}})
		}
		body = append(body, given(f, Table{{"limit", *limit}, {"rate", *rate}})...)
		source, _ := r.queue(r.args[0], "messages_parked") // the redrive reports an error
		n := int(orZero(source.Parked))
		if *limit > 0 {
			n = min(n, *limit)
		}
		if err := r.confirmOverflow(api.QueueMessages{Queue: cmp.Or(*to, r.args[0]), Messages: n}); err != nil {
			return err
		}
		r.banner("Redriving parked messages of queue %q in vhost %q ...", r.args[0], r.vhost)
		return r.redrive(body, "redrive", "Redriven", stillParked)
	}
}

// confirmOverflow warns and asks for confirmation if moving messages to the targets could push others out. It ignores
// errors, which the redrive reports.
func (r *run) confirmOverflow(targets ...api.QueueMessages) error {
	warned := false
	for _, t := range targets {
		warned = r.warnOfOverflow(t.Queue, int64(t.Messages)) || warned
	}
	if !warned {
		return nil
	}
	advice := "To keep them, move fewer messages with --limit, or choose another queue with --to."
	if r.command.name() == "replay" {
		advice = "To keep them, replay fewer messages with --limit."
	}
	fmt.Fprintln(r.errOut, advice)
	return r.askToContinue()
}

// warnOfOverflow warns if n more messages could push others out of a queue.
func (r *run) warnOfOverflow(target string, n int64) (warned bool) {
	var q Table
	_ = r.get(api.Path("queues", r.vhost, target)+"?columns=messages_ready,arguments,effective_policy_definition", &q)
	overflow := cmp.Or(q.text("arguments.x-overflow"), q.text("effective_policy_definition.overflow"), "drop-head")
	switch surplus := q.integer("messages_ready") + n - lengthLimit(q, "max-length"); {
	case n == 0 || overflow != "drop-head":
		return false
	case surplus > 0:
		fmt.Fprintf(r.errOut, "Warning: queue %q will exceed max-length and remove its oldest messages (messages: %d).\n",
			target, surplus)
	case lengthLimit(q, "max-length-bytes") < noLimit:
		fmt.Fprintf(r.errOut, "Warning: queue %q removes its oldest messages if it exceeds max-length-bytes.\n", target)
	default:
		return false
	}
	return true
}

func purgeParked(f *pflag.FlagSet) action {
	ownerKind := ownerFlag(f)
	return func(r *run) error {
		kind := ownerKind()
		var owner api.QueueStatus // an exchange has the same member
		if err := r.get(api.Path(kind+"s", r.vhost, r.args[0])+"?columns=messages_parked", &owner); err != nil {
			return explainMessageError(err)
		}
		if owner.Parked == nil {
			return failed(exitUnavailable, fmt.Sprintf("%s %q in vhost %q is unavailable, or cannot park messages; "+
				"check the name with `leveret ctl list_parked`", kind, r.args[0], r.vhost))
		}
		n := *owner.Parked
		if n == 0 {
			r.printValue(Table{{"moved", 0}}, "No messages are parked.")
			return nil
		}
		fmt.Fprintf(r.errOut, "Warning: purge_parked deletes the parked messages of %s %q in vhost %q (messages: %d).\n",
			kind, r.args[0], r.vhost, n)
		if err := r.askToContinue(); err != nil {
			return err
		}
		if kind == "exchange" {
			return explainMessageError(r.removeSeen(n, func(query url.Values) error {
				return r.remove(withQuery(r.parkedExchangePath(), query))
			}))
		}
		// The limit spares the messages that were parked after the count, so no number of them is a reason to refuse.
		body := Table{{"to", "nowhere"}, {"filter", Table{{"state", "parked"}}}, {"limit", n}}
		return r.redrive(body, "purge", "Deleted", stillParked)
	}
}

// stillParked is the text for the messages that a redrive could not move.
const stillParked = "still parked: %v messages whose target queue does not exist, and %v whose target is full, " +
	"down or not writable for this user; fix the target, or choose another with --to"

const noLimit = math.MaxInt64

// lengthLimit returns the lower of a queue's argument and its policy key, or noLimit.
func lengthLimit(q Table, key string) int64 {
	limit := int64(noLimit)
	for _, at := range []string{"arguments.x-" + key, "effective_policy_definition." + key} {
		if q.at(at) != nil {
			limit = min(limit, q.integer(at))
		}
	}
	return limit
}
