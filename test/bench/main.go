package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"maps"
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
	profiles                         string
	nats                             string // path of nats-server; empty means none
	mosquitto                        string // path of mosquitto; empty means none
	against                          string // commit to compare with; empty means none
	noRabbit, list, strict           bool
	targets                          targets
	duration, idle                   time.Duration
	runs                             int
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
	if slices.ContainsFunc(*t, func(p *product) bool { return p.name == name }) {
		return fmt.Errorf("two builds have the name %q", name)
	}
	path, err := filepath.Abs(path)
	*t = append(*t, leveret(name, path))
	return err
}

func parse(args []string, stderr io.Writer) (*settings, error) {
	s := &settings{}
	f := flag.NewFlagSet("bench", flag.ContinueOnError)
	f.SetOutput(stderr)
	f.StringVar(&s.rows, "rows", "", "rows, selections or patterns such as kafka-*, comma-separated; see -list (default: all)")
	f.BoolVar(&s.list, "list", false, "list the rows")
	f.Var(&s.targets, "target", "Leveret build to measure, as name=path; the first is compared with the others (default ours=bin/leveret)")
	f.StringVar(&s.against, "against", "", "commit to build and compare with the first target")
	f.StringVar(&s.generator, "generator", "bin/leveret", "build whose bench command generates the load")
	f.StringVar(&s.rabbit, "rabbitmq", "/usr/lib/rabbitmq/bin/rabbitmq-server", "RabbitMQ's server script")
	f.BoolVar(&s.noRabbit, "no-rabbitmq", false, "do not measure RabbitMQ")
	f.StringVar(&s.nats, "nats", "", "nats-server binary to compare with in cluster and stream rows (test/nats.sh builds one)")
	f.StringVar(&s.mosquitto, "mosquitto", "", "mosquitto binary to compare with in MQTT rows")
	f.DurationVar(&s.idle, "idle", 30*time.Second, "idle time before the idle cost or a failover is measured")
	f.StringVar(&s.scratch, "scratch", filepath.Join("data", "bench"), "directory for the brokers' data, on the disk to measure")
	f.DurationVar(&s.duration, "duration", 2*time.Second, "duration of one run")
	f.IntVar(&s.runs, "runs", 0, "runs per row and build; 0 means 3, or 1 in slow rows")
	f.StringVar(&s.profiles, "profiles", "", "directory for CPU profiles of the first target, except in rows that start their own nodes")
	f.Float64Var(&s.scale, "scale", 1, "fraction of the messages or queues in rows with a fixed count")
	f.BoolVar(&s.strict, "strict", false, "exit with code 1 after WORSE, NOT MET, NOT MEASURED or NOT COMPARED")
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
	case s.runs < 0:
		return nil, fmt.Errorf("-runs %d: must not be negative", s.runs)
	case s.scale <= 0 || s.scale > 1:
		return nil, fmt.Errorf("-scale %g: must be above 0 and at most 1", s.scale)
	}
	if len(s.targets) == 0 {
		return s, s.targets.Set("ours=bin/leveret")
	}
	return s, nil
}

// selections returns the named sets of rows.
func selections() map[string][]string {
	return map[string][]string{
		"page":     pageRows(),
		"everyday": {"tasks*", "replicated-50p", "replicated-latency", "stream-small", "stream-large*", "kafka-produce"},
		"streams":  {"stream-small*", "stream-large*", "stream-single*"},
	}
}

// selectRows returns the rows that the comma-separated spec names, in table order. The prefix "stream-" may be omitted.
// An empty spec selects all rows that are not optional.
func selectRows(spec string) ([]row, error) {
	all, chosen := rows(), map[string]bool{}
	if spec == "" {
		return slices.DeleteFunc(all, func(w row) bool { return w.optional }), nil
	}
	for name := range strings.SplitSeq(spec, ",") {
		patterns := selections()[name]
		if patterns == nil {
			patterns = []string{name}
		}
		for _, pattern := range patterns {
			found := false
			for _, w := range all {
				// A malformed pattern matches no row.
				if ok, _ := filepath.Match(pattern, w.key); ok || w.key == "stream-"+pattern {
					chosen[w.key], found = true, true
				}
			}
			if !found {
				return nil, fmt.Errorf("-rows: no row %q (see -list)", pattern)
			}
		}
	}
	return slices.DeleteFunc(all, func(w row) bool { return !chosen[w.key] }), nil
}

func listRows(out io.Writer) {
	for _, w := range rows() {
		if w.optional {
			w.title += " (only with -rows)"
		}
		fmt.Fprintf(out, "%-26s %s\n", w.key, w.title)
	}
	for _, name := range slices.Sorted(maps.Keys(selections())) {
		fmt.Fprintf(out, "%-26s selects %s\n", name, strings.Join(selections()[name], ","))
	}
}

func run(ctx context.Context, args []string, out, progress io.Writer) error {
	s, err := parse(args, progress)
	if errors.Is(err, flag.ErrHelp) {
		return nil
	}
	if err != nil {
		return err
	}
	if s.list {
		listRows(out)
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
		binary, err := buildCommit(ctx, s.against, progress)
		if err != nil {
			return errors.Join(err, r.close())
		}
		r.builds = append(r.builds, leveret(s.against, binary))
	}
	outcomes, err := r.measureAll(ctx, chosen)
	markdown, passed := r.table(outcomes)
	if slices.Contains(strings.Split(s.rows, ","), "page") {
		markdown += r.page(outcomes)
	}
	_, writeErr := io.WriteString(out, markdown)
	switch {
	case slices.ContainsFunc(outcomes, func(o *outcome) bool { return o.failed[r.primary().name] }):
		err = errors.Join(err, errors.New("a row has failed"))
	case s.strict && !passed:
		err = errors.Join(err, errors.New("a verdict is WORSE, NOT MET, NOT MEASURED or NOT COMPARED"))
	}
	return errors.Join(err, writeErr, r.close())
}
