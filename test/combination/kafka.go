package combination

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leveretmq/leveret/test/harness/kafkaload"
)

// This file has the rows for Kafka's transactions, groups and topic configuration, and for compaction.

const (
	transactionalID = "publisher"
	groupTimeout    = 6 * time.Second
	// receipts is a second stream, to which each transaction copies its first message.
	receipts = device + "-receipts"
)

// transaction has the acknowledgements of a commit, and of an operator's abort. Both can be missing.
type transaction struct {
	messages           []*message
	committed, aborted bool
}

func (b *burst) kafkaRecord(m *message) *kgo.Record {
	return &kgo.Record{Topic: b.queue, Key: []byte(m.compactionKey()), Value: []byte(b.body(m.id))}
}

// produce ends with its context, unlike ProduceSync, which waits for a batch that was sent until the client is closed.
func produce(ctx context.Context, c *kgo.Client, records ...*kgo.Record) error {
	answers := make(chan error, len(records))
	for _, record := range records {
		c.Produce(ctx, record, func(_ *kgo.Record, err error) { answers <- err })
	}
	err := c.Flush(ctx)
	for i := 0; i < len(records) && err == nil; i++ {
		err = <-answers
	}
	return err
}

// kafkaTransactions lets the last transaction time out before the audit.
func kafkaTransactions(p *plan) {
	last := &p.rounds[len(p.rounds)-1]
	p.publish, last.after = publishKafkaTransactions, append(last.after, func(*run) { time.Sleep(aftermath) })
}

func openTransactional(ctx context.Context, n *node) (*kgo.Client, error) {
	return openKafka(ctx, n, kgo.TransactionalID(transactionalID), kgo.TransactionTimeout(5*time.Second))
}

// pausedProducers pauses before three rounds. Once, that takes long enough for the coordinator to pack its IDs.
func pausedProducers(p *plan) {
	for i, number := range p.random.Perm(len(p.rounds) - 1)[:3] {
		pause := [...]time.Duration{22 * time.Minute, 2 * time.Minute, 2 * time.Minute}[i]
		p.rounds[number].after = append(p.rounds[number].after, func(r *run) { r.pauseProducer(r.node(i), pause) })
	}
}

// pauseProducer lets the publisher abort a transaction, and new IDs displace it. After the pause, the stream has
// forgotten the publisher and packed its abort, and the publisher continues in the next round.
func (r *run) pauseProducer(n *node, pause time.Duration) {
	r.setWorking(false)
	ctx, drop := context.WithTimeout(r.t.Context(), aftermath)
	defer drop()
	c, err := openTransactional(r.t.Context(), n)
	if err != nil {
		r.abort("setup", "%v", err)
	}
	err = errors.Join(c.BeginTransaction(),
		produce(ctx, c, &kgo.Record{Topic: r.queue, Key: []byte("shared0"), Value: []byte("aborted")}),
		c.EndTransaction(ctx, kgo.TryAbort), kafkaload.UseTransactionalIDs(ctx, c, fmt.Sprint(r.now()), r.queue, 1))
	if r.note("the publisher pauses for %v: error %v", pause, err); err == nil {
		r.paused = c
	} else { // the stream may be full, or still recovering
		c.Close()
	}
	time.Sleep(pause)
}

// publishKafkaTransactions follows each committed transaction with one that it aborts, or abandons if that is the last.
// The ledger does not know the body of an aborted record, so any reader that gets one causes a violation. That record
// also repeats a key, and must not supersede its message.
func publishKafkaTransactions(ctx context.Context, b *burst, n *node) error {
	c, err := b.paused, error(nil)
	if b.paused = nil; c == nil {
		if c, err = openTransactional(ctx, n); err != nil {
			return err
		}
	}
	defer c.Close()
	for err = c.BeginTransaction(); err == nil; {
		var records []*kgo.Record
		sent := b.send(8, func(m *message, _ object) error {
			records = append(records, b.kafkaRecord(m))
			return nil
		})
		if b.has("operator-abort") {
			records = append(records, &kgo.Record{Topic: receipts, Value: records[0].Value})
		}
		if err = produce(ctx, c, records...); err == nil {
			err = b.commit(ctx, c, sent)
		}
		if err != nil {
			return err
		}
		for _, m := range sent {
			b.recordAnswer(m, true)
		}
		err = errors.Join(c.BeginTransaction(),
			produce(ctx, c, &kgo.Record{Topic: b.queue, Key: records[0].Key, Value: []byte("aborted")}))
		if len(b.unsent) == 0 {
			break
		}
		err = errors.Join(err, c.EndTransaction(ctx, kgo.TryAbort), c.BeginTransaction())
	}
	return err
}

