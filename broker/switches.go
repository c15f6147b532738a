package broker

import (
	"context"
	"sync/atomic"

	"github.com/leveretmq/leveret/broker/meta"
)

// The hidden global parameters of the switches. Their names are a stored format.
const (
	transactionsParameter = "internal_kafka_transactions"
	compactionParameter   = "internal_stream_compaction"
)

// Switch starts background work on all nodes at the first use of a feature, which costs nothing until then. It stays
// on, because messages outlive their connections and settings.
type Switch struct {
	*topology
	updates   *updater
	parameter string
	// committed differs from the metadata, which shows this node's changes while they can still be rolled back.
	committed atomic.Bool
}

// IsOn reports whether the feature is in use, or is about to be.
func (s *Switch) IsOn() bool {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.meta.GlobalParameters[s.parameter] != nil
}

// TurnOn must succeed before the feature is used. Its first success in a cluster needs a majority.
func (s *Switch) TurnOn(ctx context.Context) error {
	if s.committed.Load() && s.IsOn() { // a snapshot may have replaced the loaded metadata
		return nil
	}
	err := s.updates.applyChange(ctx, func() ([]meta.Change, error) { return s.turnOn(), nil })
	if err == nil {
		s.committed.Store(true)
	}
	return err
}

// turnOn is TurnOn as part of a topology change. mu must be held.
func (s *Switch) turnOn() []meta.Change {
	if s.meta.GlobalParameters[s.parameter] != nil {
		return nil
	}
	return s.meta.PutGlobalParameter(&meta.GlobalParameter{Name: s.parameter, Value: []byte("true")})
}

// useCompaction starts the compactors of all nodes if a definition with these flags needs them. mu must be held.
func useCompaction(compaction *Switch, flags meta.Flags) []meta.Change {
	if flags&meta.CompactionFlag == 0 {
		return nil
	}
	return compaction.turnOn()
}

// noteCommitted must be called for each global parameter that is loaded, or that another node has committed.
func (b *Broker) noteCommitted(parameter string) {
	b.Version.noteCommitted(parameter)
	if parameter == transactionsParameter {
		b.Transactions.committed.Store(true)
	}
}
