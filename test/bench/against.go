package main

import (
	"context"
	"fmt"
	"io"
	"math"
	"os/exec"
	"slices"
	"strings"
)

// buildCommit returns the path of a build of a commit of this repository.
func buildCommit(ctx context.Context, commit string, progress io.Writer) (binary string, _ error) {
	cmd := exec.CommandContext(ctx, "test/build-commit.sh", commit)
	cmd.Stderr = progress
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("building commit %s: %w", commit, err)
	}
	return strings.TrimSpace(string(out)), nil
}

// A ratio compares one metric of two products round by round, because adjacent runs see similar noise.
type ratio struct {
	median float64
	// From minPairs on, the true median is between low and high with a confidence of at least 90%, whatever the
	// distribution of the noise. With fewer pairs, they are the extremes.
	low, high float64
	pairs     int // 0 if there is nothing to compare
}

const minPairs = 5

func pairedRatio(runs, against [][]metric, key string) ratio {
	var values []float64
	for i := range min(len(runs), len(against)) {
		a, b := valuesOf(runs[i:i+1], key), valuesOf(against[i:i+1], key)
		if a != nil && b != nil && b[0] > 0 {
			values = append(values, a[0]/b[0])
		}
	}
	n := len(values)
	if n == 0 {
		return ratio{}
	}
	// The sign test: the number of values below the true median has a binomial distribution.
	outliers, exactly, atMost := 0, math.Pow(0.5, float64(n)), 0.0
	for k := range n / 2 {
		if atMost += exactly; atMost <= 0.05 {
			outliers = k
		}
		exactly *= float64(n-k) / float64(k+1)
	}
	slices.Sort(values)
	return ratio{median(values), values[outliers], values[n-1-outliers], n}
}

func (q ratio) String() string {
	if q.pairs == 1 {
		return formatValue(q.median, times)
	}
	return fmt.Sprintf("%s (%.2f to %.2f)", formatValue(q.median, times), q.low, q.high)
}

// A change says whether a metric is worse than that of another build by more than its tolerance.
type change int

const (
	tolerated change = iota
	noisy            // the median is, but the builds may be equal
	suspected        // the median is, and the builds differ
	regressed        // the whole confidence interval is
)

// muchWorse is the ratio above which even a single pair of runs is reason to add rounds.
const muchWorse = 1.25

// change tolerates 3% more time, and 10% more space.
func (q ratio) change(m metric) change {
	tolerance, typical, least := 1.03, q.median, q.low
	switch m.unit {
	case perSecond, bandwidth:
		typical, least = 1/q.median, 1/q.high
	case megabytes, kilobytes, files:
		tolerance = 1.10
	case times: // a ratio also grows when its divisor improves
		return tolerated
	}
	switch {
	case q.pairs == 0 || typical <= tolerance:
		return tolerated
	case strings.HasSuffix(m.name, "p99") || m.name == stealTime: // the host decides these
		return tolerated
	case q.pairs < defaultRounds && typical <= muchWorse || least <= 1:
		return noisy
	case q.pairs < minPairs || least <= tolerance:
		return suspected
	}
	return regressed
}

// A limit bounds the ratio of a metric to that of another column. It is a minimum for rates and a maximum for all
// other metrics. There are no absolute limits, because they would judge the machine.
type limit struct {
	key    string
	factor float64
	other  string // a peer's name, lastPlainBuild, baselineName or itself
}

const (
	baselineName = "no broker"
	itself       = "" // the metric is already a ratio of two measurements in one run
	// lastPlainBuild is the last release without TLS between nodes, and without replicas for classic queues. It is a
	// column only if -against names it.
	lastPlainBuild = "5a9d9d8b"
)

// check returns the verdict, which is empty if the other column was not measured.
func (l limit) check(runs, against [][]metric) (verdict string, missed bool) {
	q := pairedRatio(runs, against, l.key)
	if l.other == itself {
		q.median = median(valuesOf(runs, l.key))
	} else if q.pairs == 0 {
		return "", false
	}
	sign, met := "≤", q.median <= l.factor
	if strings.HasSuffix(l.key, perSecond) {
		sign, met = "≥", q.median >= l.factor
	}
	text := strings.TrimSpace(sign + " " + formatValue(l.factor, times) + " " + l.other)
	if !met {
		return "NOT MET: " + text, true
	}
	return "met: " + text, false
}
