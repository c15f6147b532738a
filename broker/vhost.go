package broker

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/internal/message"
)

// VHosts creates, changes and deletes virtual hosts.
type VHosts struct {
	*topology
	opt      *Options
	updates  *updater
	limits   *Limits
	faults   *Faults
	users    *Users
	policies *Policies
	states   *StateQueues
	totals   *totals
	contents vhostContents
}

// vhostContents creates and deletes the exchanges and queues of a virtual host. Broker implements it.
type vhostContents interface {
	newExchange(meta.Exchange) []meta.Change
	delayByPolicy(*exchangeRef)
	dropStateful(*exchangeRef)
	discard(qs []*queueRef, by string, ifUnused bool)
	awaitDeletions()
	auditVHostDeletion(v *vhost, by string) func()
}

// vhost is a virtual host's entry in the topology. Broker.mu guards its fields, except those that
// are atomic or have their own mutex.
type vhost struct {
	name      string
	exchanges map[string]*exchangeRef
	queues    map[string]*queueRef
	states    map[stateKey]*queueRef // the state queues of its exchanges; nil until there is one
	sessions  map[*Session]bool
	access    map[string]*sharedPermissions // by user
	policies  *policySet
	// queueNames and exchangeNames index queues and exchanges.
	queueNames, exchangeNames nameIndex
	// linkBindings holds the bindings that links had to deleted exchanges.
	linkBindings []linkBinding
	// loggedProtections lists the keys that logMissingProtections has reported.
	loggedProtections []string
	// changedPolicies lists the old and new policy of each change since the last
	// applyChangedPolicies. Either may be nil.
	changedPolicies [][2]*policy
	deleted         bool // set when the deletion starts; refuses new sessions and changes
	// deletedQueues counts queue deletions. A cached route through the default exchange is valid
	// until it changes.
	deletedQueues atomic.Uint64
	// sorted caches the queues sorted by name, for listings. It is reset to nil when a queue is
	// added or removed.
	sorted atomic.Pointer[[]*queueRef]
	// tracing is true while messages are copied to amq.rabbitmq.trace.
	tracing atomic.Bool
	// eventExchanges lists the values of task-events in the policies. It is nil until there is one.
	eventExchanges atomic.Pointer[[]string]

	counts      [Protocols]publishCounts
	read        [Protocols]atomic.Uint64
	unroutables unroutables
	retired     Traffic // final counters of deleted queues
}

func newVHost(name string) *vhost {
	return &vhost{name: name, exchanges: map[string]*exchangeRef{}, queues: map[string]*queueRef{},
		sessions: map[*Session]bool{}, access: map[string]*sharedPermissions{}, policies: newPolicySet()}
}

// predeclared lists the exchanges that every virtual host has.
var predeclared = [...]meta.Exchange{
	{Name: "", Kind: "direct"}, {Name: "amq.direct", Kind: "direct"}, {Name: "amq.fanout", Kind: "fanout"},
	{Name: "amq.topic", Kind: "topic"}, {Name: "amq.headers", Kind: "headers"}, {Name: "amq.match", Kind: "headers"},
	{Name: traceExchange, Kind: "topic", Internal: true},
}

// addVHost creates a virtual host with its predeclared exchanges. defaults holds the entries of
// Options.VHosts that match its name. mu must be held.
func (vs *VHosts) addVHost(def *meta.VHost, defaults *VHostDefaults) []meta.Change {
	vs.vhosts[def.Name] = newVHost(def.Name)
	if def.Limits == nil && len(defaults.Limits) > 0 {
		def.Limits = maps.Clone(defaults.Limits[0].Limits)
	}
	cs := append(vs.storeVHost(def), vs.predeclare(def.Name)...)
	return append(cs, vs.addVHostDefaults(def.Name, defaults)...)
}

// predeclare creates the predeclared exchanges that a virtual host lacks. mu must be held.
func (vs *VHosts) predeclare(vhost string) (cs []meta.Change) {
	for _, d := range predeclared {
		if vs.vhosts[vhost].exchanges[d.Name] == nil {
			d.VHost, d.Durable = vhost, true
			cs = append(cs, vs.contents.newExchange(d)...)
		}
	}
	return cs
}

