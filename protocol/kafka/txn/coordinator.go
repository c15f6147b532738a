package txn

import (
	"cmp"
	"container/list"
	"context"
	"errors"
	"log/slog"
	"maps"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/leveretmq/leveret/internal/clocks"
	"github.com/leveretmq/leveret/internal/quota"
	"github.com/leveretmq/leveret/internal/stream"
	"github.com/leveretmq/leveret/protocol/kafka/group"
)

// Phase is the state of a transactional ID. The values are stored.
type Phase uint8

// A transaction is decided when it leaves Open, and complete when its partitions and groups know the decision.
const (
	Empty Phase = iota
	Open
	Committing
	Aborting
	Committed
	Aborted
)

// String returns Kafka's name of the phase.
func (p Phase) String() string {
	return [...]string{"Empty", "Ongoing", "PrepareCommit", "PrepareAbort", "CompleteCommit", "CompleteAbort"}[p]
}

// IsActive reports whether a transaction in this phase may hold up readers.
func (p Phase) IsActive() bool { return p == Open || p == Committing || p == Aborting }

// Producer identifies one instance of a producer.
type Producer struct {
	ID    int64
	Epoch int16
}

// NoProducer is what a producer has before its first Init.
var NoProducer = Producer{-1, -1}

// Partition is a partition of a transaction. Stream identifies it.
type Partition struct {
	Stream uint64
	Topic  string
	Index  int32
}

// transaction is a transactional ID with its latest transaction. Coordinator.mu guards it.
type transaction struct {
	id       string
	producer Producer
	// previous may get producer from Init, because no other instance has replaced it. It may be NoProducer.
	previous   Producer
	number     uint64
	phase      Phase
	unused     streamSet // in this epoch; see stream.Marker.First. It is not stored, because the empty set is safe
	timeout    time.Duration
	since      time.Time // when the transaction began, or else when the ID was last used
	partitions map[uint64]Partition
	// partitionCost is the memory of partitions. It is charged once for each request.
	partitionCost int64
	completed     chan struct{} // nil unless the phase is Committing or Aborting; closed when that ends
	idle          *list.Element // its place in Coordinator.idle
}

// MarkFunc commits a marker on the leader of a stream. It returns stream.ErrDeleted only for a stream that is
// certainly deleted.
type MarkFunc func(ctx context.Context, streamID uint64, m stream.Marker) error

// Options configure a Coordinator.
type Options struct {
	VHost        string
	Mark         MarkFunc
	MaxTimeout   time.Duration // of a transaction
	MixedCluster func() bool   // reports whether a node may not read pages
	Quotas       *quota.Ledger // may be nil
	Logger       *slog.Logger
}

// Coordinator manages the transactions of one virtual host during one leadership of its group stream. It is safe for
// concurrent use.
type Coordinator struct {
	opt    Options
	groups *group.Coordinator
	ctx    context.Context // ends with groups
	tasks  sync.WaitGroup  // the calls of complete

	// mu guards the fields below and all transactions. It is held while groups is called, which puts the writes in the
	// order of the changes in memory.
	mu         sync.Mutex
	byID       map[string]*transaction // the IDs that are not packed
	active     map[*transaction]bool   // see Phase.IsActive
	idle       list.List               // the others, least recently used first
	pages      pages
	partitions int   // of all transactions
	cost       int64 // the memory that is charged to the virtual host
	// lastProducerID starts at a random value. Consecutive IDs pack well.
	lastProducerID int64

	// horizon is the Unix time up to which unused IDs have expired. It follows the clock at a limited speed, so that a
	// clock that is far ahead for a while does not take Flink's checkpoints with it.
	horizon int64
	// gaveWay is a Unix time after the last use of every ID that was forgotten early, or 0 once that has expired too.
	gaveWay int64
	tidied  time.Time // when tidy last ran
	tidying bool      // its result
}

// Load starts a coordinator, which completes the transactions that its predecessor has decided. The caller must close
// it.
func Load(ctx context.Context, groups *group.Coordinator, o Options) (*Coordinator, error) {
	values, err := groups.Load(ctx, stream.SpaceTransactions)
	if err != nil {
		return nil, err
	}
	now := time.Now()
	c := &Coordinator{opt: o, groups: groups, ctx: groups.Context(), byID: map[string]*transaction{},
		active: map[*transaction]bool{}, lastProducerID: NewProducerID(), tidied: now}
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, v := range values {
		if err := c.load(v); err != nil {
			o.Logger.Error("ignoring a corrupt record of a Kafka transaction; run leveret doctor to find blocked "+
				"partitions", "err", err)
		}
	}
	c.charge(c.pages.cost())
	oldest, _ := c.pages.span()
	c.horizon = min(now.Add(-Retention).Unix(), oldest)
	byAge := func(x, y *transaction) int { return x.since.Compare(y.since) }
	for _, t := range slices.SortedFunc(maps.Values(c.byID), byAge) {
		if c.horizon = min(c.horizon, t.since.Unix()); t.since.After(now) { // or the timeout would be suspended
			t.since = now
		}
		c.charge(t.cost() + t.partitionCost)
		if c.index(t); t.phase == Committing || t.phase == Aborting {
			c.startCompletion(t, groups.Barrier())
		}
	}
	c.horizon -= int64(expirySlack / time.Second)
	return c, nil
}

// Close ends the coordinator together with its group.Coordinator.
func (c *Coordinator) Close() {
	c.mu.Lock() // no task starts afterwards
	c.groups.Close()
	c.mu.Unlock()
	c.tasks.Wait()
	c.mu.Lock()
	defer c.mu.Unlock()
	c.charge(-c.cost)
}

