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
	"sync"
	"sync/atomic"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/message"
)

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
	// sizedTopics has the names of the Kafka topics with retention.bytes as keys. Streams read it without mu.
	sizedTopics sync.Map
	// tracing is true while messages are copied to amq.rabbitmq.trace.
	tracing atomic.Bool

	counts      [protocols]publishCounts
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
func (b *Broker) addVHost(def *meta.VHost, defaults *VHostDefaults) []meta.Change {
	b.vhosts[def.Name] = newVHost(def.Name)
	if def.Limits == nil && len(defaults.Limits) > 0 {
		def.Limits = maps.Clone(defaults.Limits[0].Limits)
	}
	cs := append(b.storeVHost(def), b.predeclare(def.Name)...)
	return append(cs, b.addVHostDefaults(def.Name, defaults)...)
}

// predeclare creates the predeclared exchanges that a virtual host lacks. mu must be held.
func (b *Broker) predeclare(vhost string) (cs []meta.Change) {
	for _, d := range predeclared {
		if b.vhosts[vhost].exchanges[d.Name] == nil {
			d.VHost, d.Durable = vhost, true
			cs = append(cs, b.newExchange(d)...)
		}
	}
	return cs
}

// storeVHost replaces the definition of an existing virtual host. mu must be held.
func (b *Broker) storeVHost(def *meta.VHost) []meta.Change {
	v := b.vhosts[def.Name]
	v.tracing.Store(def.Tracing)
	cs := b.meta.PutVHost(def)
	if x := v.exchanges[""]; x != nil {
		b.delayByPolicy(x)
	}
	return cs
}

