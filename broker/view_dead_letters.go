package broker

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/exchange"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/queue"
)

// DeadLetterRoute describes where the dead letters of a queue currently go.
type DeadLetterRoute struct {
	Queue, Exchange string
	RoutingKey      *string  // nil if each message keeps its own key
	Targets         []string // sorted queue names
	isDelayQueue    bool     // messages only wait in the queue for their TTL; see DeadLetterQueues
}

// DeadLetterRoutes returns the routes of the queues in a virtual host that have a dead-letter
// exchange, sorted by queue name. If messages keep their routing keys, Targets is computed from the
// keys that lead to the queue. ok is false if the virtual host does not exist.
func (vw *Views) DeadLetterRoutes(vhost string) (routes []DeadLetterRoute, ok bool) {
	vw.mu.RLock()
	v := vw.vhosts[vhost]
	if v == nil {
		vw.mu.RUnlock()
		return nil, false
	}
	all := v.sortedQueues()
	vw.mu.RUnlock()
	for _, q := range all {
		// mu is not held, because Settings locks the queue.
		if set := q.localOrProxy().Settings(); set.DeadLetterExchange != nil {
			routes = append(routes, vw.deadLetterRoute(q, &set))
		}
	}
	return routes, true
}

func (vw *Views) deadLetterRoute(q *queueRef, set *queue.Settings) DeadLetterRoute {
	stats := q.localOrProxy().Stats()
	vw.mu.RLock()
	defer vw.mu.RUnlock()
	route := DeadLetterRoute{Queue: q.def.Name, Exchange: *set.DeadLetterExchange, RoutingKey: set.DeadLetterRoutingKey,
		isDelayQueue: set.HasTTL && stats.Consumers == 0 && stats.Delivered == 0}
	x := q.vhost.exchanges[route.Exchange]
	if x == nil {
		return route
	}
	m := routingInput{Message: exchange.Message{Key: []byte(route.Queue)}}
	if route.RoutingKey != nil {
		m.Key = []byte(*route.RoutingKey)
	} else {
		for _, bd := range vw.meta.BindingsTo(meta.Name{VHost: q.def.VHost, Name: route.Queue}, false) {
			m.extraKeys = append(m.extraKeys, bd.Key)
		}
	}
	rt := router{skipStateful: true}
	rt.reset(vw.topology)
	rt.route(x, m, nil)
	for _, target := range rt.queues {
		if target.ID() != q.def.ID {
			route.Targets = append(route.Targets, target.Options().Name)
		}
	}
	slices.Sort(route.Targets)
	return route
}

// DelaysMessages reports whether the queue, which has the given settings, only keeps messages for their TTL on the
// way to a work queue. A work queue whose consumers never started has the same settings, but its target is a
// dead-letter queue.
func (r QueueRef) DelaysMessages(set *queue.Settings) bool {
	if set.DeadLetterExchange == nil || !set.HasTTL {
		return false
	}
	route := r.vw.deadLetterRoute(r.q, set)
	if strings.HasPrefix(route.Queue, "celery_delayed_") { // a chain in which each message's key selects the target
		return true
	}
	return route.isDelayQueue && slices.ContainsFunc(route.Targets, func(name string) bool {
		target, exists := r.vw.QueueRef(r.q.vhost.name, name)
		if !exists {
			return false
		}
		next := target.Settings()
		return next.DeadLetterExchange != nil && !next.HasTTL || target.q.localOrProxy().Stats().Consumers > 0
	})
}

// DeadLetterFault says why the dead letters of a queue have no route. It is 0 if they may have one.
type DeadLetterFault int

// The values of DeadLetterFault.
const (
	DeadLetterExchangeMissing DeadLetterFault = iota + 1
	DeadLetterKeyUnroutable
	DeadLetterExchangeUnbound
)

// DeadLetterFault checks the dead-letter exchange of the queue, which has the given settings.
func (r QueueRef) DeadLetterFault(set *queue.Settings) DeadLetterFault {
	if set.DeadLetterExchange == nil {
		return 0
	}
	r.vw.mu.RLock()
	defer r.vw.mu.RUnlock()
	switch x, key := r.q.vhost.exchanges[*set.DeadLetterExchange], set.DeadLetterRoutingKey; {
	case x == nil:
		return DeadLetterExchangeMissing
	case key != nil && !r.vw.reachesQueue(x, routingInput{Message: exchange.Message{Key: []byte(*key)}}):
		return DeadLetterKeyUnroutable
	case x.def.Name != "" && !r.vw.meta.HasBindings(x.name()) && x.alternate == "":
		return DeadLetterExchangeUnbound
	}
	return 0
}

// DeadLetterQueues maps each dead-letter queue in a virtual host to its source queues. A queue that
// has a dead-letter exchange of its own, as in a retry loop, is not a dead-letter queue. A delay
// queue, in which messages only wait for their TTL, does not count as a source.
func (vw *Views) DeadLetterQueues(vhost string) map[string][]string {
	routes, _ := vw.DeadLetterRoutes(vhost)
	forwards, from := map[string]bool{}, map[string][]string{}
	for _, route := range routes {
		forwards[route.Queue] = true
	}
	for _, route := range routes {
		for _, target := range route.Targets {
			if !forwards[target] && !route.isDelayQueue {
				from[target] = append(from[target], route.Queue)
			}
		}
	}
	return from
}

// DeadLetterSample says where the oldest messages of a dead-letter queue came from. Routes cannot
// tell that, because many queues may share one dead-letter exchange.
type DeadLetterSample struct {
	Sources  []string // the queues that dead-lettered the messages, most frequent first
	Messages int      // the number of messages examined

	// oldest and ready identify the state of the queue that was sampled. ready is capped at
	// maxDeadLetterSample.
	oldest uint64
	ready  int
}

const maxDeadLetterSample = 100

// SampleDeadLetters brings s up to date. It reads messages, possibly from disk, only if the oldest
// messages of the queue have changed.
func (r QueueRef) SampleDeadLetters(v *QueueView, s *DeadLetterSample) {
	q, ready := r.q.localQueue(), min(v.Ready, maxDeadLetterSample)
	if q == nil || s.oldest == v.Oldest && s.ready == ready {
		return
	}
	// Browse limits its own duration, and returns the messages that it read before an error.
	page, _ := q.Browse(context.Background(), queue.BrowseOptions{State: queue.StateReady, Limit: ready})
	counts := map[string]int{}
	for i := range page.Items {
		if name, ok := lastDeathQueue(page.Items[i].Props); ok {
			counts[name]++
		}
	}
	sources := slices.SortedFunc(maps.Keys(counts), func(x, y string) int {
		return cmp.Or(cmp.Compare(counts[y], counts[x]), cmp.Compare(x, y))
	})
	*s = DeadLetterSample{sources, len(page.Items), v.Oldest, ready}
}

// lastDeathQueue returns the queue that most recently dead-lettered the message with the given
// encoded properties.
func lastDeathQueue(props []byte) (name string, ok bool) {
	p, err := message.ParseProperties(props)
	header, _ := p.Headers.Get("x-death")
	deaths, _ := header.(message.Array)
	if err != nil || len(deaths) == 0 {
		return "", false
	}
	last, _ := deaths[0].(message.Table)
	name, ok = stringField(last, "queue")
	return name, ok && len(name) <= maxNameBytes // a publisher can set the header too
}
