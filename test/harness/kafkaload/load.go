package kafkaload

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/testkit/client"
)

const (
	timeFormat = "15:04:05.000"
	timeout    = time.Minute // of each wait for the cluster
	members    = 2           // of the consumer group
)

// Options describe a topic and the load on it. The consumer group has the topic's name.
type Options struct {
	Topic      string
	Partitions int
	MaxBytes   int // the retention limit of a partition; 0 keeps everything
	Rate       int // the most records per second, of all partitions together
}

// Load runs an idempotent producer, a consumer group that commits after each poll, and a client that watches
// the group's offsets. The producer numbers the records of each partition from 0, so a record's number equals
// its offset exactly if every earlier record was stored once and in order. Rewind accounts for a restore's jump.
//
// The clients rely on franz-go's own retries. The test fails when one of these rules is broken:
//
//   - The producer gets no error, and each acknowledgement names the record's number as its offset.
//   - Each record that is read has its offset as its number, and the group skips none.
//   - The group's offset is never below an acknowledged commit, or above what the group has read.
//
// Only the test's goroutine may call the methods.
type Load struct {
	Options
	t       testing.TB
	seeds   []string
	cancel  context.CancelFunc
	clients sync.WaitGroup

	mu        sync.Mutex         // guards the following
	state     []position         // by partition
	numbering []client.Numbering // by partition; the offsets in state are numbers
	audits    int                // counts the successful checks of the group's offsets
	paused    bool
	lastErrs  map[string]error // by client
	failed    bool
}

// position holds the offsets that a partition has reached. Each is the offset after the newest record.
type position struct{ sent, acknowledged, read, committed int64 }

// NewLoad creates a topic with the broker's default number of replicas, and returns a Load without clients.
func NewLoad(t testing.TB, o Options, seeds ...string) *Load {
	t.Helper()
	l := &Load{Options: o, t: t, seeds: seeds, cancel: func() {}, state: make([]position, o.Partitions),
		numbering: make([]client.Numbering, o.Partitions), lastErrs: map[string]error{}}
	configs := map[string]*string{"segment.bytes": new("1048576")}
	if o.MaxBytes > 0 {
		configs["retention.bytes"] = new(strconv.Itoa(o.MaxBytes))
	}
	l.Administer("create the topic", func(ctx context.Context, admin *kadm.Client) error {
		_, err := admin.CreateTopic(ctx, int32(o.Partitions), -1, configs, o.Topic)
		if errors.Is(err, kerr.TopicAlreadyExists) { // the response to an earlier attempt was lost
			return nil
		}
		return err
	})
	return l
}

// newClient returns a client that retries sooner than by default, which keeps the tests short.
func (l *Load) newClient(more ...kgo.Opt) *kgo.Client {
	l.t.Helper()
	c, err := kgo.NewClient(append([]kgo.Opt{kgo.SeedBrokers(l.seeds...), kgo.AlwaysRetryEOF(),
		kgo.MetadataMinAge(100 * time.Millisecond), kgo.MetadataMaxAge(2 * time.Second),
		kgo.RetryBackoffFn(func(int) time.Duration { return 100 * time.Millisecond }),
		kgo.Dialer(testkit.DialContext), kgo.RequestTimeoutOverhead(2 * time.Second),
		kgo.FetchMaxWait(500 * time.Millisecond)}, more...)...)
	if err != nil {
		l.t.Fatal(err)
	}
	return c
}

// Administer calls work with a new client until it succeeds, and ends the test after a minute.
func (l *Load) Administer(what string, work func(context.Context, *kadm.Client) error) {
	l.t.Helper()
	ctx, cancel := context.WithTimeout(l.t.Context(), timeout)
	defer cancel()
	for {
		c := l.newClient()
		err := work(ctx, kadm.NewClient(c))
		if c.Close(); err == nil {
			return
		} else if !sleep(ctx, 100*time.Millisecond) {
			l.t.Fatalf("%s topic %s: %s: %v", time.Now().Format(timeFormat), l.Topic, what, err)
		}
	}
}

// DialSlowly is the dialer for transactional clients. franz-go dials a coordinator that is down without a backoff,
// which would stop virtual time.
func DialSlowly(ctx context.Context, network, address string) (net.Conn, error) {
	c, err := testkit.DialContext(ctx, network, address)
	if err != nil {
		sleep(ctx, 100*time.Millisecond)
	}
	return c, err
}

