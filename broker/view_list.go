package broker

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/queue"
)

// This file has the views of queues, exchanges and bindings for listings. A view is a copy that is
// made on request. Other definitions are listed in the files that change them.

// PolicyView describes the policies of a queue or an exchange. The zero value means that none
// applies.
type PolicyView struct {
	Policy, Operator string         // names of the policy and the operator policy
	Effective        map[string]any // the merged definition; callers must not modify it
}

// view returns the PolicyView of a, which may be nil.
func (a *appliedPolicies) view() (v PolicyView) {
	if a == nil {
		return v
	}
	v.Effective = a.values
	if a.policy != nil {
		v.Policy = a.policy.def.Name
	}
	if a.operator != nil {
		v.Operator = a.operator.def.Name
	}
	return v
}

// Views lists queues, exchanges and bindings, with their statistics. It changes no definition.
type Views struct {
	*topology
	opt         *Options
	totals      *totals
	nodes       *Nodes
	placer      *Placer
	replication *Replicas
	asStream    func(*queueRef) *Stream
}

// QueueView is a snapshot of a queue.
type QueueView struct {
	meta.Queue
	queue.Stats
	PolicyView
	// Owner is the name of the connection that owns an exclusive queue.
	Owner  string
	Stream StreamView
	queue  *queue.Queue
	usage  *streamUsage // nil unless the queue has had a reader by offset
}

// view returns the queue's view without Stats, which need the queue's own mutex. mu must be held.
func (q *queueRef) view() QueueView {
	v := QueueView{Queue: *q.def, PolicyView: q.applied.view(), Owner: q.def.Owner, queue: q.localOrProxy(),
		usage: q.usage.Load()}
	if q.owner != nil {
		v.Owner = q.owner.opt.Name
	}
	return v
}

// Type returns the queue's type: classic, quorum or stream.
func (v *QueueView) Type() string { return v.queue.Options().Arguments.Type }

// ActiveConsumer returns the tag of the queue's exclusive consumer or single active consumer.
func (v *QueueView) ActiveConsumer() (tag string, exclusive, exists bool) {
	return v.queue.ActiveConsumer()
}

// HeadTimestamp returns the timestamp property of the oldest message, or false if it has none.
// Large messages are not inspected.
func (v *QueueView) HeadTimestamp() (message.Timestamp, bool) {
	p, err := message.ParseProperties(v.queue.HeadProperties())
	return p.Timestamp, err == nil && p.Has(message.FlagTimestamp)
}

// Queue returns the view of one queue, or false if it does not exist.
func (vw *Views) Queue(vhost, name string) (v QueueView, ok bool) {
	ref, ok := vw.QueueRef(vhost, name)
	if ok {
		ref.View(&v)
	}
	return v, ok
}

// QueueRef returns a reference to one queue, or false if it does not exist.
func (vw *Views) QueueRef(vhost, name string) (QueueRef, bool) {
	vw.mu.RLock()
	defer vw.mu.RUnlock()
	if v := vw.vhosts[vhost]; v != nil && v.queues[name] != nil {
		return QueueRef{vw, v.queues[name]}, true
	}
	return QueueRef{}, false
}

// HasStream reports whether a virtual host has a stream of that name.
func (vw *Views) HasStream(vhost, name string) bool {
	vw.mu.RLock()
	defer vw.mu.RUnlock()
	v := vw.vhosts[vhost]
	return v != nil && v.queues[name] != nil && v.queues[name].Options().Arguments.Type == "stream"
}

// Scheduled returns the number of messages that wait for their due time.
func Scheduled(s *queue.Stats) int {
	if s.Work == nil {
		return 0
	}
	return s.Work.Scheduled
}

// Deliverable returns the number of ready messages that a queue's limits and group order allow now.
func Deliverable(s *queue.Stats) int {
	if s.Work == nil {
		return s.Ready
	}
	return s.Work.Deliverable
}

// QueueRef refers to a queue. It remains usable after the queue is deleted.
type QueueRef struct {
	vw *Views
	q  *queueRef
}

