package combination

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// This file has the rows for Kafka's transactions and for compaction.

func (b *burst) kafkaRecord(m *message) *kgo.Record {
	return &kgo.Record{Topic: b.queue, Key: []byte(m.compactionKey()), Value: []byte(b.body(m.id))}
}

// kafkaTransactions lets the last transaction time out before the audit.
func kafkaTransactions(p *plan) {
	last := &p.rounds[len(p.rounds)-1]
	p.publish, last.after = publishKafkaTransactions, append(last.after, func(*run) { time.Sleep(aftermath) })
}

// publishKafkaTransactions follows each committed transaction with one that it aborts, or abandons if that is the last.
// The ledger does not know the body of an aborted record, so any reader that gets one causes a violation. That record
// also repeats a key, and must not supersede its message.
func publishKafkaTransactions(ctx context.Context, b *burst, n *node) error {
	c, err := openKafka(ctx, n, kgo.TransactionalID("publisher"), kgo.TransactionTimeout(5*time.Second))
	if err != nil {
		return err
	}
	defer c.Close()
	write := func(records ...*kgo.Record) error { return c.ProduceSync(ctx, records...).FirstErr() }
	for err = c.BeginTransaction(); err == nil; {
		var records []*kgo.Record
		sent := b.send(8, func(m *message, _ object) error {
			records = append(records, b.kafkaRecord(m))
			return nil
		})
		if err = write(records...); err == nil {
			err = c.EndTransaction(ctx, kgo.TryCommit)
		}
		if err != nil {
			return err
		}
		for _, m := range sent {
			b.recordAnswer(m, true)
		}
		err = errors.Join(c.BeginTransaction(),
			write(&kgo.Record{Topic: b.queue, Key: records[0].Key, Value: []byte("aborted")}))
		if len(b.unsent) == 0 {
			break
		}
		err = errors.Join(err, c.EndTransaction(ctx, kgo.TryAbort), c.BeginTransaction())
	}
	return err
}

// compactionKey repeats a few keys in every other message. The remaining keys are unique.
func (m *message) compactionKey() string {
	if m.id%2 == 0 {
		return fmt.Sprint("shared", m.id%14)
	}
	return fmt.Sprint(m.id)
}

// superseded has the reason of retention, because it excuses no gap in the export either.
var superseded = rule{reason: "retention", applies: func(l *ledger, e *entry) bool { // read-only
	return !l.has("archive") && slices.ContainsFunc(l.entries, func(o *entry) bool {
		mayFollow := o.id > e.id || l.has(forwarded) || o.outcome != confirmed
		return o != e && o.compactionKey() == e.compactionKey() && mayFollow && l.consumed(o)
	})
}}

// verifyCompaction exists because the ledger alone would accept a cleaner that does nothing.
func verifyCompaction(r *run) {
	r.await("compaction", func() error {
		stored, err := r.browse(r.queue)
		seen := map[string]bool{}
		for _, e := range stored {
			if seen[e.compactionKey()] && !r.has("archive") {
				return fmt.Errorf("#%d has not superseded the earlier message with its key", e.id)
			}
			seen[e.compactionKey()] = true
		}
		return err
	})
}
