package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
)

// A streamRow is one case of the stream benchmarks. Each of its metrics is a line of the table.
type streamRow struct {
	key, title string
	nodes      int // 1 or 3
	// optional rows run only on request. They use new nodes for each run, and leave out RabbitMQ.
	optional bool
	once     bool // one run is enough, because the row is slow
	// amqp rows do not use the stream protocol, and compare with the commit of -against.
	amqp    bool
	kafka   bool // the nodes also serve Kafka clients
	measure func(context.Context, *runner, cluster) ([]metric, error)
	// thresholds with a factor are relative to the same metric of the other broker.
	thresholds []threshold
}

// selectStreamRows returns the rows in the comma-separated spec, or the rows that are not optional if
// the spec is empty.
func selectStreamRows(spec string) ([]streamRow, error) {
	all, keys := append(streamRows(), archiveRows()...), strings.Split(spec, ",")
	if spec == "" {
		return slices.DeleteFunc(all, func(w streamRow) bool { return w.optional }), nil
	}
	for _, k := range keys {
		if !slices.ContainsFunc(all, func(w streamRow) bool { return w.key == k }) {
			return nil, fmt.Errorf("-rows: no row %q (see -streams -list)", k)
		}
	}
	return slices.DeleteFunc(all, func(w streamRow) bool { return !slices.Contains(keys, w.key) }), nil
}

// A streamRunner measures the stream rows. Consecutive rows with the same number of nodes share
// their brokers, because RabbitMQ takes long to start and to warm up. An idle cluster is not
// suspended, since its nodes would then consider each other down.
type streamRunner struct {
	*runner
	running map[*product]cluster
}

func runStreams(ctx context.Context, s *settings, out, progress io.Writer) error {
	if s.list {
		for _, w := range append(streamRows(), archiveRows()...) {
			if w.optional {
				w.title += " (only with -rows)"
			}
			fmt.Fprintf(out, "%-20s %s\n", w.key, w.title)
		}
		return nil
	}
	chosen, err := selectStreamRows(s.rows)
	if err != nil {
		return err
	}
	base, err := newRunner(s, progress)
	if err != nil {
		return err
	}
	r := &streamRunner{base, map[*product]cluster{}}
	if s.against != "" && slices.ContainsFunc(chosen, func(w streamRow) bool { return w.amqp }) {
		binary, err := buildCommit(ctx, s.against, r.scratch)
		if err != nil {
			return errors.Join(err, r.close())
		}
		r.against = leveret(s.against, binary)
	}
	err = r.printTable(ctx, chosen, s.strict, out)
	return errors.Join(err, r.stopAll(), r.close())
}

// printTable measures the rows and prints the table. After an error it prints the completed rows.
func (r *streamRunner) printTable(ctx context.Context, chosen []streamRow, strict bool, out io.Writer) error {
	table := "| case | measure | compared with | Leveret | ratio | target | |\n|---|---|---|---|---|---|---|\n"
	defer func() { fmt.Fprint(out, table) }()
	allMet := true
	for _, w := range chosen {
		other := r.reference(w)
		products := []*product{r.primary()}
		if other != nil {
			products = []*product{other, r.primary()}
		}
		results, err := r.measure(ctx, w, products)
		if err != nil {
			return fmt.Errorf("%s: %w", w.key, err)
		}
		for _, m := range results[r.primary()] {
			cells, met := w.compare(m, results[other])
			if other != nil {
				cells[1] = other.name + " " + cells[1]
			}
			table += "| " + w.title + " | " + strings.Join(cells, " | ") + " |\n"
			allMet = allMet && met
		}
	}
	if strict && !allMet {
		return errors.New("a target is not met")
	}
	return nil
}

// reference returns the product that a row compares Leveret with, or nil.
func (r *streamRunner) reference(w streamRow) *product {
	switch {
	case w.amqp:
		return r.against
	case !w.optional && r.products[0].isRabbitMQ:
		return r.products[0]
	}
	return nil
}

// compare returns the cells of one metric's line after the case, and whether the metric meets its
// target. A relative target counts as met if there is nothing to compare with.
func (w streamRow) compare(m metric, others []metric) (cells []string, met bool) {
	var other, ratio, target, verdict string
	var reference []metric
	if i := slices.IndexFunc(others, func(o metric) bool { return o.key() == m.key() }); i >= 0 {
		reference = others[i : i+1]
		other, ratio = formatValue(others[i].value, m.unit), formatValue(m.value/others[i].value, times)
	}
	if i := slices.IndexFunc(w.thresholds, func(t threshold) bool { return t.key == m.key() }); i >= 0 {
		t := w.thresholds[i]
		if target = "≤ "; m.unit == perSecond {
			target = "≥ "
		}
		if t.factor == 0 {
			target += formatValue(t.offset, m.unit)
		} else {
			target += formatValue(t.factor, times)
		}
		if t.factor == 0 || reference != nil {
			_, verdict = evaluate([]threshold{t}, []metric{m}, reference)
			verdict, _, _ = strings.Cut(verdict, ":")
		}
	}
	return []string{m.name, other, formatValue(m.value, m.unit), ratio, target, verdict}, verdict != "NOT MET"
}

// measure performs all runs of a row. The products alternate, so that noise on the machine does not
// affect only one of them.
func (r *streamRunner) measure(ctx context.Context, w streamRow, products []*product) (map[*product][]metric, error) {
	runs := r.runs
	if w.once {
		runs = 1
	}
	all := map[*product][][]metric{}
	for i := range runs {
		fmt.Fprintf(r.progress, "%s: run %d of %d\n", w.key, i+1, runs)
		if w.optional || len(r.running[r.primary()]) != w.nodes {
			if err := r.restart(ctx, w, products); err != nil {
				return nil, err
			}
		}
		for _, p := range products {
			metrics, err := w.measure(ctx, r.runner, r.running[p])
			if err != nil {
				return nil, fmt.Errorf("%s: %w", p.name, err)
			}
			fmt.Fprintf(r.progress, "  %-12s %s\n", p.name, formatMetrics(metrics))
			all[p] = append(all[p], metrics)
		}
	}
	results := map[*product][]metric{}
	for p, metrics := range all {
		results[p] = combine(metrics)
	}
	return results, nil
}

// restart replaces the running brokers with new ones for a row, and warms them up.
func (r *streamRunner) restart(ctx context.Context, w streamRow, products []*product) (err error) {
	if err := r.stopAll(); err != nil {
		return err
	}
	for _, p := range products {
		if r.running[p], err = startStreamNodes(ctx, w, p, r.scratch); err == nil && !w.optional {
			_, err = writeAndRead(128, 100, 200_000, 1)(ctx, r.runner, r.running[p])
		}
		if err != nil {
			return fmt.Errorf("%s: %w", p.name, err)
		}
	}
	return nil
}

func startStreamNodes(ctx context.Context, w streamRow, p *product, scratch string) (cluster, error) {
	with := withStreams
	if w.kafka {
		with = withKafka
	}
	switch {
	case w.nodes > 1:
		return startCluster(ctx, p, w.nodes, scratch, with)
	case w.amqp:
		with = amqpOnly
	case !p.isRabbitMQ:
		p = configuredNode(p.binary, "")
	}
	b, err := newBroker(ctx, p, scratch, with)
	return cluster{b}, err
}

func (r *streamRunner) stopAll() (err error) {
	for _, n := range r.running {
		err = errors.Join(err, n.close())
	}
	clear(r.running)
	return err
}