// VHostOptions holds the values that PutVHost sets. A nil setting stays unchanged.
type VHostOptions struct {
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

// VHosts lists the virtual hosts by name.
func (b *Broker) VHosts() []meta.VHost {
	return sortedCopies(&b.mu, b.meta.VHosts, func(x, y meta.VHost) int { return strings.Compare(x.Name, y.Name) })
}

// VHost returns one virtual host, or a NotFound *Error.
func (b *Broker) VHost(name string) (meta.VHost, error) {
	b.mu.RLock()
	defer b.mu.RUnlock()
	if v := b.meta.VHosts[name]; v != nil {
		return *v, nil
	}
	return meta.VHost{}, vhostNotFound(name)
}

// PutVHost creates or updates a virtual host.
func (b *Broker) PutVHost(ctx context.Context, o VHostOptions) (created bool, err error) {
	defaults := b.opt.VHosts.forVHost(o.Name)
	return administerResult(ctx, b.updates, func() ([]meta.Change, bool, error) {
		return b.putVHost(o, &defaults)
	})
}

func (b *Broker) putVHost(o VHostOptions, defaults *VHostDefaults) (cs []meta.Change, created bool, err error) {
	def, err := b.makeVHost(o)
	if err != nil {
		return nil, false, err
	}
	if b.meta.VHosts[o.Name] != nil {
		return b.storeVHost(&def), false, nil
	}
	if err := b.Limits.checkVHostLimit(o.Name, 0); err != nil {
		return nil, false, err
	}
	return b.addVHost(&def, defaults), true, nil
}

// makeVHost returns the virtual host definition for o. mu must be held.
func (b *Broker) makeVHost(o VHostOptions) (meta.VHost, error) {
	if err := checkNames(o.Name); err != nil {
		return meta.VHost{}, err
	}
	def := meta.VHost{Name: o.Name}
	if old := b.meta.VHosts[o.Name]; old != nil {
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
	if o.DefaultQueueType != nil && b.opt.Rules.forbidsType(*o.DefaultQueueType) {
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

// ProtectVHost sets whether a virtual host is protected from deletion.
func (b *Broker) ProtectVHost(ctx context.Context, name string, protected bool) error {
	return b.changeVHost(ctx, name, func(v *meta.VHost) error {
		v.Protected = protected
		return nil
	})
}

// DeleteVHost deletes a virtual host with everything in it, and closes its connections with 320 as
// RabbitMQ does. It returns a NotFound *Error if the virtual host does not exist, and a Refused
// *Error if it is protected.
func (b *Broker) DeleteVHost(ctx context.Context, name string) error {
	b.mu.Lock()
	v := b.vhosts[name]
	if v == nil { // v.deleted is not checked, so that a call that failed without a majority can be repeated
		b.mu.Unlock()
		return vhostNotFound(name)
	}
	if b.meta.VHosts[name].Protected {
		b.mu.Unlock()
		return &Error{Refused, "protected_from_deletion", name,
			fmt.Sprintf("Refusing to delete virtual host '%s' because it is protected from deletion", name)}
	}
	v.deleted = true // refuses new sessions
	sessions := maps.Clone(v.sessions)
	b.mu.Unlock()
	closeAll(sessions, vhostDeleted(name))
	for {
		b.emptyVHost(ctx, v)
		err := b.updates.administer(ctx, func() ([]meta.Change, error) {
			if b.vhosts[name] != v {
				return nil, vhostNotFound(name) // a concurrent call deleted it first
			}
			if len(v.queues) > 0 {
				return nil, errRetry // an import has added queues
			}
			return b.dropVHost(v), nil
		})
		if err != errRetry {
			return err
		}
	}
}

// emptyVHost deletes the queues of a virtual host that is being deleted.
func (b *Broker) emptyVHost(ctx context.Context, v *vhost) {
	b.mu.RLock()
	qs := slices.Collect(maps.Values(v.queues))
	if b.opt.MetadataLog == nil { // dropVHost would not wait for the log
		qs = slices.AppendSeq(qs, maps.Values(v.states))
	}
	b.mu.RUnlock()
	b.discard(qs, actorFrom(ctx), false)
	b.awaitDeletions() // wait for deletions that its clients started
}

// checkNotDeleted refuses changes in a virtual host that is being deleted.
func (v *vhost) checkNotDeleted() error {
	if v.deleted {
		return message.Errorf(message.ConnectionForced, "vhost '%s' is deleted", v.name)
	}
	return nil
}

// dropVHost removes a virtual host that has no queues from the topology. mu must be held.
func (b *Broker) dropVHost(v *vhost) (cs []meta.Change) {
	for _, q := range v.states {
		cs = append(cs, b.deleteStateQueue(q)...)
	}
	for _, x := range v.exchanges {
		x.deleted.Store(true)
		b.dropStateful(x)
	}
	clear(v.exchanges)
	traffic := v.trafficWithoutQueues()
	b.totals.retired.add(&traffic)
	v.deletedQueues.Add(1)
	delete(b.vhosts, v.name)
	if b.Faults.injector != nil {
		b.Faults.injector.DeleteVHost(v.name)
	}
	return append(cs, b.meta.DeleteVHost(v.name)...)
}

// closeAll starts closing the connections of the sessions. It does not wait for them.
func closeAll(sessions map[*Session]bool, err *message.Error) {
	for s := range sessions {
		s.opt.Close(err)
	}
}

// setVHostLimits replaces all limits of a virtual host. limits is a JSON object with
// max-connections and max-queues, and a negative value means no limit.
func (b *Broker) setVHostLimits(ctx context.Context, vhost string, limits json.RawMessage) error {
	return b.changeVHostLimits(ctx, vhost, func(meta.Limits) (meta.Limits, error) { return vhostLimits.parse(limits) })
}

// SetVHostLimit changes one limit of a virtual host. value is a JSON number, and a negative value
// means no limit.
func (b *Broker) SetVHostLimit(ctx context.Context, vhost, name string, value json.RawMessage) error {
	return b.changeVHostLimits(ctx, vhost, func(old meta.Limits) (meta.Limits, error) {
		return vhostLimits.withLimit(old, name, value)
	})
}

// ClearVHostLimit removes one limit of a virtual host, or all limits if name is empty. It succeeds
// if the limit is not set.
func (b *Broker) ClearVHostLimit(ctx context.Context, vhost, name string) error {
	return b.changeVHostLimits(ctx, vhost, func(old meta.Limits) (meta.Limits, error) {
		return withoutLimit(old, name), nil
	})
}

func (b *Broker) changeVHostLimits(
	ctx context.Context, vhost string, change func(meta.Limits) (meta.Limits, error),
) error {
	return b.changeVHost(ctx, vhost, func(v *meta.VHost) (err error) {
		had := len(v.Limits) > 0
		if v.Limits, err = change(v.Limits); err == nil && !had && len(v.Limits) > 0 {
			err = b.Limits.checkNewParameter(componentLimits, 0)
		}
		return err
	})
}

// changeVHost replaces a virtual host's definition by a changed copy.
func (b *Broker) changeVHost(ctx context.Context, name string, change func(*meta.VHost) error) error {
	return b.updates.administer(ctx, func() ([]meta.Change, error) {
		old := b.meta.VHosts[name]
		if old == nil {
			return nil, vhostNotFound(name)
		}
		def := *old
		if err := change(&def); err != nil {
			return nil, err
		}
		return b.storeVHost(&def), nil
	})
}
