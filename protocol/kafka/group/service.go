package group

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/clocks"
	"github.com/leveretmq/leveret/internal/stream"
)

const (
	// sweepInterval is how often Run calls Sweep.
	sweepInterval = time.Minute
	// storeTimeout limits a wait for the group stream or the metadata store that has no other limit.
	storeTimeout = 10 * time.Second
	// electionWait is how long Locate waits for a failover. franz-go gives up a member's partitions if it cannot
	// connect to one node, and the next one knows no coordinator.
	electionWait = 2 * time.Second
	electionPoll = 20 * time.Millisecond
)

// Service holds the coordinators of one node. It starts a coordinator on first use, so it costs nothing on a
// node that leads no group stream. It is safe for concurrent use.
type Service struct {
	b   *broker.Broker
	opt Options

	mu     sync.Mutex       // guards the fields below
	slots  map[string]*slot // by virtual host
	closed bool
}

// slot is a coordinator that is starting, running or has ended.
type slot struct {
	ready chan struct{} // closed once c is set
	c     *Coordinator  // nil if it could not be started
}

// isOver reports whether the slot must be replaced.
func (s *slot) isOver() bool {
	select {
	case <-s.ready:
		return s.c == nil || s.c.hasEnded()
	default:
		return false
	}
}

func (s *slot) close() {
	if <-s.ready; s.c != nil {
		s.c.Close()
	}
}

// NewService returns the Service of a node. The caller must close it before the broker.
func NewService(b *broker.Broker, o Options) *Service {
	return &Service{b: b, opt: o, slots: map[string]*slot{}}
}

// Close ends all coordinators.
func (s *Service) Close() {
	s.mu.Lock()
	slots := slices.Collect(maps.Values(s.slots))
	s.closed, s.slots = true, nil
	s.mu.Unlock()
	for _, one := range slots {
		one.close()
	}
}

// Locate returns the group stream of a virtual host, whose leader is the coordinator. It creates the stream
// if there is none. It fails with ErrUnavailable.
func (s *Service) Locate(ctx context.Context, vhost string) (*broker.Stream, error) {
	ctx, cancel := context.WithTimeout(ctx, storeTimeout)
	defer cancel()
	existed := s.b.StateQueues.GroupStream(vhost) != nil
	st, err := s.b.StateQueues.EnsureGroupStream(ctx, vhost)
	if err != nil {
		return nil, ErrUnavailable
	}
	if !existed { // the first client should not fail only because the first election is not over
		_, _ = st.Query(ctx, stream.Query{Kind: stream.QueryProgress}) // a failure leaves it without a leader
	}
	if s.awaitElection(ctx, st); !st.Nodes().HasLeader {
		return nil, ErrUnavailable
	}
	return st, nil
}

// awaitElection waits up to electionWait until a stream has a reachable leader.
func (s *Service) awaitElection(ctx context.Context, st *broker.Stream) {
	for range electionWait / electionPoll {
		if n := st.Nodes(); n.HasLeader && (n.Leader == s.b.Nodes.LocalID() || s.b.Nodes.IsReachable(n.Leader)) {
			return
		}
		if !clocks.Sleep(electionPoll, ctx.Done()) {
			return
		}
	}
}

// Coordinator returns the coordinator of a virtual host, or ErrNotCoordinator if this node is not the leader
// of its group stream.
func (s *Service) Coordinator(ctx context.Context, vhost string) (*Coordinator, error) {
	s.mu.Lock()
	if s.closed {
		s.mu.Unlock()
		return nil, ErrNotCoordinator
	}
	old := s.slots[vhost]
	current := old
	if old == nil || old.isOver() {
		current = &slot{ready: make(chan struct{})}
		s.slots[vhost] = current
	}
	s.mu.Unlock()
	if current != old {
		if old != nil {
			old.close()
		}
		current.c = s.start(ctx, vhost)
		close(current.ready)
	}
	select {
	case <-current.ready:
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	if current.c == nil {
		return nil, ErrNotCoordinator
	}
	return current.c, nil
}

// start returns a new coordinator, or nil if this node does not lead the group stream.
func (s *Service) start(ctx context.Context, vhost string) *Coordinator {
	st := s.b.StateQueues.GroupStream(vhost)
	if st == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, storeTimeout)
	defer cancel()
	o := s.opt
	o.Logger, o.Quotas, o.VHost = o.Logger.With("vhost", vhost), s.b.Budgets.Quotas, vhost
	c, err := Open(ctx, o, func(events stream.Events) (Store, error) { return st.ConnectLocal(ctx, events) })
	if err != nil {
		return nil
	}
	return c
}

