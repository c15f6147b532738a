package main

import (
	"context"
	"fmt"
	"net/http"
	"os/exec"
	"slices"
	"strings"
	"time"
)

// These programs get the checkout and the binary. They print the median milliseconds for a start, and for a virtual
// host that is created and deleted.
const (
	pythonTimings = `
import statistics, sys, time
sys.path.insert(0, sys.argv[1] + "/deploy/python")
import leveret

def timed(call):
    began = time.perf_counter()
    result = call()
    return (time.perf_counter() - began) * 1000, result

starts = []
for _ in range(21):
    took, broker = timed(lambda: leveret.start(binary=sys.argv[2]))
    starts.append(took)
    broker.stop()
with leveret.start(binary=sys.argv[2]) as broker:
    print(statistics.median(starts), statistics.median(timed(lambda: broker.vhost().stop())[0] for _ in range(21)))`

	nodeTimings = `
const { start } = require(process.argv[1] + '/deploy/node')
const binary = process.argv[2]
async function median(call, after) {
  const all = []
  while (all.length < 21) {
    const began = performance.now()
    const result = await call()
    all.push(performance.now() - began)
    await after?.(result)
  }
  return all.sort((a, b) => a - b)[10]
}
start({ binary }).then(async broker => {
  console.log(await median(() => start({ binary }), b => b.stop()), await median(async () => (await broker.vhost()).stop()))
  await broker.stop()
})`
)

// testPackage runs one of these programs. RabbitMQ has no such package, so it is timed directly.
func testPackage(command ...string) measureFunc {
	return func(ctx context.Context, r *runner, b *broker) ([]metric, error) {
		if b.product.isRabbitMQ {
			return rabbitInTest(ctx, r, b)
		}
		root, err := exec.CommandContext(ctx, "git", "rev-parse", "--show-toplevel").Output()
		if err != nil {
			return nil, fmt.Errorf("find the checkout: %w", err)
		}
		args := slices.Concat(command[1:], []string{strings.TrimSpace(string(root)), b.product.binary})
		out, err := exec.CommandContext(ctx, command[0], args...).CombinedOutput()
		var start, vhost float64
		if err == nil {
			_, err = fmt.Sscan(string(out), &start, &vhost)
		}
		if err != nil {
			return nil, fmt.Errorf("%s: %w: %s", command[0], err, out)
		}
		return []metric{{"start", millis, start}, {"vhost", millis, vhost}}, nil
	}
}

func rabbitInTest(ctx context.Context, r *runner, b *broker) ([]metric, error) {
	start, err := coldStart(ctx, r, b)
	if err != nil {
		return nil, err
	}
	var took []time.Duration
	for n := range 21 {
		began := time.Now()
		for _, method := range []string{http.MethodPut, http.MethodDelete} {
			if _, _, err := b.request(ctx, method, b.http, fmt.Sprint("/api/vhosts/test-", n)); err != nil {
				return nil, err
			}
		}
		took = append(took, time.Since(began))
	}
	slices.Sort(took)
	return []metric{{"start", millis, start[0].value}, {"vhost", millis, took[len(took)/2].Seconds() * 1e3}}, nil
}