// View sets v to the queue's current state. A caller with many queues can reuse one v for all of
// them.
func (r QueueRef) View(v *QueueView) {
	r.vw.mu.RLock()
	*v = r.q.view()
	r.vw.mu.RUnlock()
	r.vw.readStats(v)
}

// Name returns the queue's name.
func (r QueueRef) Name() string {
	r.vw.mu.RLock()
	defer r.vw.mu.RUnlock()
	return r.q.def.Name
}

// IsTransient reports whether the queue is neither durable nor exclusive.
func (r QueueRef) IsTransient() bool {
	r.vw.mu.RLock()
	defer r.vw.mu.RUnlock()
	return !r.q.def.Durable && !r.q.def.Exclusive
}

// Identity returns the queue's virtual host, name and type.
func (r QueueRef) Identity() (vhost, name, kind string) {
	r.vw.mu.RLock()
	defer r.vw.mu.RUnlock()
	return r.q.def.VHost, r.q.def.Name, r.q.Options().Arguments.Type
}

// Counts returns three counts of the queue. It is cheaper than View.
func (r QueueRef) Counts() (ready, unacked, consumers int) { return r.q.localOrProxy().Counts() }

// Length returns queue.Stats.Length. It is cheaper than View.
func (r QueueRef) Length() int { return new(r.q.localOrProxy().Stats()).Length() }

// Settings returns the queue's current settings.
func (r QueueRef) Settings() queue.Settings { return r.q.localOrProxy().Settings() }

// DefinedSettings returns the result of the queue's arguments and policies. Unlike Settings, it includes the policies
// if another node hosts the queue.
func (r QueueRef) DefinedSettings() queue.Settings {
	r.vw.mu.RLock()
	defer r.vw.mu.RUnlock()
	args := r.q.Arguments()
	return args.WithPolicy(r.q.applied.settings())
}

// RunsHere reports whether this node hosts or leads the queue.
func (r QueueRef) RunsHere() bool { return r.q.localQueue() != nil }

// Diagnostics returns the queue's state for a diagnosis. It examines messages only if scan is set.
func (r QueueRef) Diagnostics(scan bool) queue.Diagnostics {
	if scan {
		return r.q.localOrProxy().Diagnostics()
	}
	return r.q.localOrProxy().QuickDiagnostics()
}

// Delayed returns the number of messages that wait on this node in each exchange that routes directly to the queue.
func (r QueueRef) Delayed() map[string]int {
	stores, counts := map[string][]*delayed{}, map[string]int{}
	leads := func(bd *meta.Binding) bool { return !bd.ToExchange && bd.Dest == r.q.def.Name }
	r.vw.mu.RLock()
	for _, x := range r.vw.exchangesByID {
		if x.def.VHost == r.q.def.VHost && x.localDelayed() != nil &&
			(x.def.Name == "" || slices.ContainsFunc(r.vw.meta.BindingsFrom(x.name()), leads)) {
			stores[x.def.Name] = x.localDelayed()
		}
	}
	r.vw.mu.RUnlock()
	for name, all := range stores {
		counts[name] = countDelayed(all)
	}
	return counts
}

// QueueRefs returns the queues in the virtual hosts for which in returns true, sorted by virtual
// host and name. It returns references instead of views, because there may be very many queues.
func (vw *Views) QueueRefs(in func(vhost string) bool) (refs []QueueRef) {
	names := vw.vhostNames(in)
	vw.mu.RLock()
	defer vw.mu.RUnlock()
	for _, name := range names {
		if v := vw.vhosts[name]; v != nil {
			all := v.sortedQueues()
			refs = slices.Grow(refs, len(all))
			for _, q := range all {
				refs = append(refs, QueueRef{vw, q})
			}
		}
	}
	return refs
}

// sortedQueues returns the queues sorted by name. mu must be held.
func (v *vhost) sortedQueues() []*queueRef {
	if known := v.sorted.Load(); known != nil {
		return *known
	}
	all := slices.SortedFunc(maps.Values(v.queues), func(x, y *queueRef) int {
		return strings.Compare(x.def.Name, y.def.Name)
	})
	v.sorted.Store(&all)
	return all
}