// sleep waits, and reports whether ctx is still active.
func sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-ctx.Done():
	case <-time.After(d):
	}
	return ctx.Err() == nil
}

// Start starts the clients, which run until Stop or the end of the test.
func (l *Load) Start() {
	l.t.Helper()
	ctx, cancel := context.WithCancel(context.Background())
	l.cancel = cancel
	l.t.Cleanup(l.Stop)
	start := func(run func(context.Context, *kgo.Client), options ...kgo.Opt) {
		c := l.newClient(append(options, kgo.WithContext(ctx))...)
		l.clients.Go(func() {
			defer c.CloseAllowingRebalance()
			run(ctx, c)
		})
	}
	start(l.produce, kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ProduceRequestTimeout(3*time.Second),
		kgo.UnknownTopicRetries(-1), kgo.StopProducerOnDataLossDetected())
	for range members {
		start(l.consume, kgo.ConsumerGroup(l.Topic), kgo.ConsumeTopics(l.Topic), kgo.DisableAutoCommit(),
			kgo.BlockRebalanceOnPoll(), kgo.ConsumeResetOffset(kgo.NoResetOffset().AtStart()),
			kgo.HeartbeatInterval(200*time.Millisecond), kgo.SessionTimeout(6*time.Second),
			kgo.RebalanceTimeout(6*time.Second))
	}
	start(l.audit)
}

// Stop disconnects the clients and waits for them. Call Verify first, or Rewind afterwards, if the clients
// will start again.
func (l *Load) Stop() {
	l.cancel()
	l.clients.Wait()
}

// value returns the value of a record. It compresses well, so the producer sends compressed batches.
func value(partition int32, number int64) []byte {
	return fmt.Appendf(nil, "partition %020d record %020d", partition, number)
}

func (l *Load) produce(ctx context.Context, c *kgo.Client) {
	const maxUnacknowledged = 5000 // below franz-go's limit, at which Produce would block
	burst := max(1, l.Rate/100)
	for turn := 0; sleep(ctx, time.Duration(burst)*time.Second/time.Duration(l.Rate)); {
		for range burst {
			turn++
			partition := int32(turn % l.Partitions)
			l.mu.Lock()
			p := &l.state[partition]
			number, wait := p.sent, l.paused || c.BufferedProduceRecords() >= maxUnacknowledged
			if !wait {
				p.sent++
			}
			l.mu.Unlock()
			if wait {
				break
			}
			record := &kgo.Record{Topic: l.Topic, Partition: partition, Value: value(partition, number)}
			c.Produce(ctx, record, func(r *kgo.Record, err error) {
				l.mu.Lock()
				defer l.mu.Unlock()
				switch {
				case ctx.Err() != nil: // Stop fails the buffered records
				case err != nil:
					l.failf("record %d of partition %d was refused: %v", number, partition, err)
				case r.Offset != l.numbering[partition].Offset(number):
					l.failf("record %d of partition %d was acknowledged with offset %d", number, partition, r.Offset)
				default:
					p.acknowledged = number + 1
				}
			})
		}
	}
}

func (l *Load) consume(ctx context.Context, c *kgo.Client) {
	for ; sleep(ctx, 20*time.Millisecond); c.AllowRebalance() {
		poll, cancel := context.WithTimeout(ctx, time.Second) // a failed commit is repeated without new records
		fetches := c.PollFetches(poll)
		cancel()
		l.checkFetched(fetches)
		ends := c.UncommittedOffsets()[l.Topic]
		commit, cancel := context.WithTimeout(ctx, 3*time.Second)
		err := c.CommitUncommittedOffsets(commit)
		cancel()
		l.mu.Lock()
		if err != nil {
			l.noteError("a commit", err)
		}
		for partition, end := range ends {
			if p := &l.state[partition]; err == nil {
				p.committed = max(p.committed, l.numbering[partition].Number(end.Offset))
			}
		}
		l.mu.Unlock()
	}
}

func (l *Load) checkFetched(fetches kgo.Fetches) {
	l.mu.Lock()
	defer l.mu.Unlock()
	fetches.EachError(func(_ string, partition int32, err error) {
		if errors.Is(err, kerr.OffsetOutOfRange) {
			l.failf("the group's offset in partition %d is out of range", partition)
		} else if !errors.Is(err, context.DeadlineExceeded) {
			l.noteError("a poll", err)
		}
	})
	fetches.EachRecord(func(r *kgo.Record) {
		p, number := &l.state[r.Partition], l.checkRecord(r)
		if number > p.read {
			l.failf("the group has skipped from offset %d to %d in partition %d", p.read, r.Offset, r.Partition)
		}
		p.read = max(p.read, number+1)
	})
}

