package cluster

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testkit"
)

// linkPlugins are the plugins that make a node run shovels and federation links.
const linkPlugins = "rabbitmq_shovel,rabbitmq_federation"

const linkConfig = "enabled_plugins = " + linkPlugins + "\n"

// object is a JSON object.
type object = map[string]any

func jsonText(v any) string {
	text, _ := json.Marshal(v) // the tests' values are always valid
	return string(text)
}

// setLink sets a shovel or a federation upstream.
func (n *node) setLink(component, name string, value object) {
	n.t.Helper()
	n.put("parameters/"+component+"/%2f/"+name, jsonText(object{"value": value}))
}

func (n *node) deleteShovel(name string) {
	n.t.Helper()
	if _, err := n.Request(http.MethodDelete, ":15672/api/parameters/shovel/%2f/"+name, ""); err != nil {
		n.t.Fatal(err)
	}
}

// federate sets an upstream, and a policy that applies it to the exchange or queue with the same name.
func (n *node) federate(name, applyTo string, upstream object) {
	n.t.Helper()
	n.setLink("federation-upstream", name, upstream)
	n.put("policies/%2f/"+name, jsonText(object{"pattern": "^" + name + "$", "apply-to": applyTo,
		"definition": object{"federation-upstream": name}}))
}

// declareFanout declares a durable fanout exchange. For each of queues, it declares and binds a quorum queue.
func (n *node) declareFanout(exchange string, queues ...string) {
	n.t.Helper()
	ch := n.open()
	defer ch.Close()
	ch.DurableExchange(exchange, amqp.ExchangeFanout, nil)
	for _, queue := range queues {
		ch.Declare(queue, true, quorumArguments(3))
		ch.Bind(queue, "", exchange)
	}
}

// linkStatus is what the management API reports about a shovel or a federation link.
type linkStatus struct {
	Name, Upstream, ID, Node, Reason string
	State                            string `json:"link_state"`
}

// links returns the links of the cluster, by the name of the shovel or the upstream. A link has an entry for each node
// that runs it.
func (n *node) links() (map[string][]linkStatus, error) {
	all := map[string][]linkStatus{}
	for _, path := range []string{"shovels", "federation-links"} {
		var listed []linkStatus
		body, err := n.Request(http.MethodGet, ":15672/api/"+path, "")
		if err == nil {
			err = json.Unmarshal(body, &listed)
		}
		if err != nil {
			return nil, err
		}
		for _, s := range listed {
			all[s.Name+s.Upstream] = append(all[s.Name+s.Upstream], s)
		}
	}
	return all, nil
}

// linkOwners returns the node of each named link. It fails unless exactly one node has each link, in the given state.
func (n *node) linkOwners(state string, names ...string) (map[string]string, error) {
	all, err := n.links()
	if err != nil {
		return nil, err
	}
	owners := map[string]string{}
	for _, name := range names {
		if len(all[name]) != 1 || all[name][0].State != state {
			return nil, fmt.Errorf("link %s is not %s on one node: %+v", name, state, all[name])
		}
		owners[name] = all[name][0].Node
	}
	return owners, nil
}

// awaitLinks waits until linkOwners succeeds, and returns its result.
func (n *node) awaitLinks(state string, names ...string) (owners map[string]string) {
	n.t.Helper()
	eventuallySucceeds(n.t, func() (err error) {
		owners, err = n.linkOwners(state, names...)
		return err
	})
	return owners
}

// eventuallySucceeds is like eventually, and reports the last error.
func eventuallySucceeds(t testing.TB, f func() error) {
	t.Helper()
	var err error
	defer func() {
		if err != nil {
			t.Log("the last error:", err)
		}
	}()
	eventually(t, "a check succeeds", func() bool {
		err = f()
		return err == nil
	})
}

// declareUpstreamExchange declares and deletes an exchange of the type x-federation-upstream.
func (n *node) declareUpstreamExchange() error {
	ch := n.open()
	defer ch.Connection.Close() // a refusal has closed it
	err := ch.ExchangeDeclare("probe", "x-federation-upstream", true, false, true, false, amqp.Table{"x-max-hops": 1})
	if err == nil {
		err = ch.ExchangeDelete("probe", false, false)
	}
	return err
}

// awaitLinkPlugins waits until each node knows that all others run links. Until then, hashed links may move.
func awaitLinkPlugins(t testing.TB, nodes []*node) {
	t.Helper()
	for _, n := range nodes {
		eventuallySucceeds(t, n.declareUpstreamExchange)
	}
}

// linkFlow publishes numbers at one end of a link, and consumes them at the other. Unlike load, it keeps its two
// connections, so every pause and every duplicate comes from the link or its queues.
type linkFlow struct {
	t    *testing.T
	name string

	mu       sync.Mutex // guards messages
	messages []flowMessage
}

