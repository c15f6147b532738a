package session

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/exchange"
	"github.com/leveretmq/leveret/protocol/mqtt/topic"
)

// Most sessions have a few subscriptions. Session.subs is then immutable, so that consumers share it and scan it
// without a lock. A session with more than maxUnindexed gets an index, and changes subs in place.
const maxUnindexed = 16

// index makes the cost of a message, and of changing a subscription, independent of the number of subscriptions.
type index struct {
	positions map[string]int          // in Session.subs, by filter
	groups    map[string]Subscription // the shared subscriptions, by queue
	tallies   [2]tally                // of the other subscriptions, by slotOf

	// The position of each subscription that is not shared is either in exact or in routes, which costs much more.
	exact  map[string]int // by key, if that has no wildcard
	routes exchange.Router
	routed []exchange.Dest // scratch for routes

	bindings map[string][]*meta.Binding // see storedBindings
}

// tally counts the subscriptions of a queue.
type tally struct {
	byQoS       [3]int
	withOptions int // those with an option that affects deliveries, and the ambiguous ones
}

func (t *tally) add(sub *Subscription, n int) {
	if t.byQoS[sub.QoS] += n; sub.ID != 0 || sub.NoLocal || sub.RetainAsPublished || sub.Ambiguous {
		t.withOptions += n
	}
}

func (x *index) add(sub *Subscription, at int) {
	if x.positions[sub.Filter] = at; sub.Shared {
		x.groups[sub.Queue] = *sub
		return
	}
	if _, taken := x.exact[sub.Key]; taken || strings.ContainsAny(sub.Key, "*#") { // a.b and a/b have one key
		x.routes = x.routes.Bind(exchange.Binding{Dest: exchange.Dest{ID: uint64(at)}, Key: sub.Key})
	} else {
		x.exact[sub.Key] = at
	}
	x.tallies[slotOf(sub.QoS)].add(sub, 1)
}

func (x *index) remove(sub *Subscription, at int) {
	if delete(x.positions, sub.Filter); sub.Shared {
		delete(x.groups, sub.Queue)
		return
	}
	if found, ok := x.exact[sub.Key]; ok && found == at {
		delete(x.exact, sub.Key)
	} else {
		x.routes = x.routes.Unbind(exchange.Binding{Dest: exchange.Dest{ID: uint64(at)}, Key: sub.Key})
	}
	x.tallies[slotOf(sub.QoS)].add(sub, -1)
}

