package combination

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/leveretmq/leveret/queue"
)

// Names in the topology.
const (
	workQueue     = "work"
	deadQueue     = "dead" // also the dead-letter exchange
	sourceQueue   = "source"
	historyStream = "history"
	frontExchange = "front"
)

// Headers begin with "x-", so that AMQP 1.0 can send them as annotations.
const (
	idHeader     = "x-id"
	groupHeader  = "x-tenant"
	dueHeader    = "x-due"
	dedupHeader  = "x-deduplication-header"
	roundsPerRun = 8
)

type object = map[string]any

// oneOf is a value in feature.set that the seed chooses.
type oneOf []any

// plan is everything that a run does.
type plan struct {
	seed uint64
	combination
	random  *rand.Rand // of the feature that is being applied
	config  string
	plugins []string

	queue          string // the name of the work queue
	settings       object // of the work queue; see feature.set
	exchangePolicy object // of frontExchange
	shovelKeys     object // of every shovel, besides its ends
	exchange, key  string // where publishers send
	bodySize       int
	repeatsTasks   bool // replays are asked to break the rule of judgeRuns
	gainsReplicas  bool // the run has removed the ha-mode of gain-replicas

	publish           publisher
	consume           consumer
	workers, prefetch int

	prepare  []step // before the work queue is declared
	connect  []step // after it is declared
	rounds   [roundsPerRun]round
	repair   []step // before consumers catch up
	verify   []step // after they have caught up
	messages []*message
}

// round is a burst of messages, during which a fault strikes and commands run. Both are undone after the pause.
type round struct {
	working  bool // whether the workers are connected
	node     int  // of the publisher, modulo the number of nodes
	messages []*message
	deferred bool          // a command sends the messages
	gap      time.Duration // between messages
	lead     time.Duration // from the first message to the fault
	fault    step
	commands []step
	pause    time.Duration
	after    []step // once the fault has healed

	bystanders []bystander
}

// bystander connects clients besides publishers and workers. The round calls begin with its first message, judge when
// the nodes have reconciled after the heal, and stop even if the run is aborted.
type bystander func(*run) (begin, judge, stop func())

type step func(*run)

// message describes a message, and how workers treat it.
type message struct {
	id         int
	transient  bool
	priority   int
	group, key string        // key is for deduplication
	ttl        time.Duration // the property expiration
	schedule   time.Duration // from the start of its round to its due time
	invalidDue string        // replaces its due time
	delay      time.Duration // in an exchange
	abortLead  time.Duration // from an operator's abort to the commit of the transaction that it begins; 0 for no abort
	raises     bool          // the event after its first acknowledgement reports a failure
	reactions  []reaction    // to its first deliveries; later ones are acknowledged
}

// reaction is what a worker does with a delivery.
type reaction string

const (
	ack        reaction = "ack"
	requeue    reaction = "requeue"
	reject     reaction = "reject"
	ignore     reaction = "ignore"
	disconnect reaction = "disconnect"
)

func newPlan(seed uint64, c combination) *plan {
	p := &plan{seed: seed, combination: c, random: newRandom(seed, "rounds"), queue: workQueue, key: workQueue,
		settings: object{}, exchangePolicy: object{}, shovelKeys: object{}, bodySize: 100, workers: 1, prefetch: 500}
	for i := range p.rounds {
		r := &p.rounds[i]
		r.working, r.node, r.gap = pick(p, true, false), p.random.IntN(3), pick(p, 0, time.Millisecond)
		progress := p.random.Float64()
		r.pause = seconds(p, 1, 1, 3, 3, 12)
		for range pick(p, 3, 15, 40) {
			m := &message{id: len(p.messages)}
			r.messages, p.messages = append(r.messages, m), append(p.messages, m)
		}
		const confirmTime = 6 * time.Millisecond // faults strike while messages are unconfirmed
		r.lead = time.Duration(progress * float64(time.Duration(len(r.messages))*r.gap+confirmTime))
	}
	for _, f := range c {
		p.random = newRandom(seed, f.name)
		for _, key := range slices.Sorted(maps.Keys(f.set)) {
			p.settings[key] = f.set[key]
			if values, ok := f.set[key].(oneOf); ok {
				p.settings[key] = pick(p, values...)
			}
		}
		if f.apply != nil {
			f.apply(p)
		}
	}
	return p
}

func pick[T any](p *plan, values ...T) T { return values[p.random.IntN(len(values))] }

