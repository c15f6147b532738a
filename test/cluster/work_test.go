package cluster

import (
	"encoding/json"
	"fmt"
	"math"
	"math/rand/v2"
	"net/http"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/test/harness/testcluster"
)

// TestWorkScheduledThroughLeaderKills publishes messages with random due times. None may be lost or early.
func TestWorkScheduledThroughLeaderKills(t *testing.T) {
	testcluster.Run(t, testWorkScheduledThroughLeaderKills)
}

func testWorkScheduledThroughLeaderKills(t *testing.T) {
	c := startWork(t, map[string]any{"schedule-header": dueHeader}, "quorum", "mirrored")
	count := scaled(2000, 1_000_000)
	spread := time.Duration(scaled(4, 100)) * time.Second
	type receipt struct {
		at   time.Time
		late time.Duration
	}
	receipts := make([][]receipt, len(c.queues))
	for i, q := range c.queues {
		q.publish(i, workPublisher{count: count, batch: 200, headers: func(int, int) amqp.Table {
			return amqp.Table{dueHeader: time.Now().Add(rand.N(spread)).UnixMilli()}
		}})
		q.consume(3, 1000, func(_ *workConsumer, d *amqp.Delivery, first bool) bool {
			now := time.Now()
			late := lateness(d, now)
			if late < 0 {
				t.Errorf("%s: message %s was delivered %v early", q.name, d.MessageId, -late)
			}
			if first {
				q.mu.Lock()
				receipts[i] = append(receipts[i], receipt{now, late})
				q.mu.Unlock()
			}
			return d.Ack(false) == nil
		})
	}
	c.killLeaders(scaled(2, 10), deliveriesOf, count)
	for i, q := range c.queues {
		q.finish()
		var lates []time.Duration
		q.mu.Lock()
		for _, r := range receipts[i] {
			if !c.overlapsOutage(r.at.Add(-r.late), r.at) {
				lates = append(lates, r.late)
			}
		}
		q.mu.Unlock()
		if slices.Sort(lates); len(lates) > 0 {
			t.Logf("%s: lateness of %d messages outside failovers: median %v, p99 %v",
				q.name, len(lates), lates[len(lates)/2], lates[len(lates)*99/100])
		}
	}
}

// TestWorkRateLimitAcrossNodes lets twenty consumers on three nodes share a rate limit, first undisturbed and then
// with leader kills.
func TestWorkRateLimitAcrossNodes(t *testing.T) { testcluster.Run(t, testWorkRateLimitAcrossNodes) }

func testWorkRateLimitAcrossNodes(t *testing.T) {
	const rate, burst, consumers = 100, 1, 20 // the burst is the default
	c := startWork(t, map[string]any{"delivery-rate": rate}, "quorum", "mirrored")
	seconds, kills := scaled(2, 60), scaled(2, 10)
	meters := make([]rateMeter, len(c.queues))
	for i, q := range c.queues {
		q.publish(i, workPublisher{count: rate * (seconds + kills + 1), batch: 200})
		q.publishers.Wait()
	}
	began := time.Now()
	for i, q := range c.queues {
		// A consumer can have one delivery on its way from the old leader, and one from the new leader.
		meters[i].perSecond, meters[i].allowance = rate, burst+2*consumers
		q.consume(consumers, 1, func(_ *workConsumer, d *amqp.Delivery, _ bool) bool {
			if err := meters[i].add(); err != nil {
				t.Errorf("%s: %v", q.name, err)
			}
			return d.Ack(false) == nil
		})
	}
	checkTotals := func() {
		for _, q := range c.queues {
			count, elapsed := q.deliveries.Load(), time.Since(began).Seconds()
			t.Logf("%s: %d deliveries in %.2f s", q.name, count, elapsed)
			if float64(count) > burst+rate*elapsed {
				t.Errorf("%s exceeds its rate", q.name)
			}
		}
	}
	time.Sleep(time.Duration(seconds) * time.Second)
	checkTotals()
	for i := range kills {
		q := c.queues[i%len(c.queues)]
		c.killLeader(q)
		q.awaitProgress(&q.deliveries, min(int(q.deliveries.Load())+rate/2, rate*(seconds+kills+1)))
	}
	for i, q := range c.queues {
		q.finish()
		meters[i].mu.Lock()
		t.Logf("%s: the worst interval had %.1f deliveries more than the rate", q.name, meters[i].peak)
		meters[i].mu.Unlock()
	}
	checkTotals()
}

// TestWorkSlowRateSurvives checks that a move, a failover and a restart neither serve a customer twice in one day, nor
// stop the queue for new customers.
func TestWorkSlowRateSurvives(t *testing.T) { testcluster.Run(t, testWorkSlowRateSurvives) }

