package broker

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"maps"
	"math/rand/v2"
	"slices"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/internal/quota"
)

// Package schedule runs recurring schedules. The broker only stores their parameters, each with a hidden
// ScheduleRecord. A parameter without a record has no owner, and does not run until it is set again.

// ComponentSchedule is the component of the parameters that define recurring schedules.
const ComponentSchedule = "schedule"

const componentScheduleRecord = "internal-schedule"

// ScheduleRecord approves the parameter of the same name. Its JSON keys are part of the data format.
type ScheduleRecord struct {
	// ID is random, so that a schedule never inherits the progress of another, even after a restore.
	ID uint64 `json:"id"`
	// User is the user whose permissions limit the schedule. It is empty for an administrator.
	User   string `json:"user,omitempty"`
	Timing string `json:"timing"` // see CheckedSchedule
	Start  int64  `json:"start"`  // when Timing last changed, in Unix milliseconds
}

// StoredSchedule is a schedule's parameter and its record, which is zero if there is none.
type StoredSchedule struct {
	meta.Parameter
	ScheduleRecord
}

// ScheduleStore keeps the definitions of recurring schedules, for package schedule.
type ScheduleStore struct {
	*topology
	opt     *Options
	updates *updater
	limits  *Limits
	quotas  *quota.Ledger
	nodes   *Nodes
	states  *StateQueues

	notify func(vhost, name string) // guarded by mu; nil before OnChange
}

// OnChange sets the function that is told of each change of a schedule, except the deletion of its virtual host. It
// runs with mu held, and must neither block nor call the broker.
func (s *ScheduleStore) OnChange(notify func(vhost, name string)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.notify = notify
}

// noteChange reports whether a changed parameter belongs to a schedule. mu must be held.
func (s *ScheduleStore) noteChange(n meta.ParameterName) bool {
	isSchedule := n.Component == ComponentSchedule || n.Component == componentScheduleRecord
	if isSchedule && s.notify != nil {
		s.notify(n.VHost, n.Name)
	}
	return isSchedule
}

// Put stores a schedule that the caller has normalized and validated. See ScheduleRecord for user. An
// identical value changes nothing, unless takeOver is set.
func (s *ScheduleStore) Put(
	ctx context.Context, p meta.Parameter, c CheckedSchedule, user string, takeOver bool,
) (created bool, err error) {
	if err := checkNames(p.Name); err != nil {
		return false, err
	}

	return administerResult(ctx, s.updates, func() ([]meta.Change, bool, error) {
		if v := s.vhosts[p.VHost]; v == nil || v.deleted {
			return nil, false, vhostNotFound(p.VHost)
		}
		if err := s.checkSupported(c); err != nil || s.isApproved(&p) && !takeOver {
			return nil, false, err
		}
		if err := s.admit(&p, &pendingSchedules{}, true); err != nil {
			return nil, false, err
		}
		created := s.meta.Parameters[p.ParameterName] == nil
		return s.store(&p, c, user), created, nil
	})
}

// SetPaused changes only the key "paused" of a schedule. An administrator also takes it over if its owner was
// deleted. Other users cannot, because an owner can read the message.
func (s *ScheduleStore) SetPaused(ctx context.Context, vhost, name string, paused, byAdministrator bool) error {
	return s.updates.administer(ctx, func() ([]meta.Change, error) {
		old, _ := s.find(vhost, name)
		var keys map[string]json.RawMessage
		if old.ID == 0 || json.Unmarshal(old.Value, &keys) != nil || keys == nil {
			return nil, parameterNotFound(meta.ParameterName{Component: ComponentSchedule, VHost: vhost, Name: name})
		}
		if paused == (string(keys["paused"]) == "true") {
			return nil, nil
		}
		if delete(keys, "paused"); paused {
			keys["paused"] = mustJSON(true)
		}
		p := old.Parameter
		p.Value, _ = canonicalJSON(mustJSON(keys))
		if byAdministrator {
			old.User = "" // store keeps an owner who exists
		}
		return s.store(&p, CheckedSchedule{Timing: old.Timing}, old.User), nil
	})
}

