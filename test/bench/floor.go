package main

import (
	"context"
	"errors"
	"math/rand/v2"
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
		{"", micros, float64((after - before).Microseconds()) / messages},
		{"fsync p50", millis, quantile(all, 0.5)}, {"fsync p99", millis, quantile(all, 0.99)}}, nil
}

// diskBandwidth measures how fast the disk takes appends with fsyncs, for the bodies of a load of 1 KiB messages.
// The metric with the given name is the rate of a broker that writes nothing else, once for each replica.
func diskBandwidth(name string, replicas int) func(context.Context, *runner) ([]metric, error) {
	return func(ctx context.Context, r *runner) ([]metric, error) {
		var errs [3]error // of the writers, of which one can copy while another syncs
		block := make([]byte, 4<<20)
		_, _ = rand.NewChaCha8([32]byte{}).Read(block) // never fails; a virtual disk may skip zeros
		blocks := max(r.scaled(largeMessages)*1024*replicas/len(errs)/len(block), 1)
		dir, err := os.MkdirTemp(r.scratch, "disk-")
		if err != nil {
			return nil, err
		}
		began := time.Now()
		var writers sync.WaitGroup
		for i := range errs {
			writers.Go(func() { errs[i] = appendBlocks(ctx, dir, block, blocks) })
		}
		writers.Wait()
		rate := float64(len(errs)*blocks*len(block)) / time.Since(began).Seconds()
		return []metric{{name, perSecond, rate / 1024 / float64(replicas)}, {"disk", bandwidth, rate / 1e6}},
			errors.Join(append(errs[:], os.RemoveAll(dir))...)
	}
}

func appendBlocks(ctx context.Context, dir string, block []byte, count int) error {
	f, err := os.CreateTemp(dir, "")
	if err != nil {
		return err
	}
	for i := 0; i < count && err == nil; i++ {
		_, err = f.Write(block)
		err = errors.Join(err, datasync(f), ctx.Err())
	}
	return errors.Join(err, f.Close())
}
