package cluster

import (
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testkit/client"
)

var workScale = flag.Float64("work-scale", 0, "size of the TestWork tests, as a fraction of their full size; 0 is a few seconds")

// scaled returns the size that -work-scale selects, but at least small.
func scaled(small, full int) int { return max(small, int(float64(full)**workScale)) }

// workCluster is a cluster with one queue of each given type, all with the same work settings.
type workCluster struct {
	t       *testing.T
	nodes   []*node
	queues  []*workQueue
	ctx     context.Context // ends the clients
	clients sync.WaitGroup
	outages [][2]time.Time // from each kill until the node is back; only the test's goroutine uses it
}

// workQueue is a queue that is named after its type, with the history of its messages.
type workQueue struct {
	*workCluster
	name       string
	publishers sync.WaitGroup
	deliveries atomic.Int64

	mu          sync.Mutex    // guards the following, and the state that a test keeps about the queue
	messages    []workMessage // by number
	unconfirmed int           // messages that were nacked, or whose channel closed before the confirm
}

// workMessage records what has happened to one message. removed means that it may have been cancelled.
type workMessage struct{ confirmed, delivered, removed bool }

// startWork starts three nodes and declares the queues. A type is quorum, mirrored or classic.
func startWork(t *testing.T, settings map[string]any, types ...string) *workCluster {
	c := &workCluster{t: t, nodes: startCluster(t, 3)}
	awaitVoters(t, c.nodes)
	var stop func()
	c.ctx, stop = context.WithCancel(context.Background())
	t.Cleanup(func() {
		stop()
		c.clients.Wait()
		for _, q := range c.queues {
			q.publishers.Wait()
		}
	})
	for _, name := range types {
		c.queues = append(c.queues, &workQueue{workCluster: c, name: name})
	}
	c.setPolicies(c.nodes[0], settings)
	for _, q := range c.queues {
		var arguments amqp.Table
		if q.name == "quorum" {
			arguments = quorumArguments(3)
		}
		c.nodes[0].open().Declare(q.name, true, arguments)
	}
	return c
}

// setPolicies replaces the work settings of all queues through a node.
func (c *workCluster) setPolicies(through *node, settings map[string]any) {
	c.t.Helper()
	for _, q := range c.queues {
		definition := map[string]any{"max-length": 1 << 40} // a policy cannot be empty
		if q.name == "mirrored" {
			definition["ha-mode"] = "all"
		}
		maps.Copy(definition, settings)
		body, _ := json.Marshal(map[string]any{"pattern": "^" + q.name + "$", "definition": definition})
		through.put("policies/%2f/"+q.name, string(body))
	}
}

// reconnect calls use with one channel after another, on all nodes in turn, until it returns true or the test ends.
func (c *workCluster) reconnect(node int, use func(ch *amqp.Channel) (done bool)) {
	for done := false; !done && c.ctx.Err() == nil; node++ {
		withChannel(c.ctx, c.nodes[node%len(c.nodes)].URL(), func(ch *amqp.Channel) { done = use(ch) })
		if !done {
			pauseFor(c.ctx, 20*time.Millisecond)
		}
	}
}

// workPublisher describes the messages that publish sends.
type workPublisher struct {
	count, batch int
	// headers, if not nil, gets the number of the message, and a number that identifies its channel.
	headers func(channel, number int) amqp.Table
	// after, if not nil, gets the confirmed numbers of each batch, and returns false to stop the publisher.
	after func(confirmed []int) bool
}

// publish starts a publisher that runs until the queue has confirmed p.count messages. After a nack or a missed
// confirm, it continues with new messages on a new channel.
func (q *workQueue) publish(node int, p workPublisher) {
	channel := 0
	q.publishers.Go(func() {
		q.reconnect(node, func(ch *amqp.Channel) bool {
			channel++
			for ok := ch.Confirm(false) == nil; ok; {
				q.mu.Lock()
				first := len(q.messages)
				count := min(p.batch, p.count-first+q.unconfirmed)
				q.messages = append(q.messages, make([]workMessage, count)...)
				q.mu.Unlock()
				confirmed := q.send(ch, p, channel, first, count)
				if count == 0 || p.after != nil && !p.after(confirmed) {
					return true
				}
				ok = len(confirmed) == count
			}
			return false
		})
	})
}

