package main

import (
	"cmp"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"
)

// These are the units of metrics. Higher is better for rates, and lower is better for all others.
const (
	perSecond = "/s"
	bandwidth = "MB/s"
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
	decimals := 0
	switch {
	case v >= 1000:
		step := math.Pow10(int(math.Log10(v)) - 2)
		v = math.Round(v/step) * step
	case v >= 100 || unit == files:
	case v >= 10:
		decimals = 1
	default:
		decimals = 2
	}
	s := strconv.FormatFloat(v, 'f', decimals, 64)
	for i := len(s) - 3; i > 0 && decimals == 0; i -= 3 {
		s = s[:i] + "," + s[i:]
	}
	if unit == perSecond {
		return s + unit
	}
	return s + " " + unit
}

// medians merges the metrics of several runs. It keeps the median of every metric.
func medians(runs [][]metric) []metric {
	if len(runs) == 0 {
		return nil
	}
	out := slices.Clone(runs[0])
	for i, f := range out {
		out[i].value = median(valuesOf(runs, f.key()))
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
func quantile[T cmp.Ordered](values []T, q float64) T {
	slices.Sort(values)
	return values[int(q*float64(len(values)))]
}

// median sorts values, which must not be empty, and returns their median.
func median(values []float64) float64 {
	slices.Sort(values)
	return (values[(len(values)-1)/2] + values[len(values)/2]) / 2
}

func milliseconds(d time.Duration) float64 { return d.Seconds() * 1e3 }

func formatMetrics(fs []metric) string {
	var s []string
	for _, f := range fs {
		s = append(s, f.String())
	}
	return strings.Join(s, ", ")
}
