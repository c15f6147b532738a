package broker

import (
	"slices"

	"github.com/leveretmq/leveret/exchange"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/queue"
)

// cachedRoute holds the target queues for one exchange and routing key. It is valid until the
// exchange's bindings change.
type cachedRoute struct {
	route         string // exchange and routing key, as in message.Publish, and any dotted MQTT topic
	x             *exchangeRef
	routes        *routes
	deletedQueues uint64 // vhost.deletedQueues when the entry was created; see isValid
	targets       []*queue.Queue
}

// maxCachedRoutes limits a publisher's route cache, because every message may have a different
// routing key.
const maxCachedRoutes = 512

// routeMissesPerReset is the number of misses after which a full route cache is cleared. Replacing
// entries on every miss would make a publisher with many keys allocate for each message.
const routeMissesPerReset = 128 * maxCachedRoutes

// routingInput is a message as exchanges see it. extraKeys holds the routing keys in its CC and BCC
// headers.
type routingInput struct {
	exchange.Message
	extraKeys []string
	mandatory bool
}

// PublishMoved publishes a mandatory message to a queue through the default exchange, but stores it with the route that
// it already has. Consumers and dead-lettering take that route for the publisher's, so the user needs the permissions
// for both routes. The route cache knows only c.Route, so all messages of the Publisher must go to this queue.
func (p *Publisher) PublishMoved(name []byte, c queue.Content, v *message.PropertyView) error {
	cc, err := parseCC(v.Headers)
	if err != nil {
		return err
	}
	from, key := message.SplitRoute(c.Route)
	for _, key := range append(cc.keys, string(key)) {
		if err := p.s.CheckTopicAccess(string(from), key, Write); err != nil {
			return err
		}
	}
	pub := message.Publish{Route: c.Route, RoutingKey: name, Mandatory: true}
	return p.Forward(&pub, c, v)
}

// Forward is Publish for a message that a link has received. If it comes from a queue of this cluster, it keeps its
// record of the deduplication exchanges that it has passed, but no other part of c.Hidden.
func (p *Publisher) Forward(pub *message.Publish, c queue.Content, v *message.PropertyView) error {
	p.passed = hiddenDataOf(&c).passed
	defer func() { p.passed = nil }()
	return p.PublishNative(pub, c.Props, v, c.Native, c.Body, c.Shared)
}

// cachedTargets returns the cached queues for a route, or nil if the route must be looked up. Most
// messages have the same route as the previous one, so that case skips the map.
func (p *Publisher) cachedTargets(route []byte) []*queue.Queue {
	c := p.lastRoute
	if c == nil || c.route != string(route) {
		if c = p.cache[string(route)]; c == nil {
			return nil
		}
		p.lastRoute = c
	}
	if !p.isValid(c) {
		return nil
	}
	return c.targets
}

// isValid reports whether c still has the right queues. The default exchange has no bindings that
// could change, so a cached route through it becomes invalid when any queue in the virtual host is
// deleted.
func (p *Publisher) isValid(c *cachedRoute) bool {
	return c.x == p.x && c.routes == p.x.routes.Load() &&
		(c.x.def.Name != "" || c.deletedQueues == p.s.vhost.deletedQueues.Load())
}

// lookup routes a message. It caches the result if all messages with the same exchange and routing
// key go to the same queues. The next call may overwrite the returned slice.
func (p *Publisher) lookup(m routingInput, msg *queue.Message, cacheKey []byte) []*queue.Queue {
	rt := &p.router
	rt.reset(&p.s.b.topology)
	p.s.b.mu.RLock()
	routes, deletedQueues := p.x.routes.Load(), p.s.vhost.deletedQueues.Load()
	rt.route(p.x, m, msg)
	p.s.b.mu.RUnlock()
	// A route through several exchanges is not cached, because the bindings of each could change.
	// Neither is a route without a queue, because any declare may add one.
	if len(m.extraKeys) > 0 || !rt.usedKeyOnly(routes) || len(rt.queues) == 0 {
		return rt.queues
	}
	if len(p.cache) >= maxCachedRoutes && p.cache[string(cacheKey)] == nil {
		if p.cacheMisses++; p.cacheMisses < routeMissesPerReset {
			return rt.queues
		}
		clear(p.cache)
		p.cacheMisses = 0
	}
	c := &cachedRoute{route: string(cacheKey), x: p.x, routes: routes, deletedQueues: deletedQueues,
		targets: slices.Clone(rt.queues)}
	p.cache[c.route] = c
	return c.targets
}

