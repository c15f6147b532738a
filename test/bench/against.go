package main

import (
	"cmp"
	"context"
	"fmt"
	"os/exec"
	"path/filepath"
)

// buildCommit builds a commit of this repository in dir, as `make build` does, and returns
// the path of the binary.
func buildCommit(ctx context.Context, commit, dir string) (binary string, err error) {
	source := filepath.Join(dir, "source")
	binary = filepath.Join(dir, "leveret-"+commit)
	for _, args := range [][]string{
		{"git", "clone", "--quiet", "--shared", "--no-checkout", ".", source},
		{"git", "-C", source, "checkout", "--quiet", commit},
		{"env", "CGO_ENABLED=0", "go", "-C", source, "build", "-trimpath", "-o", binary, "./cmd/leveret"},
	} {
		if out, err := exec.CommandContext(ctx, args[0], args[1:]...).CombinedOutput(); err != nil {
			return "", fmt.Errorf("building commit %s: %w: %s", commit, err, out)
		}
	}
	return binary, nil
}

// ratios compares two builds run by run, because adjacent runs see similar noise. For each metric
// other than a rate, it returns the median of the ratios under the metric's name.
func ratios(runs, against [][]metric) (out []metric) {
	if len(runs) == 0 {
		return nil
	}
	for _, f := range runs[0] {
		if v, ok := pairedRatio(runs, against, f.key()); ok && f.unit != perSecond {
			out = append(out, metric{f.name, times, v})
		}
	}
	return out
}

// pairedRatio returns the median of one metric's ratios in adjacent runs of two products.
func pairedRatio(runs, against [][]metric, key string) (ratio float64, ok bool) {
	var values []float64
	for i := range min(len(runs), len(against)) {
		a, b := valuesOf(runs[i:i+1], key), valuesOf(against[i:i+1], key)
		if a != nil && b != nil && b[0] > 0 {
			values = append(values, a[0]/b[0])
		}
	}
	if values == nil {
		return 0, false
	}
	return quantile(values, 0.5), true
}

// A relativeLimit limits the ratio of a metric to that of another product. It is a minimum for rates
// and a maximum for all other metrics.
type relativeLimit struct {
	key    string
	factor float64
	other  string // the product's name: RabbitMQ, or a commit
}

// check describes the limit and the measured ratio, and reports whether the limit is missed. It is not
// missed if there is nothing to compare with.
func (l relativeLimit) check(runs, against [][]metric) (text string, compared, missed bool) {
	sign, miss := direction(l.key)
	text = fmt.Sprintf("%s %s %s %s", l.key, sign, formatValue(l.factor, times), l.other)
	ratio, ok := pairedRatio(runs, against, l.key)
	if !ok {
		return text + " (not compared)", false, false
	}
	return text + " (is " + formatValue(ratio, times) + ")", true, cmp.Compare(ratio, l.factor) == miss
}
