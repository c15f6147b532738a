package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

// A runner measures the rows on all products.
type runner struct {
	generator string        // path of the binary that generates the load
	scratch   string        // directory for the brokers' data
	duration  time.Duration // of one run
	idle      time.Duration // before an idle cluster is measured
	runs      int           // per row
	scale     float64       // shrinks the rows with a fixed number of messages
	products  []*product
	against   *product // the product of -against, which is also last in products; or nil
	progress  io.Writer
	brokers   map[*product]*broker // brokers that are running or suspended
}

// newRunner creates the scratch directory and finds the products. It does not start them.
func newRunner(s *settings, progress io.Writer) (*runner, error) {
	generator, err := filepath.Abs(s.generator)
	if err != nil {
		return nil, err
	}
	if err := os.MkdirAll(s.scratch, 0o755); err != nil {
		return nil, err
	}
	scratch, err := filepath.Abs(s.scratch)
	if err != nil {
		return nil, err
	}
	if scratch, err = os.MkdirTemp(scratch, "run-"); err != nil {
		return nil, err
	}
	r := &runner{generator: generator, scratch: scratch, duration: s.duration, runs: s.runs, scale: s.scale,
		idle: s.idle, progress: progress, brokers: map[*product]*broker{}}
	switch _, err := exec.LookPath(s.rabbit); {
	case s.noRabbit:
	case err != nil:
		fmt.Fprintf(progress, "skipping RabbitMQ: %v (test/rabbitmq4.sh fetches one)\n", err)
	default:
		r.products = append(r.products, rabbitMQ(s.rabbit))
	}
	if s.nats != "" {
		r.products = append(r.products, natsProducts(s.nats)...)
	}
	if s.mosquitto != "" {
		r.products = append(r.products, mosquitto(s.mosquitto))
	}
	r.products = append(r.products, s.targets...)
	return r, nil
}

// runAll measures the rows and prints the table. After an interrupt it prints the completed rows.
func (r *runner) runAll(ctx context.Context, chosen []row, strict bool, out io.Writer) error {
	var outcomes []*outcome
	var failed error
	for _, w := range chosen {
		o, err := r.measure(ctx, w)
		if err != nil {
			failed = err
			break
		}
		outcomes = append(outcomes, o)
	}
	markdown, met := r.table(outcomes)
	if _, err := io.WriteString(out, markdown); err != nil {
		return err
	}
	if failed == nil && strict && !met {
		return errors.New("a limit is not met")
	}
	return failed
}

// scaled applies -scale to a message count.
func (r *runner) scaled(n int) int { return max(int(float64(n)*r.scale), 1) }

// An outcome holds the results of one row.
type outcome struct {
	row      row
	baseline []metric
	metrics  map[*product][]metric
	failed   map[*product]error
	runs     map[string][][]metric // by product name
	ratios   []metric              // of the primary build to runner.against
}

// measure performs all runs of a row. The products alternate, so that noise on the machine does not
// affect only one of them.
func (r *runner) measure(ctx context.Context, w row) (*outcome, error) {
	o := &outcome{row: w, metrics: map[*product][]metric{}, failed: map[*product]error{},
		runs: map[string][][]metric{}}
	var baselines [][]metric
	all := map[*product][][]metric{}
	runs := r.runs
	if w.once {
		runs = 1
	}
	for i := range runs {
		fmt.Fprintf(r.progress, "%s: run %d of %d\n", w.key, i+1, runs)
		if w.baseline != nil {
			b, err := w.baseline(ctx, r)
			if err != nil {
				return nil, fmt.Errorf("%s: baseline: %w", w.key, err)
			}
			baselines = append(baselines, b)
		}
		for _, p := range r.products {
			if o.failed[p] != nil || p.isNATS && !w.nats || p.isMosquitto && !w.mosquitto ||
				p.isRabbitMQ && (w.leveretOnly || w.onceOnRabbitMQ && i > 0) {
				continue
			}
			metrics, err := r.runOnce(ctx, w, p)
			if ctx.Err() != nil {
				return nil, ctx.Err()
			}
			if err != nil {
				o.failed[p] = err
				fmt.Fprintf(r.progress, "  %-12s failed: %v\n", p.name, err)
				continue
			}
			fmt.Fprintf(r.progress, "  %-12s %s\n", p.name, formatMetrics(metrics))
			all[p] = append(all[p], metrics)
		}
	}
	merge := combine
	if w.measureCluster != nil {
		merge = medians
	}
	if baselines != nil {
		o.baseline = merge(baselines)
	}
	for p, f := range all {
		o.metrics[p], o.runs[p.name] = merge(f), f
	}
	if r.against != nil {
		o.ratios = ratios(all[r.primary()], all[r.against])
	}
	return o, nil
}