// commit waits for the operator's abort, if one is planned, so that its success cannot refer to a later transaction.
func (b *burst) commit(ctx context.Context, c *kgo.Client, sent []*message) error {
	t, first, began := transaction{messages: sent}, sent[0], b.now()
	var operator sync.WaitGroup
	if first.abortLead != 0 {
		operator.Go(func() {
			time.Sleep(-first.abortLead)
			t.aborted = b.cli(b.node(first.id), "streams", "abort_kafka_transaction", transactionalID, "--yes") == nil
		})
		time.Sleep(first.abortLead)
	}
	err := c.EndTransaction(ctx, kgo.TryCommit)
	operator.Wait()
	if t.committed = err == nil; t.committed && first.abortLead >= slack && !b.disturbed(span{began, b.now()}) {
		b.violate("command", "the operator could not abort the open transaction of #%d", first.id)
	}
	b.locked(func() { b.transactions = append(b.transactions, t) })
	return err
}

// operatorAborts lets aborts race with commits. Both streams and both acknowledgements must agree on the winner.
func operatorAborts(p *plan) {
	some(2, func(p *plan, m *message) { m.abortLead = pick(p, -time.Millisecond, -1, 1, time.Millisecond, slack) })(p)
	p.prepare = append(p.prepare, func(r *run) { r.declareQueue(receipts, object{"x-queue-type": "stream"}) })
	p.verify = append(p.verify, func(r *run) {
		r.await("transaction", func() error {
			stored, err := r.browse(receipts)
			for _, t := range r.transactions {
				visible := slices.Contains(stored, r.entries[t.messages[0].id])
				for _, m := range t.messages {
					e := r.entries[m.id]
					if visible && (t.aborted || !r.accounted(e)) ||
						!visible && (t.committed || e.browsed || e.got(ack)) {
						return errors.Join(err, fmt.Errorf("#%d has %d deliveries; receipt: %t, committed: %t, aborted: %t",
							e.id, len(e.deliveries), visible, t.committed, t.aborted))
					}
				}
			}
			return err
		})
	})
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

// keyDeleted has the same reason as superseded.
var keyDeleted = rule{reason: superseded.reason, applies: cancelled.applies} // read-only

// tombstones deletes some unique keys in each round. In the end, no replica may have one of them, or lack a message
// that the leader has. The ledger accounts for the leader's messages.
func tombstones(p *plan) {
	p.plugins = append(p.plugins, "leveret_kafka", "rabbitmq_stream")
	deleted := map[*entry]bool{} // by an acknowledged tombstone
	for i := range p.rounds {
		p.addCommand(&p.rounds[i], func(r *run, n *node) error {
			ctx, drop := context.WithTimeout(r.t.Context(), 5*time.Second)
			defer drop()
			c, err := openKafka(ctx, n)
			if err != nil {
				return err
			}
			defer c.Close()
			for id := 1; id < len(r.messages) && err == nil; id += 6 {
				e := r.entries[id]
				if r.locked(func() { e.cancelled = e.outcome == confirmed }); e.cancelled && !deleted[e] {
					err = produce(ctx, c, &kgo.Record{Topic: r.queue, Key: []byte(e.compactionKey())})
					r.note("#%d gets a tombstone: error %v", id, err)
					deleted[e] = err == nil
				}
			}
			if r.count(alarmed, span{r.now() - aftermath, never}) > 0 {
				return nil
			}
			return err
		})
	}
	p.verify = append(p.verify, func(r *run) {
		for _, n := range r.nodes {
			r.await("tombstone", func() error { return r.checkReplica(n, deleted) })
		}
	})
}

// checkReplica uses the stream protocol, because that also reads from followers.
func (r *run) checkReplica(n *node, deleted map[*entry]bool) error {
	ctx, drop := context.WithTimeout(r.t.Context(), time.Second)
	defer drop()
	began := r.now()
	(&worker{run: r, quit: ctx.Done()}).work(ctx, consumeStream, n)
	stored, err := r.browse(r.queue)
	if slices.ContainsFunc(stored, func(e *entry) bool { return e.id < 0 }) {
		return errors.New("a tombstone outlasts its retention")
	}
	for _, e := range r.entries {
		read := slices.ContainsFunc(e.deliveries, func(d delivery) bool { return d.at > began })
		if kept := slices.Contains(stored, e); read != kept || kept && deleted[e] {
			return errors.Join(err, fmt.Errorf("#%d is on %s: %t, on the leader: %t, deleted: %t",
				e.id, n.name, read, kept, deleted[e]))
		}
	}
	return err
}

// configureTopic sets another key in each round, so that a late change cannot excuse the loss of an acknowledged
// one. No value lets a message disappear.
func configureTopic(p *plan) {
	changes := [roundsPerRun]struct{ key, value, argument string }{
		{"retention.ms", "604800000", `"x-max-age":"604800s"`},
		{"retention.bytes", "900000", `"x-max-length-bytes":900000`},
		{"segment.bytes", "1500", `"x-stream-max-segment-size-bytes":1500`},
		{"segment.ms", "3000", `"x-stream-max-segment-age":"3s"`},
		{"delete.retention.ms", "2000", `"x-stream-tombstone-retention":2000`},
		{"min.cleanable.dirty.ratio", "0.1", `"x-stream-compaction-dirty-percent":10`},
		{key: "max.message.bytes", value: "500000"},
		{key: "message.timestamp.type", value: "LogAppendTime"},
	}
	for i, number := range p.random.Perm(len(changes)) {
		c, acknowledged := changes[number], false
		p.addCommand(&p.rounds[i], func(r *run, n *node) error {
			err := r.cli(n, "streams", "set_topic_config", r.queue, c.key+"="+c.value)
			acknowledged = err == nil
			return err
		})
		p.verify = append(p.verify, func(r *run) {
			r.await("config", func() error {
				for i, n := range r.nodes {
					var topic struct{ Config map[string]string }
					var q struct{ Arguments json.RawMessage }
					if err := errors.Join(n.get("leveret/streams/%2F/"+r.queue+"/config", &topic),
						n.get("queues/%2F/"+r.queue, &q)); err != nil {
						return err
					}
					set := topic.Config[c.key] == c.value
					acknowledged = acknowledged || i == 0 && set // the nodes must agree on the other changes too
					if set != acknowledged || set && !strings.Contains(string(q.Arguments), c.argument) {
						return fmt.Errorf("want %v: %t, but %s has %v and %s", c, acknowledged, n.name, topic.Config, q.Arguments)
					}
				}
				return nil
			})
		})
	}
}

// groupProgress is what the members of a consumer group know together. The ledger's mutex guards it.
type groupProgress struct {
	seen                 map[*entry]bool
	processed, committed int64 // the highest offsets in a commit, and in an acknowledged commit
	resumed              bool  // a member has fetched the committed offset
}

// kafkaGroup lets two members of a group read the work stream beside the workers. They must see each retained message,
// and never resume before an acknowledged commit.
func kafkaGroup(p *plan) {
	g := &groupProgress{seen: map[*entry]bool{}}
	p.besideRounds("leveret_kafka", func(int) bystander {
		return func(r *run) (begin, judge, stop func()) {
			ctx, cancel := context.WithTimeout(r.t.Context(), 2*groupTimeout+aftermath) // a round can last for hours
			leave := r.startWorkers(2, g.consume)
			var leaving sync.WaitGroup
			leaving.Go(func() { <-ctx.Done(); leave() })
			time.Sleep(2 * groupTimeout) // the members of the previous round time out
			return func() {}, func() {}, func() { cancel(); leaving.Wait() }
		}
	})
	p.verify = append(p.verify, func(r *run) {
		g.resumed = false
		defer r.startWorkers(1, g.consume)()
		r.await("group", func() error {
			stored, err := r.browse(r.queue)
			r.locked(func() {
				if i := slices.IndexFunc(stored, func(e *entry) bool { return e.id >= 0 && !g.seen[e] }); i >= 0 {
					err = fmt.Errorf("the group has skipped #%d", stored[i].id)
				} else if !g.resumed || len(stored) > 0 && g.committed < g.processed {
					err = fmt.Errorf("the group is stuck at offset %d of %d", g.committed, g.processed)
				}
			})
			return err
		})
	})
}

// consume is a member of the group. Whenever it is assigned the stream, it checks the offset at which it resumes.
func (g *groupProgress) consume(ctx context.Context, w *worker, n *node) error {
	var least int64 // guarded like g
	c, err := openKafka(ctx, n, kgo.ConsumeTopics(w.queue), kgo.FetchIsolationLevel(kgo.ReadCommitted()),
		kgo.ConsumerGroup("readers"), kgo.SessionTimeout(groupTimeout), kgo.RebalanceTimeout(groupTimeout),
		kgo.HeartbeatInterval(time.Second), kgo.DisableAutoCommit(), kgo.BlockRebalanceOnPoll(),
		kgo.OnPartitionsAssigned(func(context.Context, *kgo.Client, map[string][]int32) {
			w.locked(func() { least = g.committed })
		}),
		kgo.OnOffsetsFetched(func(_ context.Context, _ *kgo.Client, response *kmsg.OffsetFetchResponse) error {
			var from, to int64
			w.locked(func() { from, to, g.resumed = least, g.processed, true })
			for _, t := range response.Topics {
				if p := t.Partitions[0]; p.ErrorCode == 0 && (max(p.Offset, 0) < from || p.Offset > to) {
					w.violate("group", "a member resumes at offset %d, want %d to %d", p.Offset, from, to)
				}
			}
			return nil
		}))
	if err != nil {
		return err
	}
	defer c.CloseAllowingRebalance()
	for ; err == nil; c.AllowRebalance() {
		fetches, next := c.PollRecords(ctx, 5), int64(0)
		fetches.EachRecord(func(r *kgo.Record) {
			e := w.identify(string(r.Value), w.bodySize)
			next = r.Offset + 1
			w.locked(func() { g.seen[e], g.processed = true, max(g.processed, next) })
		})
		if err = errors.Join(fetches.Err(), c.CommitRecords(ctx, fetches.Records()...)); err == nil {
			w.note("the group has committed offset %d", next)
			w.locked(func() { g.committed = max(g.committed, next) })
		}
	}
	return err
}