func seconds(p *plan, values ...time.Duration) time.Duration { return pick(p, values...) * time.Second }

func (p *plan) anyRound() *round { return &p.rounds[p.random.IntN(len(p.rounds))] }

// number returns an integer setting, or 0.
func (p *plan) number(key string) int {
	n, _ := p.settings[key].(int)
	return n
}

func (p *plan) duration(key string) time.Duration {
	return time.Duration(p.number(key)) * time.Millisecond
}

// divideSettings decides how each setting reaches the work queue.
func (p *plan) divideSettings() (arguments, policy, operatorPolicy object) {
	arguments, policy, operatorPolicy = object{}, object{}, object{}
	known := queue.DeclareArguments()
	for key, value := range p.settings {
		isArgument := slices.ContainsFunc(known, func(a queue.ArgumentInfo) bool { return a.Name == "x-"+key })
		switch {
		case key == "x-queue-type" && value == "classic" && p.has("lose-disk"): // the default
		case strings.HasPrefix(key, "ha-") && p.gainsReplicas:
		case strings.HasPrefix(key, "x-"):
			arguments[key] = value
		case isArgument && !p.has("policy"):
			arguments["x-"+key] = value
		// A policy with delivery-limit matches a classic queue only if it also has delayed-retry-min.
		case p.has("operator-policy") && queue.FindPolicyKey(key).Operator && key != "delivery-limit":
			operatorPolicy[key] = value
		default:
			policy[key] = value
		}
	}
	return arguments, policy, operatorPolicy
}

// usesSettings reports whether the plan configures the nodes, the work queue, an exchange or a link.
func (p *plan) usesSettings() bool {
	arguments, policy, _ := p.divideSettings()
	return p.config != "" || len(arguments)+len(policy)+len(p.exchangePolicy)+len(p.shovelKeys) > 0
}

// body begins with the ID, so that every protocol and a truncated browse can identify the message.
func (p *plan) body(id int) string {
	return fmt.Sprintf("%07d ", id) + strings.Repeat(string(rune('a'+id%26)), p.bodySize-idLength)
}

const idLength = 8

// The functions below return values for feature.apply.

// some changes one in n messages.
func some(n int, change func(*plan, *message)) func(*plan) {
	return func(p *plan) {
		for _, m := range p.messages {
			if p.random.IntN(n) == 0 {
				change(p, m)
			}
		}
	}
}

// reacting makes workers treat one in n messages in the given way, up to the given number of times.
func reacting(n int, how reaction, times int) func(*plan) {
	return some(n, func(p *plan, m *message) {
		m.reactions = append(m.reactions, slices.Repeat([]reaction{how}, 1+p.random.IntN(times))...)
	})
}

func publishing(with publisher, plugin ...string) func(*plan) {
	return func(p *plan) { p.publish, p.plugins = with, append(p.plugins, plugin...) }
}

func consuming(with consumer, plugin ...string) func(*plan) {
	return func(p *plan) { p.consume, p.plugins = with, append(p.plugins, plugin...) }
}

func configured(line string) func(*plan) { return func(p *plan) { p.config += line + "\n" } }

// command runs an operator's command in one round. It may fail only because of a fault or another command.
func command(do func(*run, *node) error) func(*plan) {
	return func(p *plan) { p.addCommand(p.anyRound(), do) }
}

func (p *plan) addCommand(round *round, do func(*run, *node) error) {
	number := p.random.IntN(3)
	round.commands = append(round.commands, func(r *run) {
		began := r.now()
		excused := r.disturbed(span{began, began})
		if err := do(r, r.node(number)); err != nil && !excused {
			r.abort("command", "%v", err)
		}
	})
}

// afterRound runs a step between two rounds, while no fault lasts and no publisher runs.
func afterRound(do step) func(*plan) {
	return func(p *plan) {
		round := p.anyRound()
		round.after = append(round.after, do)
	}
}

// fault strikes in up to two rounds that have no fault yet, mostly at the work queue's leader.
func fault(strike func(*run, *node) (heal func())) func(*plan) {
	return func(p *plan) {
		left := 2
		for _, i := range p.random.Perm(len(p.rounds)) {
			if distance := pick(p, 0, 0, 0, 1, 2); p.rounds[i].fault == nil && left > 0 {
				left--
				p.rounds[i].fault = func(r *run) {
					n := r.node(r.leader + distance)
					r.note("fault at %s", n.name)
					r.undoLater(r.begin(faulty))
					r.heal = strike(r, n)
				}
			}
		}
	}
}