// index puts t into byID, and into active or at the end of idle.
func (c *Coordinator) index(t *transaction) {
	if t.idle == nil && c.byID[t.id] == nil {
		c.byID[t.id] = t
		c.charge(t.cost())
	}
	if delete(c.active, t); t.idle != nil {
		c.idle.Remove(t.idle)
	}
	if t.idle = nil; t.phase.IsActive() {
		c.active[t] = true
	} else {
		t.idle = c.idle.PushBack(t)
	}
}

// enter changes the phase of t, and returns the value that stores t.
func (c *Coordinator) enter(t *transaction, phase Phase) stream.Value {
	if t.phase = phase; phase != Committing && phase != Aborting {
		t.since = time.Now()
	}
	c.index(t)
	return t.value()
}

func (c *Coordinator) save(values ...stream.Value) group.Write {
	return c.groups.Save(stream.SpaceTransactions, values...)
}

func (c *Coordinator) addPartition(t *transaction, p Partition) {
	if t.partitions == nil {
		t.partitions = map[uint64]Partition{}
	}
	t.partitions[p.Stream] = p
	c.partitions++
	t.partitionCost += t.costOf(p)
}

// nextNumber follows the clock where it can, so that numbers also rise after the restore of an old group stream.
func nextNumber(last uint64) uint64 { return max(last+1, uint64(time.Now().UnixMicro())) }

func (t *transaction) marker(kind stream.MarkerKind) stream.Marker {
	return stream.Marker{Kind: kind, ProducerID: t.producer.ID, Epoch: t.producer.Epoch, Number: t.number}
}

// decide stores the decision about an open transaction, which is Committing or Aborting.
func (c *Coordinator) decide(t *transaction, decision Phase) group.Write {
	stored := c.save(c.enter(t, decision))
	c.startCompletion(t, stored)
	return stored
}

// lastEpoch is the highest epoch that a producer gets. It leaves one for fence.
const lastEpoch = math.MaxInt16 - 1

// fence aborts an open transaction without its producer's consent.
func (c *Coordinator) fence(t *transaction, previous Producer) group.Write {
	t.previous = previous
	t.producer.Epoch++
	return c.decide(t, Aborting)
}

func (c *Coordinator) startCompletion(t *transaction, decision group.Write) {
	m, streams := t.marker(stream.MarkAbort), slices.Collect(maps.Keys(t.partitions))
	if t.phase == Committing {
		m.Kind = stream.MarkCommit
	}
	t.completed = make(chan struct{})
	c.tasks.Go(func() {
		if decision.Wait(c.ctx) == nil {
			c.complete(t, m, streams)
		}
	})
}

const (
	concurrentMarkers = 256 // of one transaction; they share fsyncs
	retryDelay        = 100 * time.Millisecond
)

// complete passes a stored decision to the partitions, and then to the groups. A consumer that gets the new offsets can
// thus read the whole output.
func (c *Coordinator) complete(t *transaction, m stream.Marker, streams []uint64) {
	for warned := time.Now(); ; {
		if streams, _ = markAll(c.ctx, streams, m, c.opt.Mark); len(streams) == 0 {
			break
		}
		if p := t.partitions[streams[0]]; time.Since(warned) >= time.Minute { // only this goroutine changes them now
			warned = time.Now()
			c.opt.Logger.Warn("a Kafka transaction cannot complete, so its producer and group wait; start a majority of the "+
				"partition's nodes", "transactional_id", t.id, "topic", p.Topic, "partition", p.Index)
		}
		if !clocks.Sleep(retryDelay, c.ctx.Done()) {
			return
		}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	outcome := Aborted
	if m.Kind == stream.MarkCommit {
		outcome = Committed
	}
	c.groups.Resolve(m.ProducerID, outcome == Committed)
	var values []stream.Value
	for id := range t.partitions {
		values = append(values, stream.Value{Key: t.partitionKey(id)})
		t.unused.remove(id)
	}
	c.save(append(values, c.enter(t, outcome))...) // if that is lost, the next coordinator completes t again
	c.partitions -= len(t.partitions)
	c.charge(-t.partitionCost)
	close(t.completed)
	t.partitions, t.partitionCost, t.completed = nil, 0, nil
}

// markAll sends m to streams, and returns those that have failed with one of their errors. A deleted stream needs no
// marker.
func markAll(ctx context.Context, streams []uint64, m stream.Marker, mark MarkFunc) (failed []uint64, err error) {
	var wg sync.WaitGroup
	errs, slots := make([]error, len(streams)), make(chan struct{}, concurrentMarkers)
	for i, id := range streams {
		slots <- struct{}{}
		wg.Go(func() {
			errs[i] = mark(ctx, id, m)
			<-slots
		})
	}
	wg.Wait()
	for i, id := range streams {
		if errs[i] != nil && !errors.Is(errs[i], stream.ErrDeleted) {
			failed, err = append(failed, id), cmp.Or(err, errs[i])
		}
	}
	return failed, err
}

// Expire aborts the transactions that have timed out, and tidies unused IDs. The owner calls it periodically.
func (c *Coordinator) Expire() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.ctx.Err() != nil {
		return
	}
	for t := range c.active {
		if t.phase == Open && time.Since(t.since) >= t.timeout {
			c.opt.Logger.Warn("aborting a Kafka transaction after its timeout; if its producer is running, raise "+
				"transaction.timeout.ms", "transactional_id", t.id, "timeout", t.timeout)
			c.fence(t, t.producer)
		}
	}
	if elapsed := time.Since(c.tidied); c.tidying || elapsed >= tidyInterval {
		c.tidied, c.tidying = time.Now(), c.tidy(elapsed)
	}
	c.makeRoom() // another virtual host may have grown
}
