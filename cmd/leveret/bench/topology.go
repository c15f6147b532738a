package bench

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/leveretmq/leveret/amqp/wire"
	"github.com/leveretmq/leveret/exchange"
	"github.com/leveretmq/leveret/internal/message"
)

// A plan holds the topology of a run and the routing keys to publish with. It is immutable once the
// run starts. Queues and keys are referred to by their index.
type plan struct {
	run          uint32 // marks the messages of this run
	queues       []string
	queueArgs    message.Table
	consumerArgs message.Table
	durable      bool
	exchange     string // empty means the default exchange
	kind         string
	bindings     []binding
	wildcards    bool // the bindings come from wildcardAt
	keys         []string
	routes       [][]int // the queues that each key is routed to; nil if unknown
}

type binding struct {
	queue int
	key   string
}

// newPlan builds the plan that the options describe.
func newPlan(o *options, run uint32) (*plan, error) {
	queueArgs, err := parseArguments("--queue-args", o.Routing.QueueArgs)
	if err != nil {
		return nil, err
	}
	consumerArgs, err := parseArguments("--consumer-args", o.Routing.ConsumerArgs)
	if err != nil {
		return nil, err
	}
	p := &plan{
		run:          run,
		queues:       queueNames(o.Routing.Pattern, o.Routing.Queues),
		queueArgs:    queueArgs,
		consumerArgs: consumerArgs,
		durable:      o.durable(),
		exchange:     o.Routing.Exchange,
		kind:         o.Routing.Type,
	}
	if p.exchange == "" {
		p.kind = "direct" // the default exchange is a direct exchange that routes by queue name
		p.bindings = p.assignBindings(p.queues)
	} else if err := p.makeBindings(o.Routing.Bindings); err != nil {
		return nil, err
	}
	if err := p.makeRoutingKeys(o.Routing.RoutingKeys); err != nil {
		return nil, err
	}
	if o.Routing.Passive && p.exchange != "" {
		p.routes = nil // the existing bindings are unknown
	}
	return p, nil
}

// makeBindings builds the exchange's bindings from --bindings.
func (p *plan) makeBindings(spec string) error {
	n, generated, err := parseCount("--bindings", spec)
	if err != nil {
		return err
	}
	if spec != "" && !generated {
		p.bindings = p.assignBindings(strings.Split(spec, ","))
		return nil
	}
	keys := make([]string, max(n, len(p.queues)))
	for i := range keys {
		switch p.kind {
		case "topic":
			keys[i] = wildcardAt(i).pattern
		case "direct":
			keys[i] = generatedKey(i)
		}
	}
	p.bindings, p.wildcards = p.assignBindings(keys), p.kind == "topic"
	return nil
}

// assignBindings returns bindings that use each queue and each key at least once, assigning both
// round-robin.
func (p *plan) assignBindings(keys []string) []binding {
	bs := make([]binding, max(len(keys), len(p.queues)))
	for i := range bs {
		bs[i] = binding{i % len(p.queues), keys[i%len(keys)]}
	}
	return bs
}

func generatedKey(i int) string { return fmt.Sprintf("k%d", i) }

// makeRoutingKeys builds the routing keys from --routing-keys, and computes their routes.
func (p *plan) makeRoutingKeys(spec string) error {
	n, generated, err := parseCount("--routing-keys", spec)
	if err != nil {
		return err
	}
	switch {
	case spec != "" && !generated:
		p.keys = strings.Split(spec, ",")
	case n > 0 && p.kind == "fanout": // its bindings have no keys
		for i := range n {
			p.keys = append(p.keys, generatedKey(i))
		}
	case n > 0:
		p.generateKeys(n)
	case p.kind == "fanout":
		p.generateKeys(1)
	default:
		p.generateKeys(min(len(p.bindings), maxKeys))
	}
	p.routes, err = p.computeRoutes()
	return err
}

// generateKeys generates n routing keys, each of which matches a binding.
func (p *plan) generateKeys(n int) {
	p.keys = make([]string, n)
	for i := range p.keys {
		if p.wildcards { // spread over all bindings
			p.keys[i] = wildcardAt(i * max(len(p.bindings)/n, 1) % len(p.bindings)).key
		} else {
			p.keys[i] = p.bindings[i%len(p.bindings)].key
		}
	}
}

