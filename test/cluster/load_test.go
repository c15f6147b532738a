package cluster

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testkit/amqp10test"
	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/internal/testkit/stomptest"
)

// load runs one workload: a publisher on every node, and two consumers that reconnect to random nodes. It records
// the history of each message and checks these rules:
//
//   - Every confirmed message is delivered intact, unless a command said that it deleted the message (see verify).
//   - Only the first delivery of a message lacks the redelivered flag.
//   - First deliveries keep the order of the channel that published them. With competing consumers, large
//     messages are exempt, as are messages that were waiting when a consumer was lost.
//   - No consumer gets a message that another consumer has acknowledged. An acknowledgement counts once a later
//     method on its channel was answered.
//
// Dead letters, delayed messages and messages that pass through a link may be duplicated and reordered, so only the
// first rule applies to them. The last rule applies to highly available queues. Scheduled and grouped queues reorder
// messages on purpose, and checkWork has the rules for them and for rate-limited queues.
type load struct {
	workload
	t     testing.TB
	nodes []*node // empty when another broker is tested
	urls  []string
	rate  int // messages per second through all nodes; 0 is unlimited
	began time.Time

	paused     atomic.Bool // publishers wait
	backlog    atomic.Bool // consumers disconnect, so that messages stay in the queue
	clockFault atomic.Bool // the clock of a node may be wrong

	meter rateMeter // of a limited workload
	order keyOrder  // of a grouped workload

	consumerEnded atomic.Int32 // when a consumer last ended, in milliseconds since the load began; 0 if none has

	consumerNodes []atomic.Pointer[consumerNode] // by consumer; nil between connections

	mu          sync.Mutex       // guards the following
	messages    []messageHistory // by number
	channels    int              // counts the channels that have published
	confirms    []int            // by node: one more than the highest number that was confirmed through it
	undelivered int              // counts confirmed messages that are neither delivered nor excused
	replayable  int              // messages below this number may be delivered again, because a backup was restored
	doubleAcks  []ackSpan        // pairs of acknowledgements by two consumers for the same message
}

// messageHistory records what has happened to one message.
type messageHistory struct {
	node        int   // the node through which it was published
	sent        int32 // milliseconds since the load began
	confirmedAt int32

	confirmed, delivered, seenUnflagged bool
	excused                             bool // a command announced that it deleted the message
	ack                                 ackSpan
}

// isOutstanding reports whether the broker still has to deliver the message.
func (m *messageHistory) isOutstanding() bool { return m.confirmed && !m.delivered && !m.excused }

// ackSpan is the time from a delivery to the response that proves that its acknowledgement arrived.
type ackSpan struct {
	number   int32
	from, to int32 // milliseconds since the load began
}

// timeFormat is the layout of the times in the test's output.
const timeFormat = "15:04:05.000"

// newLoad starts the clients of a workload whose queues exist. They run until ctx ends; f.clients waits for them.
func newLoad(ctx context.Context, f *faultRun, w workload) *load {
	l := &load{workload: w, t: f.t, nodes: f.nodes, urls: f.urls, rate: f.rate, began: time.Now(),
		confirms: make([]int, len(f.urls))}
	if l.limited { // each of the two consumers can have a full window on its way from the old and the new leader
		l.rate, l.meter.perSecond, l.meter.allowance = limitedPublishRate, limitedRate, limitedBurst+4*limitedPrefetch
	}
	for node, url := range l.urls {
		f.clients.Go(func() {
			for pauseFor(ctx, 100*time.Millisecond) {
				switch {
				case l.amqp10:
					withSession(ctx, url, func(s *amqp10test.Session) { l.publishAMQP10(ctx, s, node) })
				case l.mqtt != nil:
					l.publishMQTT(ctx, node)
				case l.stomp:
					withSTOMP(ctx, url, func(c *stomptest.Conn) { l.publishSTOMP(ctx, c, node) })
				default:
					withChannel(ctx, url, func(ch *amqp.Channel) { l.publish(ctx, ch, node) })
				}
			}
		})
	}
	consumers := 2
	if l.mqtt != nil {
		consumers = len(l.mqtt.subscribers)
	}
	l.consumerNodes = make([]atomic.Pointer[consumerNode], consumers)
	for i := range consumers {
		f.clients.Go(func() {
			for pauseFor(ctx, 100*time.Millisecond) {
				node := rand.IntN(len(l.urls))
				l.consumerNodes[i].Store(&consumerNode{node, l.killsOf(node)})
				switch url := l.urls[node]; {
				case l.backlog.Load():
				case l.amqp10:
					withSession(ctx, url, l.consumeAMQP10)
				case l.mqtt != nil:
					l.untilBacklog(ctx, func(ctx context.Context) { l.consumeMQTT(ctx, url, l.mqtt.subscribers[i]) })
				case l.stomp:
					l.untilBacklog(ctx, func(ctx context.Context) { withSTOMP(ctx, url, l.consumeSTOMP) })
				default:
					withChannel(ctx, url, l.consume)
				}
				l.consumerNodes[i].Store(nil)
			}
		})
	}
	return l
}

