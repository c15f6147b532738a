package migrate

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"slices"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/leveretmq/leveret/cmd/leveret/ctl"
	"github.com/leveretmq/leveret/cmd/leveret/unitflag"
)

const (
	passwordVariable = "LEVERET_MIGRATE_PASSWORD"
	// minQuietPeriod is twice the age that RabbitMQ's counts of a quorum queue can have.
	minQuietPeriod = 10 * time.Second

	exitTimeout     = 75 // as in the CLI tools
	exitInterrupted = 130
)

const longHelp = `Migrate the definitions and messages of a running RabbitMQ to Leveret.

URL is RabbitMQ's management API, such as http://admin@rabbit.example.com:15672.
The user needs the administrator tag, and read permission on the queues. The
password comes from the URL, from ` + passwordVariable + `, or from a prompt.

The command imports the definitions, creates one shovel per queue in Leveret,
and shows the state of each queue until all are done:

  checking           the shovel is connecting, or its figures are not yet known
  failed, blocked    messages do not move; the note gives the cause
  copying            RabbitMQ has a backlog
  switch consumers   restart the queue's consumers with Leveret's address
  switch publishers  RabbitMQ has no consumers left; restart the publishers
  done               empty on RabbitMQ, and unused for the quiet period

The shovels keep running when the command exits. Run it again to resume, with
--finish to remove the shovels when all queues are done, or with --cancel to
remove them now. Without --vhost, --include and --exclude, a later run uses the
selection of the previous run.

The exit code is 0 on success, 75 after --timeout and 130 after an interrupt.`

// options holds the flags.
type options struct {
	dryRun, finish, cancel          bool
	withLinks, reimport, allowDrops bool
	withSessions, withRetries       bool
	leaveBehind                     []string
	amqpURI, caFile, until          string
	quietPeriod, timeout            time.Duration
	selection                       selection
}

// The values of --leave-behind.
const (
	leaveDelayed  = "delayed"
	leaveRetained = "retained"
	leaveSkipped  = "skipped"
	leaveStreams  = "streams"
)

func (o *options) mayLeave(kind string) bool { return slices.Contains(o.leaveBehind, kind) }

// goals maps the values of --until to the state that every queue must reach. With "imported", no shovel is created.
var goals = map[string]state{"imported": failed, "started": blocked, "caught-up": switchConsumers, "done": done}

// Command returns `leveret migrate`. find locates the Leveret node, as for the CLI tools.
func Command(find func(asRabbitMQ bool) ctl.NodeLocation) *cobra.Command {
	return newCommand(find, minQuietPeriod)
}

func newCommand(find func(bool) ctl.NodeLocation, minQuiet time.Duration) *cobra.Command {
	c := &cobra.Command{
		Use:   "migrate URL",
		Short: "Migrate the definitions and messages of a running RabbitMQ",
		Long:  longHelp,
		Example: `  leveret migrate http://admin@rabbit.example.com:15672 --dry-run
  leveret migrate http://admin@rabbit.example.com:15672 --exclude '^rpc\.'
  leveret migrate http://admin@rabbit.example.com:15672 --finish`,
		SilenceUsage: true, SilenceErrors: true,
	}
	o, f := &options{}, c.Flags()
	f.BoolVar(&o.dryRun, "dry-run", false, "check both brokers and show the plan, without changing either")
	f.BoolVar(&o.finish, "finish", false,
		"remove the shovels if all queues are done and no message stays behind, and fail otherwise")
	f.BoolVar(&o.cancel, "cancel", false,
		"remove the shovels now; moved messages stay in Leveret. Without URL, cancel all migrations")
	f.StringVar(&o.until, "until", "done",
		"exit at this `STAGE`: imported (create no shovels), started, caught-up or done")
	f.DurationVar(&o.timeout, "timeout", 0, "give up after this time; the default is no limit")
	f.DurationVar(&o.quietPeriod, "quiet-period", minQuiet,
		"how long a queue must be empty and unused on RabbitMQ before it is done; the default is the minimum")
	unitflag.Durations(f, "timeout", "quiet-period")
	f.StringArrayVarP(&o.selection.VHosts, "vhost", "p", nil, "migrate only the virtual host `NAME`; repeatable")
	f.StringArrayVar(&o.selection.Include, "include", nil,
		"move the messages only of queues whose name matches `REGEX`; repeatable")
	f.StringArrayVar(&o.selection.Exclude, "exclude", nil,
		"do not move the messages of queues whose name matches `REGEX`; repeatable")
	f.StringVar(&o.amqpURI, "amqp-uri", "", "RabbitMQ's AMQP `URI`, without a virtual host; the default has the "+
		"host and login of URL, and the port that RabbitMQ reports")
	f.StringVar(&o.caFile, "ca-file", "", "PEM `FILE` with the CA of RabbitMQ's certificates; for amqps, every "+
		"Leveret node needs the file at the same path")
	f.BoolVar(&o.withLinks, "with-links", false, "also import RabbitMQ's own shovels and federation upstreams")
	f.BoolVar(&o.withRetries, "with-retries", false,
		"also move the messages of queues with a dead-letter exchange and no consumers")
	f.BoolVar(&o.withSessions, "with-sessions", false,
		"also move the messages of persistent MQTT sessions; use it when no MQTT client returns to RabbitMQ")
	f.StringSliceVar(&o.leaveBehind, "leave-behind", nil, "succeed although messages of this `KIND` stay on RabbitMQ: "+
		"delayed (in exchanges), retained (MQTT), skipped (queues) or streams (incomplete copies); repeatable")
	f.BoolVar(&o.reimport, "reimport", false,
		"import all definitions again, which overwrites or restores those changed or deleted on Leveret")
	f.BoolVar(&o.allowDrops, "allow-drops", false,
		"start a shovel even if a length limit or TTL on Leveret may drop its messages")
	node := ctl.NewNodeAPI(c, find)
	f.Lookup("uri").Usage = "Leveret's management API `URL` to use instead of the control socket"
	c.RunE = func(c *cobra.Command, args []string) error {
		if err := o.validate(c, args, minQuiet); err != nil {
			return err
		}
		return o.run(c, args, node)
	}
	return c
}