// router finds the target queues of a message by following bindings from exchange to exchange.
// Broker.mu must be held for reading while it routes. A router is reused across messages, so that
// its slices are allocated once.
type router struct {
	top          *topology
	visited      []*exchangeRef        // exchanges that the message passes through
	queues       []*queue.Queue        // the result
	visitedSet   map[*exchangeRef]bool // see appendUnique
	queueSet     map[*queue.Queue]bool // see appendUnique
	dests        []exchange.Dest       // destinations of the current exchange
	topic        []byte                // of the current message; see dottedTopic
	effects      *sideEffects          // nil until a stateful exchange intercepts a message
	sequence     queue.Sequence        // of the current message; see Publisher.PublishOnce
	skipStateful bool                  // stateful exchanges only route, and neither store nor drop the message
	fromClient   bool                  // a client published the message; see queue
	isRetry      bool                  // the message was routed before, but some targets did not accept it

	historyIsRouted bool // see Publisher.CountHistoryAsRouted
}

// queue returns the target for a queue id, or nil if the queue does not exist. A message that the
// broker itself publishes to a queue in queuesByID bypasses the proxy that clients use.
func (rt *router) queue(id uint64) *queue.Queue {
	if rt.fromClient || rt.top.queuesByID[id] == nil {
		if proxy := rt.top.proxies[id]; proxy != nil {
			return proxy
		}
	}
	return rt.top.queuesByID[id]
}

// reset prepares for the next message.
func (rt *router) reset(top *topology) {
	rt.top, rt.visited, rt.queues, rt.visitedSet, rt.queueSet = top, rt.visited[:0], rt.queues[:0], nil, nil
}

// usedKeyOnly reports whether all messages with the last one's exchange and routing key have its targets. r is the
// routes of that exchange.
func (rt *router) usedKeyOnly(r *routes) bool {
	return r.KeyOnly() && len(rt.visited) == 1 && !rt.visited[0].isStateful()
}

// RoutesByKeyOnly reports whether all messages with an exchange and a routing key have the same targets now, unless
// they have a CC or BCC header.
func (vw *Views) RoutesByKeyOnly(vhost, name, key string) bool {
	vw.mu.RLock()
	defer vw.mu.RUnlock()
	v := vw.vhosts[vhost]
	if name == "" || v == nil || v.exchanges[name] == nil {
		return true
	}
	x, rt := v.exchanges[name], router{top: vw.topology, skipStateful: true}
	rt.route(x, routingInput{Message: exchange.Message{Key: []byte(key)}}, nil)
	return rt.usedKeyOnly(x.routes.Load())
}

// reachesQueue reports whether x would currently route a message to any queue. mu must be held.
func (top *topology) reachesQueue(x *exchangeRef, m routingInput) bool {
	rt := router{skipStateful: true}
	rt.reset(top)
	rt.route(x, m, nil)
	return len(rt.queues) > 0
}

// route adds the queues that x leads to. As in RabbitMQ, each queue gets one copy, however many
// bindings and routing keys match. msg is the full message, which stateful exchanges may store. It
// may be nil if skipStateful is set.
func (rt *router) route(x *exchangeRef, m routingInput, msg *queue.Message) {
	if msg != nil && len(msg.Native) > 0 {
		rt.topic = rt.top.dottedTopic(m.Key, msg.Native)
	}
	rt.visited = append(rt.visited, x)
	for i := 0; i < len(rt.visited); i++ {
		rt.step(rt.visited[i], m, msg)
	}
	rt.topic = nil // it would keep the message in memory
}