// vhostNames returns the sorted names of the virtual hosts for which in returns true. in is called
// with no lock held.
func (vw *Views) vhostNames(in func(vhost string) bool) []string {
	vw.mu.RLock()
	names := slices.Sorted(maps.Keys(vw.vhosts))
	vw.mu.RUnlock()
	return slices.DeleteFunc(names, func(name string) bool { return !in(name) })
}

// collectViews returns the views of all exchanges, or all queues, in the virtual hosts for which in
// returns true, sorted by virtual host and name. in is called with no lock held, and view with mu
// held.
func collectViews[T, V any](
	vw *Views, in func(vhost string) bool, of func(*vhost) map[string]T, view func(T) V,
) (out []V) {
	names := vw.vhostNames(in)
	vw.mu.RLock()
	defer vw.mu.RUnlock()
	for _, name := range names {
		if v := vw.vhosts[name]; v != nil {
			all := of(v)
			out = slices.Grow(out, len(all))
			for _, name := range slices.Sorted(maps.Keys(all)) {
				out = append(out, view(all[name]))
			}
		}
	}
	return out
}

// ExchangeView is a snapshot of an exchange.
type ExchangeView struct {
	meta.Exchange
	PublishCounts
	PolicyView
	Delayed      *int               // waiting messages; nil if there are none and the exchange does not delay messages
	Parked       *queue.ParkedStats // part of Delayed; nil if the exchange does not delay messages
	Deduplicated *uint64            // duplicates dropped since startup; nil without deduplication
	stateful     []statefulExchange
	delayed      []*delayed   // see exchangeRef.localDelayed
	unique       *queue.Queue // the deduplication state queue, if this node leads it
}

// view returns the exchange's view without the fields that addStateful sets. mu must be held.
func (x *exchangeRef) view() ExchangeView {
	return ExchangeView{Exchange: *x.def, PublishCounts: x.counts.load(),
		PolicyView: x.applied.view(), stateful: x.stateful(), delayed: x.localDelayed(), unique: x.leaderDedup()}
}

// addStateful adds the statistics of a stateful exchange. It may take a queue's mutex.
func (v *ExchangeView) addStateful() {
	for _, s := range v.stateful {
		s.fillView(v)
	}
	if v.delayed != nil {
		v.Parked = new(queue.ParkedStats)
	}
	for _, d := range v.delayed {
		v.Parked.Add(new(d.backing.Stats().Parked))
	}
	waiting := countDelayed(v.delayed)
	if v.unique != nil {
		waiting += v.unique.Stats().Leaving // its other records are keys
	}
	if v.delayed != nil || waiting > 0 {
		v.Delayed = &waiting
	}
}

// Exchange returns the view of one exchange, or false if it does not exist.
func (vw *Views) Exchange(vhost, name string) (ExchangeView, bool) {
	vw.mu.RLock()
	v := vw.vhosts[vhost]
	if v == nil || v.exchanges[name] == nil {
		vw.mu.RUnlock()
		return ExchangeView{}, false
	}
	x := v.exchanges[name].view()
	vw.mu.RUnlock()
	x.addStateful()
	return x, true
}

// Exchanges returns the exchanges in the virtual hosts for which in returns true, sorted by virtual
// host and name.
func (vw *Views) Exchanges(in func(vhost string) bool) []ExchangeView {
	all := collectViews(vw, in, func(v *vhost) map[string]*exchangeRef { return v.exchanges }, (*exchangeRef).view)
	for i := range all {
		all[i].addStateful()
	}
	return all
}

// Bindings returns the bindings in the virtual hosts for which in returns true, sorted by virtual
// host, source, destination and routing key. Like RabbitMQ, it includes each queue's implicit
// binding to the default exchange.
func (vw *Views) Bindings(in func(vhost string) bool) []meta.Binding {
	out := collectViews(vw, in, func(v *vhost) map[string]*queueRef { return v.queues }, (*queueRef).defaultBinding)
	exchanges := func(v *vhost) map[string]*exchangeRef { return v.exchanges }
	bindings := func(x *exchangeRef) []*meta.Binding { return vw.meta.BindingsFrom(x.name()) }
	for _, list := range collectViews(vw, in, exchanges, bindings) {
		out = appendBindings(out, list)
	}
	slices.SortFunc(out, compareBindings)
	return out
}

