package broker

import (
	"context"
	"encoding/json"
	"slices"
	"sync/atomic"

	"github.com/leveretmq/leveret/broker/meta"
)

// Package link runs shovels and federation links. The broker only stores their parameters.
//
// Each such parameter has a hidden companion, its LinkRecord, which names the value that it approves. A parameter
// without a matching record has no owner, and does not run.

// The components of link parameters.
const (
	ComponentShovel      = "shovel"
	ComponentUpstream    = "federation-upstream"
	ComponentUpstreamSet = "federation-upstream-set"
)

// IsLinkComponent reports whether the parameters of a component define shovels or federation links.
func IsLinkComponent(component string) bool {
	return slices.Contains([]string{ComponentShovel, ComponentUpstream, ComponentUpstreamSet}, component)
}

// LinkPlugin returns the name of the plugin that a link component needs.
func LinkPlugin(component string) string {
	if component == ComponentShovel {
		return "rabbitmq_shovel"
	}
	return "rabbitmq_federation"
}

// LinkRecord is the stored state of a link parameter. Its JSON keys are part of the data format.
type LinkRecord struct {
	Digest string `json:"digest"` // of the parameter's value
	// Revision is different each time the parameter is set, so a link that is set to the same value starts again.
	Revision uint64 `json:"revision,omitempty"`
	// User is the user whose permissions limit the link. It is empty if an administrator has set the parameter.
	User     string         `json:"user,omitempty"`
	Position StreamPosition `json:"position,omitzero"`
	Queue    ShovelQueue    `json:"queue,omitzero"`
	// NearLimit lists the IDs of the parameter's links that hold messages close to their source's delivery limit.
	NearLimit []string `json:"near_limit,omitempty"`
	// Paused stays set when the parameter is set again.
	Paused bool `json:"paused,omitempty"`
	// Remaining is how many messages a shovel with src-delete-after had left to move at its last pause.
	Remaining *int `json:"remaining,omitempty"`
	// Read is the read permission that User had on setting a policy. It is nil for other parameters, and for a policy
	// that was stored before policies were checked.
	Read *string `json:"read,omitempty"`
}

// ShovelQueue is the internal queue of a shovel whose source is an exchange.
type ShovelQueue struct {
	Name string `json:"name"`
	// Bindings lists the exchange and the key of each binding that the queue may have, because AMQP cannot list them.
	Bindings [][2]string `json:"bindings"`
}

// StreamPosition is where a shovel resumes reading a stream.
type StreamPosition struct {
	Source  string `json:"source"`  // identifies the stream and the consumer arguments
	Next    int64  `json:"next"`    // the offset of the first message that is not acknowledged, or -1 if it is not known
	Started int64  `json:"started"` // when the shovel first consumed, in seconds since 1970
	// Checked is a time, in seconds since 1970, at which Next still referred to the stream of that name, or 0.
	Checked int64 `json:"checked,omitempty"`
	// Sample is a recent message of that stream, or zero.
	Sample StreamSample `json:"sample,omitzero"`
	// NoStream is set if the source has turned out to be a queue of another type.
	NoStream bool `json:"no_stream,omitempty"`
	// A shovel that starts at "first" accounts for the offsets from First up to Seen: the source has delivered all but
	// Skipped of them. Seen is 0 before the first delivery, and if the start of the copy is unknown.
	First   int64 `json:"first,omitempty"`
	Seen    int64 `json:"seen,omitempty"`
	Skipped int64 `json:"skipped,omitempty"`
}

// StreamSample identifies a stream by one of its messages.
type StreamSample struct {
	Offset    int64  `json:"offset"`
	Digest    string `json:"digest"`
	Protocols string `json:"protocols"` // of the shovel's ends, which decide how the message is encoded
}

// LinkStore keeps the metadata of shovels and federation, for package link.
type LinkStore struct {
	*topology
	opt      *Options
	updates  *updater
	limits   *Limits
	auth     *Auth
	nodes    *Nodes
	addRoute func(*meta.Binding)

	changed chan struct{}
	// watchTopology is true while link parameters exist. Other changes than theirs matter only then.
	watchTopology atomic.Bool
	federation    atomic.Bool // the federation plugin is enabled on this node
	// LinkStore.Suspend has not stored its change.
	suspended, schedulesSuspended atomic.Bool

	pausedSources atomic.Pointer[map[meta.Name]bool] // the map is never modified
}