func testWorkSlowRateSurvives(t *testing.T) {
	nodes := startClusterWith(t, 3, singleCopies)
	awaitVoters(t, nodes)
	queues := []string{"classic", "quorum"}
	for _, kind := range queues {
		nodes[0].open().Declare(kind, true, amqp.Table{"x-queue-type": kind, "x-group-by": "message-id",
			"x-group-rate": 1, "x-group-rate-period": 86_400_000})
	}
	var customers []string
	expectOnly := func(customer string) {
		customers = append(customers, customer)
		for _, queue := range queues {
			ch := nodes[2].open()
			submitTasks(t, ch, queue, customers...)
			if d := ch.Pull(queue); d.MessageId != customer || d.Ack(false) != nil {
				t.Fatalf("%s delivered %q, want %q", queue, d.MessageId, customer)
			}
			submitTasks(t, ch, queue, customer) // its confirm means that the delivery is stored
		}
	}
	expectOnly("first")
	nodes[0].Kill()
	nodes[0].Start()
	awaitSameDefinitions(t, nodes)
	expectOnly("after a crash")
	nodes[0].startMove("classic", nodes[1].name(1))
	if home := nodes[0].awaitMoveEnd("classic"); home != nodes[1].name(1) {
		t.Fatalf("the queue is on %s", home)
	}
	expectOnly("after a move")
	nodes[1].Kill()
	nodes[1].Start()
	awaitSameDefinitions(t, nodes)
	expectOnly("after a crash of the new node")
}

// overlap is a delivery of a key to one consumer while another had not settled a message of that key.
type overlap struct {
	key       string
	at        time.Time
	consumers [2]*workConsumer
}

// TestWorkOrderedKeysThroughLeaderKills consumes ordered groups with nacks, delayed retries, consumer churn and
// leader kills. No key may be out of order, or be held by two live channels.
func TestWorkOrderedKeysThroughLeaderKills(t *testing.T) {
	testcluster.Run(t, testWorkOrderedKeysThroughLeaderKills)
}

func testWorkOrderedKeysThroughLeaderKills(t *testing.T) {
	c := startWork(t, map[string]any{"group-by": "header:" + keyHeader, "delayed-retry-type": "all",
		"delayed-retry-min": 10, "delayed-retry-max": 20}, "quorum", "mirrored")
	keys, count := 100, scaled(testkit.Size(4000, 1600, 1600), 1_000_000)
	if *workScale > 0 {
		keys = 1000
	}
	overlaps := make([][]overlap, len(c.queues))
	for i, q := range c.queues {
		q.publish(i, workPublisher{count: count, batch: 200, headers: func(channel, number int) amqp.Table {
			return amqp.Table{keyHeader: fmt.Sprint(channel, "-", number%keys)} // only one channel defines an order
		}})
		var order keyOrder
		holders := map[string]*workConsumer{}
		q.consume(32, 50, func(consumer *workConsumer, d *amqp.Delivery, first bool) bool {
			key, number := keyOf(d)
			if first && order.isOvertaken(key, number) {
				t.Errorf("%s: key %s: message %d was first delivered after a later message", q.name, key, number)
			}
			if err := order.deliver(key, number, consumer.subscribed, 0); err != nil {
				t.Errorf("%s: %v", q.name, err)
			}
			q.mu.Lock()
			if other := holders[key]; other != nil {
				overlaps[i] = append(overlaps[i], overlap{key, time.Now(), [2]*workConsumer{other, consumer}})
			}
			holders[key] = consumer
			q.mu.Unlock()
			if rand.IntN(10) == 0 {
				time.Sleep(rand.N(5 * time.Millisecond))
			}
			q.mu.Lock()
			delete(holders, key)
			q.mu.Unlock()
			switch dice := rand.IntN(1000); {
			case dice < 2: // churn: disconnect with unacknowledged messages
				return false
			case dice < 52:
				return d.Nack(false, true) == nil
			}
			order.ack(key, number)
			return d.Ack(false) == nil
		})
	}
	c.killLeaders(scaled(2, 10), deliveriesOf, count)
	for i, q := range c.queues {
		q.finish()
		q.mu.Lock()
		for _, o := range overlaps[i] {
			if o.consumers[0].wasAliveAfter(o.at) && o.consumers[1].wasAliveAfter(o.at) {
				t.Errorf("%s: two live channels held key %s at %s", q.name, o.key, o.at.Format(timeFormat))
			}
		}
		q.mu.Unlock()
	}
}

// TestWorkPolicyChangesUnderLoad enables, changes and removes work settings while the queues have a backlog, and
// restarts their nodes. No confirmed message may be lost or stuck.
func TestWorkPolicyChangesUnderLoad(t *testing.T) { testcluster.Run(t, testWorkPolicyChangesUnderLoad) }

