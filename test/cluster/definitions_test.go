package cluster

import (
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/anishathalye/porcupine"
	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/test/harness/testcluster"
)

// TestDefinitionsAreLinearizable lets clients on all nodes declare, bind and delete the same queues
// while nodes are frozen, partitioned and killed. The history must be linearizable: each operation
// appears to take effect at one instant between its request and its response.
func TestDefinitionsAreLinearizable(t *testing.T) { testcluster.Run(t, testDefinitionsAreLinearizable) }

func testDefinitionsAreLinearizable(t *testing.T) {
	nodes := startCluster(t, 3)
	p := &scenario{began: time.Now()}
	p.nextPhase()
	callers := make([]*historyClient, 9)
	var running sync.WaitGroup
	for i := range callers {
		callers[i] = &historyClient{scenario: p, node: nodes[i%3], id: i}
		running.Go(callers[i].run)
	}
	for range 22 { // after these 11 s all nodes are voters
		time.Sleep(500 * time.Millisecond)
		p.nextPhase()
	}
	rounds := 3
	if !testing.Short() {
		rounds = 15
	}
	for round := range rounds {
		victim := nodes[rand.IntN(3)]
		p.victim.Store(victim)
		fault := []string{"frozen", "partitioned", "killed"}[round%3]
		t.Logf("%v: node %d is %s", time.Since(p.began), victim.Number, fault)
		switch fault {
		case "frozen":
			victim.Freeze()
			time.Sleep(2500 * time.Millisecond)
			victim.Thaw()
		case "partitioned":
			victim.Partition()
			time.Sleep(2500 * time.Millisecond)
			victim.Heal()
		default:
			victim.Kill()
			victim.Start()
		}
		// The node may have been frozen while it held the metadata write lock. That change is
		// rolled back.
		eventually(t, "the node has caught up and can change metadata", func() bool {
			_, err := victim.open().QueueDeclare(fmt.Sprint("back", round), true, false, false, false, nil)
			return err == nil
		})
		p.victim.Store(nil)
		p.nextPhase()
		time.Sleep(300 * time.Millisecond)
	}
	p.finished.Store(true)
	running.Wait()
	var history []porcupine.Operation
	for _, c := range callers {
		history = append(history, c.history...)
	}
	checkHistory(t, history)
}

// scenario is the state that the test shares with all clients.
type scenario struct {
	began time.Time
	// Each phase uses its own queues. Otherwise one history would contain too many operations with
	// an unknown outcome.
	phase    atomic.Int32
	victim   atomic.Pointer[node] // the node that has a fault, or nil
	finished atomic.Bool
}

func (p *scenario) nextPhase() { p.phase.Add(1) }

// checkHistory fails the test if history is not linearizable, or if it lacks one of the expected
// outcomes.
func checkHistory(t *testing.T, history []porcupine.Operation) {
	t.Helper()
	counts := map[string]int{}
	for _, o := range history {
		counts[fmt.Sprint(o.Input.(queueOp).verb, " ", o.Output)]++
	}
	t.Log(counts)
	for _, what := range []string{
		"declare ok", "declare inequivalent", "passive ok", "passive not-found", "bind ok", "bind not-found",
		"delete ok", "publish ok", "publish not-found",
	} {
		if counts[what] == 0 {
			t.Errorf("the history contains no %q", what)
		}
	}
	for _, part := range definitionsModel.Partition(history) {
		isPublish := func(o porcupine.Operation) bool { return o.Input.(queueOp).verb == "publish" }
		changes := slices.DeleteFunc(slices.Clone(part), isPublish)
		ok := checkLinearizable(t, changes)
		for _, o := range part {
			// A publish does not wait until all nodes would route it alike, so each publish is
			// checked separately against the changes.
			if ok && isPublish(o) {
				ok = checkLinearizable(t, append(changes[:len(changes):len(changes)], o))
			}
		}
	}
}