func (s *LinkStore) signal() {
	select {
	case s.changed <- struct{}{}:
	default:
	}
}

// topologyChanged must be called for every change of the metadata, either with mu held or after the change.
func (s *LinkStore) topologyChanged() {
	if s.watchTopology.Load() {
		s.signal()
	}
}

// Changed receives a value when the result of Definitions may have changed. It serves one receiver.
func (s *LinkStore) Changed() <-chan struct{} { return s.changed }

// Put stores a link parameter that the caller has validated, and activates it. See LinkRecord for user.
func (s *LinkStore) Put(ctx context.Context, p meta.Parameter, user string) (created bool, err error) {
	if err := checkNames(p.Name); err != nil {
		return false, err
	}
	p.Value, _ = canonicalJSON(p.Value)
	return administerResult(ctx, s.updates, func() ([]meta.Change, bool, error) {
		if s.meta.VHosts[p.VHost] == nil {
			return nil, false, vhostNotFound(p.VHost)
		}
		created := s.meta.Parameters[p.ParameterName] == nil
		if created {
			if err := s.limits.checkNewParameter(p.Component, 0); err != nil {
				return nil, false, err
			}
		}
		return s.storeLink(&p, user, nil), created, nil
	})
}

// DeleteIfUnchanged deletes a link parameter, unless it has been set again.
func (s *LinkStore) DeleteIfUnchanged(ctx context.Context, n meta.ParameterName, revision uint64) error {
	return s.updates.administer(ctx, func() ([]meta.Change, error) {
		if p := s.meta.Parameters[n]; p != nil {
			if r, active := s.linkRecord(p); active && r.Revision == revision {
				return append(s.meta.DeleteParameter(n), s.deleteLinkRecord(n)...), nil
			}
		}
		return nil, nil
	})
}

// UpdateRecord changes the record of a link parameter, unless the parameter was deleted.
func (s *LinkStore) UpdateRecord(ctx context.Context, n meta.ParameterName, update func(*LinkRecord)) error {
	return s.updates.administer(ctx, func() ([]meta.Change, error) {
		p := s.meta.Parameters[n]
		if p == nil {
			return nil, nil
		}
		r, _ := s.linkRecord(p)
		update(&r)
		return s.storeLinkRecord(n, r), nil
	})
}

// CatchUp returns once this node has all committed metadata. It fails if the node cannot reach a majority.
//
// The metadata write lock alone proves nothing, because its holder does not notice that it has lost it during a
// partition. CatchUp therefore commits a change: it stores this node's record again.
func (s *LinkStore) CatchUp(ctx context.Context) error {
	if s.opt.MetadataLog == nil {
		return nil
	}
	id := s.nodes.LocalID()
	return s.updates.applyChange(ctx, func() ([]meta.Change, error) {
		return s.storeLinkNode(id, s.linkNodeRecord(id)), nil
	})
}

// Record returns the record of a link parameter.
func (s *LinkStore) Record(p meta.Parameter) LinkRecord {
	s.mu.RLock()
	defer s.mu.RUnlock()
	r, _ := s.linkRecord(&p)
	return r
}

const (
	// linksSuspendedParameter names the hidden global parameter that exists from Suspend until Resume.
	linksSuspendedParameter = "internal_links_suspended"
	// withSchedules is its value if schedules are suspended too. Otherwise the value is true.
	withSchedules = `"schedules"`
)

// Suspend stops the cluster's links to other brokers, and optionally its recurring schedules, until Resume. After an
// error it applies only to this node, until the node restarts.
func (s *LinkStore) Suspend(ctx context.Context, schedules bool) error {
	err := s.updates.administer(ctx, func() ([]meta.Change, error) {
		mark := &meta.GlobalParameter{Name: linksSuspendedParameter, Value: mustJSON(true)}
		if schedules || s.suspendsSchedules() {
			mark.Value = []byte(withSchedules)
		}
		return s.meta.PutGlobalParameter(mark), nil
	})
	s.suspended.Store(err != nil)
	s.schedulesSuspended.Store(err != nil && schedules)
	return err
}