// send publishes count messages, and returns the numbers of those that were confirmed.
func (q *workQueue) send(ch *amqp.Channel, p workPublisher, channel, first, count int) (confirmed []int) {
	var pending []*amqp.DeferredConfirmation
	for number := first; number < first+count; number++ {
		m := amqp.Publishing{DeliveryMode: amqp.Persistent, MessageId: strconv.Itoa(number), Body: []byte("task")}
		if p.headers != nil {
			m.Headers = p.headers(channel, number)
		}
		c, err := ch.PublishWithDeferredConfirm("", q.name, false, false, m)
		if err != nil {
			break
		}
		pending = append(pending, c)
	}
	for i, c := range pending {
		if c.Wait() {
			confirmed = append(confirmed, first+i)
		}
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	q.unconfirmed += count - len(confirmed)
	for _, number := range confirmed {
		q.messages[number].confirmed = true
	}
	return confirmed
}

// workConsumer is one subscription.
type workConsumer struct {
	subscribed time.Time
	aliveAt    atomic.Int64 // Unix nanoseconds at which it sent the last request that was answered
}

// wasAliveAfter reports whether the consumer's channel is known to have outlived a time.
func (c *workConsumer) wasAliveAfter(t time.Time) bool { return c.aliveAt.Load() > t.UnixNano() }

// aliveInterval is how often a consumer proves that its channel is open.
const aliveInterval = 200 * time.Millisecond

// consume starts count consumers, spread across the nodes, which run until the test ends. handle settles a delivery,
// and returns false to make the consumer disconnect and come back. first is true for a message's first delivery.
func (q *workQueue) consume(count, prefetch int, handle func(c *workConsumer, d *amqp.Delivery, first bool) bool) {
	for node := range count {
		q.clients.Go(func() {
			q.reconnect(node, func(ch *amqp.Channel) bool {
				c := &workConsumer{subscribed: time.Now()}
				if ch.Qos(prefetch, 0, false) != nil {
					return false
				}
				deliveries, err := ch.Consume(q.name, "", false, false, false, false, nil)
				tick := time.NewTicker(aliveInterval)
				defer tick.Stop()
				for err == nil {
					select {
					case d, open := <-deliveries:
						if !open || !handle(c, &d, q.recordDelivery(&d)) {
							return false
						}
					case <-tick.C:
						asked := time.Now()
						if err = ch.ExchangeDeclarePassive("amq.direct", "direct", true, false, false, false, nil); err == nil {
							c.aliveAt.Store(asked.UnixNano())
						}
					}
				}
				return false
			})
		})
	}
}

// recordDelivery reports whether a delivery is the first of its message.
func (q *workQueue) recordDelivery(d *amqp.Delivery) (first bool) {
	q.deliveries.Add(1)
	_, number := keyOf(d)
	q.mu.Lock()
	defer q.mu.Unlock()
	first, q.messages[number].delivered = !q.messages[number].delivered, true
	return first
}

// awaitProgress waits until a counter has reached a value. It fails the test if the counter stops.
func (q *workQueue) awaitProgress(counter *atomic.Int64, value int) {
	q.t.Helper()
	for have := counter.Load(); have < int64(value); have = counter.Load() {
		eventually(q.t, fmt.Sprintf("queue %s gets from %d to %d", q.name, have, value), func() bool {
			return counter.Load() > have
		})
	}
}

// leader returns the node that hosts or leads the queue, once all its replicas are online.
func (q *workQueue) leader() (leader *node) {
	eventually(q.t, "queue "+q.name+" has a leader and all its replicas", func() bool {
		var info queueInfo
		body, err := q.nodes[0].Request("GET", ":15672/api/queues/%2f/"+q.name, "")
		if err != nil || json.Unmarshal(body, &info) != nil {
			return false
		}
		for i, n := range q.nodes {
			if n.name(i) == info.Node {
				leader = n
			}
		}
		return leader != nil && (q.name == "classic" || len(info.Online) == 3 || len(info.InSync) == 2)
	})
	return leader
}

// killLeaders kills the leaders of the queues in turn, evenly spread over the time in which the given counter of
// each queue rises to total.
func (c *workCluster) killLeaders(kills int, counter func(q *workQueue) *atomic.Int64, total int) {
	for i := range kills {
		q := c.queues[i%len(c.queues)]
		q.awaitProgress(counter(q), total*(i+1)/(kills+2))
		c.killLeader(q)
	}
}

// killLeader kills the node that hosts or leads a queue, and restarts it immediately.
func (c *workCluster) killLeader(q *workQueue) {
	leader, began := q.leader(), time.Now()
	leader.Kill()
	leader.Start()
	q.leader()
	c.outages = append(c.outages, [2]time.Time{began, time.Now()})
}

func deliveriesOf(q *workQueue) *atomic.Int64 { return &q.deliveries }

// overlapsOutage reports whether a node was down or catching up between two times.
func (c *workCluster) overlapsOutage(from, to time.Time) bool {
	return slices.ContainsFunc(c.outages, func(o [2]time.Time) bool {
		return from.Before(o[1].Add(time.Second)) && to.After(o[0])
	})
}

// finish waits until the publishers have ended and the queue is empty, and checks that no confirmed message is lost.
func (q *workQueue) finish() {
	q.t.Helper()
	q.publishers.Wait()
	if err := awaitEmpty(q.name, q.nodes[0].API()); err != nil {
		q.t.Fatal(err)
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	confirmed, lost := 0, []int{}
	for number, m := range q.messages {
		if m.confirmed {
			if confirmed++; !m.delivered && !m.removed {
				lost = append(lost, number)
			}
		}
	}
	if len(lost) > 0 || confirmed == 0 {
		q.t.Errorf("%s: %d of %d confirmed messages are lost: %v", q.name, len(lost), confirmed, lost[:min(len(lost), 20)])
	}
	q.t.Logf("%s: %d published, %d confirmed, %d deliveries, %d nodes killed",
		q.name, len(q.messages), confirmed, q.deliveries.Load(), len(q.outages))
}

// backlog returns the number of messages in the queue, or -1 if the node cannot tell.
func (n *node) backlog(queue string) int {
	count, err := client.Backlog(n.API(), queue)
	if err != nil {
		return -1
	}
	return count
}
