package ctl

import (
	"fmt"
	"net/http"

	"github.com/spf13/pflag"

	"github.com/leveretmq/leveret/mgmt/api"
	"github.com/leveretmq/leveret/mgmt/diagnose"
)

// incidentCommands returns the commands that stop, examine and repair a queue (Leveret extensions).
func incidentCommands() []command {
	return []command{
		{
			use:   "pause QUEUE",
			short: "Stop the deliveries of a queue, until resume or for a duration",
			long: "The queue keeps accepting messages, and consumers can acknowledge what they have received. " +
				"A pause with --for never shortens an earlier pause.",
			example: "pause webhooks --for 10m",
			flags:   pause,
		},
		{
			use:     "resume QUEUE",
			short:   "End the pause of a queue, with or without a duration",
			example: "resume webhooks",
			do:      func(r *run) error { return r.changePause("Resuming", "resume") },
		},
		{
			use:     "explain QUEUE",
			short:   "Show why a queue does not deliver its messages, and suggest fixes",
			long:    "The command prints one line per cause. It exits with code 0 even if it finds causes.",
			example: "explain webhooks",
			do:      explainQueue,
		},
		redriveCommand,
	}
}

func pause(f *pflag.FlagSet) action {
	duration := f.String("for", "", "resume automatically after this `DURATION`, from 1s to 7d")
	return func(r *run) error {
		if *duration == "" {
			return r.changePause("Pausing", "pause")
		}
		return r.changePause("Pausing", api.Path("pause", *duration))
	}
}

// changePause calls an endpoint below the queue in the first argument, and prints the resulting state, which an
// overlapping pause can have decided.
func (r *run) changePause(verb, endpoint string) error {
	r.banner("%s queue %q in vhost %q ...", verb, r.args[0], r.vhost)
	_, err := r.call(http.MethodPut, "leveret/"+api.Path("queues", r.vhost, r.args[0])+"/"+endpoint, nil)
	if api.HasStatus(err, http.StatusNotFound) {
		if exists, _ := r.exists(api.Path("queues", r.vhost, r.args[0])); exists {
			return failed(exitUnavailable, "the node does not support this pause; upgrade all nodes, or omit --for")
		}
	}
	if err != nil {
		return explainMessageError(r.explainMissingView(err))
	}
	q, err := r.queue(r.args[0], "state,paused_until")
	if err != nil { // the change is stored, but the user has no tag or the queue's node does not respond
		r.printValue(Table{{"result", "ok"}}, "Done.")
		return nil
	}
	text := fmt.Sprintf("The state of the queue is %s.", EscapeLine(q.State))
	var end any
	if q.PausedUntil != nil {
		text, end = fmt.Sprintf("The queue is paused until %s.", formatMillis(q.PausedUntil)), *q.PausedUntil
	} else if q.State == "paused" {
		text = "The queue is paused until you resume it."
	}
	r.printValue(Table{{"result", "ok"}, {"state", q.State}, {"paused_until", end}}, text)
	return nil
}

func explainQueue(r *run) error {
	r.banner("Examining queue %q in vhost %q ...", r.args[0], r.vhost)
	var explanation struct{ Causes []diagnose.Finding }
	raw, err := r.fetch(http.MethodGet, "leveret/"+api.Path("queues", r.vhost, r.args[0], "explain"), nil, &explanation)
	switch {
	case err != nil:
		return r.explainMissingView(err)
	case r.formatter == "json":
		r.printValue(tableOf(raw), "")
	case len(explanation.Causes) == 0:
		r.banner("Nothing holds back the deliveries of the queue.")
	default:
		r.printFindings(explanation.Causes)
	}
	return nil
}