// MayRead reports whether a member of a group subscribes to the topic of a stream, or whether that cannot be ruled
// out. It returns false if another node is the coordinator and can answer, so the caller must ask every node.
func (s *Service) MayRead(ctx context.Context, vhost string, id uint64) bool {
	st := s.b.StateQueues.GroupStream(vhost)
	if st == nil {
		return false
	}
	if nodes := st.Nodes(); !nodes.HasLeader || nodes.Leader != s.b.Nodes.LocalID() {
		return !nodes.HasLeader
	}
	c, err := s.Coordinator(ctx, vhost)
	if err != nil {
		return true
	}
	topics, complete := c.subscriptions()
	for topic := range topics {
		t, _ := s.b.Topic(vhost, topic) // a missing topic has no partitions
		if slices.ContainsFunc(t.Partitions, func(p *broker.Stream) bool { return p != nil && p.ID() == id }) {
			return true
		}
	}
	return !complete
}

// Run calls Sweep periodically, until ctx is cancelled.
func (s *Service) Run(ctx context.Context) {
	ticker := time.NewTicker(sweepInterval)
	defer ticker.Stop()
	for {
		select {
		case <-ticker.C:
			s.Sweep(ctx)
		case <-ctx.Done():
			return
		}
	}
}

// Sweep frees the coordinators that have ended, and starts those that no client has asked for, so that their
// offsets expire. It also deletes the offsets of deleted streams, and looks for partitions
// that the restart of a static member has left unassigned.
func (s *Service) Sweep(ctx context.Context) {
	var over []*slot
	s.mu.Lock()
	for vhost, one := range s.slots {
		if one.isOver() {
			over = append(over, one)
			delete(s.slots, vhost)
		}
	}
	s.mu.Unlock()
	for _, one := range over {
		one.close()
	}
	for _, vhost := range s.b.StateQueues.LocalGroupStreams() {
		c, err := s.Coordinator(ctx, vhost)
		if err != nil {
			continue
		}
		topics := s.topicsOf(vhost)
		c.rebalanceUnassigned(func(topic string) int { return len(topics(topic)) })
		c.markUnread(func(topic string) (ids []uint64) {
			for _, st := range topics(topic) {
				if st != nil {
					ids = append(ids, st.ID())
				}
			}
			return ids
		})
		limited, cancel := context.WithTimeout(ctx, storeTimeout)
		deleted, _ := s.b.DeletedStreams(limited, c.streams()) // after an error, the next sweep tries again
		cancel()
		if len(deleted) > 0 {
			c.forgetStreams(deleted)
		}
		c.expire(s.startsOf(ctx, c.overdueStreams()))
		c.giveWay()
	}
}

// startsOf returns the oldest retained offset of each stream whose leader responds in time.
func (s *Service) startsOf(ctx context.Context, ids []uint64) map[uint64]int64 {
	ctx, cancel := context.WithTimeout(ctx, storeTimeout)
	defer cancel()
	starts := map[uint64]int64{}
	for _, id := range ids {
		if st := s.b.StreamByID(id); st != nil && st.Nodes().HasLeader {
			if a, err := st.Query(ctx, stream.Query{Kind: stream.QueryProgress}); err == nil {
				starts[id] = int64(a.Start)
			}
		}
	}
	return starts
}
