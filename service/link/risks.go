package link

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/queue"
)

const (
	// probeTimeout limits the check of a source queue on another broker.
	probeTimeout = 5 * time.Second
	// maxRisks limits a RiskError, because an upstream can have thousands of links.
	maxRisks = 10
)

// RiskError refuses a pause or an edit that could lose, skip or strand messages.
type RiskError struct{ Risks []string }

// Error returns one risk per line.
func (e *RiskError) Error() string { return strings.Join(e.Risks, "\n") }

// checkRisks returns a RiskError if risksOf finds any for one of the valid links.
func (q *Request) checkRisks(links []*definition, risksOf func(*definition, *Status) []string) error {
	statuses := map[Key]Status{}
	for _, s := range q.Statuses {
		statuses[s.Key] = s
	}
	var all []string
	for _, d := range links {
		if !q.Force && d.invalid == "" && !d.unowned {
			all = append(all, risksOf(d, new(statuses[d.Key]))...)
		}
	}
	slices.Sort(all)
	if all = slices.Compact(all); len(all) > maxRisks {
		all = append(all[:maxRisks], fmt.Sprintf("There are %d more.", len(all)-maxRisks))
	}
	if len(all) == 0 {
		return nil
	}
	return &RiskError{all}
}

// sourceFacts is what a link can find out about the queue that it consumes from.
type sourceFacts struct {
	name       string
	autoDelete bool
	unknown    string   // why autoDelete is not known
	limits     []string // the keys of the settings that remove a backlog
}

// backlogLimits are the keys of the settings that can remove messages from a queue without consumers.
var backlogLimits = []string{"expires", "message-ttl", "max-length", "max-length-bytes", "max-age"} // read-only

// limitsOf returns the backlogLimits that are in effect. Dead-lettering counts, because the link misses those messages.
func limitsOf(s queue.Settings) (keys []string) {
	drops := s.Overflow == "" || s.Overflow == "drop-head"
	for i, applies := range []bool{s.Expires > 0, s.HasTTL, drops && s.MaxLength != nil,
		drops && s.MaxLengthBytes != nil, s.MaxAge > 0} {
		if applies {
			keys = append(keys, backlogLimits[i])
		}
	}
	return keys
}

// declaredArguments returns the arguments with which the link declares a missing source queue.
func (d *definition) declaredArguments() message.Table {
	switch d.Kind {
	case FederatedExchange:
		return d.upstream.queueArguments()
	case FederatedQueue:
		return d.queue.Arguments
	}
	return d.shovel.source.queueArgs
}

// inspectSource examines the source queue of a link. AMQP reveals no policy of another broker, and only the first
// argument that differs from a declaration.
func (m *Manager) inspectSource(ctx context.Context, d *definition, s *Status) sourceFacts {
	f, source := sourceFacts{name: m.sourceQueue(d)}, d.source()
	inspected := 0
	for _, u := range source.uris {
		if n := (meta.Name{VHost: u.VHost, Name: f.name}); d.mayInspect(source, u) {
			inspected++
			f.autoDelete = f.autoDelete || m.store.QueueHost(n).AutoDelete
			f.limits = append(f.limits, limitsOf(m.store.QueueSettings(n))...)
		}
	}
	if inspected == len(source.uris) {
		return f
	}
	var difference error
	switch {
	case d.shovel == nil, d.shovel.source.hasExchange:
	case source.amqp10 != nil:
		f.name, f.unknown = source.amqp10.Address, "AMQP 1.0 does not reveal that"
	case s.mayConsume(), s.State == Failed: // a suspended link must not connect
		var err error
		if difference, err = m.probeSource(ctx, d, f.name); err != nil && (s.State != Starting || m.isUnreported(s)) {
			f.unknown = describe(err)
		}
		f.autoDelete = f.autoDelete || isRefusalOf(difference, "arg 'auto_delete'")
	}
	for _, key := range backlogLimits {
		if _, has := d.declaredArguments().Get("x-" + key); has || isRefusalOf(difference, "arg 'x-"+key+"'") {
			f.limits = append(f.limits, key)
		}
	}
	return f
}

// probeSource calls endpoint.firstDifference on a connection of its own, because another node may run the link.
func (m *Manager) probeSource(ctx context.Context, d *definition, name string) (difference, err error) {
	probe, cancel := context.WithTimeout(m.abort, probeTimeout) // m.abort has Options.Network
	defer cancel()
	defer context.AfterFunc(ctx, cancel)()
	e, err := m.connectToSource(probe, d)
	if err != nil {
		return nil, err
	}
	defer e.close()
	if _, err := e.inspectQueue(probe, name); err != nil { // the declaration must not create it
		return nil, err
	}
	return e.firstDifference(probe, name, nil)
}

// connectToSource connects as the link d would. ctx must derive from m.abort, and ends the connection.
func (m *Manager) connectToSource(ctx context.Context, d *definition) (*endpoint, error) {
	r := &runner{m: m, def: d, wake: newSignal(), abort: ctx}
	return r.connect(ctx, d.source(), new(int))
}

// mayConsume reports whether the link may have a consumer.
func (s *Status) mayConsume() bool {
	return s.State == Starting && !s.Paused || s.State == Running || s.State == Blocked || s.Pending > 0
}

