package conformance

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
)

// operation is one client action in a random session.
type operation struct {
	Client string         `json:"client"`
	Method string         `json:"method"` // an AMQP method, or close-socket
	Args   map[string]any `json:"args,omitempty"`
	Props  map[string]any `json:"props,omitempty"`
	Body   string         `json:"body,omitempty"`
	Times  int            `json:"times,omitempty"` // number of messages to publish in a row
	Nth    int            `json:"nth,omitempty"`   // index into the client's unacknowledged deliveries
}

// sessionBuilder generates a random session. It avoids behaviour that depends on timing, and bugs
// of RabbitMQ 3.10.8 that Leveret does not reproduce; comments that begin with "RabbitMQ bug" mark
// the latter.
//
// It never generates basic.qos with global=true. RabbitMQ bug: messages fetched earlier with
// basic.get count against that limit forever.
type sessionBuilder struct {
	generator
	name    string
	profile string
	number  int // number of the latest message or consumer
	ops     []operation
}

// randomSession generates the session for a seed. Its queues are name.q0 to name.q2, and its
// exchanges are name.x0 and name.x1.
func randomSession(name string, seed uint64) []operation {
	d := generator{rand.New(rand.NewPCG(seed, 0))}
	a := &sessionBuilder{generator: d, name: name, profile: pick(d, "mixed", "quorum queues", "single active", "priorities")}
	for q := range 1 + a.IntN(3) {
		a.declare(fmt.Sprint(name, ".q", q))
	}
	for range 10 + a.IntN(25) {
		pick(a.generator, a.publish, a.publish, a.getOrConsume, a.getOrConsume, a.settle, a.settle, a.other, a.other)()
	}
	return a.ops
}

func (a *sessionBuilder) add(method string, args map[string]any) *operation {
	a.ops = append(a.ops, operation{Client: pick(a.generator, "a", "a", "b"), Method: method, Args: args})
	return &a.ops[len(a.ops)-1]
}

func (a *sessionBuilder) queue() string {
	return a.name + pick(a.generator, ".q0", ".q0", ".q1", ".q2")
}
func (a *sessionBuilder) exchange() string { return a.name + pick(a.generator, ".x0", ".x0", ".x1") }

// oneIn returns true with probability 1/n.
func (a *sessionBuilder) oneIn(n int) bool { return a.IntN(n) == 0 }

// maybe sets a table field to one of values, with probability 1/n.
func (a *sessionBuilder) maybe(n int, t map[string]any, name, kind string, values ...any) {
	if a.oneIn(n) {
		t[name] = []any{kind, pick(a.generator, values...)}
	}
}

func (a *sessionBuilder) declare(name string) {
	t := map[string]any{}
	a.maybe(3, t, "x-max-length", "I", 0, 1, 2, 3)
	a.maybe(8, t, "x-max-length-bytes", "I", 0, 3, 5, 8)
	quorum := a.profile == "quorum queues" && !a.oneIn(4)
	if !quorum || len(t) == 0 { // RabbitMQ bug: a quorum queue dead-letters a dropped batch in reverse
		a.maybe(2, t, "x-dead-letter-exchange", "S", "", "", a.exchange())
	}
	if t["x-dead-letter-exchange"] != nil {
		a.maybe(2, t, "x-dead-letter-routing-key", "S", a.queue(), "a")
		// By default Leveret parks the dead letters that RabbitMQ drops. RabbitMQ ignores this argument.
		t["x-dead-letter-at-least-once"] = []any{"t", false}
	}
	if quorum {
		t["x-queue-type"] = []any{"S", "quorum"}
		a.maybe(2, t, "x-delivery-limit", "I", 0, 1, 2)
	} else { // RabbitMQ bug: a quorum queue exceeds its limit before it rejects
		a.maybe(3, t, "x-overflow", "S", "drop-head", "reject-publish", "reject-publish-dlx")
	}
	switch a.profile {
	case "mixed": // RabbitMQ bug: a message that overtakes others by priority expires late
		a.maybe(5, t, "x-message-ttl", "I", 0, 60000)
	case "single active":
		t["x-single-active-consumer"] = []any{"t", true}
	case "priorities":
		a.maybe(1, t, "x-max-priority", "I", 1, 2, 5)
	}
	a.add("queue.declare", map[string]any{"queue": name, "durable": quorum || a.oneIn(2), "auto-delete": !quorum && a.oneIn(12), "arguments": t})
}