// pauseFor waits, and reports whether ctx is still active.
func pauseFor(ctx context.Context, d time.Duration) bool {
	select {
	case <-ctx.Done():
	case <-time.After(d):
	}
	return ctx.Err() == nil
}

// dialNode opens a connection that is dropped when ctx ends. This also interrupts calls that the node never answers.
func dialNode(ctx context.Context, url string) (*amqp.Connection, error) {
	return client.DialUntil(ctx, url, 3*time.Second)
}

// withChannel calls use with a channel on a new connection, if the node accepts one.
func withChannel(ctx context.Context, url string, use func(ch *amqp.Channel)) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	c, err := dialNode(ctx, url)
	if err != nil {
		return
	}
	defer func() { _ = c.CloseDeadline(time.Now().Add(time.Second)) }() // a frozen node does not answer
	if ch, err := c.Channel(); err == nil {
		use(ch)
	}
}

func (l *load) now() int32            { return int32(time.Since(l.began).Milliseconds()) }
func (l *load) at(ms int32) time.Time { return l.began.Add(time.Duration(ms) * time.Millisecond) }

// pace returns how many messages a publisher sends at a time, and how long it waits before each batch.
func (l *load) pace() (batch int, interval time.Duration) {
	switch {
	case l.large && testing.Short():
		return 1, 5*time.Second + rand.N(10*time.Second)
	case l.large:
		return 1, time.Second + rand.N(4*time.Second)
	case l.rate == 0:
		return window, 0
	}
	batch = min(max(l.rate/len(l.urls)/10, 2), window)
	return batch, time.Second * time.Duration(batch*len(l.urls)) / time.Duration(l.rate)
}

// publish publishes until the channel fails.
func (l *load) publish(ctx context.Context, ch *amqp.Channel, node int) {
	if l.transactional && ch.Tx() != nil || !l.transactional && ch.Confirm(false) != nil {
		return
	}
	l.publishBatches(ctx, node, func(channel int, numbers []int) bool {
		return l.send(ch, channel, numbers) == nil && !ch.IsClosed()
	})
}

// publishBatches calls send, also with empty batches, until it returns false. send must never give up on a confirm,
// because late confirms are the ones most likely to be wrong.
func (l *load) publishBatches(ctx context.Context, node int, send func(channel int, numbers []int) (ok bool)) {
	l.mu.Lock()
	l.channels++
	channel := l.channels
	l.mu.Unlock()
	for batch, _ := l.pace(); ; {
		numbers := l.reserve(batch, node)
		if !send(channel, numbers) {
			return
		}
		_, interval := l.pace()
		if len(numbers) == 0 {
			interval = 100 * time.Millisecond
		}
		if !pauseFor(ctx, interval) {
			return
		}
	}
}

// reserve returns the numbers of new messages, or none while publishers have to wait. The limit on undelivered
// messages keeps a backlog from filling the nodes' disks.
func (l *load) reserve(count, node int) (numbers []int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.paused.Load() || l.undelivered >= 100_000 || l.large && l.undelivered >= 3 {
		return nil
	}
	for range count {
		numbers = append(numbers, len(l.messages))
		l.messages = append(l.messages, messageHistory{node: node, sent: l.now()})
	}
	return numbers
}