// storeVHost replaces the definition of an existing virtual host. mu must be held.
func (vs *VHosts) storeVHost(def *meta.VHost) []meta.Change {
	v := vs.vhosts[def.Name]
	v.tracing.Store(def.Tracing)
	cs := vs.meta.PutVHost(def)
	if x := v.exchanges[""]; x != nil {
		vs.contents.delayByPolicy(x)
	}
	return cs
}

// VHostOptions holds the values that VHosts.Put sets. A nil setting stays unchanged.
type VHostOptions struct {
	// IfPresent needs a virtual host that exists. IfAbsent needs one that does not, and otherwise fails with ErrExists.
	IfPresent, IfAbsent bool

	Name             string
	Description      *string
	Tags             []string
	DefaultQueueType *string
	Tracing          *bool
	Protected        *bool // deletion protection, as in RabbitMQ 4.1
	Delayed          *bool // the default exchange honours x-delay; a Leveret extension
}

// ParseVHost reads a virtual host from the JSON of the management API or of
// definitions. Other fields are ignored.
func ParseVHost(name string, body json.RawMessage) (VHostOptions, error) {
	type settings struct {
		Description      *string      `json:"description"`
		Tags             tagList      `json:"tags"`
		DefaultQueueType *string      `json:"default_queue_type"`
		Tracing          *lenientBool `json:"tracing"`
		Protected        *lenientBool `json:"protected_from_deletion"`
		Delayed          *lenientBool `json:"delayed_default_exchange"`
	}
	var v struct {
		settings
		Metadata settings `json:"metadata"` // RabbitMQ 4 nests some settings here
	}
	if err := decodeItem("vhosts", body, &v); err != nil {
		return VHostOptions{}, err
	}
	if v.Tags == nil {
		v.Tags = v.Metadata.Tags
	}
	kind := cmp.Or(v.DefaultQueueType, v.Metadata.DefaultQueueType)
	if kind != nil && *kind == "undefined" { // RabbitMQ 3's value for no default
		kind = new("")
	}
	return VHostOptions{Name: name, Description: cmp.Or(v.Description, v.Metadata.Description), Tags: v.Tags,
		DefaultQueueType: kind,
		Tracing:          (*bool)(cmp.Or(v.Tracing, v.Metadata.Tracing)),
		Protected:        (*bool)(cmp.Or(v.Protected, v.Metadata.Protected)),
		Delayed:          (*bool)(cmp.Or(v.Delayed, v.Metadata.Delayed))}, nil
}

// List lists the virtual hosts by name.
func (vs *VHosts) List() []meta.VHost {
	return sortedCopies(&vs.mu, vs.meta.VHosts, func(x, y meta.VHost) int { return strings.Compare(x.Name, y.Name) })
}

// Get returns one virtual host, or a NotFound *Error.
func (vs *VHosts) Get(name string) (meta.VHost, error) {
	vs.mu.RLock()
	defer vs.mu.RUnlock()
	if v := vs.meta.VHosts[name]; v != nil {
		return *v, nil
	}
	return meta.VHost{}, vhostNotFound(name)
}

// Put creates or updates a virtual host.
func (vs *VHosts) Put(ctx context.Context, o VHostOptions) (created bool, err error) {
	defaults := vs.opt.VHosts.forVHost(o.Name)
	return administerResult(ctx, vs.updates, func() ([]meta.Change, bool, error) {
		return vs.putVHost(o, &defaults)
	})
}

