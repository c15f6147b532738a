package cluster

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/test/harness/testcluster"
)

// orderedTraffic publishes numbered messages through every node. The queue "busy" has consumers on
// every node. The queue "ordered" gets the same messages and has one consumer, which checks their order.
type orderedTraffic struct {
	t          *testing.T
	stop       atomic.Bool
	publishers sync.WaitGroup
	confirmed  atomic.Int64

	mu         sync.Mutex // guards the following
	seen       map[string]bool
	violations []string // duplicates and out-of-order messages
}

func startOrderedTraffic(t *testing.T, nodes []*node) *orderedTraffic {
	o := &orderedTraffic{t: t, seen: map[string]bool{}}
	for _, queue := range []string{"busy", "ordered"} {
		ch := nodes[0].open()
		ch.Declare(queue, true, nil)
		ch.Bind(queue, "", "amq.fanout")
	}
	go o.consume("ordered", nodes[1].open().Deliveries("ordered", false), false) // exits when the channel closes
	for i, n := range nodes {
		for _, autoAck := range []bool{false, true} {
			ch := n.open()
			if err := ch.Qos(5, 0, i == 0); err != nil { // the home node's consumers share a channel prefetch
				t.Fatal(err)
			}
			go o.consume("busy", ch.Deliveries("busy", autoAck), autoAck) // exits when the channel closes
		}
		ch := n.open()
		o.publishers.Go(func() { o.publish(ch, i) })
	}
	return o
}

func (o *orderedTraffic) publish(ch *client.Channel, publisher int) {
	err := ch.Confirm(false)
	pause := testkit.Size[time.Duration](0, 20, 50) * time.Millisecond
	for next := 0; err == nil && !o.stop.Load(); time.Sleep(pause) {
		confirms := make([]*amqp.DeferredConfirmation, 20)
		for i := 0; i < len(confirms) && err == nil; i, next = i+1, next+1 {
			confirms[i], err = ch.PublishWithDeferredConfirm("amq.fanout", "", false, false,
				amqp.Publishing{DeliveryMode: uint8(1 + next%2), Body: fmt.Append(nil, publisher, next)})
		}
		if err == nil && slices.ContainsFunc(confirms, func(c *amqp.DeferredConfirmation) bool { return !c.Wait() }) {
			err = fmt.Errorf("a message before %d was nacked", next)
		}
		o.confirmed.Add(int64(len(confirms)))
	}
	if err != nil {
		o.t.Errorf("publisher %d: %v", publisher, err)
	}
}

func (o *orderedTraffic) consume(queue string, deliveries <-chan amqp.Delivery, autoAck bool) {
	next := map[int]int{}
	for d := range deliveries {
		var publisher, number int
		_, _ = fmt.Sscan(string(d.Body), &publisher, &number)
		id := queue + " " + string(d.Body)
		o.mu.Lock()
		if o.seen[id] || queue == "ordered" && number != next[publisher] {
			o.violations = append(o.violations, id)
		}
		o.seen[id], next[publisher] = true, number+1
		o.mu.Unlock()
		if !autoAck {
			_ = d.Ack(false) // it fails only when the test ends
		}
	}
}

// awaitProgress waits until 300 more messages are confirmed.
func (o *orderedTraffic) awaitProgress() {
	target := o.confirmed.Load() + 300
	eventually(o.t, "publishers get confirms", func() bool { return o.t.Failed() || o.confirmed.Load() >= target })
}

// finish stops the publishers, and checks that the queue has delivered every confirmed message.
func (o *orderedTraffic) finish(n *node) {
	o.stop.Store(true)
	o.publishers.Wait()
	eventually(o.t, "the queues are empty and have all their consumers", func() bool {
		busy, ordered := string(n.get(":15672/api/queues/%2f/busy?columns=messages,consumers")), string(n.get(":15672/api/queues/%2f/ordered?columns=messages"))
		return strings.Contains(busy, `"consumers":6`) && strings.Count(busy+ordered, `"messages":0`) == 2
	})
	eventually(o.t, "every confirmed message has arrived", func() bool {
		o.mu.Lock()
		defer o.mu.Unlock()
		return o.t.Failed() || int64(len(o.seen)) == 2*o.confirmed.Load()
	})
	o.mu.Lock()
	defer o.mu.Unlock()
	if len(o.violations) > 0 {
		o.t.Errorf("duplicates, or out of order: %q", o.violations)
	}
}

// TestMirrorRunningQueue mirrors queues that are in use through a policy, and then moves them by
// changing the policy. No message may be lost, duplicated or reordered, no consumer may be
// cancelled, and deliveries from before the change can still be settled.
func TestMirrorRunningQueue(t *testing.T) { testcluster.Run(t, testMirrorRunningQueue) }