// checkRecord returns the number that a record's offset stands for, and requires that it has it. l.mu must be held.
func (l *Load) checkRecord(r *kgo.Record) (number int64) {
	if number = l.numbering[r.Partition].Number(r.Offset); !slices.Equal(r.Value, value(r.Partition, number)) {
		l.failf("offset %d of partition %d holds %q", r.Offset, r.Partition, r.Value)
	}
	return number
}

// audit compares the group's offsets with the commits that were acknowledged before it asked.
func (l *Load) audit(ctx context.Context, c *kgo.Client) {
	for admin := kadm.NewClient(c); sleep(ctx, 50*time.Millisecond); {
		before := l.positions()
		offsets, err := admin.FetchOffsets(ctx, l.Topic)
		if err == nil {
			err = offsets.Error()
		}
		l.mu.Lock()
		if err != nil {
			l.noteError("an offset fetch", err)
		} else {
			l.audits++
			for i, p := range before {
				stored, _ := offsets.Lookup(l.Topic, int32(i))
				if at := l.numbering[i].Number(max(stored.At, 0)); at < p.committed || at > l.state[i].read {
					l.failf("the group has offset %d in partition %d, after committing %d and reading to %d",
						at, i, p.committed, l.state[i].read)
				}
			}
		}
		l.mu.Unlock()
	}
}

func (l *Load) positions() []position {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clone(l.state)
}

// noteError keeps an error that a fault excuses, for the report of a timeout. l.mu must be held.
func (l *Load) noteError(client string, err error) {
	l.lastErrs[client] = fmt.Errorf("%s: %w", time.Now().Format(timeFormat), err)
}

// failf reports the first violation, of which the later ones are mostly consequences. l.mu must be held.
func (l *Load) failf(format string, arguments ...any) {
	if !l.failed {
		l.failed = true
		l.t.Errorf("%s topic %s: %s", time.Now().Format(timeFormat), l.Topic, fmt.Sprintf(format, arguments...))
	}
}

// await polls done with l.mu held until it holds for all partitions, and the group's offsets were checked
// after that. It ends the test after a violation or a timeout.
func (l *Load) await(what string, done func(partition int, p position) bool) {
	l.t.Helper()
	for began, audits := time.Now(), -1; ; time.Sleep(20 * time.Millisecond) {
		l.mu.Lock()
		all := true
		for i, p := range l.state {
			all = all && done(i, p)
		}
		if all && audits < 0 {
			audits = l.audits + 2 // the next check may have begun already
		}
		audited, failed, report := all && l.audits >= audits, l.failed, fmt.Sprintf("%+v; %v", l.state, l.lastErrs)
		l.mu.Unlock()
		switch {
		case failed:
			l.t.FailNow()
		case audited:
			return
		case time.Since(began) > timeout:
			l.t.Fatalf("%s topic %s: timed out waiting until %s: %s", time.Now().Format(timeFormat), l.Topic, what, report)
		}
	}
}

// AwaitProgress waits until each partition has a new record that is acknowledged, read and committed.
func (l *Load) AwaitProgress() {
	l.t.Helper()
	before := l.positions()
	l.await("the clients make progress", func(i int, p position) bool {
		return min(p.acknowledged, p.committed) > before[i].sent
	})
}

// Checkpoint is a state of the topic and the group that every later backup contains.
type Checkpoint []position

// Verify pauses the producer, and waits until the group has read and committed every record. It then reads
// the retained records again, and requires that each partition ends with the producer's last record.
func (l *Load) Verify() Checkpoint {
	l.t.Helper()
	l.setPaused(true)
	defer l.setPaused(false)
	l.await("the group has committed every record", func(_ int, p position) bool {
		return p.acknowledged == p.sent && p.committed == p.sent
	})
	state, ends := l.positions(), l.ends()
	unread := map[int32]kgo.Offset{}
	for i, p := range state {
		if ends[i] = l.numbering[i].Number(ends[i]); ends[i] != p.sent {
			l.t.Fatalf("topic %s: partition %d ends at offset %d after %d records", l.Topic, i, ends[i], p.sent)
		} else if p.sent > 0 {
			unread[int32(i)] = kgo.NewOffset().AtStart()
		}
	}
	if len(unread) > 0 {
		l.readAgain(unread, ends)
	}
	return state
}

