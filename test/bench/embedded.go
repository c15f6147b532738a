package main

import (
	"context"
	"errors"
	"os"
	"slices"
	"testing"
	"time"

	"github.com/leveretmq/leveret/server/servertest"
)

// embeddedRows measure what matters to programs that embed the broker.
func embeddedRows() []row {
	return []row{
		{key: "embedded-start", title: "servertest.Start of this source: in memory, on a directory (medians)",
			leveretOnly: true, sourceOnly: true, measure: embeddedStart},
		{key: "test-python", title: "the Python package: a broker, a clean virtual host (medians)", sourceOnly: true,
			fresh: true, with: withWeb, measure: testPackage("python3", "-B", "-c", pythonTimings)},
		{key: "test-node", title: "the npm package: a broker, a clean virtual host (medians)", sourceOnly: true,
			fresh: true, with: withWeb, measure: testPackage("node", "-e", nodeTimings)},
		{key: "binary", title: "size of the binary", leveretOnly: true, once: true, measure: binarySize},
	}
}

// startupSamples is the number of startups from which the median is taken.
const startupSamples = 51

func embeddedStart(_ context.Context, _ *runner, _ *broker) ([]metric, error) {
	memory, err := medianStart(false)
	if err != nil {
		return nil, err
	}
	directory, err := medianStart(true)
	return []metric{{"memory", millis, memory}, {"directory", millis, directory}}, err
}

// medianStart returns the median time of a start in milliseconds.
// servertest.Start needs a testing.TB, and testing.Benchmark is the way to get
// one outside of a test.
func medianStart(onDisk bool) (float64, error) {
	var took []time.Duration
	ended := testing.Benchmark(func(b *testing.B) {
		for len(took) < startupSamples {
			var o servertest.Options
			if onDisk {
				o.Dir = b.TempDir()
			}
			began := time.Now()
			s := servertest.Start(b, o)
			took = append(took, time.Since(began))
			if err := s.Shutdown(context.Background()); err != nil {
				b.Fatal(err)
			}
		}
	})
	if ended.N == 0 || len(took) < startupSamples {
		return 0, errors.New("the embedded broker failed to start")
	}
	slices.Sort(took)
	return float64(took[startupSamples/2].Microseconds()) / 1e3, nil
}

func binarySize(_ context.Context, _ *runner, b *broker) ([]metric, error) {
	info, err := os.Stat(b.product.binary)
	if err != nil {
		return nil, err
	}
	return []metric{{"", megabytes, float64(info.Size()) / 1e6}}, nil
}
