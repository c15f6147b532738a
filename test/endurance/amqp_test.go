package endurance

import (
	"errors"
	"fmt"
	"maps"
	"strings"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testkit/client"
)

func (v *visit) declare(name, kind string, more object) {
	arguments := object{"x-queue-type": kind}
	maps.Copy(arguments, more)
	v.request("PUT", "queues/%2F/"+name, object{"durable": true, "arguments": arguments})
}

func queueOf(kind string, arguments object) func(*visit) {
	return func(v *visit) { v.declare(shared, kind, arguments) }
}

func expiringStream(name string) func(*visit) {
	return func(v *visit) {
		v.declare(name, "stream", object{"x-max-age": "1h", "x-stream-max-segment-size-bytes": 16 << 10})
	}
}

func (v *visit) channel() *client.Channel { return client.Open(v, v.node.URL()) }

// send publishes the client's messages, each with a new ID, and waits for their confirms.
func (v *visit) send(ch *client.Channel, exchange, key string, mode uint8, headers amqp.Table) {
	v.check(ch.Confirm(false))
	var confirms []*amqp.DeferredConfirmation
	for i := range v.messages {
		p := amqp.Publishing{DeliveryMode: mode, Body: []byte(v.body()),
			Headers: amqp.Table{"id": v.key(i), "x-deduplication-header": v.key(i)}}
		maps.Copy(p.Headers, headers)
		confirm, err := ch.PublishWithDeferredConfirm(exchange, key, false, false, p)
		v.check(err)
		confirms = append(confirms, confirm)
	}
	ctx := v.context()
	for _, confirm := range confirms {
		if ok, err := confirm.WaitContext(ctx); !ok {
			v.Fatalf("client %d: a publish was not confirmed: %v", v.number, err)
		}
	}
}

// take consumes count messages from the shared queue under a new consumer tag.
func (v *visit) take(ch *client.Channel, count int, arguments amqp.Table, settle func(amqp.Delivery) error) {
	ch.Prefetch(100)
	deliveries := ch.Subscribe(shared, v.id, false, arguments)
	for range count {
		v.check(settle(client.Take(v, deliveries, 1)[0]))
	}
}

func ack(d amqp.Delivery) error { return d.Ack(false) }

func publish(v *visit)           { v.send(v.channel(), "", shared, amqp.Persistent, nil) }
func publishTransient(v *visit)  { v.send(v.channel(), "", shared, amqp.Transient, nil) }
func publishToExchange(v *visit) { v.send(v.channel(), shared, "", amqp.Persistent, nil) }
func purge(v *visit)             { v.request("DELETE", "queues/%2F/"+shared+"/contents", nil) }
func purgeSecond(v *visit)       { v.request("DELETE", "queues/%2F/"+second+"/contents", nil) }

func consume(v *visit) {
	ch := v.channel()
	ready, _ := ch.Ready(shared)
	v.take(ch, ready, nil, ack)
}

func publishAndRead(v *visit) {
	ch := v.channel()
	ch.Prefetch(100)
	deliveries := ch.Subscribe(shared, v.id, false, amqp.Table{"x-stream-offset": "next"})
	v.send(ch, "", shared, amqp.Persistent, nil)
	client.Take(v, deliveries, v.messages)
}

// publishInTransaction leaves its last transaction open.
func publishInTransaction(v *visit) {
	ch := v.channel()
	v.check(ch.Tx())
	for i := range v.messages {
		v.check(ch.TxCommit())
		ch.Send("", shared, amqp.Publishing{DeliveryMode: amqp.Persistent, MessageId: v.key(i), Body: []byte(v.body())})
	}
}

// temporaryQueue takes turns with the types of queues. It deletes its queue with unacknowledged messages.
func temporaryQueue(v *visit) {
	ch := v.channel()
	ch.Declare(v.id, true, amqp.Table{"x-queue-type": []string{classic, quorum, "stream"}[v.number/3%3]})
	ch.Exchange(v.id, "topic")
	ch.Bind(v.id, v.id+".#", v.id)
	ch.Bind(v.id, v.id+".*", "amq.topic")
	ch.Prefetch(1)
	ch.Deliveries(v.id, false)
	v.send(ch, v.id, v.id, amqp.Persistent, nil)
	_, err := ch.QueueDelete(v.id, false, false, false)
	v.check(err)
}

func abandonQueue(v *visit) {
	ch := v.channel()
	ch.Declare(v.id, true, amqp.Table{"x-queue-type": []string{classic, quorum}[v.number%2], "x-expires": hour})
	v.send(ch, "", v.id, amqp.Persistent, nil)
}