// primary returns the first build of Leveret, to which the thresholds apply.
func (r *runner) primary() *product {
	return r.products[slices.IndexFunc(r.products, (*product).isLeveret)]
}

// runOnce performs one run of a row on one product. It stops the broker if the run fails.
func (r *runner) runOnce(ctx context.Context, w row, p *product) ([]metric, error) {
	if w.measureCluster != nil {
		return w.measureCluster(ctx, r, p)
	}
	b, err := r.broker(ctx, w, p)
	if err != nil {
		return nil, err
	}
	metrics, err := w.measure(ctx, r, b)
	if err != nil || w.fresh {
		return metrics, errors.Join(err, r.drop(p))
	}
	return metrics, b.suspend()
}

// broker returns a running broker of the product. It starts a new one if the row requires that or
// none exists.
func (r *runner) broker(ctx context.Context, w row, p *product) (*broker, error) {
	if b := r.brokers[p]; b != nil && !w.fresh && w.plugins == (b.mqtt != 0) {
		return b, b.resume()
	}
	if err := r.drop(p); err != nil {
		return nil, err
	}
	with := amqpOnly
	if w.web {
		with = withWeb
	} else if w.plugins {
		with = withPlugins
	}
	b, err := newBroker(ctx, p, r.scratch, with)
	if err != nil {
		return nil, err
	}
	r.brokers[p] = b
	return b, nil
}

// drop stops a product's broker and deletes its directory.
func (r *runner) drop(p *product) error {
	b := r.brokers[p]
	if b == nil {
		return nil
	}
	delete(r.brokers, p)
	return errors.Join(b.stop(), b.remove())
}

// close stops every broker and removes the scratch directory.
func (r *runner) close() error {
	var errs []error
	for _, p := range r.products {
		errs = append(errs, r.drop(p))
	}
	return errors.Join(append(errs, os.RemoveAll(r.scratch))...)
}

// table returns the outcomes as a Markdown table, and reports whether the primary build meets all
// thresholds.
func (r *runner) table(outcomes []*outcome) (markdown string, met bool) {
	met = true
	primary := r.primary()
	line := "| case |"
	rule := "|---|"
	for _, p := range r.products {
		line += " " + p.name + " |"
		rule += "---|"
	}
	if r.against != nil {
		line += " ratio |"
		rule += "---|"
	}
	markdown = line + " limit | |\n" + rule + "---|---|\n"
	for _, o := range outcomes {
		limits, verdict := o.evaluate(primary)
		if o.failed[primary] != nil {
			verdict = "FAILED"
		}
		if o.baseline != nil {
			limits += " (baseline: " + formatMetrics(o.baseline) + ")"
		}
		met = met && (verdict == "met" || verdict == "")
		line := "| " + o.row.title + " |"
		for _, p := range r.products {
			line += " " + o.cell(p) + " |"
		}
		if r.against != nil {
			line += " " + formatMetrics(o.ratios) + " |"
		}
		markdown += line + " " + limits + " | " + verdict + " |\n"
	}
	return markdown, met
}

// evaluate checks a product's results against all limits of the row. The verdict is empty if no limit
// could be checked.
func (o *outcome) evaluate(p *product) (limits, verdict string) {
	limits, verdict = evaluate(o.row.thresholds, o.metrics[p], o.baseline)
	for _, l := range o.row.relative {
		text, compared, missed := l.check(o.runs[p.name], o.runs[l.other])
		limits = strings.TrimPrefix(limits+", "+text, ", ")
		switch {
		case missed && strings.HasPrefix(verdict, "NOT MET"):
			verdict += ", " + text
		case missed:
			verdict = "NOT MET: " + text
		case compared && verdict == "":
			verdict = "met"
		}
	}
	return limits, verdict
}

func (o *outcome) cell(p *product) string {
	switch {
	case o.failed[p] != nil:
		return "failed"
	case o.metrics[p] == nil:
		return "-"
	}
	return formatMetrics(o.metrics[p])
}
