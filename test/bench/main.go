package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"
)

func main() {
	if spec := os.Getenv(stormVariable); spec != "" {
		if err := serveStormGroup(spec, os.Stdin, os.Stdout); err != nil {
			fmt.Fprintln(os.Stderr, "bench:", err)
			os.Exit(1)
		}
		return
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := run(ctx, os.Args[1:], os.Stdout, os.Stderr); err != nil {
		fmt.Fprintln(os.Stderr, "bench:", err)
		os.Exit(1)
	}
}

// settings are the values of the flags.
type settings struct {
	rows, generator, rabbit, scratch string
	nats                             string // path of nats-server; empty means none
	mosquitto                        string // path of mosquitto; empty means none
	against                          string // commit to compare with; empty means none
	noRabbit, list, strict, streams  bool
	targets                          targets
	duration, idle                   time.Duration
	runs, amqp10Port, pluginsPort    int
	scale                            float64
}

// targets are the builds of Leveret to measure, from -target name=path flags.
type targets []*product

func (t *targets) String() string { return "" }

// Set adds a build.
func (t *targets) Set(s string) error {
	name, path, ok := strings.Cut(s, "=")
	if !ok || name == "" || path == "" {
		return fmt.Errorf("must be name=path")
	}
	path, err := filepath.Abs(path)
	*t = append(*t, leveret(name, path))
	return err
}

func parse(args []string, stderr io.Writer) (*settings, error) {
	s := &settings{}
	f := flag.NewFlagSet("bench", flag.ContinueOnError)
	f.SetOutput(stderr)
	f.StringVar(&s.rows, "rows", "", "rows to measure, comma-separated (default: all)")
	f.BoolVar(&s.streams, "streams", false, "measure the rows for the stream protocol instead; see -streams -list")
	f.BoolVar(&s.list, "list", false, "list the rows")
	f.Var(&s.targets, "target", "Leveret build to measure, as name=path; may be repeated (default ours=bin/leveret)")
	f.StringVar(&s.against, "against", "", "commit to build and compare with the first target; adds a column of ratios")
	f.StringVar(&s.generator, "generator", "bin/leveret", "build whose bench command generates the load")
	f.StringVar(&s.rabbit, "rabbitmq", "/usr/lib/rabbitmq/bin/rabbitmq-server", "RabbitMQ's server script")
	f.BoolVar(&s.noRabbit, "no-rabbitmq", false, "do not measure RabbitMQ")
	f.StringVar(&s.nats, "nats", "", "nats-server binary to compare with in cluster rows (test/nats.sh builds one)")
	f.StringVar(&s.mosquitto, "mosquitto", "", "mosquitto binary to compare with in MQTT rows")
	f.DurationVar(&s.idle, "idle", 30*time.Second, "idle time before the idle cost or a failover is measured")
	f.StringVar(&s.scratch, "scratch", filepath.Join("data", "bench"), "directory for the brokers' data, on the disk to measure")
	f.DurationVar(&s.duration, "duration", 3*time.Second, "duration of one run")
	f.IntVar(&s.runs, "runs", 3, "runs per row")
	f.Float64Var(&s.scale, "scale", 1, "fraction of the messages or queues in rows with a fixed count")
	f.IntVar(&s.amqp10Port, "amqp10-load", 0, "only send AMQP 1.0 load to this local port for -duration; see test/profile.sh")
	f.IntVar(&s.pluginsPort, "mqtt-stomp-load", 0, "like -amqp10-load, to four local ports from this one on")
	f.BoolVar(&s.strict, "strict", false, "exit with code 1 if a limit is not met")
	if err := f.Parse(args); err != nil {
		return nil, err
	}
	switch {
	case f.NArg() > 0:
		return nil, fmt.Errorf("unexpected argument %q", f.Arg(0))
	case s.duration < 100*time.Millisecond:
		return nil, fmt.Errorf("-duration %v: must be at least 100ms", s.duration)
	case s.idle < 100*time.Millisecond:
		return nil, fmt.Errorf("-idle %v: must be at least 100ms", s.idle)
	case s.runs < 1:
		return nil, fmt.Errorf("-runs %d: must be at least 1", s.runs)
	case s.scale <= 0 || s.scale > 1:
		return nil, fmt.Errorf("-scale %g: must be above 0 and at most 1", s.scale)
	}
	if len(s.targets) == 0 {
		return s, s.targets.Set("ours=bin/leveret")
	}
	return s, nil
}

// selectRows returns the rows whose keys are in the comma-separated spec, in table order. An empty
// spec selects all rows.
func selectRows(spec string) ([]row, error) {
	all := rows()
	if spec == "" {
		return all, nil
	}
	keys := strings.Split(spec, ",")
	for _, k := range keys {
		if !slices.ContainsFunc(all, func(w row) bool { return w.key == k }) {
			return nil, fmt.Errorf("-rows: no row %q (see -list)", k)
		}
	}
	return slices.DeleteFunc(all, func(w row) bool { return !slices.Contains(keys, w.key) }), nil
}

func run(ctx context.Context, args []string, out, progress io.Writer) error {
	s, err := parse(args, progress)
	if errors.Is(err, flag.ErrHelp) {
		return nil
	}
	if err != nil {
		return err
	}
	if s.amqp10Port != 0 {
		return loadWithAMQP10(ctx, s.amqp10Port, s.duration)
	}
	if s.pluginsPort != 0 {
		return loadPlugins(ctx, s.pluginsPort, s.duration)
	}
	if s.streams {
		return runStreams(ctx, s, out, progress)
	}
	if s.list {
		for _, w := range rows() {
			fmt.Fprintf(out, "%-26s %s\n", w.key, w.title)
		}
		return nil
	}
	chosen, err := selectRows(s.rows)
	if err != nil {
		return err
	}
	r, err := newRunner(s, progress)
	if err != nil {
		return err
	}
	if s.against != "" {
		binary, err := buildCommit(ctx, s.against, r.scratch)
		if err != nil {
			return errors.Join(err, r.close())
		}
		r.against = leveret(s.against, binary)
		r.products = append(r.products, r.against)
	}
	return errors.Join(r.runAll(ctx, chosen, s.strict, out), r.close())
}