func testWorkPolicyChangesUnderLoad(t *testing.T) {
	c := startWork(t, nil, "classic", "quorum", "mirrored")
	byKey := "header:" + keyHeader
	policies := []map[string]any{
		{"group-by": byKey},
		{"group-by": byKey, "group-mode": "fair", "group-max-in-flight": 2, "schedule-header": dueHeader},
		{"group-by": "message-id", "max-in-flight": 50, "id-by": "message-id"},
		nil,
		{"group-by": byKey, "schedule-header": dueHeader, "delivery-rate": 5000},
		nil,
	}
	var stopped atomic.Bool
	for i, q := range c.queues {
		q.publish(i, workPublisher{count: math.MaxInt32, batch: 50,
			headers: func(_, number int) amqp.Table {
				due := time.Now().Add(rand.N(300 * time.Millisecond))
				return amqp.Table{keyHeader: number % 50, dueHeader: due.UnixMilli()}
			},
			after: func([]int) bool { // keep a backlog of about 500 messages
				for !stopped.Load() && q.outstanding() > 500 && pauseFor(c.ctx, 10*time.Millisecond) {
				}
				return !stopped.Load()
			}})
		q.consume(4, 10, func(_ *workConsumer, d *amqp.Delivery, _ bool) bool {
			time.Sleep(time.Millisecond)
			if rand.IntN(20) == 0 {
				return d.Nack(false, true) == nil
			}
			return d.Ack(false) == nil
		})
	}
	for step := range scaled(len(policies), 10*len(policies)) {
		c.setPolicies(c.nodes[step%len(c.nodes)], policies[step%len(policies)])
		for _, q := range c.queues {
			q.awaitProgress(&q.deliveries, int(q.deliveries.Load())+200)
		}
		switch q := c.queues[rand.IntN(len(c.queues))]; {
		case step%2 == 0 && *workScale == 0:
		case step%3 == 0:
			q.leader().Restart()
		default:
			c.killLeader(q)
		}
	}
	stopped.Store(true)
	for _, q := range c.queues {
		q.finish()
	}
}

// outstanding counts the confirmed messages that have not been delivered.
func (q *workQueue) outstanding() (count int) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, m := range q.messages {
		if m.confirmed && !m.delivered {
			count++
		}
	}
	return count
}

// TestWorkCancelRacesWithDelivery cancels each message just after its confirm, while consumers take the messages and
// leaders are killed. A message that was reported as cancelled must not reach a consumer.
//
// A consumer whose node is killed may have received a message that was then requeued and cancelled, so only
// consumers that outlive the cancellation count.
//
//tier:race
func TestWorkCancelRacesWithDelivery(t *testing.T) {
	testcluster.Run(t, testWorkCancelRacesWithDelivery)
}

func testWorkCancelRacesWithDelivery(t *testing.T) {
	c := startWork(t, map[string]any{"id-by": "message-id"}, "quorum", "mirrored")
	count := scaled(testkit.Size(1000, 400, 400), 100_000)
	type race struct {
		attempts    atomic.Int64
		cancelledAt map[int]time.Time
		receivers   map[int][]*workConsumer
	}
	races := map[*workQueue]*race{}
	for _, q := range c.queues {
		r := &race{cancelledAt: map[int]time.Time{}, receivers: map[int][]*workConsumer{}}
		races[q] = r
		q.consume(3, 1, func(consumer *workConsumer, d *amqp.Delivery, _ bool) bool {
			_, number := keyOf(d)
			q.mu.Lock()
			r.receivers[number] = append(r.receivers[number], consumer)
			q.mu.Unlock()
			return d.Ack(false) == nil
		})
		for node := range 4 {
			q.publish(node, workPublisher{count: count, batch: 8, after: func(confirmed []int) bool {
				for _, number := range confirmed {
					cancelled, err := c.nodes[rand.IntN(len(c.nodes))].cancel(q.name, number)
					r.attempts.Add(1)
					q.mu.Lock()
					if q.messages[number].removed = cancelled || err != nil; cancelled {
						r.cancelledAt[number] = time.Now()
					}
					q.mu.Unlock()
				}
				return true
			}})
		}
	}
	c.killLeaders(scaled(2, 10), func(q *workQueue) *atomic.Int64 { return &races[q].attempts }, count)
	for q, r := range races {
		q.finish()
		time.Sleep(2 * aliveInterval)
		q.mu.Lock()
		for number, at := range r.cancelledAt {
			if slices.ContainsFunc(r.receivers[number], func(c *workConsumer) bool { return c.wasAliveAfter(at) }) {
				t.Errorf("%s: message %d was delivered, and reported as cancelled at %s", q.name, number, at.Format(timeFormat))
			}
		}
		t.Logf("%s: %d cancellations won, %d deliveries won", q.name, len(r.cancelledAt), len(r.receivers))
		if len(r.cancelledAt) == 0 || len(r.receivers) == 0 {
			t.Errorf("%s: there was no race", q.name)
		}
		q.mu.Unlock()
	}
}

// cancel cancels the message with an ID, and reports whether the queue has removed it.
func (n *node) cancel(queue string, id int) (cancelled bool, err error) {
	var result struct{ Cancelled int }
	body, err := n.Request(http.MethodDelete, fmt.Sprintf(":15672/api/leveret/queues/%%2f/%s/messages?id=%d", queue, id), "")
	if err == nil {
		err = json.Unmarshal(body, &result)
	}
	return result.Cancelled > 0, err
}
