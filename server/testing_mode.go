package server

import (
	"context"
	"errors"
	"time"

	"github.com/leveretmq/leveret/broker/fault"
	"github.com/leveretmq/leveret/internal/clocks"
	"github.com/leveretmq/leveret/queue"
)

// brokerClock returns the clock for the broker, which can be advanced in testing mode. Logins keep
// Options.Clock, so that fresh tokens are still valid after an advance.
func (s *Server) brokerClock() clocks.Clock {
	if s.opt.Testing && s.opt.Clock == (clocks.System{}) {
		s.clock = fault.NewClock()
		return s.clock
	}
	return s.opt.Clock
}

// advanceClock serves POST /api/leveret/clock/advance in testing mode. It returns how far the clock is then
// ahead of the system clock.
func (s *Server) advanceClock(ctx context.Context, d, wait time.Duration) (offset time.Duration, err error) {
	switch {
	case s.clock == nil:
		return 0, errors.New("the node uses the clock in its Go options; advance that clock instead")
	case s.clusterNode != nil:
		return 0, errors.New("the clock of a cluster node cannot be advanced, because the nodes would disagree " +
			"about the time; use a standalone node")
	}
	err = s.clock.Advance(ctx, d, s.waiter.Pause(ctx, s, d, wait))
	return s.clock.Offset(), err
}

// VisitBacklogs lets the clock of package servertest wait for consumers. It is not part of the Go API.
func (s *Server) VisitBacklogs(visit func(queue.Backlog)) { s.broker.VisitBacklogs(visit) }

// HasClusterVersion reports whether a new cluster has committed its version, which package servertest waits for: a
// cluster that loses a node before then refuses the newest settings. It is not part of the Go API.
func (s *Server) HasClusterVersion() bool { return !s.broker.Version.MixedCluster() }