// computeRoutes returns the queues that each key is routed to, in ascending order.
func (p *plan) computeRoutes() ([][]int, error) {
	router, err := exchange.New(p.kind, exchange.Options{})
	if err != nil {
		return nil, err
	}
	for _, b := range p.bindings {
		router = router.Bind(exchange.Binding{Dest: exchange.Dest{ID: uint64(b.queue)}, Key: b.key})
	}
	reach := make([][]int, len(p.keys))
	for i, key := range p.keys {
		for _, d := range router.Route(exchange.Message{Key: []byte(key)}, nil) {
			reach[i] = append(reach[i], int(d.ID))
		}
	}
	return reach, nil
}

// producerKeys returns the keys that the i-th of n producers publishes with. Each key forms one
// stream, whose number is its index in the result.
func (p *plan) producerKeys(i, n int) []int { return share(i, n, len(p.keys)) }

// declare declares the topology and purges the queues. If passive is true, it only checks that the
// exchange and the queues exist. It returns the number of messages in the queues.
func (p *plan) declare(c *conn, passive bool) (ready uint64, err error) {
	if p.exchange != "" {
		_, err := call[*wire.ExchangeDeclareOk](c, 1,
			&wire.ExchangeDeclare{Exchange: p.exchange, Type: p.kind, Durable: p.durable, Passive: passive})
		if err != nil {
			return 0, err
		}
	}
	for _, q := range p.queues {
		ok, err := call[*wire.QueueDeclareOk](c, 1,
			&wire.QueueDeclare{Queue: q, Durable: p.durable, Passive: passive, Arguments: p.queueArgs})
		if err != nil {
			return 0, err
		}
		if !passive && ok.MessageCount > 0 {
			if _, err := call[*wire.QueuePurgeOk](c, 1, &wire.QueuePurge{Queue: q}); err != nil {
				return 0, err
			}
			continue
		}
		ready += uint64(ok.MessageCount)
	}
	if passive {
		return ready, nil
	}
	return ready, p.bindAll(c)
}

// bindAll creates the bindings. It waits for a reply only to every 100th and to the last.
func (p *plan) bindAll(c *conn) error {
	if p.exchange == "" {
		return nil // every queue is bound to the default exchange by its name
	}
	const block = 100
	for i, b := range p.bindings {
		m := &wire.QueueBind{Queue: p.queues[b.queue], Exchange: p.exchange, RoutingKey: b.key}
		if m.NoWait = (i+1)%block != 0 && i+1 < len(p.bindings); m.NoWait {
			if err := c.send(1, m); err != nil {
				return err
			}
			continue
		}
		if _, err := call[*wire.QueueBindOk](c, 1, m); err != nil {
			return err
		}
	}
	return nil
}

// remove deletes what declare created.
func (p *plan) remove(c *conn) error {
	for _, q := range p.queues {
		if _, err := call[*wire.QueueDeleteOk](c, 1, &wire.QueueDelete{Queue: q}); err != nil {
			return err
		}
	}
	if p.exchange == "" {
		return nil
	}
	_, err := call[*wire.ExchangeDeleteOk](c, 1, &wire.ExchangeDelete{Exchange: p.exchange})
	return err
}

// queueNames returns n names, formed by replacing %d in pattern with 0 to n-1.
func queueNames(pattern string, n int) []string {
	names := make([]string, n)
	for i := range names {
		names[i] = strings.Replace(pattern, "%d", strconv.Itoa(i), 1)
	}
	return names
}

// share returns the items, by index, that the i-th of n owners works on. With
// fewer owners than items each owner gets every n-th item; otherwise it gets
// one, which it may share with other owners.
func share(i, n, items int) []int {
	if n >= items {
		return []int{i % items}
	}
	var out []int
	for j := i; j < items; j += n {
		out = append(out, j)
	}
	return out
}

// A wildcard is a generated topic pattern, and a routing key that no other
// generated pattern matches.
type wildcard struct{ pattern, key string }

// wildcardAt returns the i-th wildcard. It rotates through three forms, so that a broker cannot
// find the pattern from the first word of the key alone.
func wildcardAt(i int) wildcard {
	w := "k" + strconv.Itoa(i)
	switch i % 3 {
	case 0:
		return wildcard{w + ".*.end", w + ".mid.end"}
	case 1:
		return wildcard{"*." + w + ".#", "any." + w + ".tail"}
	}
	return wildcard{"#." + w, "one.two." + w}
}