// send publishes a batch and records which messages the broker confirmed or committed.
func (l *load) send(ch *amqp.Channel, channel int, numbers []int) (err error) {
	var pending []*amqp.DeferredConfirmation
	for _, number := range numbers {
		m := amqp.Publishing{
			DeliveryMode: amqp.Persistent, MessageId: fmt.Sprint(channel, number), Body: l.body(number),
			Headers: l.workHeaders(channel, number),
		}
		if l.exchange != "" {
			m.Headers = amqp.Table{"x-delay": rand.IntN(1500)}
		}
		c, err := ch.PublishWithDeferredConfirm(cmp.Or(l.exchange, l.upstream), l.routingKey(), false, false, m)
		if err != nil {
			break
		}
		pending = append(pending, c)
	}
	if l.transactional && len(numbers) > 0 {
		err = ch.TxCommit()
	}
	for i, c := range pending {
		if l.transactional && err == nil || !l.transactional && c.Wait() {
			l.recordConfirm(numbers[i])
		}
	}
	return err
}

func (l *load) recordConfirm(number int) {
	l.update(number, func(m *messageHistory) {
		m.confirmed, m.confirmedAt = true, l.now()
		l.confirms[m.node] = number + 1
	})
}

// body returns the content of a message, which follows from its number.
func (l *load) body(number int) []byte {
	size := 16 << (number % 5)
	if l.large {
		size = []int{100 << 10, 1 << 20, 16 << 20, 300 << 10, 4 << 20, 800 << 10}[number%6]
	}
	return bytes.Repeat(fmt.Appendf(nil, "%15d ", number), size/16)
}

// update changes the history of a message under the mutex.
func (l *load) update(number int, change func(m *messageHistory)) {
	l.mu.Lock()
	defer l.mu.Unlock()
	m := &l.messages[number]
	if m.isOutstanding() {
		l.undelivered--
	}
	change(m)
	if m.isOutstanding() {
		l.undelivered++
	}
}

// consume takes messages until the channel fails or a backlog is wanted.
func (l *load) consume(ch *amqp.Channel) {
	prefetch, subscribed := window, time.Now()
	if l.limited {
		prefetch = limitedPrefetch
	}
	if ch.Qos(prefetch, 0, false) != nil {
		return
	}
	deliveries, err := ch.Consume(l.queue, "", false, false, false, false, nil)
	if err != nil {
		return
	}
	defer func() { l.consumerEnded.Store(l.now()) }()
	var acked []ackSpan
	last := map[int]int{} // the last number, by the channel that published it
	tick := time.NewTicker(250 * time.Millisecond)
	defer tick.Stop()
	done := make(chan struct{})
	defer close(done)
	for arrivals := l.timeArrivals(deliveries, done); !l.backlog.Load(); {
		select {
		case d, open := <-arrivals:
			if !open {
				return
			}
			l.checkWork(&d.Delivery, subscribed)
			h, known := l.recordDelivery(&d.Delivery, last)
			h.from = d.at
			if rand.IntN(100) == 0 {
				_ = d.Nack(false, true) // an error closes deliveries
				continue
			}
			if l.grouped {
				l.order.ack(keyOf(&d.Delivery))
			}
			if d.Ack(false) == nil && known && l.available {
				acked = append(acked, h)
			}
		case <-tick.C:
			if len(acked) == 0 {
				continue
			}
			if _, err := ch.QueueDeclarePassive(l.queue, true, false, false, false, nil); err != nil {
				return
			}
			l.recordAcks(acked)
			acked = acked[:0]
		}
	}
}

// An arrival is a delivery, and the time at which the client received it.
type arrival struct {
	amqp.Delivery
	at int32
}

// timeArrivals forwards deliveries until done is closed. A consumer holds a message from its arrival, also while it
// still waits for the response to an earlier method.
func (l *load) timeArrivals(deliveries <-chan amqp.Delivery, done <-chan struct{}) <-chan arrival {
	arrivals := make(chan arrival, 2*window) // a failover can deliver a whole window again
	go func() {
		defer close(arrivals)
		for d := range deliveries {
			select {
			case arrivals <- arrival{d, l.now()}:
			case <-done:
				return
			}
		}
	}()
	return arrivals
}

