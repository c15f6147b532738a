package main

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"os/exec"
	"strconv"
	"strings"
	"time"
)

// result is the part of the output of `leveret bench --json` that this program uses.
type result struct {
	Phases []phase `json:"phases"`
}

type phase struct {
	Messages uint64     `json:"messages"`
	Rate     float64    `json:"per_second"`
	Flow     *flowStats `json:"flow"`
	Latency  *latency   `json:"latency"`
	Broker   *process   `json:"broker"`
}

type flowStats struct {
	PublishedRate float64  `json:"published_per_second"`
	Confirm       *latency `json:"confirm_latency"`
	EndToEnd      *latency `json:"end_to_end_latency"`
}

type latency struct {
	P50 float64 `json:"p50_ms"`
	P99 float64 `json:"p99_ms"`
}

type process struct {
	Micros     float64 `json:"cpu_us_per_message"`
	RSS        float64 `json:"rss_bytes"`
	Peak       float64 `json:"peak_rss_bytes"`
	Anon       float64 `json:"anonymous_bytes"`
	AnonBefore float64 `json:"anonymous_bytes_before"`
	Files      float64 `json:"open_files"`
}

// generate runs the load generator with the given flags. b is nil for measurements without a
// broker.
func (r *runner) generate(ctx context.Context, b *broker, args ...string) (*result, error) {
	args = append([]string{"bench", "--json", "--quiet"}, args...)
	if b != nil {
		args = append(args, "--uri", b.uri(), "--broker-pid", strconv.Itoa(b.pid()))
	}
	cmd := exec.CommandContext(ctx, r.generator, args...)
	var out, errOut bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &errOut
	if err := cmd.Run(); err != nil {
		return nil, fmt.Errorf("%v: %w: %s", args, err, bytes.TrimSpace(errOut.Bytes()))
	}
	res := &result{}
	if err := json.Unmarshal(out.Bytes(), res); err != nil {
		return nil, fmt.Errorf("%v: %w", args, err)
	}
	if len(res.Phases) == 0 {
		return nil, fmt.Errorf("%v: no phases", args)
	}
	return res, nil
}

// metrics returns the rate, the CPU time per message, and the latencies that the phase has.
func (p phase) metrics(name string) []metric {
	fs := []metric{{name, perSecond, p.Rate}}
	if p.Broker != nil {
		fs = append(fs, metric{name, micros, p.Broker.Micros})
	}
	if p.Flow == nil {
		return append(fs, p.Latency.metrics(name)...)
	}
	fs = append(fs, p.Flow.Confirm.metrics(name+" confirm")...)
	if p.Flow.PublishedRate == 0 { // the age of a backlog is no latency
		return fs
	}
	return append(fs, p.Flow.EndToEnd.metrics(name+" delivery")...)
}

// latencyOf sorts samples and returns their percentiles, or nil if there are none.
func latencyOf(samples []time.Duration) *latency {
	if len(samples) == 0 {
		return nil
	}
	return &latency{milliseconds(quantile(samples, 0.5)), milliseconds(quantile(samples, 0.99))}
}

func (l *latency) metrics(name string) []metric {
	if l == nil {
		return nil
	}
	return []metric{{strings.TrimSpace(name + " p50"), millis, l.P50}, {strings.TrimSpace(name + " p99"), millis, l.P99}}
}
