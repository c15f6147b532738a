package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

// keyedLoad is a franz-go producer that updates 10,000 keys with values of 1 KiB, as fast as it can.
type keyedLoad struct {
	name          string
	config        map[string]*string // of its topic
	transactional bool               // it commits every 100 ms
}

// againstIdempotent alternates between an idempotent producer and load, and compares their rates.
func againstIdempotent(load keyedLoad) nodesFunc {
	return func(ctx context.Context, r *runner, n cluster) ([]metric, error) {
		loads, messages := [2]keyedLoad{{name: "idempotent"}, load}, r.scaled(1_000_000/len(n))
		var runs [2][][]metric
		for round, i := range []int{0, 0, 1, 1, 0} {
			fs, err := loads[i].run(ctx, n, fmt.Sprint("bench", round), messages)
			if err != nil {
				return nil, err
			}
			runs[i] = append(runs[i], fs)
		}
		plain, other := medians(runs[0][1:]), medians(runs[1]) // the first round is a warm-up
		return slices.Concat(plain, other, []metric{{"time to idempotent", times, plain[0].value / other[0].value}}), nil
	}
}

func (l keyedLoad) run(ctx context.Context, n cluster, topic string, messages int) (fs []metric, _ error) {
	options := []kgo.Opt{kgo.SeedBrokers(address(n[0].kafka)), kgo.DefaultProduceTopic(topic),
		kgo.ProducerBatchCompression(kgo.NoCompression())}
	if l.transactional {
		options = append(options, kgo.TransactionalID(topic))
	}
	c, err := kgo.NewClient(options...)
	if err != nil {
		return nil, err
	}
	defer c.Close()
	admin := kadm.NewClient(c)
	if _, err = admin.CreateTopic(ctx, 1, int16(len(n)), l.config, topic); err == nil {
		_, _, err = c.ProducerID(ctx)
	}
	if err == nil {
		fs, err = n.timedWrite(l.name, messages, func() ([]time.Duration, error) { return l.produce(ctx, c, messages) })
	}
	_, deleteErr := admin.DeleteTopic(ctx, topic) // its cleaner must not slow the next round
	time.Sleep(writeTail)
	return fs, errors.Join(err, deleteErr)
}

// produce returns the latency of each record.
func (l keyedLoad) produce(ctx context.Context, c *kgo.Client, messages int) (_ []time.Duration, err error) {
	latencies := make([]time.Duration, messages)
	value, result := make([]byte, 1024), kgo.AbortingFirstErrPromise(c)
	for sent := 0; sent < messages && err == nil; {
		if l.transactional {
			err = c.BeginTransaction()
		}
		for opened := time.Now(); sent < messages && time.Since(opened) < 100*time.Millisecond; sent++ {
			began, took, done := time.Now(), &latencies[sent], result.Promise()
			c.Produce(ctx, &kgo.Record{Key: fmt.Append(nil, rand.IntN(10_000)), Value: value},
				func(r *kgo.Record, err error) {
					*took = time.Since(began)
					done(r, err)
				})
		}
		if l.transactional {
			err = cmp.Or(err, c.Flush(ctx), c.EndTransaction(ctx, kgo.TryCommit))
		}
	}
	return latencies, cmp.Or(err, c.Flush(ctx), result.Err())
}
