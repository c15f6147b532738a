package main

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"
)

// These are the units of metrics. Higher is better for rates, and lower is better for all others.
const (
	perSecond = "/s"
	micros    = "µs"
	millis    = "ms"
	seconds   = "s"
	megabytes = "MB"
	kilobytes = "kB"
	files     = "files"
	times     = "×"
	percent   = "%"
)

// A metric is one measured value of a row.
type metric struct {
	name  string // empty if the row has only one metric with this unit
	unit  string
	value float64
}

// key identifies a metric within its row, by name and unit.
func (f metric) key() string { return strings.TrimSpace(f.name + " " + f.unit) }

func (f metric) String() string {
	s := formatValue(f.value, f.unit)
	if f.name != "" {
		s = f.name + " " + s
	}
	return s
}

// formatValue formats a value with about three significant digits.
func formatValue(v float64, unit string) string {
	switch {
	case unit == perSecond && v >= 1e6:
		return fmt.Sprintf("%.2f M/s", v/1e6)
	case unit == perSecond && v >= 1e4:
		return fmt.Sprintf("%.0f k/s", v/1e3)
	case unit == perSecond && v >= 1e3:
		return fmt.Sprintf("%.1f k/s", v/1e3)
	case unit == files || v >= 100:
		return strings.TrimSpace(fmt.Sprintf("%.0f %s", v, unit))
	case v >= 10:
		return fmt.Sprintf("%.1f %s", v, unit)
	}
	return fmt.Sprintf("%.2f %s", v, unit)
}

// combine merges the metrics of several runs. It keeps the best rate and the median of every other
// metric.
func combine(runs [][]metric) []metric {
	out := medians(runs)
	for i, f := range out {
		if f.unit == perSecond {
			out[i].value = slices.Max(valuesOf(runs, f.key()))
		}
	}
	return out
}

// medians merges the metrics of several runs. It keeps the median of every metric.
func medians(runs [][]metric) []metric {
	out := slices.Clone(runs[0])
	for i, f := range out {
		out[i].value = quantile(valuesOf(runs, f.key()), 0.5)
	}
	return out
}

// valuesOf returns the values of one metric in the runs that have it.
func valuesOf(runs [][]metric, key string) (values []float64) {
	for _, r := range runs {
		if i := slices.IndexFunc(r, func(f metric) bool { return f.key() == key }); i >= 0 {
			values = append(values, r[i].value)
		}
	}
	return values
}

// quantile sorts values, which must not be empty, and returns their q-quantile for 0 ≤ q < 1.
func quantile(values []float64, q float64) float64 {
	slices.Sort(values)
	return values[int(q*float64(len(values)))]
}

func milliseconds(d time.Duration) float64 { return d.Seconds() * 1e3 }

// A threshold is the limit for the metric with the given key: factor × baseline + offset, where
// baseline is the baseline's metric with the same unit. It is a minimum for rates and a maximum for
// all other metrics.
type threshold struct {
	key    string
	factor float64 // 0 if the limit does not depend on the baseline
	offset float64
}

// limit returns the value of the limit. ok is false if the baseline is missing.
func (b threshold) limit(baseline []metric) (v float64, ok bool) {
	if b.factor == 0 {
		return b.offset, true
	}
	unit := b.key[strings.LastIndex(b.key, " ")+1:]
	i := slices.IndexFunc(baseline, func(f metric) bool { return f.unit == unit })
	if i < 0 {
		return 0, false
	}
	return b.factor*baseline[i].value + b.offset, true
}

// direction returns the sign of a metric's limit, and the result of comparing a value that misses the
// limit with the limit.
func direction(key string) (sign string, miss int) {
	if strings.HasSuffix(key, perSecond) {
		return "≥", -1
	}
	return "≤", 1
}

// evaluate compares metrics with their thresholds. limits lists the thresholds, and verdict is
// "met" or names the metrics that miss theirs.
func evaluate(thresholds []threshold, metrics, baseline []metric) (limits, verdict string) {
	var wants, fails []string
	for _, b := range thresholds {
		limit, ok := b.limit(baseline)
		i := slices.IndexFunc(metrics, func(f metric) bool { return f.key() == b.key })
		unit := b.key[strings.LastIndex(b.key, " ")+1:]
		sign, order := direction(b.key)
		name := strings.TrimSpace(strings.TrimSuffix(b.key, unit))
		want := strings.TrimSpace(fmt.Sprintf("%s %s %s", name, sign, formatValue(limit, unit)))
		wants = append(wants, want)
		switch {
		case !ok || i < 0:
			fails = append(fails, "not measured: "+b.key)
		case cmp.Compare(metrics[i].value, limit) == order:
			fails = append(fails, metrics[i].String())
		}
	}
	limits = strings.Join(wants, ", ")
	switch {
	case len(thresholds) == 0:
		return "", ""
	case len(fails) == 0:
		return limits, "met"
	}
	return limits, "NOT MET: " + strings.Join(fails, ", ")
}

func formatMetrics(fs []metric) string {
	var s []string
	for _, f := range fs {
		s = append(s, f.String())
	}
	return strings.Join(s, ", ")
}