// isUnreported reports whether s is Complete's placeholder for a link that another node may be running.
func (m *Manager) isUnreported(s *Status) bool {
	return s.State == Starting && !s.Paused && s.Since.IsZero() && s.Node != m.broker.NodeName()
}

// stopRisks returns the risks of ending a link's consumer, as both a pause and an edit do.
func (m *Manager) stopRisks(d *definition, s *Status, f sourceFacts) (all []string) {
	switch {
	case !s.mayConsume(), d.shovel == nil: // a federated queue is never the only consumer of an auto-delete queue
	case f.autoDelete:
		all = append(all, fmt.Sprintf("The source queue '%s' is auto-delete, so it is deleted with its messages when "+
			"its last consumer stops.", f.name))
	case f.unknown != "":
		all = append(all, fmt.Sprintf("If the source '%s' is auto-delete, it is deleted with its messages when the "+
			"shovel stops. Check that on the source broker, because the shovel cannot: %s.", f.name, f.unknown))
	}
	if slices.Contains(m.store.Record(d.parameter).NearLimit, d.ID()) {
		all = append(all, fmt.Sprintf("Messages from '%s' are close to the source's default delivery limit, and "+
			"requeueing can drop them. Make the destination accept them first.", f.name))
	} else if (s.State != Running && s.Pending > 0 || m.isUnreported(s)) && d.source().isRemote() {
		all = append(all, fmt.Sprintf("The link requeues the messages that its destination has not accepted. RabbitMQ "+
			"counts that as a delivery, so check that '%s' has no low delivery limit.", f.name))
	}
	return all
}

func (m *Manager) pauseRisks(ctx context.Context, d *definition, s *Status) []string {
	f := m.inspectSource(ctx, d, s)
	all := m.stopRisks(d, s, f)
	if len(f.limits) > 0 {
		all = append(all, fmt.Sprintf("The source queue '%s' has %s, which can remove messages during the pause.",
			f.name, strings.Join(f.limits, " and ")))
	}
	if d.source().amqp10 != nil {
		all = append(all, fmt.Sprintf("If the source '%s' has expires, a TTL or a length limit, it can lose messages "+
			"during the pause. AMQP 1.0 can neither check that nor postpone the expiry.", f.name))
	}
	return all
}

// editRisks returns the risks of giving a link the parameter next.
func (m *Manager) editRisks(ctx context.Context, d *definition, s *Status, next *parsedParameter) []string {
	f := sourceFacts{name: m.sourceQueue(d)}
	if s.mayConsume() { // correcting a failed link must not wait for its source
		f = m.inspectSource(ctx, d, s)
	}
	all := m.stopRisks(d, s, f)
	q, source := m.internalQueue(d), next.targets()[0]
	keepsQueue := q.sharesURI(internalQueue{uris: source.uris}) && d.source().uris[0].VHost == source.uris[0].VHost
	if old, now := d.shovel, next.shovel; old == nil {
		before, _ := parseUpstream(d.VHost, d.Upstream, d.parameter.Value) // without the overrides of a set
		keepsQueue = keepsQueue && (d.Override != "" || before.exchange == next.upstream.exchange)
	} else {
		keepsQueue = keepsQueue && now.source.hasExchange && old.source.isRemote() == source.isRemote()
		if keepsQueue && old.source.userFor(d.user) != source.userFor(next.User) { // see prepareExchangeQueue
			all = append(all, fmt.Sprintf("The shovel gets another user. Unless that user has all permissions on its "+
				"internal queue '%s', the messages there are not forwarded.", q.name))
		}
		if old.countsLike(now) && s.State != Paused && s.Forwarded > 0 {
			all = append(all, "The count of src-delete-after starts again. To keep it, pause the shovel first.")
		}
		if keepsQueue && old.deleteAfter == deleteNever && now.deleteAfter != deleteNever {
			all = append(all, fmt.Sprintf("With src-delete-after, the shovel deletes its internal queue '%s' with "+
				"the remaining messages when it has finished.", q.name))
		}
		// Before the first message, the position is a time. A backlog can follow it unless the shovel is running.
		p := m.store.Record(d.parameter).Position
		hasPosition := p.Source == old.streamSource() && (p.Next >= 0 || !p.NoStream && s.State != Running)
		if hasPosition && (p.Source != now.streamSource() || !now.tracksPosition()) {
			all = append(all, "If the source is a stream, the shovel loses its offset, and can skip or repeat messages.")
		}
	}
	if q.name != "" && !keepsQueue {
		all = append(all, fmt.Sprintf("The link may no longer read its internal queue '%s'. Messages that it has not "+
			"forwarded then stay there.", q.name))
	}
	return all
}

// userFor returns the user as whom a link of owner uses t.
func (t target) userFor(owner string) string {
	if u := t.uris[0]; u.HasLogin || !t.isLocal(u) {
		return u.User
	}
	return owner
}

// countsLike reports whether both shovels delete themselves after the same messages.
func (s *shovel) countsLike(o *shovel) bool {
	return s.deleteAfter != deleteNever && s.deleteAfter == o.deleteAfter && s.streamSource() == o.streamSource()
}