// checkLinearizable reports whether the operations on one queue are linearizable, and fails the
// test if they are not.
func checkLinearizable(t *testing.T, part []porcupine.Operation) bool {
	t.Helper()
	if porcupine.CheckOperations(definitionsModel, part) {
		return true
	}
	slices.SortFunc(part, func(a, b porcupine.Operation) int { return int(a.Call - b.Call) })
	_, info := porcupine.CheckOperationsVerbose(definitionsModel, part, time.Minute)
	t.Errorf("%s: the history is not linearizable\n%s",
		part[0].Input.(queueOp).queue, describeViolation(part, info.PartialLinearizations()[0]))
	return false
}

// describeViolation formats the operations around the first one that the longest partial
// linearization omits. It marks omitted operations with "!".
func describeViolation(part []porcupine.Operation, orders [][]int) string {
	longest := slices.MaxFunc(orders, func(a, b []int) int { return len(a) - len(b) })
	first := 0
	for slices.Contains(longest, first) {
		first++
	}
	var text strings.Builder
	for i := max(0, first-15); i < min(len(part), first+15); i++ {
		o, mark := part[i], ' '
		if !slices.Contains(longest, i) {
			mark = '!'
		}
		fmt.Fprintf(&text, "%c %v to %v, client %d: %+v: %s\n", mark, time.Duration(o.Call), time.Duration(o.Return), o.ClientId, o.Input, o.Output)
	}
	return text.String()
}

// queueOp is one request of a client about a queue.
type queueOp struct {
	queue, verb string
	variant     int // for a declare, the index into queueVariants
}

// queueVariants are the arguments that clients declare queues with. No two are equivalent.
var queueVariants = []amqp.Table{{"x-queue-type": "classic"}, {"x-queue-type": "classic", "x-max-length": 7}, {"x-queue-type": "quorum"}} // read-only

// outcome classifies the response to a queueOp.
type outcome string

const (
	outcomeOK           outcome = "ok"
	outcomeNotFound     outcome = "not-found"    // the queue does not exist, or a publish is unroutable
	outcomeInequivalent outcome = "inequivalent" // the queue exists with other arguments
	outcomeNodeDown     outcome = "node-down"    // the queue exists, but its node is down
	outcomeUnknown      outcome = "unknown"      // the operation may take effect, now or later
)

// queueModel is the state of one queue in the sequential model.
type queueModel struct {
	exists, bound bool
	variant       int
}

// definitionsModel is the sequential specification that histories are checked against. Queues are
// independent, so it partitions a history by queue.
var definitionsModel = porcupine.Model{ // read-only
	Partition: func(history []porcupine.Operation) (parts [][]porcupine.Operation) {
		by := map[string][]porcupine.Operation{}
		for _, o := range history {
			by[o.Input.(queueOp).queue] = append(by[o.Input.(queueOp).queue], o)
		}
		for _, part := range by {
			parts = append(parts, part)
		}
		return parts
	},
	Init: func() any { return queueModel{} },
	Step: func(state, input, output any) (bool, any) {
		return state.(queueModel).step(input.(queueOp), output.(outcome))
	},
}

// step reports whether op can have the given result in state m, and returns the next state.
func (m queueModel) step(op queueOp, result outcome) (possible bool, next queueModel) {
	switch result {
	case outcomeNotFound:
		return !m.exists || op.verb == "publish" && !m.bound, m
	case outcomeInequivalent:
		return m.exists && op.verb == "declare" && m.variant != op.variant, m
	case outcomeNodeDown:
		return m.exists && queueVariants[m.variant]["x-queue-type"] != "quorum", m
	}
	switch op.verb {
	case "declare":
		if !m.exists {
			return true, queueModel{exists: true, variant: op.variant}
		}
		return result == outcomeUnknown || m.variant == op.variant, m
	case "bind":
		if m.exists {
			m.bound = true
			return true, m
		}
		return result == outcomeUnknown, m
	case "delete":
		return true, queueModel{}
	case "publish":
		return m.bound, m
	default:
		return m.exists, m
	}
}