// isApproved reports whether p is stored already, with a record. mu must be held.
func (s *ScheduleStore) isApproved(p *meta.Parameter) bool {
	old, _ := s.find(p.VHost, p.Name)
	return old.ID != 0 && meta.Equal(&old.Parameter, p)
}

// store needs mu to be held.
func (s *ScheduleStore) store(p *meta.Parameter, c CheckedSchedule, user string) []meta.Change {
	old, _ := s.find(p.VHost, p.Name)
	r := ScheduleRecord{ID: cmp.Or(old.ID, rand.Uint64()|1), User: user, Timing: c.Timing, Start: old.Start}
	if old.ID == 0 || old.Timing != c.Timing {
		r.Start = s.opt.Clock.Now().UnixMilli()
	}
	if old.ID != 0 && !s.isOrphan(old) && onlyPauseDiffers(old.Value, p.Value) {
		r.User = old.User // an administrator's pause must not end the checks
	}
	s.noteChange(p.ParameterName)
	record := &meta.Parameter{ParameterName: scheduleRecordName(p.ParameterName), Value: mustJSON(r)}
	cs := s.meta.PutParameter(p)
	table, _ := s.states.createTable(p.VHost, ScheduleTable) // package schedule tries again, and logs the error
	return slices.Concat(cs, s.meta.PutParameter(record), table)
}

// isOrphan reports whether the owner was deleted. mu must be held.
func (s *ScheduleStore) isOrphan(x StoredSchedule) bool {
	return x.User != "" && s.meta.Users[x.User] == nil
}

func onlyPauseDiffers(old, now json.RawMessage) bool {
	var x, y map[string]json.RawMessage                     // decoded numbers would be rounded
	_, _ = json.Unmarshal(old, &x), json.Unmarshal(now, &y) // both are valid
	delete(x, "paused")
	delete(y, "paused")
	return !bytes.Equal(old, now) && bytes.Equal(mustJSON(x), mustJSON(y))
}

func scheduleRecordName(n meta.ParameterName) meta.ParameterName {
	n.Component = componentScheduleRecord
	return n
}

// find needs mu to be held.
func (s *ScheduleStore) find(vhost, name string) (found StoredSchedule, ok bool) {
	p := s.meta.Parameters[meta.ParameterName{Component: ComponentSchedule, VHost: vhost, Name: name}]
	if p == nil {
		return found, false
	}
	if r := s.meta.Parameters[scheduleRecordName(p.ParameterName)]; r == nil ||
		json.Unmarshal(r.Value, &found.ScheduleRecord) != nil {
		found.ScheduleRecord = ScheduleRecord{}
	}
	found.Parameter = *p
	return found, true
}

// Get returns a schedule, or a NotFound *Error.
func (s *ScheduleStore) Get(vhost, name string) (StoredSchedule, error) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	if found, ok := s.find(vhost, name); ok {
		return found, nil
	}
	n := meta.ParameterName{Component: ComponentSchedule, VHost: vhost, Name: name}
	return StoredSchedule{}, parameterNotFound(n)
}

// Names returns the names of all schedules by virtual host, in no order.
func (s *ScheduleStore) Names() map[string][]string {
	s.mu.RLock()
	defer s.mu.RUnlock()
	names := map[string][]string{}
	for vhost, in := range s.meta.ParameterNames(ComponentSchedule) {
		names[vhost] = slices.Collect(maps.Keys(in))
	}
	return names
}

// NamesIn returns the names of the schedules of one virtual host, in no order.
func (s *ScheduleStore) NamesIn(vhost string) []string {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return slices.Collect(maps.Keys(s.meta.ParameterNames(ComponentSchedule)[vhost]))
}

// ReadCommitted calls read, and fails unless the schedules that it has seen are committed: a run cannot be rolled
// back. After an error, the caller should try again.
func (s *ScheduleStore) ReadCommitted(ctx context.Context, read func()) error {
	return s.updates.commits.readCommitted(ctx, read)
}

// MayBeStale reports whether the cluster may have changed a schedule or a permission without this node.
func (s *ScheduleStore) MayBeStale() bool { return s.nodes.lacksLease() }
