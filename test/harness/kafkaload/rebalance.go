package kafkaload

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// Rebalance is a consumer group of franz-go clients. Only one goroutine may call its methods.
type Rebalance struct {
	// Options replace default settings of the members that are added later.
	Options []kgo.Opt
	// Excuse, unless it is nil, is asked about an error of a member. If it returns true, the group continues.
	Excuse func(error) bool

	seeds      []string
	topic      string
	partitions int
	members    []*kgo.Client
	polling    sync.WaitGroup

	mu     sync.Mutex              // guards the following
	owners map[int32][]*kgo.Client // more than one only after an error
	read   map[int32]bool          // the partitions from which a record was read
	err    error                   // the first error of a member that was not excused
}

// NewRebalance returns a group without members, for an existing topic. The caller must call Close.
func NewRebalance(seeds []string, topic string, partitions int) *Rebalance {
	return &Rebalance{seeds: seeds, topic: topic, partitions: partitions,
		owners: map[int32][]*kgo.Client{}, read: map[int32]bool{}}
}

// Resize adds or removes members, and returns how long it took until each member had an equal share of the
// partitions. It fails if a member times out or gets an error, or if a partition ever has two owners.
func (g *Rebalance) Resize(ctx context.Context, members int) (time.Duration, error) {
	began := time.Now()
	for len(g.members) < members {
		if err := g.add(); err != nil {
			return 0, err
		}
	}
	g.shrink(members)
	err := g.await(ctx, func() error {
		shares := map[*kgo.Client]int{}
		for p := range int32(g.partitions) {
			if len(g.owners[p]) != 1 {
				return fmt.Errorf("partition %d has %d owners", p, len(g.owners[p]))
			}
			shares[g.owners[p][0]]++
		}
		if len(shares) != members {
			return fmt.Errorf("%d members own partitions", len(shares))
		}
		for _, share := range shares {
			if least := g.partitions / members; share < least || share > least+1 {
				return fmt.Errorf("a member owns %d partitions", share)
			}
		}
		return nil
	})
	return time.Since(began), err
}

// AwaitRecords waits until the members have read a record from each partition.
func (g *Rebalance) AwaitRecords(ctx context.Context) error {
	return g.await(ctx, func() error {
		if len(g.read) < g.partitions {
			return fmt.Errorf("the members have read from %d partitions", len(g.read))
		}
		return nil
	})
}

// Close removes all members.
func (g *Rebalance) Close() {
	g.shrink(0)
	g.polling.Wait()
}

func (g *Rebalance) shrink(members int) {
	var closing sync.WaitGroup
	for _, m := range g.members[members:] {
		closing.Go(m.Close)
	}
	closing.Wait()
	g.members = g.members[:members]
}

// await polls check with g.mu held until it succeeds, a member fails, or ctx ends.
func (g *Rebalance) await(ctx context.Context, check func() error) error {
	for {
		g.mu.Lock()
		err, failure := check(), g.err
		g.mu.Unlock()
		if failure != nil && g.Excuse != nil && g.Excuse(failure) {
			g.mu.Lock()
			g.err, failure = nil, nil
			g.mu.Unlock()
		}
		if failure != nil || err == nil {
			return failure
		}
		if !sleep(ctx, 20*time.Millisecond) {
			return errors.Join(ctx.Err(), err)
		}
	}
}

func (g *Rebalance) add() error {
	each := func(f func(*kgo.Client, int32)) func(context.Context, *kgo.Client, map[string][]int32) {
		return func(_ context.Context, member *kgo.Client, partitions map[string][]int32) {
			g.mu.Lock()
			defer g.mu.Unlock()
			for _, p := range partitions[g.topic] {
				f(member, p)
			}
		}
	}
	release := each(func(member *kgo.Client, p int32) {
		g.owners[p] = slices.DeleteFunc(g.owners[p], func(owner *kgo.Client) bool { return owner == member })
	})
	member, err := kgo.NewClient(append([]kgo.Opt{
		kgo.SeedBrokers(g.seeds...), kgo.ConsumerGroup(g.topic), kgo.ConsumeTopics(g.topic),
		kgo.OnPartitionsAssigned(each(func(member *kgo.Client, p int32) {
			if len(g.owners[p]) > 0 {
				g.fail(fmt.Errorf("partition %d has two owners", p))
			}
			g.owners[p] = append(g.owners[p], member)
		})),
		kgo.OnPartitionsRevoked(release), kgo.OnPartitionsLost(release), kgo.WithHooks(sessionHook{g}),
	}, g.Options...)...)
	if err != nil {
		return err
	}
	g.members = append(g.members, member)
	g.polling.Go(func() {
		for {
			fetches := member.PollFetches(context.Background())
			if fetches.IsClientClosed() {
				return
			}
			g.mu.Lock()
			g.fail(fetches.Err())
			fetches.EachRecord(func(r *kgo.Record) { g.read[r.Partition] = true })
			g.mu.Unlock()
		}
	})
	return nil
}

// sessionHook fails the group when a member loses its session.
type sessionHook struct{ g *Rebalance }

// OnGroupManageError implements kgo.HookGroupManageError.
func (h sessionHook) OnGroupManageError(err error) {
	h.g.mu.Lock()
	defer h.g.mu.Unlock()
	h.g.fail(fmt.Errorf("%s a member has lost its session: %w", time.Now().Format(timeFormat), err))
}

// fail keeps the first error. g.mu must be held.
func (g *Rebalance) fail(err error) {
	if g.err == nil {
		g.err = err
	}
}
