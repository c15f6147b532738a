package ctl

import (
	"cmp"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/pflag"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/units"
	"github.com/leveretmq/leveret/mgmt/api"
)

func superStreamCommands() []command {
	return []command{
		{
			use:   "add_super_stream NAME",
			short: "Create a super stream: an exchange, and a stream for each partition",
			long: "The partitions are named NAME-0, NAME-1 and so on, or NAME-KEY with --binding-keys. The limits " +
				"apply to each partition.",
			example: "add_super_stream invoices --partitions 6 --max-age 7d",
			flags:   addSuperStream,
		},
		{
			use:   "delete_super_stream NAME",
			short: "Delete a super stream, with its partitions and all their messages",
			long: "The command first lists the partitions on standard error. On a terminal it asks for confirmation, " +
				"unless you pass --yes.",
			example: "delete_super_stream invoices",
			do:      deleteSuperStream, yes: queuePromptHelp,
		},
	}
}

func addSuperStream(f *pflag.FlagSet) action {
	count := f.Int("partitions", 3, "number of partitions")
	bindingKeys := f.String("binding-keys", "", "comma-separated binding `KEYS`, one for each partition; instead of --partitions")
	routingKeys := f.String("routing-keys", "", "older name of --binding-keys")
	f.String("max-length-bytes", "", "retention limit as a `SIZE`, such as 20gb or 500mb")
	f.String("max-age", "", "retention limit as a `DURATION`, such as 7d, 1h30m or P5DT8H")
	f.String("stream-max-segment-size-bytes", "", "segment `SIZE`, such as 500mb or 1gb")
	f.String("leader-locator", "", "where the leaders start: balanced (the default) or client-local")
	f.Int("initial-cluster-size", 0, "number of replicas; the default is 3")
	return func(r *run) error {
		partitions, err := r.partitionsMember(f, *count, *bindingKeys+*routingKeys)
		if err != nil {
			return err
		}
		args, err := r.partitionArguments(f)
		if err != nil {
			return err
		}
		r.banner("Adding a super stream...")
		switch err := r.put(api.Path("stream", "super-streams", r.vhost, r.args[0]), Table{partitions, {"arguments", args}}); {
		case api.HasStatus(err, http.StatusNotFound):
			return failed(exitSoftware, fmt.Sprintf("{:no_such_vhost, %q}", r.vhost))
		case api.HasStatus(err, http.StatusBadRequest):
			return &Exit{exitSoftware, validationError(err).Error()}
		case err != nil:
			return err
		}
		r.printResult("Super stream " + r.args[0] + " has been created")
		return nil
	}
}

// partitionsMember returns the member of the request that defines the partitions.
func (r *run) partitionsMember(f *pflag.FlagSet, count int, keys string) (Pair, error) {
	keyed, reason := f.Changed("binding-keys") || f.Changed("routing-keys"), ""
	switch {
	case f.Changed("binding-keys") && f.Changed("routing-keys"):
		reason = "Specify --binding-keys only."
	case keyed && f.Changed("partitions"):
		reason = "Specify --partitions or --binding-keys, not both."
	case keyed:
		return Pair{"binding-keys", keys}, nil
	case count < 1:
		reason = "The partition number must be greater than 0"
	default:
		return Pair{"partitions", count}, nil
	}
	return Pair{}, r.command.argumentError(r.tool, r.args, reason)
}

// partitionArguments converts the flags of add_super_stream to queue arguments.
func (r *run) partitionArguments(f *pflag.FlagSet) (Table, error) {
	const sizes = "valid example values: 100gb, 50mb"
	size := func(text string) (any, bool) {
		n, err := units.Bytes.Parse(text)
		return strconv.FormatInt(n, 10), err == nil
	}
	args := Table{}
	for _, option := range []struct {
		flag, argument, valid string
		parse                 func(string) (any, bool)
	}{
		{"max-length-bytes", "max-length-bytes", sizes, size},
		{"stream-max-segment-size-bytes", "stream-max-segment-size-bytes", sizes, size},
		{"max-age", "max-age", "the value must be a positive duration, e.g. 7d, PT10M30S for 10 minutes 30 seconds, " +
			"P5DT8H for 5 days 8 hours.", maxAgeArgument},
		{"leader-locator", "queue-leader-locator", "valid values are client-local, balanced.", func(text string) (any, bool) {
			return text, slices.Contains([]string{"client-local", "balanced", "random", "least-leaders"}, text)
		}},
		{"initial-cluster-size", "initial-cluster-size", "the value must be positive.", func(text string) (any, bool) {
			n, err := strconv.Atoi(text)
			return text, err == nil && n > 0
		}},
	} {
		if given := f.Lookup(option.flag); given.Changed {
			value, ok := option.parse(given.Value.String())
			if !ok {
				return nil, r.command.argumentError(r.tool, r.args, "Invalid value for --"+option.flag+", "+option.valid)
			}
			args = append(args, Pair{option.argument, value})
		}
	}
	return args, nil
}

// maxAgeArgument converts a duration to the format of x-max-age. An ISO 8601 duration becomes seconds, as with
// RabbitMQ's tool, because a client that redeclares a partition must send the same string.
func maxAgeArgument(text string) (any, bool) {
	if !strings.HasPrefix(text, "P") {
		return units.NormalizeAge(text)
	}
	seconds, err := units.Seconds.Parse(text)
	return fmt.Sprint(seconds, "s"), err == nil && seconds > 0
}

func deleteSuperStream(r *run) error {
	r.banner("Deleting a super stream...")
	at := api.Path("stream", "super-streams", r.vhost, r.args[0])
	var superStream api.SuperStream
	err := r.get(at, &superStream)
	var seen int64
	if err == nil {
		seen, err = r.confirmPartitions(superStream.Partitions)
	}
	if err == nil {
		err = r.removeSeen(seen, func(query url.Values) error { return r.remove(withQuery(at, query)) })
	}
	if api.HasStatus(err, http.StatusNotFound) {
		return failed(exitSoftware, "stream_not_found")
	}
	if err == nil {
		r.printResult("Super stream " + r.args[0] + " has been deleted")
	}
	return err
}

// confirmPartitions lists the streams that delete_super_stream deletes, and asks for confirmation. It returns the
// number of messages that it has shown.
func (r *run) confirmPartitions(partitions []api.SuperStreamPartition) (seen int64, _ error) {
	var queues []api.QueueStatus
	_ = r.get(api.Path("queues", r.vhost)+"?columns=name,messages,archive", &queues) // after an error they are unknown
	byName := map[string]api.QueueStatus{}
	for _, q := range queues {
		byName[q.Name] = q
	}
	var losses []broker.QueueLoss
	for _, p := range partitions {
		q := byName[p.Name]
		r.warnIfArchived(p.Name, q)
		messages := int(*cmp.Or(q.Messages, new(int64(-1))))
		seen += int64(max(messages, 0))
		losses = append(losses, broker.QueueLoss{VHost: r.vhost, Name: p.Name, Messages: messages})
	}
	return seen, r.confirmLosses("delete_super_stream deletes these streams and their messages", losses, nil)
}
