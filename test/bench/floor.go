package main

import (
	"context"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"runtime"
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
// The metrics named "write" are those of a broker that writes nothing else, once for each replica.
func diskBandwidth(replicas int) func(context.Context, *runner) ([]metric, error) {
	return func(ctx context.Context, r *runner) ([]metric, error) {
		var errs [3]error // of the writers, of which one can copy while another syncs
		block := make([]byte, 4<<20)
		_, _ = rand.NewChaCha8([32]byte{}).Read(block) // never fails; a virtual disk may skip zeros
		blocks := max(r.scaled(largeMessages)*1024*replicas/len(errs)/len(block), 1)
		before, err := processCPU(os.Getpid())
		if err != nil {
			return nil, err
		}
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
		size, took := float64(len(errs)*blocks*len(block)), time.Since(began).Seconds()
		after, err := processCPU(os.Getpid())
		messages := size / 1024 / float64(replicas)
		return []metric{{"write", perSecond, messages / took},
				{"write", micros, float64((after - before).Microseconds()) / messages},
				{"write", kilobytes, size / 1e3 / messages}, {"disk", bandwidth, size / 1e6 / took}},
			errors.Join(append(errs[:], err, os.RemoveAll(dir))...)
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

const (
	floorBatch    = kafkaBatch * 1024 // bytes, of which the first four are the CRC of the rest
	floorInFlight = idempotentWindow / kafkaBatch
)

func batchCRC(batch []byte) uint32 {
	return crc32.Checksum(batch[4:], crc32.MakeTable(crc32.Castagnoli))
}

// produceFloor measures the steps that no durable broker can omit for idempotentProducer: receive, check the CRC,
// append, fsync and reply. The CPU time is that of the receiving thread.
func produceFloor(ctx context.Context, r *runner) ([]metric, error) {
	f, err := os.CreateTemp(r.scratch, "floor-")
	if err != nil {
		return nil, err
	}
	defer os.Remove(f.Name())
	defer f.Close()
	client, server, err := loopbackPair()
	if err != nil {
		return nil, err
	}
	defer context.AfterFunc(ctx, func() { server.Close() })()
	batches := max(r.scaled(largeMessages)/kafkaBatch, 1)
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	began, sent := time.Now(), make(chan error)
	go func() { sent <- errors.Join(sendBatches(client, batches), client.Close()) }() // the return waits for it
	before, err1 := threadCPU()
	err = storeBatches(server, f, batches)
	after, err2 := threadCPU()
	messages := float64(batches * kafkaBatch)
	return []metric{{"produce", perSecond, messages / time.Since(began).Seconds()},
			{"produce", micros, float64((after - before).Microseconds()) / messages}},
		errors.Join(err, err1, err2, server.Close(), <-sent)
}

func loopbackPair() (client, server net.Conn, _ error) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, nil, err
	}
	defer l.Close()
	if client, err = net.Dial("tcp", l.Addr().String()); err != nil {
		return nil, nil, err
	}
	if server, err = l.Accept(); err != nil {
		client.Close()
	}
	return client, server, err
}

// sendBatches keeps floorInFlight batches in flight. The reply to a batch is one byte.
func sendBatches(c net.Conn, count int) (err error) {
	batch, reply := make([]byte, floorBatch), make([]byte, 1)
	_, _ = rand.NewChaCha8([32]byte{}).Read(batch) // never fails
	binary.BigEndian.PutUint32(batch, batchCRC(batch))
	for i := 0; i < count+floorInFlight && err == nil; i++ {
		if i >= floorInFlight {
			_, err = io.ReadFull(c, reply)
		}
		if i < count && err == nil {
			_, err = c.Write(batch)
		}
	}
	return err
}

// storeBatches syncs all batches in flight together, which takes the least CPU time.
func storeBatches(c net.Conn, f *os.File, count int) error {
	buffer, replies := make([]byte, floorInFlight*floorBatch), make([]byte, floorInFlight)
	for ; count > 0; count -= floorInFlight {
		n := min(count, floorInFlight)
		group := buffer[:n*floorBatch]
		if _, err := io.ReadFull(c, group); err != nil {
			return err
		}
		for batch := range slices.Chunk(group, floorBatch) {
			if binary.BigEndian.Uint32(batch) != batchCRC(batch) {
				return errors.New("a batch has a wrong CRC")
			}
		}
		_, err := f.Write(group)
		if err = errors.Join(err, datasync(f)); err != nil {
			return err
		}
		if _, err := c.Write(replies[:n]); err != nil {
			return err
		}
	}
	return nil
}
