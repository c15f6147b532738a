package ctl

import (
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/pflag"

	"github.com/leveretmq/leveret/mgmt/api"
)

var redriveCommand = command{
	use:   "redrive QUEUE",
	short: "Move dead letters from a dead-letter queue back to the queues that they came from",
	long: "The command moves the messages that pass all filters. It waits until the redrive ends, with no limit " +
		"unless you set --timeout. If you interrupt the command, the redrive continues. If a target's length limit " +
		"could remove messages, the command warns, and asks for confirmation on a terminal. If a target has a history, " +
		"the dead letters of tasks that need no further run stay in QUEUE.",
	example: "redrive webhooks.dlq --header tenant=acme --rate 50 --dry-run",
	flags:   redriveDeadLetters,
	yes:     promptHelp,
}

func redriveDeadLetters(f *pflag.FlagSet) action {
	target, filter := redriveTargetFlags(f), redriveFilterFlags(f)
	limit := f.Int("limit", 0, "move at most this `NUMBER` of messages")
	rate := f.Int("rate", 0, "move at most this `NUMBER` of messages per second")
	keep := f.Bool("copy", false, "also leave the messages in QUEUE")
	repeat := f.Bool("repeat", false, "also move the dead letters whose tasks have succeeded, or are waiting or running")
	dryRun := f.Bool("dry-run", false, "only count the messages for each target queue")
	return func(r *run) error {
		to, err := target(r)
		if err != nil {
			return err
		}
		selection, err := filter(r)
		if err != nil {
			return err
		}
		body := slices.Concat(to, selection, given(f, Table{{"limit", *limit}, {"copy", *keep}, {"repeat", *repeat}}))
		if q, err := r.queue(r.args[0], "type"); err != nil {
			return r.explainMissingView(err)
		} else if q.Type == "stream" {
			return failed(exitUnavailable, fmt.Sprintf("queue %q is a stream; to run the tasks of a history stream "+
				"again, use `leveret queues replay`", r.args[0]))
		}
		const leftovers = "not redriven: %v messages without an existing target queue, and %v whose target is " +
			"full, down or not writable for this user; fix the target, or choose another with --to"
		r.banner("Redriving messages from queue %q in vhost %q ...", r.args[0], r.vhost)
		preview := slices.Concat(body, Table{{"dry_run", true}})
		if *dryRun {
			return r.redrive(preview, "redrive", "Dry run, would redrive", leftovers)
		}
		if err := r.confirmPreview(preview, "redrive"); err != nil {
			return err
		}
		return r.redrive(append(body, given(f, Table{{"rate", *rate}})...), "redrive", "Redriven", leftovers)
	}
}

// confirmPreview runs the dry run of a job, and warns if the job would push messages out of its target queues.
// A dry run reads as much as the job, so there is none if no queue has a length limit.
func (r *run) confirmPreview(preview Table, noun string) error {
	var queues []Table
	err := r.get(api.Path("queues", r.vhost)+"?columns=type,arguments,effective_policy_definition", &queues)
	if err == nil && !slices.ContainsFunc(queues, func(q Table) bool {
		return q.text("type") != "stream" && min(lengthLimit(q, "max-length"), lengthLimit(q, "max-length-bytes")) < noLimit
	}) {
		return nil
	}
	planned, _, err := r.awaitRedrive(preview, "dry run before the "+noun)
	if err != nil {
		return err
	}
	return r.confirmOverflow(planned.Targets...)
}

// redriveTargetFlags returns a function that gives the member "to" of a request, or nothing for the default.
func redriveTargetFlags(f *pflag.FlagSet) func(*run) (Table, error) {
	queue := f.String("to", "", "move the messages to this `QUEUE`")
	exchange := f.String("to-exchange", "", "publish the messages to this `EXCHANGE`")
	key := f.String("routing-key", "", "with --to-exchange, replace the routing key with `KEY`")
	original := f.Bool("to-original-exchange", false,
		"publish each message to its original exchange, so that every subscriber gets it again")
	return func(r *run) (to Table, _ error) {
		if *queue != "" {
			to = append(to, Pair{"to", Table{{"queue", *queue}}})
		}
		if *exchange != "" {
			to = append(to, Pair{"to", append(Table{{"exchange", *exchange}}, given(f, Table{{"routing_key", *key}})...)})
		} else if *key != "" {
			return nil, r.command.argumentError(r.tool, r.args, "--routing-key needs --to-exchange.")
		}
		if *original {
			to = append(to, Pair{"to", "exchange"})
		}
		if len(to) > 1 {
			return nil, r.command.argumentError(r.tool, r.args,
				"Specify only one of --to, --to-exchange and --to-original-exchange.")
		}
		return to, nil
	}
}

// redriveFilterFlags returns a function that gives the member "filter" of a request, or nothing for all messages.
func redriveFilterFlags(f *pflag.FlagSet) func(*run) (Table, error) {
	pairs := f.StringArray("header", nil, "only messages with this header, as `NAME=VALUE`; repeatable")
	text := f.String("text", "", "only messages that contain this `TEXT`")
	state := f.String("state", "", "only messages in this `STATE`: ready (the default), delayed or parked")
	seqs := f.UintSlice("seq", nil, "only the messages with these sequence `NUMBERS`, separated by commas")
	return func(r *run) (Table, error) {
		filter := given(f, Table{{"text", *text}, {"state", *state}})
		var headers Table
		for _, pair := range *pairs {
			name, value, ok := strings.Cut(pair, "=")
			if !ok || name == "" || slices.ContainsFunc(headers, func(p Pair) bool { return p.Name == name }) {
				return nil, r.command.argumentError(r.tool, r.args,
					"Invalid value for --header, expected NAME=VALUE, and each name only once.")
			}
			headers = append(headers, Pair{name, value})
		}
		if f.Changed("header") {
			filter = append(filter, Pair{"headers", headers})
		}
		var numbers []any
		for _, seq := range *seqs {
			numbers = append(numbers, int64(seq))
		}
		if f.Changed("seq") {
			filter = append(filter, Pair{"seq", numbers})
		}
		if len(filter) == 0 {
			return nil, nil
		}
		return Table{{"filter", filter}}, nil
	}
}

// describeTargets returns a line for each target of a dry run of the command redrive, each after a line break.
func (r *run) describeTargets(job *api.RedriveJob) (text string) {
	if !job.DryRun || r.command.name() != "redrive" {
		return ""
	}
	for _, t := range job.Targets {
		text += fmt.Sprintf("\n  %d to queue %q", t.Messages, t.Queue)
	}
	if job.Others > 0 {
		text += fmt.Sprintf("\n  %d to other queues", job.Others)
	}
	return text
}