func (vs *VHosts) putVHost(o VHostOptions, defaults *VHostDefaults) (cs []meta.Change, created bool, err error) {
	switch exists := vs.meta.VHosts[o.Name] != nil; {
	case o.IfPresent && !exists:
		return nil, false, vhostNotFound(o.Name)
	case o.IfAbsent && exists:
		return nil, false, ErrExists
	}
	def, err := vs.makeVHost(o)
	if err != nil {
		return nil, false, err
	}
	if vs.meta.VHosts[o.Name] != nil {
		return vs.storeVHost(&def), false, nil
	}
	if err := vs.limits.checkVHostLimit(o.Name, 0); err != nil {
		return nil, false, err
	}
	return vs.addVHost(&def, defaults), true, nil
}

// makeVHost returns the virtual host definition for o. mu must be held.
func (vs *VHosts) makeVHost(o VHostOptions) (meta.VHost, error) {
	if err := checkNames(o.Name); err != nil {
		return meta.VHost{}, err
	}
	def := meta.VHost{Name: o.Name}
	if old := vs.meta.VHosts[o.Name]; old != nil {
		def = *old
	}
	if o.Tags != nil {
		def.Tags = o.Tags
	}
	setIfGiven(&def.Description, o.Description)
	setIfGiven(&def.DefaultQueueType, o.DefaultQueueType)
	setIfGiven(&def.Tracing, o.Tracing)
	setIfGiven(&def.Protected, o.Protected)
	setIfGiven(&def.Delayed, o.Delayed)
	if o.DefaultQueueType != nil && vs.opt.Rules.forbidsType(*o.DefaultQueueType) {
		return def, invalidf("Error occurred while adding vhost: queue_type_feature_flag_is_not_enabled")
	}
	return def, checkQueueType(def.DefaultQueueType)
}

// setIfGiven sets a field, unless v is nil.
func setIfGiven[T any](field, v *T) {
	if v != nil {
		*field = *v
	}
}

// checkQueueType refuses an unknown default queue type. As in RabbitMQ, "" and "undefined" select
// the node's default.
func checkQueueType(name string) error {
	switch name {
	case "", "undefined", "classic", "quorum", "stream":
		return nil
	}
	return invalidf("Unsupported default queue type '%s'", name)
}

// ErrVHostDeleted is the cause of the error with which the connections of a
// deleted virtual host are closed.
var ErrVHostDeleted = errors.New("virtual host deleted")

func vhostDeleted(name string) *message.Error {
	err := message.Errorf(message.ConnectionForced, "vhost '%s' is deleted", name)
	err.Cause = ErrVHostDeleted
	return err
}

// Protect sets whether a virtual host is protected from deletion.
func (vs *VHosts) Protect(ctx context.Context, name string, protected bool) error {
	return vs.changeVHost(ctx, name, func(v *meta.VHost) error {
		v.Protected = protected
		return nil
	})
}

// Delete deletes a virtual host with everything in it, and closes its connections with 320 as
// RabbitMQ does. It returns a NotFound *Error if the virtual host does not exist, and a Refused
// *Error if it is protected.
func (vs *VHosts) Delete(ctx context.Context, name string) error {
	vs.mu.Lock()
	v := vs.vhosts[name]
	if v == nil { // v.deleted is not checked, so that a call that failed without a majority can be repeated
		vs.mu.Unlock()
		return vhostNotFound(name)
	}
	if vs.meta.VHosts[name].Protected {
		vs.mu.Unlock()
		return &Error{Refused, "protected_from_deletion", name,
			fmt.Sprintf("Refusing to delete virtual host '%s' because it is protected from deletion", name)}
	}
	v.deleted = true // refuses new sessions
	sessions := maps.Clone(v.sessions)
	vs.mu.Unlock()
	audit := vs.contents.auditVHostDeletion(v, actorFrom(ctx))
	closeAll(sessions, vhostDeleted(name))
	for {
		vs.emptyVHost(ctx, v)
		err := vs.updates.administer(ctx, func() ([]meta.Change, error) {
			if vs.vhosts[name] != v {
				return nil, vhostNotFound(name) // a concurrent call deleted it first
			}
			if len(v.queues) > 0 {
				return nil, errRetry // an import has added queues
			}
			return vs.dropVHost(v), nil
		})
		if err == nil {
			audit()
		}
		if err != errRetry {
			return err
		}
	}
}