// recordDelivery records a delivery and checks its flag and order. It returns false for a message
// that was never published.
func (l *load) recordDelivery(d *amqp.Delivery, last map[int]int) (ackSpan, bool) {
	var channel, number int
	if _, err := fmt.Sscan(d.MessageId, &channel, &number); err != nil || !bytes.Equal(d.Body, l.body(number)) {
		l.t.Errorf("%s: message %q has a body that was never published: %d bytes, %.40q", l.queue, d.MessageId, len(d.Body), d.Body)
		return ackSpan{}, false
	}
	l.update(number, func(m *messageHistory) {
		m.delivered = true
		if d.Redelivered || l.indirect() || number < l.replayable {
			return
		}
		if m.seenUnflagged {
			l.t.Errorf("%s: %s was delivered again without the redelivered flag", l.queue, l.describe(number))
		} else if number < last[channel] && !l.large && !l.scheduled && !l.grouped && l.mqtt == nil &&
			!l.mayHaveWaitedForLostConsumer(m) {
			// A large message can wait, unsent, behind the full window of one consumer while other
			// consumers get later messages. If that consumer is lost, the message arrives late, and
			// correctly lacks the flag.
			nodes, _ := l.nodesWithConsumers()
			l.t.Errorf("%s: %s was delivered after message %d of the same channel; the consumers are on %v",
				l.queue, l.describe(number), last[channel], nodes)
		}
		m.seenUnflagged, last[channel] = true, number
	})
	return ackSpan{number: int32(number), from: l.now()}, true
}

// consumerNode is the node of a consumer that is connected or connecting.
type consumerNode struct {
	index int
	kills int32 // of that node, before the consumer connected
}

// killsOf returns how often a node has been killed, or 0 for a node of another broker.
func (l *load) killsOf(node int) int32 {
	if len(l.nodes) == 0 {
		return 0
	}
	return l.nodes[node].Kills()
}

// nodesWithConsumers returns the names of the consumers' nodes, and whether one was killed under its consumer.
func (l *load) nodesWithConsumers() (names []string, killed bool) {
	for i := range l.consumerNodes {
		if n := l.consumerNodes[i].Load(); n != nil {
			names, killed = append(names, fmt.Sprint("n", n.index)), killed || l.killsOf(n.index) > n.kills
		}
	}
	return names, killed
}

// mayHaveWaitedForLostConsumer reports whether a consumer was lost after m was published, or just before.
// Until the queue's node has released a consumer whose node is down, it assigns messages to that consumer
// and cannot send them. They then reach another consumer late, and correctly lack the flag. This does not
// apply to a single active consumer, whose successor starts only after those messages were requeued.
func (l *load) mayHaveWaitedForLostConsumer(m *messageHistory) bool {
	if l.arguments[singleActiveConsumer] == true {
		return false
	}
	if _, killed := l.nodesWithConsumers(); killed { // the queue's node can notice a kill before the client does
		return true
	}
	const detectionMillis = 1000 // a killed node is down as soon as it refuses a connection
	ended := l.consumerEnded.Load()
	return ended != 0 && ended+detectionMillis >= m.sent
}

// describe names a message so that it can be found in the schedule and in the logs. The caller holds the mutex.
func (l *load) describe(number int) string {
	m := l.messages[number]
	text := fmt.Sprintf("message %d (published through n%d at %s", number, m.node, l.at(m.sent).Format(timeFormat))
	if m.confirmed {
		text += ", confirmed at " + l.at(m.confirmedAt).Format(timeFormat)
	}
	return text + ")"
}

// recordAcks records acknowledgements that are proven, because a later method on their channel was
// answered.
func (l *load) recordAcks(acked []ackSpan) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, h := range acked {
		h.to = l.now()
		if m := &l.messages[h.number]; m.ack.to == 0 {
			m.ack = h
		} else if int(h.number) >= l.replayable {
			l.doubleAcks = append(l.doubleAcks, m.ack, h)
		}
	}
}

// progress returns how many messages were published, and a copy of confirms.
func (l *load) progress() (published int, confirms []int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.messages), slices.Clone(l.confirms)
}

// allowReplay accepts that messages are delivered again, from now until the next call of excuse.
func (l *load) allowReplay() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.replayable = math.MaxInt
}

// excuse accepts the loss of the messages published so far, except those that were confirmed before since.
func (l *load) excuse(since time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.replayable = min(l.replayable, len(l.messages))
	l.undelivered = 0
	for i := range l.messages {
		m := &l.messages[i]
		if !m.confirmed || !l.at(m.confirmedAt+1).Before(since) {
			m.excused = true
		}
		if m.isOutstanding() {
			l.undelivered++
		}
	}
}
