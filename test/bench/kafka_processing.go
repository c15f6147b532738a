package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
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
func againstIdempotent(load keyedLoad) func(context.Context, *runner, cluster) ([]metric, error) {
	return func(ctx context.Context, r *runner, n cluster) ([]metric, error) {
		loads, messages := [2]keyedLoad{{name: "idempotent"}, load}, r.scaled(1_000_000/len(n))
		var took [2]float64
		for round, i := range []int{0, 0, 1, 1, 0} { // the first round grows the heap and creates the log's files
			d, err := loads[i].run(ctx, n, fmt.Sprint("bench", round), messages)
			if err != nil {
				return nil, fmt.Errorf("%s: %w", loads[i].name, err)
			}
			if round > 0 {
				took[i] += d.Seconds()
			}
		}
		return []metric{{"idempotent", seconds, took[0]}, {load.name, seconds, took[1]},
			{"time to idempotent", times, took[1] / took[0]}}, nil
	}
}

func (l keyedLoad) run(ctx context.Context, n cluster, topic string, messages int) (time.Duration, error) {
	options := []kgo.Opt{kgo.SeedBrokers(address(n[0].kafka)), kgo.DefaultProduceTopic(topic),
		kgo.ProducerBatchCompression(kgo.NoCompression())}
	if l.transactional {
		options = append(options, kgo.TransactionalID(topic))
	}
	c, err := kgo.NewClient(options...)
	if err != nil {
		return 0, err
	}
	defer c.Close()
	admin := kadm.NewClient(c)
	if _, err = admin.CreateTopic(ctx, 1, int16(len(n)), l.config, topic); err == nil {
		_, _, err = c.ProducerID(ctx)
	}
	value, began, result := make([]byte, 1024), time.Now(), kgo.AbortingFirstErrPromise(c)
	for sent := 0; sent < messages && err == nil; {
		if l.transactional {
			err = c.BeginTransaction()
		}
		for opened := time.Now(); sent < messages && time.Since(opened) < 100*time.Millisecond; sent++ {
			c.Produce(ctx, &kgo.Record{Key: fmt.Append(nil, rand.IntN(10_000)), Value: value}, result.Promise())
		}
		if l.transactional {
			err = cmp.Or(err, c.Flush(ctx), c.EndTransaction(ctx, kgo.TryCommit))
		}
	}
	err = cmp.Or(err, c.Flush(ctx), result.Err())
	took := time.Since(began)
	_, deleteErr := admin.DeleteTopic(ctx, topic) // its cleaner must not slow the next round
	time.Sleep(writeTail)
	return took, errors.Join(err, deleteErr)
}