// BindingsFrom is like Bindings, for the bindings whose source is x.
func (vw *Views) BindingsFrom(x meta.Name) []meta.Binding {
	if x.Name == "" {
		in := func(name string) bool { return name == x.VHost }
		return collectViews(vw, in, func(v *vhost) map[string]*queueRef { return v.queues }, (*queueRef).defaultBinding)
	}
	vw.mu.RLock()
	out := appendBindings(nil, vw.meta.BindingsFrom(x))
	vw.mu.RUnlock()
	slices.SortFunc(out, compareBindings)
	return out
}

// BindingsTo is like Bindings, for the bindings whose destination is the queue or exchange n.
func (vw *Views) BindingsTo(n meta.Name, toExchange bool) (out []meta.Binding) {
	vw.mu.RLock()
	if v := vw.vhosts[n.VHost]; v != nil && v.queues[n.Name] != nil && !toExchange {
		out = append(out, v.queues[n.Name].defaultBinding())
	}
	out = appendBindings(out, vw.meta.BindingsTo(n, toExchange))
	vw.mu.RUnlock()
	slices.SortFunc(out, compareBindings)
	return out
}

// defaultBinding returns the queue's implicit binding to the default exchange.
func (q *queueRef) defaultBinding() meta.Binding {
	return meta.Binding{VHost: q.def.VHost, Dest: q.def.Name, Key: q.def.Name}
}

func appendBindings(out []meta.Binding, all []*meta.Binding) []meta.Binding {
	for _, bd := range all {
		out = append(out, *bd)
	}
	return out
}

func compareBindings(x, y meta.Binding) int {
	return cmp.Or(strings.Compare(x.VHost, y.VHost), strings.Compare(x.Source, y.Source),
		strings.Compare(x.Dest, y.Dest),
		strings.Compare(x.Key, y.Key), cmp.Compare(len(x.Arguments), len(y.Arguments)))
}

// VisitExchanges calls visit for every exchange. The order is unspecified, and no lock is held.
func (vw *Views) VisitExchanges(visit func(id uint64, c PublishCounts)) {
	vw.mu.RLock()
	all := slices.Collect(maps.Values(vw.exchangesByID))
	vw.mu.RUnlock()
	for _, x := range all {
		visit(x.def.ID, x.counts.load())
	}
}

// Count returns the number of queues and exchanges in the virtual hosts for which in returns true.
func (vw *Views) Count(in func(vhost string) bool) (queues, exchanges int) {
	type size struct{ queues, exchanges int }
	sizes := map[string]size{}
	vw.mu.RLock()
	for name, v := range vw.vhosts {
		sizes[name] = size{len(v.queues), len(v.exchanges)}
	}
	vw.mu.RUnlock()
	for name, s := range sizes {
		if in(name) {
			queues += s.queues
			exchanges += s.exchanges
		}
	}
	return queues, exchanges
}

// QueueRefByName returns a queue of the session's virtual host, without checking a permission and
// without waiting for the cluster. It serves the stream protocol's Metadata command.
func (s *Session) QueueRefByName(name string) (ref QueueRef, ok bool) {
	s.b.mu.RLock()
	defer s.b.mu.RUnlock()
	q := s.vhost.queues[name]
	return QueueRef{s.b.Views, q}, q != nil
}

// QueueOrState is like Queue, but also finds a state queue. It is for commands that inspect or
// change replicas.
func (vw *Views) QueueOrState(vhost, name string) (QueueView, bool) {
	vw.mu.RLock()
	def := vw.meta.Queues[meta.Name{VHost: vhost, Name: name}]
	if def == nil || !isStateQueue(def) {
		vw.mu.RUnlock()
		return vw.Queue(vhost, name)
	}
	defer vw.mu.RUnlock()
	return QueueView{Queue: *def, queue: vw.vhosts[vhost].queueOf(def).clientQueue}, true
}
