package cluster

import (
	"cmp"
	"fmt"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testkit/client"
)

// workload describes one path that messages take through the cluster.
type workload struct {
	queue     string         // consumers read from this queue
	arguments amqp.Table     // of queue
	policy    map[string]any // if set, the definition of a policy for queue alone

	source          string // if set, messages are published to this queue, and reach queue as dead letters or by link
	sourceArguments amqp.Table
	exchange        string // if set, messages are published with a delay to this exchange

	link          linkKind // if set, a link moves the messages from source or upstream to queue; see linkWorkloads
	upstream      string   // if set, messages are published to this exchange
	internalQueue string   // holds the messages of upstream until the link takes them

	replicas      int  // queue has at least this many replicas once the cluster has recovered
	available     bool // queue keeps serving when any one node fails
	transactional bool // publishers commit transactions instead of waiting for confirms
	large         bool // messages have up to 16 MiB, and are published seconds apart
	sampled       bool // the broker is not Leveret, and its API reports message counts that are seconds old

	scheduled, limited, grouped bool // see workWorkloads
	amqp10                      bool // the clients use AMQP 1.0; see amqp10Workloads
	stomp                       bool // the clients use STOMP

	mqtt *mqttWorkload // if set, the clients use MQTT, and their subscription creates queue
}

// The queues that operations act on.
const (
	resizedQueue    = "load.resized"    // gains and loses replicas
	singleQueue     = "load.single"     // has one replica, which moves between nodes
	movedQueue      = "load.moved"      // a classic queue that moves between nodes
	policyQueue     = "load.policy"     // a classic queue whose ha-mode policy changes
	redeclaredQueue = "load.redeclared" // is deleted and declared again
)

// mirroredPattern matches the classic queues that a policy mirrors to all nodes.
const mirroredPattern = `\.mirrored`

// singleActiveConsumer is the argument of the queues whose order is checked without exception.
const singleActiveConsumer = "x-single-active-consumer"

func quorumArguments(replicas int) amqp.Table {
	return amqp.Table{"x-queue-type": "quorum", "x-delivery-limit": -1, "x-quorum-initial-group-size": replicas}
}

// quorumWorkload publishes directly to a quorum queue with three replicas.
func quorumWorkload(queue string) workload {
	return workload{queue: queue, arguments: quorumArguments(3), replicas: 3, available: true}
}

// allWorkloads returns the workloads that run throughout a test. See probe for the short-lived ones.
func allWorkloads() []workload {
	replicated := quorumArguments(3)
	return []workload{
		quorumWorkload("load.quorum"),
		{queue: "load.mirrored", replicas: 3, available: true},
		{queue: "load.ordered.quorum", replicas: 3, available: true, arguments: amqp.Table{
			singleActiveConsumer: true, "x-queue-type": "quorum", "x-delivery-limit": -1}},
		{queue: "load.ordered.classic", arguments: amqp.Table{singleActiveConsumer: true}},
		{queue: "load.classic0"},
		{queue: "load.classic1"},
		{queue: "load.classic2"},
		{queue: policyQueue},
		{queue: movedQueue},
		{queue: singleQueue, arguments: quorumArguments(1)},
		{queue: resizedQueue, arguments: replicated, replicas: 3},
		{queue: redeclaredQueue, arguments: replicated, replicas: 3},
		{queue: "load.tx", arguments: replicated, replicas: 3, transactional: true},
		{queue: "load.large", arguments: replicated, replicas: 3, large: true},
		{queue: "load.delayed", arguments: replicated, replicas: 3, exchange: "load.delay"},
		{queue: "load.dead0", arguments: replicated, replicas: 3, source: "load.expiring0", sourceArguments: amqp.Table{
			"x-message-ttl": 500, "x-dead-letter-exchange": "", "x-dead-letter-routing-key": "load.dead0"}},
		{queue: "load.dead1", arguments: replicated, replicas: 3, source: "load.expiring1", sourceArguments: amqp.Table{
			"x-message-ttl": 500, "x-dead-letter-exchange": "", "x-dead-letter-routing-key": "load.dead1",
			"x-queue-type": "quorum", "x-dead-letter-strategy": "at-least-once", "x-overflow": "reject-publish"}},
	}
}

// routingKey returns the routing key that publishers use.
func (w *workload) routingKey() string { return cmp.Or(w.source, w.queue) }

// indirect reports whether messages wait elsewhere before they reach the queue.
func (w *workload) indirect() bool { return w.source != "" || w.exchange != "" || w.upstream != "" }

// queues returns the names of the queues that hold the workload's messages.
func (w *workload) queues() []string {
	if first := cmp.Or(w.source, w.internalQueue); first != "" {
		return []string{first, w.queue}
	}
	return []string{w.queue}
}