func (o *options) validate(c *cobra.Command, args []string, minQuiet time.Duration) error {
	_, knownGoal := goals[o.until]
	switch {
	case len(args) > 1 || len(args) == 0 && !o.cancel: // the arguments are not quoted, because one has a password
		return errors.New("migrate needs one argument, the URL of RabbitMQ's management API, such as " + exampleURL)
	case o.finish && o.cancel:
		return errors.New("--finish and --cancel cannot be combined")
	case !knownGoal:
		return fmt.Errorf("invalid --until %q: expected imported, started, caught-up or done", o.until)
	case o.quietPeriod < minQuiet:
		return fmt.Errorf("--quiet-period must be at least %v, because RabbitMQ's statistics lag behind", minQuiet)
	case o.timeout < 0:
		return errors.New("--timeout must not be negative")
	}
	for _, kind := range o.leaveBehind {
		if !slices.Contains([]string{leaveDelayed, leaveRetained, leaveSkipped, leaveStreams}, kind) {
			return fmt.Errorf("invalid --leave-behind %q: expected delayed, retained, skipped or streams", kind)
		}
	}
	for _, name := range []string{"until", "with-links", "with-retries", "with-sessions", "reimport", "allow-drops"} {
		if (o.finish || o.cancel) && c.Flags().Changed(name) {
			return fmt.Errorf("--%s has no effect with --finish or --cancel; use it in a run of its own", name)
		}
	}
	return o.selection.compile()
}

func (o *options) run(c *cobra.Command, args []string, node *ctl.NodeAPI) (err error) {
	m := &migration{options: o, leveret: leveret{node}, out: newPrinter(c.OutOrStdout())}
	if len(args) > 0 {
		prompt := func(user string) (string, error) { return askPassword(c.InOrStdin(), c.ErrOrStderr(), user) }
		if m.rabbit, err = newRabbit(args[0], o.amqpURI, o.caFile, prompt); err != nil {
			return err
		}
		defer m.rabbit.close()
	}
	if err := node.Open(); err != nil {
		return err
	}
	defer node.Close()
	ctx, stop := signal.NotifyContext(c.Context(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if o.timeout > 0 {
		ctx, stop = context.WithTimeout(ctx, o.timeout)
		defer stop()
	}
	const resume = "; existing shovels keep running. Run the command again to resume, or with --cancel to stop them"
	deadline, hasDeadline := ctx.Deadline()
	switch err = m.run(ctx); {
	case err == nil:
		return nil
	case hasDeadline && time.Until(deadline) <= 0: // a socket can time out before ctx reports it
		return &ctl.Exit{Code: exitTimeout, Text: fmt.Sprintf("leveret: timed out after %v%s", o.timeout, resume)}
	case ctx.Err() != nil:
		return &ctl.Exit{Code: exitInterrupted, Text: "leveret: interrupted" + resume}
	}
	return node.Explain(err)
}