// step adds the matching queues of one exchange, and appends its matching exchanges to visited.
func (rt *router) step(x *exchangeRef, m routingInput, msg *queue.Message) {
	if x.isStateful() && !rt.skipStateful && !rt.applyStateful(x, m, msg) {
		return
	}
	if x.def.Name == "" {
		rt.byQueueName(x, m)
		return
	}
	if s := &rt.sequence; s.Number != 0 { // a resend must reach the queue that knows its number
		m.Seed = exchange.Seed(x.def.ID, s.Producer, s.Epoch, s.Number)
	}
	r := x.routes.Load()
	if rt.dests = r.Route(m.Message, rt.dests[:0]); rt.topic != nil {
		rt.routeByLevels(x, r, m)
	}
	if len(m.extraKeys) > 0 && r.PerKey() {
		for _, key := range m.extraKeys {
			m.Key = []byte(key)
			rt.dests = r.Route(m.Message, rt.dests)
		}
	}
	for _, d := range rt.dests {
		if d.Exchange {
			rt.visit(rt.top.exchangesByID[d.ID])
		} else {
			rt.add(rt.queue(d.ID))
		}
	}
	if len(rt.dests) == 0 && x.alternate != "" {
		rt.visit(x.vhost.exchanges[x.alternate])
	}
}

// byQueueName routes through the default exchange, where a routing key is the name of a queue.
func (rt *router) byQueueName(x *exchangeRef, m routingInput) {
	queues := x.vhost.queues
	if q := queues[string(m.Key)]; q != nil {
		rt.add(rt.queue(q.def.ID))
	}
	for _, key := range m.extraKeys {
		if q := queues[key]; q != nil {
			rt.add(rt.queue(q.def.ID))
		}
	}
}

// remainingTargets removes the queues that accepted the message of task in an earlier attempt
// from targets. It filters the pending state records in the same way.
func (rt *router) remainingTargets(targets []*queue.Queue, task *queue.Task) []*queue.Queue {
	if len(task.AcceptedBy) == 0 && task.Awaits == 0 {
		return targets
	}
	accepted := make(map[uint64]bool, len(task.AcceptedBy))
	for _, id := range task.AcceptedBy {
		accepted[id] = true
	}
	isAwaited := func(q *queue.Queue) bool { return !accepted[q.ID()] && task.Awaits.MayHave(q.ID()) }
	var found queue.TargetSet
	for _, q := range targets {
		if isAwaited(q) {
			found = found.With(q.ID())
		}
	}
	onlyAwaited := found != 0 && found == task.Awaits // if an awaited target is gone, any other may be its replacement
	isDone := func(q *queue.Queue) bool { return accepted[q.ID()] || onlyAwaited && !isAwaited(q) }
	if s := rt.effects; s != nil {
		s.records = slices.DeleteFunc(s.records, func(x stateRecord) bool { return isDone(x.queue) })
	}
	return slices.DeleteFunc(targets, isDone)
}

// visit adds an exchange to visited unless it is already there, because bindings may form a cycle.
func (rt *router) visit(x *exchangeRef) {
	if x != nil {
		rt.visited = appendUnique(rt.visited, &rt.visitedSet, x)
	}
}

// add adds a queue to the result unless it is nil or already there.
func (rt *router) add(q *queue.Queue) {
	if q != nil {
		rt.queues = appendUnique(rt.queues, &rt.queueSet, q)
	}
}

// setThreshold is the length from which a map is faster than a linear search.
const setThreshold = 32

// appendUnique appends v unless list has it. *set holds the same elements as list, or is nil below setThreshold.
func appendUnique[T any](list []*T, set *map[*T]bool, v *T) []*T {
	if len(list) < setThreshold {
		if slices.Contains(list, v) {
			return list
		}
		return append(list, v)
	}
	if *set == nil {
		*set = make(map[*T]bool, 2*setThreshold)
		for _, have := range list {
			(*set)[have] = true
		}
	}
	if (*set)[v] {
		return list
	}
	(*set)[v] = true
	return append(list, v)
}