func (l *Load) readAgain(from map[int32]kgo.Offset, ends []int64) {
	l.t.Helper()
	c := l.newClient(kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{l.Topic: from}))
	defer c.Close()
	ctx, cancel := context.WithTimeout(l.t.Context(), timeout)
	defer cancel()
	for next := make([]int64, len(ends)); !slices.Equal(next, ends); {
		fetches := c.PollFetches(ctx)
		l.mu.Lock()
		fetches.EachRecord(func(r *kgo.Record) {
			number := l.checkRecord(r)
			if number != next[r.Partition] && l.MaxBytes == 0 {
				l.failf("offset %d of partition %d is missing", next[r.Partition], r.Partition)
			}
			next[r.Partition] = number + 1
		})
		if ctx.Err() != nil {
			l.failf("a new reader is stuck at the offsets %d of %d", next, ends)
		}
		failed := l.failed
		if l.mu.Unlock(); failed {
			l.t.FailNow()
		}
	}
}

// ends returns the end offset of each partition.
func (l *Load) ends() []int64 {
	l.t.Helper()
	ends := make([]int64, l.Partitions)
	l.Administer("list the end offsets", func(ctx context.Context, admin *kadm.Client) error {
		listed, err := admin.ListEndOffsets(ctx, l.Topic)
		for i := range ends {
			end, found := listed.Lookup(l.Topic, int32(i))
			if ends[i], err = end.Offset, errors.Join(err, end.Err); !found {
				err = errors.Join(err, fmt.Errorf("partition %d is not listed", i))
			}
		}
		return err
	})
	return ends
}

func (l *Load) setPaused(paused bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.paused = paused
}

// Rewind accepts the loss of everything that is newer than c. The clients must be stopped, and the restored
// cluster must run.
func (l *Load) Rewind(c Checkpoint) {
	l.t.Helper()
	ends := l.ends()
	for i, end := range ends {
		l.numbering[i].Forget(c[i].sent)
		ends[i] = l.countRestored(int32(i), c[i].sent, end)
		l.numbering[i].Learn(ends[i], end)
	}
	// The backups are not simultaneous, so the restored group can be ahead of a restored partition. Its offset is then
	// within the jump.
	l.Administer("fetch the group's offsets", func(ctx context.Context, admin *kadm.Client) error {
		stored, err := admin.FetchOffsets(ctx, l.Topic)
		if err = errors.Join(err, stored.Error()); err != nil {
			return err
		}
		for i, end := range ends {
			restored, _ := stored.Lookup(l.Topic, int32(i))
			at := l.numbering[i].Number(restored.At)
			if end < c[i].sent || at < c[i].committed {
				l.t.Fatalf("topic %s: partition %d was restored to offset %d and its group to %d, but the backups had %+v",
					l.Topic, i, end, at, c[i])
			}
			l.mu.Lock()
			l.state[i] = position{sent: end, acknowledged: end, read: at, committed: at}
			l.mu.Unlock()
		}
		return nil
	})
}

// countRestored returns the number after the last record of a restored partition, which should have the records below
// the number known. It requires a jump to the offset end, which a consumer sees as a control record.
func (l *Load) countRestored(partition int32, known, end int64) (next int64) {
	l.t.Helper()
	from := kgo.NewOffset().At(l.numbering[partition].Offset(max(known-1, 0)))
	c := l.newClient(kgo.KeepControlRecords(), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()),
		kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{l.Topic: {partition: from}}))
	defer c.Close()
	ctx, cancel := context.WithTimeout(l.t.Context(), timeout)
	defer cancel()
	for ctx.Err() == nil {
		for _, r := range c.PollFetches(ctx).Records() {
			if !r.Attrs.IsControl() {
				next = l.numbering[partition].Number(r.Offset) + 1
			} else if r.Offset+1 >= end {
				return next
			}
		}
	}
	l.t.Fatalf("topic %s: the restored partition %d has no jump to offset %d", l.Topic, partition, end)
	return 0
}

// Summary counts the records.
func (l *Load) Summary() string {
	var all position
	for _, p := range l.positions() {
		all.acknowledged, all.committed = all.acknowledged+p.acknowledged, all.committed+p.committed
	}
	return fmt.Sprintf("%-16s %8d produced  %8d committed by the consumer group", l.Topic, all.acknowledged, all.committed)
}