func (a *sessionBuilder) publish() {
	a.number++
	p := a.add("basic.publish", map[string]any{"exchange": "", "routing-key": a.queue(), "mandatory": a.oneIn(4)})
	if a.oneIn(4) {
		p.Args["exchange"], p.Args["routing-key"] = a.exchange(), pick(a.generator, "a", "a.b", "b")
	}
	headers := map[string]any{}
	a.maybe(12, headers, "CC", "A", []any{[]any{"S", a.queue()}})
	a.maybe(12, headers, "BCC", "A", []any{[]any{"S", a.queue()}})
	p.Props = map[string]any{"delivery-mode": 1 + a.IntN(2), "priority": a.IntN(7), "headers": headers}
	if a.profile == "mixed" && a.oneIn(6) {
		p.Props["expiration"] = pick(a.generator, "0", "60000")
	}
	p.Body, p.Times = fmt.Sprint("m", a.number, strings.Repeat("x", a.IntN(6))), 1+a.IntN(3)
}

func (a *sessionBuilder) getOrConsume() {
	if a.oneIn(2) {
		a.add("basic.get", map[string]any{"queue": a.queue(), "no-ack": a.oneIn(4)})
		return
	}
	a.number++
	t := map[string]any{}
	a.maybe(3, t, "x-priority", "I", -1, 1, 2)
	// How much a quorum queue sends to a no-ack consumer in one batch depends on timing.
	a.add("basic.consume", map[string]any{"queue": a.queue(), "consumer-tag": fmt.Sprint("t", a.number),
		"no-ack": a.profile != "quorum queues" && a.oneIn(4), "exclusive": a.oneIn(12), "arguments": t})
}

func (a *sessionBuilder) settle() {
	s := a.add("basic.nack", map[string]any{"multiple": a.oneIn(3), "requeue": a.oneIn(2)})
	if s.Nth = a.IntN(3); a.oneIn(2) {
		s.Method = "basic.ack"
		delete(s.Args, "requeue")
	}
}

func (a *sessionBuilder) other() {
	binding := map[string]any{"queue": a.queue(), "exchange": a.exchange(), "routing-key": pick(a.generator, "a", "#", "*")}
	alternate := map[string]any{}
	a.maybe(3, alternate, "alternate-exchange", "S", a.exchange())
	all := map[string]map[string]any{
		"exchange.declare": {"exchange": a.exchange(), "type": pick(a.generator, "direct", "fanout", "topic"), "arguments": alternate},
		"exchange.delete":  {"exchange": a.exchange(), "if-unused": a.oneIn(2)},
		"queue.bind":       binding,
		"queue.unbind":     binding,
		"queue.purge":      {"queue": a.queue()},
		"queue.delete":     {"queue": a.queue(), "if-empty": a.oneIn(3), "if-unused": a.oneIn(3)},
		"basic.qos":        {"prefetch-count": a.IntN(4)},
		"basic.recover":    {"requeue": true},
		"basic.cancel":     {"consumer-tag": fmt.Sprint("t", 1+a.IntN(a.number+1))},
		"channel.close":    {},
		"close-socket":     {},
	}
	if a.profile == "single active" { // RabbitMQ bug: a publish after the cancel may crash the queue
		delete(all, "basic.cancel")
	}
	method := pick(a.generator, slices.Sorted(maps.Keys(all))...)
	a.add(method, all[method])
}