// callAndReply gets one reply in an exclusive queue, and one by direct reply-to.
func callAndReply(v *visit) {
	caller, callee := v.channel(), v.channel()
	for _, replyTo := range []string{caller.Temporary("amq.topic", v.id), "amq.rabbitmq.reply-to"} {
		replies := caller.Deliveries(replyTo, true)
		caller.Send("", shared, amqp.Publishing{ReplyTo: replyTo, CorrelationId: v.id})
		v.take(callee, 1, nil, func(d amqp.Delivery) error {
			callee.Send("", d.ReplyTo, amqp.Publishing{CorrelationId: d.CorrelationId, Body: []byte(v.body())})
			return d.Ack(false)
		})
		v.check(callee.Cancel(v.id, false))
		client.Take(v, replies, 1)
	}
}

func deadLettering(v *visit) {
	v.declare(second, classic, nil)
	v.declare(shared, quorum, object{"x-dead-letter-exchange": "", "x-dead-letter-routing-key": second})
}

func publishAndReject(v *visit) {
	ch := v.channel()
	v.send(ch, "", shared, amqp.Persistent, nil)
	v.take(ch, v.messages, nil, func(d amqp.Delivery) error { return d.Reject(false) })
}

func (v *visit) exchange(kind string, arguments object) {
	v.request("PUT", "exchanges/%2F/"+shared, object{"type": kind, "durable": true, "arguments": arguments})
	v.request("POST", "bindings/%2F/e/"+shared+"/q/"+shared, object{"routing_key": ""})
}

// delayedExchange routes to a queue that keeps only the newest message.
func delayedExchange(v *visit) {
	v.declare(shared, classic, object{"x-max-length": 1})
	v.exchange("x-delayed-message", object{"x-delayed-type": "fanout"})
}

func publishDelayed(v *visit) {
	v.send(v.channel(), shared, "", amqp.Persistent, amqp.Table{"x-delay": hour})
}

func publishScheduled(v *visit) {
	v.send(v.channel(), "", shared, amqp.Persistent, amqp.Table{"due": v.w.calendar.now().Add(time.Hour).UnixMilli()})
}

func deduplicatingExchange(v *visit) {
	v.declare(shared, classic, nil)
	v.exchange("x-message-deduplication",
		object{"x-cache-size": 1_000_000, "x-cache-ttl": hour, "x-cache-persistence": "disk"})
}

func taskHistory(v *visit) {
	expiringStream(second)(v)
	v.declare(shared, quorum, object{"x-id-by": "header:id", "x-history-stream": second})
}

// runTasks looks up one of its tasks, which makes the node index the history.
func runTasks(v *visit) {
	ch := v.channel()
	v.send(ch, "", shared, amqp.Persistent, nil)
	v.take(ch, v.messages, nil, ack)
	v.request("GET", "leveret/queues/%2F/"+shared+"/messages?id="+v.key(0), nil)
}

func taskEvents(v *visit) {
	taskHistory(v)
	v.request("PUT", "policies/%2F/events",
		object{"pattern": "^" + shared + "$", "definition": object{"task-events": "amq.topic"}})
}

// recoverTasks reports its tasks as failed, and one that never existed. It replays the first, and dismisses the others.
func recoverTasks(v *visit) {
	ch, history := v.channel(), "leveret/queues/%2F/"+second
	v.send(ch, "", shared, amqp.Persistent, nil)
	v.take(ch, v.messages, nil, ack)
	v.check(ch.Cancel(v.id, false))
	for i := range v.messages + 1 {
		ch.Send("amq.topic", "task.failed", amqp.Publishing{Body: fmt.Appendf(nil,
			`{"type":"task-failed","uuid":%q,"exception":"Error","traceback":%q}`, v.key(i), strings.Repeat("x", 4000))})
	}
	v.check(await(func() error {
		var failures struct{ Items []struct{} }
		if v.get(history+"/failures?id="+v.key(v.messages-1), &failures); len(failures.Items) == 0 {
			return errors.New("the event has not amended its task")
		}
		return nil
	}))
	for i := 1; i < v.messages; i++ {
		v.request("DELETE", history+"/failures?id="+v.key(i), nil)
	}
	v.request("POST", history+"/redrive", object{"filter": object{"id": v.key(0), "result": "failed"}})
	v.take(ch, 1, nil, ack)
}

func stored(queue string) func(*visit) int {
	return func(v *visit) int {
		var q struct{ Messages int }
		v.get("queues/%2F/"+queue, &q)
		return q.Messages
	}
}

func delayed(v *visit) int {
	var x struct {
		Delayed int `json:"messages_delayed"`
	}
	v.get("exchanges/%2F/"+shared, &x)
	return x.Delayed
}

func queues(v *visit) int {
	var all []struct{}
	v.get("queues/%2F", &all)
	return len(all)
}