func (w *workload) declare(ch *amqp.Channel) error {
	if w.mqtt != nil {
		_, err := ch.QueueDeclarePassive(w.queue, true, false, false, false, nil)
		return err
	}
	_, err := ch.QueueDeclare(w.queue, true, false, false, false, w.arguments)
	if err == nil && w.source != "" {
		_, err = ch.QueueDeclare(w.source, true, false, false, false, w.sourceArguments)
	}
	if err == nil && w.link == federatedExchange {
		err = w.declareFederatedExchange(ch)
	}
	if err == nil && w.exchange != "" {
		err = ch.ExchangeDeclare(w.exchange, "x-delayed-message", true, false, false, false, amqp.Table{"x-delayed-type": "fanout"})
		if err == nil {
			err = ch.QueueBind(w.queue, "", w.exchange, false, nil)
		}
	}
	return err
}

// countMessages asks the broker how many messages of the workload it holds. It queries in the order
// in which messages move, so that a moving message cannot be missed by both of two queries.
func (w *workload) countMessages(api string) (total int, err error) {
	if w.exchange != "" {
		total, err = client.Delayed(api, w.exchange)
	}
	for _, queue := range w.queues() {
		if err != nil {
			break
		}
		var count int
		count, err = client.Backlog(api, queue)
		total += count
	}
	return total, err
}

// forwardingGrace covers the longest retry interval (30 s) of a dead letter or delayed message, during which no
// queue may count the message. It also covers the age of sampled counts.
const forwardingGrace = 35 * time.Second

// verify waits until every confirmed message was delivered. The caller has paused the publishers. A missing
// message is lost if the broker reports that it holds nothing, and stuck if the broker holds messages but makes
// no progress.
func (l *load) verify(api string) error {
	progress, fewest := time.Now(), -1
	for ; ; time.Sleep(100 * time.Millisecond) {
		asked := l.now()
		if count, _ := l.missing(asked); count == 0 {
			return nil
		}
		held, err := l.countMessages(api)
		count, examples := l.missing(asked)
		if fewest < 0 || count < fewest {
			progress, fewest = time.Now(), count
		}
		switch waited := time.Since(progress); {
		case count == 0:
			return nil
		case err == nil && held == 0 && (!l.indirect() && !l.sampled || waited > forwardingGrace):
			return fmt.Errorf("%s is empty, and %d confirmed messages are lost: %s", l.queue, count, examples)
		case waited > client.Timeout:
			return fmt.Errorf("%s is stuck: it holds %d messages (error: %v), and %d are undelivered: %s", l.queue, held, err, count, examples)
		}
	}
}

// missing counts the undelivered messages that were confirmed before a time, and describes the first and the last.
func (l *load) missing(before int32) (count int, examples string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	first, last := 0, 0
	for i := len(l.messages) - 1; i >= 0 && count < l.undelivered; i-- {
		if m := &l.messages[i]; m.isOutstanding() && m.confirmedAt < before {
			first, last = i, max(last, i)
			count++
		}
	}
	if count == 0 {
		return 0, ""
	}
	return count, "from " + l.describe(first) + " to " + l.describe(last)
}

// checkAcknowledgements fails the test if two consumers acknowledged the same message. excused reports whether
// an outage in that time was so long that the broker was allowed to requeue the message.
func (l *load) checkAcknowledgements(excused func(from, to time.Time) bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for i := 0; i < len(l.doubleAcks); i += 2 {
		a, b := l.doubleAcks[i], l.doubleAcks[i+1]
		if !excused(l.at(a.from), l.at(a.to)) && !excused(l.at(b.from), l.at(b.to)) {
			l.t.Errorf("%s: message %d was acknowledged by one consumer from %v to %v, and by another from %v to %v",
				l.queue, a.number,
				l.at(a.from).Format(timeFormat), l.at(a.to).Format(timeFormat),
				l.at(b.from).Format(timeFormat), l.at(b.to).Format(timeFormat))
		}
	}
	l.doubleAcks = nil
}

// summary counts the messages by outcome.
func (l *load) summary() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	confirmed, deleted := 0, 0
	for _, m := range l.messages {
		if m.confirmed {
			confirmed++
		}
		if m.confirmed && !m.delivered && m.excused {
			deleted++
		}
	}
	return fmt.Sprintf("%-16s %8d published %8d confirmed %6d deleted by commands", l.queue, len(l.messages), confirmed, deleted)
}

// history lists what the clients saw of each message. Times are milliseconds since the first line.
func (l *load) history() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	text := fmt.Appendln(nil, l.began.Format(timeFormat))
	for number, m := range l.messages {
		text = fmt.Appendf(text, "%d %+v\n", number, m)
	}
	return string(text)
}