// SchedulesSuspended reports whether Suspend has stopped the recurring schedules.
func (s *LinkStore) SchedulesSuspended() bool {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.suspendsSchedules()
}

// suspendsSchedules needs mu to be held.
func (s *LinkStore) suspendsSchedules() bool {
	mark := s.meta.GlobalParameters[linksSuspendedParameter]
	return s.schedulesSuspended.Load() || mark != nil && string(mark.Value) == withSchedules
}

// Resume undoes Suspend, and reports whether the links were suspended.
func (s *LinkStore) Resume(ctx context.Context) (resumed bool, err error) {
	resumed, err = administerResult(ctx, s.updates, func() ([]meta.Change, bool, error) {
		if !s.isSuspended() {
			return nil, false, nil
		}
		return s.meta.DeleteGlobalParameter(linksSuspendedParameter), true, nil
	})
	if err == nil {
		s.suspended.Store(false)
		s.schedulesSuspended.Store(false)
	}
	return resumed, err
}

// isSuspended needs mu to be held.
func (s *LinkStore) isSuspended() bool {
	return s.suspended.Load() || s.meta.GlobalParameters[linksSuspendedParameter] != nil
}

// User returns the user as whom a link uses this cluster: a stored user, or for an empty name a user who has all
// permissions and may forward the user-id property.
func (s *LinkStore) User(name string) (*User, error) {
	if name == "" {
		return &User{def: &meta.User{Name: internalUser, Tags: []string{"impersonator"}}, operator: true}, nil
	}
	u, err := s.auth.PeerAuthenticatedUser(name)
	if err != nil {
		return nil, userNotFound(name)
	}
	return u, nil
}

// linkRecord returns the record of a link parameter, and whether it approves p's value. mu must be held.
func (s *LinkStore) linkRecord(p *meta.Parameter) (r LinkRecord, active bool) {
	stored := s.meta.Parameters[meta.LinkRecordName(p.ParameterName)]
	active = stored != nil && json.Unmarshal(stored.Value, &r) == nil && r.Digest == meta.LinkDigest(p.Value)
	return r, active
}

// storeLink stores a link parameter and activates it. mu must be held.
func (s *LinkStore) storeLink(p *meta.Parameter, user string, remaining *int) []meta.Change {
	r, _ := s.linkRecord(p)
	if s.meta.Parameters[p.ParameterName] == nil {
		r = LinkRecord{} // a record can outlive its parameter
	}
	revision, cs := s.meta.NextID()
	r.Digest, r.Revision, r.User, r.NearLimit, r.Remaining = meta.LinkDigest(p.Value), revision, user, nil, remaining
	return slices.Concat(cs, s.meta.PutParameter(p), s.storeLinkRecord(p.ParameterName, r))
}

func (s *LinkStore) storeLinkRecord(n meta.ParameterName, r LinkRecord) []meta.Change {
	s.signal()
	return s.meta.PutParameter(&meta.Parameter{ParameterName: meta.LinkRecordName(n), Value: mustJSON(r)})
}

func (s *LinkStore) deleteLinkRecord(n meta.ParameterName) []meta.Change {
	if record := meta.LinkRecordName(n); s.meta.Parameters[record] != nil {
		return s.meta.DeleteParameter(record)
	}
	return nil
}

// policyAuthor returns the record that Policies.recordAuthor has stored, or a zero one. mu must be held.
func (s *LinkStore) policyAuthor(p *meta.Policy) LinkRecord {
	if r, current := s.linkRecord(new(policyParameter(*p))); current {
		return r
	}
	return LinkRecord{}
}

// CheckAllKeysReadable returns a 403 error unless the user may bind to an exchange with every routing key.
func (s *Session) CheckAllKeysReadable(exchange string) error {
	if err := s.checkAccess(Read, "exchange", exchange); err != nil {
		return err
	}
	return s.checkRoutingKey(Read, exchange, "#")
}
