package group

import (
	"cmp"
	"context"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/leveretmq/leveret/internal/quota"
	"github.com/leveretmq/leveret/internal/stream"
)

// Store is the part of a stream.LocalLeader that a Coordinator uses.
type Store interface {
	SetValues(space stream.Space, values []stream.Value, done func(error))
	Values(space stream.Space, done func([]stream.Value, error))
	Query(q stream.Query, done func(stream.Answer, error))
	Close()
}

// Options configure the coordinators.
type Options struct {
	// InitialDelay is how long the first rebalance of an empty group waits for further members. Each
	// new member restarts the wait, up to the group's rebalance timeout.
	InitialDelay time.Duration
	Logger       *slog.Logger
	// Quotas, which may be nil, has the share of VHost. A Service sets both.
	Quotas *quota.Ledger
	VHost  string
}

// Coordinator manages the groups of one virtual host during one leadership of its group stream. It is
// safe for concurrent use. Its methods copy what they keep of their arguments, and the caller must not
// modify the byte slices in their results. An error is an *Error or the error of the caller's context.
type Coordinator struct {
	opt   Options
	store Store
	// life is cancelled by end. The store's callbacks may run while mu is held, so they only call end.
	life context.Context
	end  func()

	// mu guards the fields below and all groups. It is held while the store is called, which puts the
	// writes in the order of the changes in memory.
	mu          sync.Mutex
	groups      map[string]*group
	staged      map[int64]map[stagedKey]Offset // by producer ID
	offsetBytes int                            // see MaxOffsetBytes
	memberBytes int                            // see MaxMemberBytes
	lastWarning time.Time

	storedMemberBytes int    // see maxStoredMemberBytes
	lastSerial        uint64 // of a storedCopy

	reportedOffsets, reportedMembers int64 // see report
}