// emptyVHost deletes the queues of a virtual host that is being deleted.
func (vs *VHosts) emptyVHost(ctx context.Context, v *vhost) {
	vs.mu.RLock()
	qs := slices.Collect(maps.Values(v.queues))
	if vs.opt.MetadataLog == nil { // dropVHost would not wait for the log
		qs = slices.AppendSeq(qs, maps.Values(v.states))
	}
	vs.mu.RUnlock()
	vs.contents.discard(qs, actorFrom(ctx), false)
	vs.contents.awaitDeletions() // wait for deletions that its clients started
}

// checkNotDeleted refuses changes in a virtual host that is being deleted.
func (v *vhost) checkNotDeleted() error {
	if v.deleted {
		return message.Errorf(message.ConnectionForced, "vhost '%s' is deleted", v.name)
	}
	return nil
}

// dropVHost removes a virtual host that has no queues from the topology. mu must be held.
func (vs *VHosts) dropVHost(v *vhost) (cs []meta.Change) {
	for _, q := range v.states {
		cs = append(cs, vs.states.drop(q)...)
	}
	for _, x := range v.exchanges {
		x.deleted.Store(true)
		vs.contents.dropStateful(x)
	}
	clear(v.exchanges)
	v.exchangeNames = nameIndex{}
	traffic := v.trafficWithoutQueues()
	vs.totals.retired.add(&traffic)
	v.deletedQueues.Add(1)
	delete(vs.vhosts, v.name)
	if vs.faults.injector != nil {
		vs.faults.injector.DeleteVHost(v.name)
	}
	return append(cs, vs.meta.DeleteVHost(v.name)...)
}

// closeAll starts closing the connections of the sessions. It does not wait for them.
func closeAll(sessions map[*Session]bool, err *message.Error) {
	for s := range sessions {
		s.opt.Close(err)
	}
}

// setVHostLimits replaces all limits of a virtual host. limits is a JSON object with
// max-connections and max-queues, and a negative value means no limit.
func (vs *VHosts) setVHostLimits(ctx context.Context, vhost string, limits json.RawMessage) error {
	return vs.changeVHostLimits(ctx, vhost, func(meta.Limits) (meta.Limits, error) { return vhostLimits.parse(limits) })
}

// SetLimit changes one limit of a virtual host. value is a JSON number, and a negative value
// means no limit.
func (vs *VHosts) SetLimit(ctx context.Context, vhost, name string, value json.RawMessage) error {
	return vs.changeVHostLimits(ctx, vhost, func(old meta.Limits) (meta.Limits, error) {
		return vhostLimits.withLimit(old, name, value)
	})
}

// ClearLimit removes one limit of a virtual host, or all limits if name is empty. It succeeds
// if the limit is not set.
func (vs *VHosts) ClearLimit(ctx context.Context, vhost, name string) error {
	return vs.changeVHostLimits(ctx, vhost, func(old meta.Limits) (meta.Limits, error) {
		return withoutLimit(old, name), nil
	})
}

func (vs *VHosts) changeVHostLimits(
	ctx context.Context, vhost string, change func(meta.Limits) (meta.Limits, error),
) error {
	return vs.changeVHost(ctx, vhost, func(v *meta.VHost) (err error) {
		had := len(v.Limits) > 0
		if v.Limits, err = change(v.Limits); err == nil && !had && len(v.Limits) > 0 {
			err = vs.limits.checkNewParameter(componentLimits, 0)
		}
		return err
	})
}

// changeVHost replaces a virtual host's definition by a changed copy.
func (vs *VHosts) changeVHost(ctx context.Context, name string, change func(*meta.VHost) error) error {
	return vs.updates.administer(ctx, func() ([]meta.Change, error) {
		old := vs.meta.VHosts[name]
		if old == nil {
			return nil, vhostNotFound(name)
		}
		def := *old
		if err := change(&def); err != nil {
			return nil, err
		}
		return vs.storeVHost(&def), nil
	})
}
