package kafkaload

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// UseTransactionalIDs commits enough empty transactions with new IDs that the partitions forget the earlier single-use
// producers, and some of the new ones, within two minutes.
func UseTransactionalIDs(ctx context.Context, c *kgo.Client, prefix, topic string, partitions int32) error {
	added := kmsg.AddPartitionsToTxnRequestTopic{Topic: topic}
	for partition := range partitions {
		added.Partitions = append(added.Partitions, partition)
	}
	var running sync.WaitGroup
	errs := make([]error, 70)
	for i := range errs {
		running.Go(func() { errs[i] = useTransactionalID(ctx, c, fmt.Sprint(prefix, "-", i), added) })
	}
	running.Wait()
	return errors.Join(errs...)
}

func useTransactionalID(ctx context.Context, c *kgo.Client, id string, t kmsg.AddPartitionsToTxnRequestTopic) error {
	p, err := (&kmsg.InitProducerIDRequest{TransactionalID: &id, TransactionTimeoutMillis: 20_000, ProducerID: -1,
		ProducerEpoch: -1}).RequestWith(ctx, c)
	if err != nil {
		return err
	}
	added, err := (&kmsg.AddPartitionsToTxnRequest{TransactionalID: id, ProducerID: p.ProducerID,
		ProducerEpoch: p.ProducerEpoch, Topics: []kmsg.AddPartitionsToTxnRequestTopic{t}}).RequestWith(ctx, c)
	if err != nil {
		return err
	}
	ended, err := (&kmsg.EndTxnRequest{TransactionalID: id, ProducerID: p.ProducerID, ProducerEpoch: p.ProducerEpoch,
		Commit: true}).RequestWith(ctx, c)
	if err != nil {
		return err
	}
	return kerr.ErrorForCode(cmp.Or(p.ErrorCode, added.Topics[0].Partitions[0].ErrorCode, ended.ErrorCode))
}