func testMirrorRunningQueue(t *testing.T) {
	nodes := startClusterWith(t, 3, singleCopies)
	home := nodes[0]
	home.open().Declare("held", false, nil)
	home.open().Publish("held", amqp.Transient, "a", "b", "c", "d", "e", "f", "g", "h")
	local, remote := home.open(), nodes[1].open()
	local.Prefetch(2)
	remote.Prefetch(2)
	held := client.Take(t, local.Deliveries("held", false), 2)
	later := remote.Deliveries("held", false)
	held = append(append(held, client.Take(t, later, 2)...), nodes[2].open().Pull("held"))
	all := func(f func(queueInfo) bool) func() bool {
		return func() bool {
			return f(home.queueInfo("busy")) && f(home.queueInfo("ordered")) && f(home.queueInfo("held"))
		}
	}
	traffic := startOrderedTraffic(t, nodes)
	traffic.awaitProgress()

	home.put("policies/%2f/ha", `{"pattern":".","definition":{"ha-mode":"all"}}`)
	eventually(t, "the queues have mirrors", all(func(s queueInfo) bool { return len(s.InSync) == 2 }))
	traffic.awaitProgress()
	home.put("policies/%2f/ha", fmt.Sprintf(`{"pattern":".","definition":{"ha-mode":"nodes","ha-params":[%q]}}`, nodes[2].name(2)))
	eventually(t, "the queues have moved", all(func(s queueInfo) bool { return s.Node == nodes[2].name(2) && len(s.Mirrors) == 0 }))
	traffic.awaitProgress()
	traffic.finish(home)

	if n, _ := home.open().Ready("held"); n != 3 {
		t.Errorf("%d messages are ready, so consumers have lost their deliveries", n)
	}
	if err := held[2].Ack(false); err != nil {
		t.Fatal(err)
	}
	if d := client.Take(t, later, 1)[0]; string(d.Body) != "f" || d.Redelivered {
		t.Errorf("the next delivery is %q, redelivered: %v", d.Body, d.Redelivered)
	}
	home.Kill() // its consumer has not acknowledged a and b
	eventually(t, "the dead node's deliveries are requeued", func() bool { n, _ := nodes[1].open().Ready("held"); return n == 4 })
	if got := client.Bodies(nodes[1].open().Drain("held")); got != "a* b* g h" {
		t.Errorf("the queue has %s", got)
	}
	home.Start()
}

// TestConvertedQueueRestarts checks that the message store rebuilds a converted queue after a
// crash, including the transient messages that were in memory or spilled to disk, their priorities,
// and their redelivered flags.
func TestConvertedQueueRestarts(t *testing.T) { testcluster.Run(t, testConvertedQueueRestarts) }

func testConvertedQueueRestarts(t *testing.T) {
	n := startCluster(t, 2)[0]
	ch := n.open()
	ch.Declare("work", true, amqp.Table{"x-max-priority": 5})
	padding := strings.Repeat(".", 1<<20) // twelve of these do not fit in the queue's memory
	var want []string
	for i := range 12 {
		want = append(want, fmt.Sprint(i))
		ch.Publish("work", amqp.Transient, want[i]+padding)
	}
	ch.Pull("work")
	ch.Send("", "work", amqp.Publishing{Priority: 5, Body: []byte("urgent")})
	ch.Publish("work", amqp.Persistent, "last")
	n.put("policies/%2f/ha", fmt.Sprintf(`{"pattern":".","definition":{"ha-mode":"nodes","ha-params":[%q]}}`, n.name(0)))
	eventually(t, "the queue is converted", func() bool { return strings.Contains(n.Output(), "queue is now replicated") })
	ch.Publish("work", amqp.Transient, "after")
	n.Kill()
	n.Start()
	ch, want = n.open(), slices.Concat([]string{"urgent"}, want, []string{"last", "after"})
	// The unacknowledged message is held until all nodes have sent their claims, and basic.get does not wait for that.
	eventually(t, "all messages are ready", func() bool {
		ready, _ := ch.Ready("work")
		return ready >= len(want)
	})
	var got []string
	for _, d := range ch.Drain("work") {
		got = append(got, strings.TrimSuffix(string(d.Body), padding))
		if d.Redelivered != (got[len(got)-1] == "0") {
			t.Errorf("message %s is redelivered: %v", got[len(got)-1], d.Redelivered)
		}
	}
	if !slices.Equal(got, want) {
		t.Errorf("got %.20q, want %q", got, want)
	}
}