type flowMessage struct {
	sent, arrived time.Time
	confirmed     bool
	deliveries    int
}

// flowEnd is an exchange or a queue, and the node through which a client uses it.
type flowEnd struct {
	node            *node
	exchange, queue string
}

// startLinkFlow starts a publisher and a consumer, which run until the test ends.
func startLinkFlow(t *testing.T, name string, from, to flowEnd) *linkFlow {
	t.Helper()
	f := &linkFlow{t: t, name: name}
	ctx, stop := context.WithCancel(context.Background())
	var clients sync.WaitGroup
	t.Cleanup(func() {
		stop()
		clients.Wait()
	})
	out, err := confirmChannel(ctx, from.node.URL())
	if err != nil {
		t.Fatal(err)
	}
	in, err := confirmChannel(ctx, to.node.URL())
	if err != nil {
		t.Fatal(err)
	}
	deliveries, err := in.Consume(to.queue, "", false, false, false, false, nil)
	if err != nil {
		t.Fatal(err)
	}
	confirms := make(chan *amqp.DeferredConfirmation, 10*window)
	clients.Go(func() { f.publish(ctx, out, from, confirms) })
	clients.Go(func() {
		for c := range confirms {
			confirmed := c.Wait()
			f.update(int(c.DeliveryTag)-1, func(m *flowMessage) { m.confirmed = confirmed })
		}
	})
	clients.Go(func() { f.consume(deliveries) })
	return f
}

func (f *linkFlow) publish(
	ctx context.Context, ch *amqp.Channel, to flowEnd, confirms chan<- *amqp.DeferredConfirmation,
) {
	defer close(confirms)
	pause := testkit.Size[time.Duration](40, 400, 400) * time.Millisecond
	for number := 0; number%4 > 0 || pauseFor(ctx, pause); number++ {
		f.mu.Lock()
		f.messages = append(f.messages, flowMessage{sent: time.Now()})
		f.mu.Unlock()
		c, err := ch.PublishWithDeferredConfirm(to.exchange, to.queue, false, false,
			amqp.Publishing{DeliveryMode: amqp.Persistent, Body: []byte(strconv.Itoa(number))})
		if err != nil {
			if ctx.Err() == nil {
				f.t.Errorf("%s: publish: %v", f.name, err)
			}
			return
		}
		confirms <- c
	}
}

func (f *linkFlow) consume(deliveries <-chan amqp.Delivery) {
	for d := range deliveries {
		number, err := strconv.Atoi(string(d.Body))
		if err != nil {
			f.t.Errorf("%s: %v", f.name, err)
			continue
		}
		f.update(number, func(m *flowMessage) {
			if m.deliveries++; m.deliveries == 1 {
				m.arrived = time.Now()
			}
		})
		_ = d.Ack(false) // an error closes deliveries
	}
}

func (f *linkFlow) update(number int, change func(m *flowMessage)) {
	f.mu.Lock()
	defer f.mu.Unlock()
	change(&f.messages[number])
}

// filter returns the messages for which keep is true.
func (f *linkFlow) filter(keep func(m flowMessage) bool) []flowMessage {
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(f.messages), func(m flowMessage) bool { return !keep(m) })
}

// awaitFlow waits for messages that were published after a time, and returns how long the first took from then.
func (f *linkFlow) awaitFlow(since time.Time) time.Duration {
	f.t.Helper()
	var arrived []flowMessage
	eventually(f.t, f.name+" delivers new messages", func() bool {
		arrived = f.filter(func(m flowMessage) bool { return m.confirmed && m.deliveries > 0 && m.sent.After(since) })
		return len(arrived) >= 20
	})
	first := slices.MinFunc(arrived, func(a, b flowMessage) int { return a.arrived.Compare(b.arrived) })
	return first.arrived.Sub(since)
}

// awaitAll waits until the flow moves, and all confirmed messages that were published before a time have arrived.
func (f *linkFlow) awaitAll(before time.Time) {
	f.t.Helper()
	f.awaitFlow(before)
	eventuallySucceeds(f.t, func() error {
		missing := f.filter(func(m flowMessage) bool {
			return m.confirmed && m.deliveries == 0 && m.sent.Before(before)
		})
		if len(missing) > 0 {
			return fmt.Errorf("%s: %d confirmed messages have not arrived, published from %s to %s", f.name, len(missing),
				missing[0].sent.Format(timeFormat), missing[len(missing)-1].sent.Format(timeFormat))
		}
		return nil
	})
}

// duplicates counts the messages that were published after a time, and have arrived more than once.
func (f *linkFlow) duplicates(since time.Time) int {
	return len(f.filter(func(m flowMessage) bool { return m.deliveries > 1 && m.sent.After(since) }))
}
