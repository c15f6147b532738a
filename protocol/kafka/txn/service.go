package txn

import (
	"cmp"
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/clocks"
	"github.com/leveretmq/leveret/protocol/kafka/group"
)

const (
	// checkInterval is how often Run looks for timeouts and new leaderships, and unusedInterval replaces it until the
	// cluster has had a transactional producer.
	checkInterval  = time.Second
	unusedInterval = 10 * time.Second
	// storeTimeout limits a wait for the group stream or the metadata store.
	storeTimeout = 10 * time.Second
)

// Service holds the coordinators of one node. It is safe for concurrent use.
type Service struct {
	b          *broker.Broker
	groups     *group.Service
	log        *slog.Logger
	maxTimeout time.Duration
	owners     sync.WaitGroup // one goroutine for each slot

	mu    sync.Mutex                   // guards slots
	slots map[*group.Coordinator]*slot // nil after Close
}

// slot is a coordinator that is starting or running.
type slot struct {
	ready chan struct{} // closed once c is set
	c     *Coordinator  // nil if the leadership has ended first
}

// NewService returns the Service of a node. A maxTimeout of 0 means DefaultMaxTimeout.
func NewService(b *broker.Broker, groups *group.Service, maxTimeout time.Duration, log *slog.Logger) *Service {
	return &Service{b: b, groups: groups, log: log, maxTimeout: cmp.Or(maxTimeout, DefaultMaxTimeout),
		slots: map[*group.Coordinator]*slot{}}
}

// MaxTimeout returns the longest timeout that a producer may ask this node for. s may be nil.
func (s *Service) MaxTimeout() time.Duration {
	if s == nil {
		return DefaultMaxTimeout
	}
	return s.maxTimeout
}

// Close closes the group.Service, and waits until all coordinators have ended.
func (s *Service) Close() {
	s.groups.Close()
	s.mu.Lock()
	s.slots = nil
	s.mu.Unlock()
	s.owners.Wait()
}

// Enable must succeed before Coordinator.Init.
func (s *Service) Enable(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, storeTimeout)
	defer cancel()
	return s.b.Transactions.TurnOn(ctx)
}

// Coordinator is like group.Service.Coordinator.
func (s *Service) Coordinator(ctx context.Context, vhost string) (*Coordinator, error) {
	one, err := s.start(ctx, vhost)
	if err != nil {
		return nil, err
	}
	select {
	case <-one.ready:
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	if one.c == nil {
		return nil, group.ErrNotCoordinator
	}
	return one.c, nil
}

func (s *Service) start(ctx context.Context, vhost string) (*slot, error) {
	groups, err := s.groups.Coordinator(ctx, vhost)
	if err != nil {
		return nil, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.slots == nil {
		return nil, group.ErrNotCoordinator
	}
	one := s.slots[groups]
	if one == nil {
		one = &slot{ready: make(chan struct{})}
		s.slots[groups] = one
		s.owners.Go(func() {
			s.serve(one, groups, vhost)
			s.mu.Lock()
			defer s.mu.Unlock()
			delete(s.slots, groups)
		})
	}
	return one, nil
}

// serve runs a coordinator until its leadership ends.
func (s *Service) serve(one *slot, groups *group.Coordinator, vhost string) {
	ctx := groups.Context()
	var err error
	one.c, err = Load(ctx, groups, Options{VHost: vhost, Mark: s.b.PeerBackend().MarkStream, MaxTimeout: s.maxTimeout,
		MixedCluster: s.b.Version.MixedCluster, Quotas: s.b.Budgets.Quotas,
		Logger: s.log.With("vhost", vhost)})
	if close(one.ready); err != nil {
		return
	}
	defer one.c.Close()
	for clocks.Sleep(checkInterval, ctx.Done()) {
		one.c.Expire()
	}
}

// Run starts the coordinators that no client has asked for, until ctx is cancelled. Their transactions would otherwise
// hold up readers after a failover.
func (s *Service) Run(ctx context.Context) {
	for interval := checkInterval; clocks.Sleep(interval, ctx.Done()); {
		if interval = unusedInterval; s.b.Transactions.IsOn() {
			interval = checkInterval
			for _, vhost := range s.b.StateQueues.LocalGroupStreams() {
				_, _ = s.start(ctx, vhost) // the next round tries again
			}
		}
	}
}
