package feature

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/message"
)

// Options connects a Set to the metadata and the members of its cluster.
type Options struct {
	Meta *meta.State
	// ReadLock guards Meta. The methods whose names end in Locked need that mutex held.
	ReadLock sync.Locker
	// HasStateQueues reports whether Meta defines a state queue. It runs with the mutex held.
	HasStateQueues func() bool
	// Update runs change with the mutex held for writing, and waits until it and all earlier changes are committed.
	Update func(ctx context.Context, change func() ([]meta.Change, error)) error
	// OnCommit runs f if the cluster commits the current change. It is nil on a standalone node.
	OnCommit func(f func())
	// OutdatedNodes is broker.Cluster.OutdatedNodes, or nil if there are no other nodes.
	OutdatedNodes func(protocol int) []string
}

// Set is one node's view of the features.
type Set struct {
	opt Options
	// committed says for each row whether its parameter is committed. Meta cannot tell, because it shows this
	// node's changes while they may still be rolled back.
	committed []atomic.Bool
}

// NewSet returns the features of a node.
func NewSet(o Options) *Set { return &Set{opt: o, committed: make([]atomic.Bool, len(table))} }

// NoteLoaded must be called when the stored metadata is loaded, before anything changes it.
func (s *Set) NoteLoaded() {
	for name := range s.opt.Meta.GlobalParameters {
		s.NoteCommitted(name)
	}
}

func (s *Set) isStandalone() bool { return s.opt.OnCommit == nil }

// NoteCommitted must be called for each global parameter that another node has committed.
func (s *Set) NoteCommitted(parameter string) {
	for i, f := range table {
		if parameter != "" && f.parameter == parameter {
			s.committed[i].Store(true)
		}
	}
}

// Supports reports whether all members are known to support f. It may be called with or without the mutex. For a
// gated feature, it takes no lock at all and never becomes false again. Nodes see the change at different times,
// so only writers may depend on it.
func (s *Set) Supports(f *Feature) bool {
	if f.isGated {
		return s.isStandalone() || s.committed[f.index].Load()
	}
	return s.opt.OutdatedNodes == nil || s.committed[f.index].Load() || len(s.opt.OutdatedNodes(f.protocol)) == 0
}

// InUse reports whether f keeps older nodes out of the cluster, or is about to.
func (s *Set) InUse(f *Feature) bool {
	s.opt.ReadLock.Lock()
	defer s.opt.ReadLock.Unlock()
	return s.inUseLocked(f)
}

func (s *Set) inUseLocked(f *Feature) bool {
	return f.IsStoredIn(s.opt.Meta) || f.inUse != nil && f.inUse(&s.opt)
}

// IsStoredIn reports whether stored metadata has the parameter of f. It serves a node that has no Set yet.
func (f *Feature) IsStoredIn(stored *meta.State) bool {
	return f.parameter != "" && stored.GlobalParameters[f.parameter] != nil
}

// OutdatedLocked returns the members that may not support f. There are none while f is in use, because Admit
// refuses a member that turns out to be older.
func (s *Set) OutdatedLocked(f *Feature) []string {
	if s.opt.OutdatedNodes == nil || s.inUseLocked(f) {
		return nil
	}
	return s.opt.OutdatedNodes(f.protocol)
}

// Outdated is OutdatedLocked without the mutex.
func (s *Set) Outdated(f *Feature) []string {
	s.opt.ReadLock.Lock()
	defer s.opt.ReadLock.Unlock()
	return s.OutdatedLocked(f)
}

// WhyNot returns the text with which Require would refuse f, or "".
func (s *Set) WhyNot(f *Feature) string {
	if s.Supports(f) {
		return ""
	}
	if nodes := s.Outdated(f); len(nodes) > 0 {
		return Refusal(f.name, nodes)
	}
	return ""
}

// Require must succeed before a recorded feature is used. It refuses while a member may not support f. The first
// success in a cluster needs a majority. A standalone node records the use too, because others can join it later.
func (s *Set) Require(ctx context.Context, f *Feature) error {
	if s.committed[f.index].Load() && s.InUse(f) { // a snapshot may have replaced the loaded metadata
		return nil
	}
	err := s.opt.Update(ctx, func() ([]meta.Change, error) { return s.UseLocked(f) })
	if err == nil && !f.isGated {
		s.NoteCommitted(f.parameter)
	}
	return err
}

// UseLocked is Require as part of a metadata change.
func (s *Set) UseLocked(f *Feature) ([]meta.Change, error) {
	if nodes := s.OutdatedLocked(f); len(nodes) > 0 {
		return nil, message.Errorf(message.PreconditionFailed, "%s", Refusal(f.name, nodes))
	}
	return s.RecordLocked(f), nil
}

// RecordLocked is UseLocked for a change that has checked OutdatedLocked. It opens no gate.
func (s *Set) RecordLocked(f *Feature) []meta.Change {
	if f.isGated {
		return nil
	}
	return s.putParameters(f)
}

func (s *Set) putParameters(f *Feature) (cs []meta.Change) {
	for _, included := range f.includes {
		cs = append(cs, s.putParameters(included)...)
	}
	if f.parameter == "" || s.inUseLocked(f) {
		return cs
	}
	if !s.isStandalone() { // a standalone node learns from the end of Require that the change is stored
		s.opt.OnCommit(func() { s.NoteCommitted(f.parameter) })
	}
	return append(cs, s.opt.Meta.PutGlobalParameter(&meta.GlobalParameter{Name: f.parameter, Value: []byte("true")})...)
}

// NextGate returns the lowest protocol version that a gated feature still waits for, or 0 if there is none.
func (s *Set) NextGate() (protocol int) {
	for _, f := range table {
		if f.isGated && !s.Supports(f) && (protocol == 0 || f.protocol < protocol) {
			protocol = f.protocol
		}
	}
	return protocol
}

// OpenGates enables the gated features that all members support.
func (s *Set) OpenGates(ctx context.Context) error {
	return s.opt.Update(ctx, func() (cs []meta.Change, _ error) {
		for _, f := range table {
			if f.isGated && len(s.OutdatedLocked(f)) == 0 {
				cs = append(cs, s.putParameters(f)...)
			}
		}
		return cs, nil
	})
}

// Admit refuses a node whose protocol version lacks a feature that is in use. The error names the newest such
// feature, and a gate only if there is no other.
func (s *Set) Admit(node string, protocol int) error {
	var reason *Feature
	for _, f := range table {
		isBetter := reason == nil || !f.isGated && (reason.isGated || f.protocol > reason.protocol)
		if isBetter && protocol < f.protocol && s.InUse(f) {
			reason = f
		}
	}
	if reason == nil {
		return nil
	}
	return fmt.Errorf("the cluster %s, which the version of %s does not support: upgrade that node", reason.usage, node)
}