// Open starts a coordinator with the values of the store that connect returns. The caller must close
// it, also after it has ended by itself.
func Open(ctx context.Context, o Options, connect func(stream.Events) (Store, error)) (*Coordinator, error) {
	life, end := context.WithCancel(context.Background())
	c := &Coordinator{opt: o, life: life, end: end, groups: map[string]*group{},
		staged: map[int64]map[stagedKey]Offset{}}
	var err error
	if c.store, err = connect(sessionEvents{end}); err != nil {
		end()
		return nil, ErrNotCoordinator
	}
	values, err := c.Load(ctx, stream.SpaceGroups)
	if err != nil {
		c.Close()
		return nil, err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	membership := loadedMembership{records: map[string]groupRecord{}}
	for _, v := range values {
		if err := c.load(v, &membership); err != nil {
			o.Logger.Error("ignoring a corrupt record of a Kafka consumer group; check the group's offsets", "err", err)
		}
	}
	c.restore(&membership)
	for _, g := range c.groups {
		g.advance()
	}
	return c, nil
}

// Load returns the committed values of a space of the group stream.
func (c *Coordinator) Load(ctx context.Context, space stream.Space) ([]stream.Value, error) {
	var values []stream.Value
	loaded := c.newWrite()
	c.store.Values(space, func(all []stream.Value, err error) {
		values = all
		loaded.finish(err)
	})
	if err := loaded.Wait(ctx); err != nil {
		return nil, err
	}
	return values, nil
}

// Context returns a context that ends with the coordinator.
func (c *Coordinator) Context() context.Context { return c.life }

// sessionEvents ends a Coordinator with its leadership.
type sessionEvents struct{ end func() }

func (sessionEvents) SetActive(uint64, bool) {}
func (e sessionEvents) Ended(error)          { e.end() }

// Close ends the coordinator. Waiting and later requests fail with ErrNotCoordinator.
func (c *Coordinator) Close() {
	c.end()
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, g := range c.groups {
		g.stopTimer()
	}
	c.report()
	c.store.Close()
}

func (c *Coordinator) hasEnded() bool {
	select {
	case <-c.life.Done():
		return true
	default:
		return false
	}
}

// Write is an operation of the store that may not be committed yet.
type Write struct {
	c    *Coordinator
	done chan struct{}
}

func (c *Coordinator) newWrite() Write { return Write{c, make(chan struct{})} }

// noWrite returns a write that is already committed.
func (c *Coordinator) noWrite() Write {
	w := c.newWrite()
	w.finish(nil)
	return w
}

func (w Write) finish(err error) {
	if err != nil {
		w.c.end()
	}
	close(w.done)
}

// Wait returns nil if the write and all earlier ones are committed.
func (w Write) Wait(ctx context.Context) error {
	if _, err := await(ctx, w.c, w.done); err != nil {
		return err
	}
	if w.c.hasEnded() {
		return ErrNotCoordinator
	}
	return nil
}

// await receives from ch, unless the coordinator or ctx ends first.
func await[T any](ctx context.Context, c *Coordinator, ch <-chan T) (v T, err error) {
	select {
	case v = <-ch:
	case <-c.life.Done():
		err = ErrNotCoordinator
	case <-ctx.Done():
		err = ctx.Err()
	}
	return v, err
}

// maxValuesPerWrite keeps a write below 5 MB. The offsets of a topic of the largest size fit into one.
const maxValuesPerWrite = 1024

// save writes the values of groups. mu must be held.
func (c *Coordinator) save(values ...stream.Value) Write {
	return c.Save(stream.SpaceGroups, values...)
}

// Save writes values in order, and returns the last write, or the zero value if there is none. The caller owns
// the space.
func (c *Coordinator) Save(space stream.Space, values ...stream.Value) (last Write) {
	for chunk := range slices.Chunk(values, maxValuesPerWrite) {
		last = c.newWrite()
		c.store.SetValues(space, chunk, last.finish)
	}
	return last
}

// Barrier returns a write that changes nothing. Once it is committed, this node was still the leader,
// and what memory held before the call is stored.
func (c *Coordinator) Barrier() Write {
	w := c.newWrite()
	c.store.Query(stream.Query{Kind: stream.QueryBounds}, func(_ stream.Answer, err error) { w.finish(err) })
	return w
}

// confirm returns err. If err makes a member give up its partitions, it first waits for a Barrier: a deposed
// coordinator sees sessions expire that its successor has restored.
func (c *Coordinator) confirm(ctx context.Context, err error) error {
	if err == ErrUnknownMember || err == ErrFenced || err == ErrGeneration {
		return cmp.Or(c.Barrier().Wait(ctx), err)
	}
	return err
}

// withGroup calls f with mu held and with the named group, and afterwards lets the group react to what f
// has changed. If the group does not exist, it is created if create is set, and is nil otherwise.
func (c *Coordinator) withGroup(name string, create bool, f func(g *group) error) error {
	if !IsValidID(name) {
		return ErrGroupID
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.hasEnded() {
		return ErrNotCoordinator
	}
	g := c.groups[name]
	if g == nil && create {
		if !c.makeRoom(nil, func() bool { return len(c.groups) < MaxGroups }) {
			return c.limitReached(name, "number of groups")
		}
		if err := c.admit(quota.KafkaOffsets, nil, name, groupOverhead); err != nil {
			return err
		}
		g = c.groupNamed(name)
	}
	err := f(g)
	if g != nil && c.groups[name] == g {
		g.advance()
	}
	return err
}

// groupNamed returns a group, which it creates if necessary. mu must be held.
func (c *Coordinator) groupNamed(name string) *group {
	g := c.groups[name]
	if g == nil {
		g = &group{c: c, name: name, state: Empty, members: map[string]*member{}, instances: map[string]*member{},
			pending: map[string]time.Time{}, offsets: map[uint64]Offset{}, unstable: map[uint64]Staged{}}
		c.groups[name] = g
	}
	return g
}

// remove deletes a group without members. The group's record goes last, so a failover cannot leave
// offsets that seem older than they are. mu must be held.
func (c *Coordinator) remove(g *group) Write {
	var values []stream.Value
	for id := range g.offsets {
		values = append(values, g.deleteOffset(id))
	}
	for id := range g.pending {
		g.removePending(id)
	}
	g.stopTimer()
	delete(c.groups, g.name)
	c.report()
	if !g.recorded && len(values) == 0 {
		return c.noWrite()
	}
	return c.save(append(values, stream.Value{Key: groupKey(g.name)})...)
}

// Delete deletes a group and its offsets. It fails with ErrNotFound or ErrNotEmpty.
func (c *Coordinator) Delete(ctx context.Context, name string) error {
	var w Write
	if err := c.withGroup(name, false, func(g *group) error {
		switch {
		case g == nil:
			return ErrNotFound
		case g.state != Empty || len(g.unstable) > 0:
			return ErrNotEmpty
		}
		w = c.remove(g)
		return nil
	}); err != nil {
		return err
	}
	return w.Wait(ctx)
}

// limitReached returns ErrLimit. Clients show only its code, so the log names the limit, at most once a
// minute. mu must be held.
func (c *Coordinator) limitReached(group, limit string) error {
	if now := time.Now(); now.Sub(c.lastWarning) >= time.Minute {
		c.lastWarning = now
		c.opt.Logger.Warn("refusing a request of a Kafka consumer group, because its virtual host has reached a limit; "+
			"delete unused groups, or use another virtual host", "group", group, "limit", limit)
	}
	return ErrLimit
}
