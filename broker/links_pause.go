package broker

import (
	"context"
	"errors"
	"slices"

	"github.com/leveretmq/leveret/broker/meta"
)

// ErrLinkChanged means that a link parameter was set or deleted after the caller had read it.
var ErrLinkChanged = errors.New("the link was changed or deleted in the meantime; load it and try again")

// changeRevision applies a change to a link parameter that still has the given revision.
func (s *LinkStore) changeRevision(
	ctx context.Context, n meta.ParameterName, revision uint64, change func(LinkRecord) ([]meta.Change, error),
) error {
	return s.updates.administer(ctx, func() ([]meta.Change, error) {
		if p := s.meta.Parameters[n]; p != nil {
			if r, _ := s.linkRecord(p); r.Revision == revision {
				return change(r)
			}
		}
		return nil, ErrLinkChanged
	})
}

// SetPaused pauses or resumes the links of a parameter. It keeps their revision and their user.
func (s *LinkStore) SetPaused(ctx context.Context, n meta.ParameterName, revision uint64, paused bool) error {
	return s.changeRevision(ctx, n, revision, func(r LinkRecord) ([]meta.Change, error) {
		r.Paused = paused
		return s.storeLinkRecord(n, r), nil
	})
}

// storePause pauses a stored parameter. mu must be held.
func (s *LinkStore) storePause(p *meta.Parameter) []meta.Change {
	r, _ := s.linkRecord(p)
	r.Paused = true
	return s.storeLinkRecord(p.ParameterName, r)
}

// Replace is Put for a parameter that must still have p.Revision. keepCount keeps LinkRecord.Remaining.
func (s *LinkStore) Replace(ctx context.Context, p LinkParameter, keepCount bool) error {
	p.Value, _ = canonicalJSON(p.Value)
	return s.changeRevision(ctx, p.ParameterName, p.Revision, func(old LinkRecord) ([]meta.Change, error) {
		if !keepCount {
			old.Remaining = nil
		}
		return s.storeLink(&p.Parameter, p.User, old.Remaining), nil
	})
}

// SetPausedSources replaces the set of this cluster's queues that collect messages for paused links.
func (s *LinkStore) SetPausedSources(queues map[meta.Name]bool) { s.pausedSources.Store(&queues) }

// IsPausedSource reports whether a queue collects messages for a paused link. Such a queue is in use, although it has
// no consumer.
func (s *LinkStore) IsPausedSource(vhost, queue string) bool {
	all := s.pausedSources.Load()
	return all != nil && (*all)[meta.Name{VHost: vhost, Name: queue}]
}

// checkPause notes that an imported link is paused, if the import creates it. An existing link keeps its state: the
// import cannot tell whether a pause would lose messages, and one at every boot would undo each resume. mu must be
// held.
func (i *importer) checkPause(n meta.ParameterName) error {
	old := i.b.meta.Parameters[n]
	if slices.Contains(i.pausedLinks, n) {
		return nil
	}
	if old == nil {
		i.pausedLinks = append(i.pausedLinks, n)
		return nil
	}
	if r, _ := i.b.Links.linkRecord(old); !r.Paused {
		i.warn("parameters", n.VHost, n.Name, "the link keeps running, because an import pauses only the links "+
			"that it creates")
	}
	return nil
}
