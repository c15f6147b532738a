package server

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
)

// maintenance holds the client listeners and the state of the operations that suspend them.
type maintenance struct {
	draining atomic.Bool
	paused   atomic.Bool // see pauseInMinority

	mu          sync.Mutex        // guards the fields below
	listeners   []*clientListener // all messaging protocols, management API and metrics
	suspendedBy suspendReason     // also applies to a listener that is added later
}

func (m *maintenance) add(l *clientListener) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.listeners = append(m.listeners, l)
	for _, reason := range []suspendReason{suspendedByOperator, suspendedInMinority} {
		if m.suspendedBy&reason != 0 && l.isAffectedBy(reason) {
			l.suspend(reason)
		}
	}
}

func (m *maintenance) remove(l *clientListener) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.listeners = slices.DeleteFunc(m.listeners, func(other *clientListener) bool { return other == l })
}

// suspend closes the ports to which the reason applies.
func (m *maintenance) suspend(reason suspendReason) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.suspendedBy |= reason
	for _, l := range m.listeners {
		if l.isAffectedBy(reason) {
			l.suspend(reason)
		}
	}
}

// resume undoes suspend, and returns an error for each port that it cannot reopen.
func (m *maintenance) resume(ctx context.Context, reason suspendReason) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.suspendedBy &^= reason
	var errs []error
	for _, l := range m.listeners {
		if l.isAffectedBy(reason) {
			errs = append(errs, l.resume(ctx, reason))
		}
	}
	return errors.Join(errs...)
}

func (m *maintenance) isSuspended() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.suspendedBy != 0
}

// SuspendListeners closes the ports for all messaging protocols, the management API and the
// Prometheus endpoint, so that new clients are refused. Existing connections and the control socket
// stay open. It corresponds to rabbitmqctl suspend_listeners.
func (s *Server) SuspendListeners() {
	s.maintenance.suspend(suspendedByOperator)
	s.opt.Logger.Warn("Suspended all listeners and will no longer accept client connections")
}

// ResumeListeners reopens the ports that [Server.SuspendListeners] closed. If another process has
// taken some of them, it reopens the rest and returns an error for each port that it could not
// open.
func (s *Server) ResumeListeners(ctx context.Context) error {
	err := s.maintenance.resume(ctx, suspendedByOperator)
	if err == nil {
		s.opt.Logger.Info("Resumed all listeners and will accept client connections again")
	}
	return err
}

// Drain puts the node into maintenance mode. It suspends the listeners, closes all client connections
// and, in a cluster, transfers the leadership of replicated queues to other nodes. Maintenance mode
// ends with [Server.Revive] or when the node stops. Drain corresponds to rabbitmq-upgrade drain.
func (s *Server) Drain() {
	if s.maintenance.draining.Swap(true) {
		return
	}
	s.opt.Logger.Warn("This node is being put into maintenance (drain) mode")
	s.SuspendListeners()
	s.frontends.CloseConnections("Node was put into maintenance mode")
	if s.clusterNode != nil {
		s.clusterNode.SetMaintenance(true)
	}
}

// Revive resumes the listeners and, if that succeeds, ends maintenance mode. It corresponds to
// rabbitmq-upgrade revive.
func (s *Server) Revive(ctx context.Context) error {
	err := s.ResumeListeners(ctx)
	if err == nil && s.maintenance.draining.Swap(false) && s.clusterNode != nil {
		s.clusterNode.SetMaintenance(false)
	}
	return err
}