// setSubscriptions replaces all subscriptions, and takes over subs.
func (s *Session) setSubscriptions(subs []Subscription) {
	var x *index
	if len(subs) > maxUnindexed {
		x = &index{positions: map[string]int{}, exact: map[string]int{}, groups: map[string]Subscription{}}
		x.routes, _ = exchange.New("topic", exchange.Options{}) // the type exists
		for i := range subs {
			x.add(&subs[i], i)
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.subs, s.index = subs, x
}

// position returns the position of a filter's subscription in s.subs, or -1.
func (s *Session) position(filter string) int {
	if s.index == nil {
		return slices.IndexFunc(s.subs, func(sub Subscription) bool { return sub.Filter == filter })
	} else if at, ok := s.index.positions[filter]; ok {
		return at
	}
	return -1
}

// Find returns the subscription with a filter.
func (s *Session) Find(filter string) (Subscription, bool) {
	if at := s.position(filter); at >= 0 {
		return s.subs[at], true
	}
	return Subscription{}, false
}

// remember adds or replaces subscriptions with distinct filters.
func (s *Session) remember(subs []Subscription) {
	for i, sub := range subs {
		if !sub.Shared {
			subs[i].Queue = s.queues[slotOf(sub.QoS)].name // all subscriptions share one copy of the name
		}
	}
	if s.index == nil {
		all := append(make([]Subscription, 0, len(s.subs)+len(subs)), s.subs...)
		for _, sub := range subs {
			if at := s.position(sub.Filter); at >= 0 {
				all[at] = sub
			} else {
				all = append(all, sub)
			}
		}
		s.setSubscriptions(all)
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, sub := range subs {
		at := s.position(sub.Filter)
		if at >= 0 {
			s.index.remove(&s.subs[at], at)
			s.subs[at] = sub
		} else {
			at, s.subs = len(s.subs), append(s.subs, sub)
		}
		s.index.add(&sub, at)
	}
}

// forget removes existing subscriptions with distinct filters.
func (s *Session) forget(subs []Subscription) {
	if len(s.subs)-len(subs) <= maxUnindexed {
		removed := func(sub Subscription) bool { return slices.Contains(subs, sub) }
		s.setSubscriptions(slices.DeleteFunc(slices.Clone(s.subs), removed))
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, sub := range subs {
		at, last := s.position(sub.Filter), len(s.subs)-1
		if s.index.remove(&sub, at); at != last {
			s.subs[at] = s.subs[last]
			s.index.remove(&s.subs[at], last)
			s.index.add(&s.subs[at], at)
		}
		s.subs = slices.Delete(s.subs, last, last+1)
	}
}

// groupQueues returns the queues of the shared subscriptions.
func (s *Session) groupQueues() (names []string) {
	if s.index != nil {
		return slices.Collect(maps.Keys(s.index.groups))
	}
	for _, sub := range s.subs {
		if sub.Shared {
			names = append(names, sub.Queue)
		}
	}
	return names
}

// Subscriptions returns a copy of the session's subscriptions. Any goroutine may call it.
func (s *Session) Subscriptions() []Subscription {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.subs)
}

// AppendMatching appends the subscriptions whose keys match a routing key, and those whose filters match name, the
// message's MQTT topic or nil. It may add ambiguous ones, and leaves out shared ones. Any goroutine may call it.
func (s *Session) AppendMatching(dst []Subscription, key, name []byte) []Subscription {
	if !exchange.HasDottedLevel(key, name) {
		name = nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if x := s.index; x != nil {
		if at, ok := x.exact[string(key)]; ok {
			dst = append(dst, s.subs[at])
		}
		x.routed = x.routes.Route(exchange.Message{Key: key}, x.routed[:0])
		if name != nil {
			x.routed = x.routes.Route(exchange.Message{Key: key, Topic: name}, x.routed)
			slices.SortFunc(x.routed, func(a, b exchange.Dest) int { return cmp.Compare(a.ID, b.ID) })
			x.routed = slices.Compact(x.routed)
		}
		for _, d := range x.routed {
			dst = append(dst, s.subs[d.ID])
		}
		return dst
	}
	for _, sub := range s.subs {
		if !sub.Shared && (topic.KeyMatches(sub.Key, key) || name != nil && topic.Matches(sub.Filter, name)) {
			dst = append(dst, sub)
		}
	}
	return dst
}

// BindsByLevels reports whether the exchange routes a topic with a dot to one of subs, which it also does for some that
// match neither the topic nor its key: a/b/+ has the binding key of a.b/+, and so gets a.b/c.d.
func BindsByLevels(subs []Subscription, key, name []byte) bool {
	if !exchange.HasDottedLevel(key, name) {
		return false
	}
	r, _ := exchange.New("topic", exchange.Options{}) // the type exists
	for i := range subs {
		r = r.Bind(exchange.Binding{Key: subs[i].Key})
	}
	return len(r.Route(exchange.Message{Key: key, Topic: name}, nil)) > 0
}

// Selection describes the subscriptions that one queue serves.
type Selection struct {
	Subs    []Subscription // immutable; nil if Indexed
	Indexed bool           // there may be too many to scan; use AppendMatching
	Uniform bool           // there are some, and all have QoS and no option that affects deliveries
	QoS     byte
}

// Select returns the subscriptions of one of Queues.
func (s *Session) Select(q Queue) (sel Selection) {
	var t tally
	foreign := func(sub Subscription) bool { return sub.Queue != q.Name }
	switch {
	case s.index == nil:
		if sel.Subs = s.subs; slices.ContainsFunc(s.subs, foreign) {
			sel.Subs = slices.Clone(slices.DeleteFunc(slices.Clone(s.subs), foreign))
		}
	case q.Shared:
		sel.Subs = []Subscription{s.index.groups[q.Name]}
	case q.Name == s.queues[0].name:
		sel.Indexed, t = true, s.index.tallies[0]
	default:
		sel.Indexed, t = true, s.index.tallies[1]
	}
	for i := range sel.Subs {
		t.add(&sel.Subs[i], 1)
	}
	levels := 0
	for qos, n := range t.byQoS {
		if n > 0 {
			sel.QoS, levels = byte(qos), levels+1
		}
	}
	sel.Uniform = levels == 1 && t.withOptions == 0
	return sel
}