// historyClient changes definitions through one node, and records each operation with its outcome.
type historyClient struct {
	*scenario
	node    *node
	id      int
	conn    *amqp.Connection
	ch      *amqp.Channel
	returns chan amqp.Return // basic.return on ch
	history []porcupine.Operation
}

// run performs random operations until the scenario is finished.
func (c *historyClient) run() {
	for ; !c.finished.Load(); time.Sleep(rand.N(testkit.Size[time.Duration](20, 100, 200)) * time.Millisecond) {
		if (c.ch == nil || c.ch.IsClosed()) && !c.connect() {
			continue
		}
		verb := []string{"declare", "passive", "bind", "delete", "publish"}[rand.IntN(5)]
		op := queueOp{queue: fmt.Sprint("ab"[rand.IntN(2):][:1], c.phase.Load()), verb: verb}
		if verb == "declare" {
			op.variant = rand.IntN(len(queueVariants))
		}
		disturbed := c.victim.Load() == c.node
		o := porcupine.Operation{ClientId: c.id, Input: op, Call: int64(time.Since(c.began))}
		result := c.do(op)
		o.Output, o.Return = result, int64(time.Since(c.began))
		switch {
		// A node with a fault routes by bindings that may be stale.
		case verb == "publish" && (disturbed || c.victim.Load() == c.node):
			continue
		case result == outcomeUnknown && (verb == "publish" || verb == "passive"): // these change no definitions
			continue
		case result == outcomeUnknown:
			o.Return = math.MaxInt64 // the operation may still take effect
		}
		c.history = append(c.history, o)
	}
	if c.conn != nil {
		c.conn.Close()
	}
}

func (c *historyClient) connect() bool {
	var err error
	if c.conn == nil || c.conn.IsClosed() {
		if c.conn, err = client.Dial(c.node.URL()); err != nil {
			c.conn = nil
			return false
		}
	}
	if c.ch, err = c.conn.Channel(); err != nil {
		return false
	}
	c.returns = c.ch.NotifyReturn(make(chan amqp.Return, 1))
	return c.ch.Confirm(false) == nil
}

func (c *historyClient) do(op queueOp) outcome {
	var err error
	switch op.verb {
	case "declare":
		_, err = c.ch.QueueDeclare(op.queue, true, false, false, false, queueVariants[op.variant])
	case "passive":
		_, err = c.ch.QueueDeclarePassive(op.queue, true, false, false, false, nil)
	case "bind":
		err = c.ch.QueueBind(op.queue, op.queue, "amq.direct", false, nil)
	case "delete":
		_, err = c.ch.QueueDelete(op.queue, false, false, false)
	case "publish":
		return c.publish(op.queue)
	}
	e, _ := err.(*amqp.Error)
	switch {
	case err == nil:
		return outcomeOK
	case e == nil:
		return outcomeUnknown
	case e.Code == amqp.PreconditionFailed:
		return outcomeInequivalent
	case e.Code == amqp.NotFound && strings.Contains(e.Reason, "is down or inaccessible"):
		return outcomeNodeDown
	case e.Code == amqp.NotFound:
		return outcomeNotFound
	}
	return outcomeUnknown
}

// publish sends a mandatory message through the queue's binding, and returns outcomeNotFound if the
// message is unroutable.
func (c *historyClient) publish(queue string) outcome {
	confirm, err := c.ch.PublishWithDeferredConfirm("amq.direct", queue, true, false, amqp.Publishing{})
	confirmed, result := err == nil && confirm.Wait(), outcomeOK
	// A message is returned and then nacked if the deletion of its queue is rolled back. That return must not be left
	// for the next publish.
	if len(c.returns) > 0 {
		<-c.returns
		result = outcomeNotFound
	}
	if !confirmed {
		return outcomeUnknown
	}
	return result
}
