package main

import (
	"context"
	"errors"
	"os"
	"slices"
	"sync"
	"time"
)

// fsyncFloor measures what three replicas cost without a broker and a network if each syncs every
// message at everydayRate. The CPU time is that of all three per message, and the latency that of one.
func fsyncFloor(ctx context.Context, r *runner) ([]metric, error) {
	const replicas, recordSize = 3, 200
	var logs [replicas]*os.File
	for i := range logs {
		f, err := os.CreateTemp(r.scratch, "floor-")
		if err != nil {
			return nil, err
		}
		defer os.Remove(f.Name())
		defer f.Close()
		// The file is written first, like a recycled log segment, so that a sync has no metadata to write.
		_, err = f.Write(make([]byte, int(r.duration.Seconds()*everydayRate+2)*recordSize))
		if err = errors.Join(err, f.Sync()); err != nil {
			return nil, err
		}
		logs[i] = f
	}
	before, err := processCPU(os.Getpid())
	if err != nil {
		return nil, err
	}
	var latencies [replicas][]float64
	var errs [replicas]error
	var writers sync.WaitGroup
	record := make([]byte, recordSize)
	for i, f := range logs {
		writers.Go(func() {
			errs[i] = pace(ctx, everydayRate, r.duration, func() error {
				began := time.Now()
				_, err := f.WriteAt(record, int64(len(latencies[i]))*recordSize)
				err = errors.Join(err, datasync(f))
				latencies[i] = append(latencies[i], milliseconds(time.Since(began)))
				return err
			})
		})
	}
	writers.Wait()
	after, err := processCPU(os.Getpid())
	if err = errors.Join(append(errs[:], err)...); err != nil {
		return nil, err
	}
	all := slices.Concat(latencies[:]...)
	messages := float64(len(all)) / replicas
	return []metric{{"", perSecond, messages / r.duration.Seconds()},
		{"three fsyncs", micros, float64((after - before).Microseconds()) / messages},
		{"fsync p50", millis, quantile(all, 0.5)}, {"fsync p99", millis, quantile(all, 0.99)}}, nil
}
