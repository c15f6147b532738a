package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
)

// featureRows measure the cost of queue features.
func featureRows() []row {
	persistent := []string{"--persistent", "--confirm", "1000", "--qos", "1000"}
	return []row{
		{key: "limits", title: "TTL, max-length and DLX on the persistent row's queue, relative to a plain queue",
			measure: overhead(persistent, "--queue-args", "x-message-ttl=600000,x-max-length=10000000,x-dead-letter-exchange=amq.fanout"),
			limits:  []limit{{times, 1.3, itself}}},
		{key: "priorities", title: "priority queue, 10 levels, relative to a plain queue",
			measure: overhead(append([]string{"--exchange", "p", "--type", "fanout", "--routing-keys", "10", "--priorities", "10"}, persistent...), "--queue-args", "x-max-priority=10"),
			limits:  []limit{{times, 1.5, itself}}},
		{key: "quorum", title: "the persistent row on a quorum queue", measure: flow(append([]string{"--queue-args", "x-queue-type=quorum"}, persistent...)...)},
		{key: "stream-amqp", title: "1 M persistent into a stream, confirms / read from the first offset", fresh: true, measure: fillDrain(128, "--queue-args", "x-queue-type=stream", "--consumer-args", "x-stream-offset=first")},
		{key: "expiry", title: "1 M expired messages to another durable queue", fresh: true, leveretOnly: true, measure: expiry},
		{key: "delayed", title: "1 M delayed messages pending: delivery lateness", fresh: true, once: true, leveretOnly: true, measure: delayed},
	}
}

// overhead measures a flow twice, without and with the extra flags of the load generator. The last
// metric is the ratio of the second CPU time to the first.
func overhead(plain []string, extra ...string) measureFunc {
	return func(ctx context.Context, r *runner, b *broker) ([]metric, error) {
		without, err := flow(plain...)(ctx, r, b)
		if err != nil {
			return nil, err
		}
		with, err := flow(append(extra, plain...)...)(ctx, r, b)
		if err != nil {
			return nil, err
		}
		before, after := without[1], with[1]
		if before.unit != micros || after.unit != micros || before.value == 0 {
			return nil, errors.New("no CPU was measured")
		}
		return append(with, metric{"", times, after.value / before.value}), nil
	}
}

// expiryTTL must be longer than it takes to fill the queue.
const expiryTTL = 10 * time.Second

// expiry measures how fast expired messages are dead-lettered. All messages expire at about the
// same time.
func expiry(ctx context.Context, r *runner, b *broker) ([]metric, error) {
	c, ch, err := b.channel()
	if err != nil {
		return nil, err
	}
	defer c.Close()
	const target = "dead"
	if _, err := ch.QueueDeclare(target, true, false, false, false, nil); err != nil {
		return nil, err
	}
	n := r.scaled(1_000_000)
	args := fmt.Sprintf("x-message-ttl=%d,x-dead-letter-exchange=,x-dead-letter-routing-key=%s", expiryTTL.Milliseconds(), target)
	filled, err := r.generate(ctx, b, "--fill", "--keep", "--persistent", "--confirm", "2000", "--messages", strconv.Itoa(n), "--queue-args", args)
	if err != nil {
		return nil, err
	}
	from, err := awaitMessages(ctx, ch, target, 1)
	if err != nil {
		return nil, err
	}
	start := time.Now()
	to, err := awaitMessages(ctx, ch, target, n)
	took := time.Since(start)
	if err != nil {
		return nil, err
	}
	after, err := b.rss(ctx, r)
	return []metric{{"", perSecond, float64(to-from) / took.Seconds()},
		{"RSS before", megabytes, filled.Phases[0].Broker.RSS / 1e6}, {"RSS after", megabytes, after}}, err
}

// The delayed messages become due at an even rate: the first at firstDueAfter after the start, and
// the last dueSpan later.
const (
	firstDueAfter = 25 * time.Second
	dueSpan       = 20 * time.Second
)

// delayed measures how late delayed messages arrive at a consumer.
func delayed(ctx context.Context, r *runner, b *broker) ([]metric, error) {
	n, begin := r.scaled(1_000_000), time.Now()
	due := func(i int) time.Time { return begin.Add(firstDueAfter + dueSpan*time.Duration(i)/time.Duration(n)) }
	c, ch, err := b.channel()
	if err != nil {
		return nil, err
	}
	defer c.Close()
	all, err := delayedTopology(ch)
	if err != nil {
		return nil, err
	}
	for i := range n {
		ms := time.Until(due(i)).Milliseconds()
		err := ch.PublishWithContext(ctx, "later", "", false, false,
			amqp.Publishing{DeliveryMode: amqp.Persistent,
				Body: strconv.AppendInt(nil, time.Now().UnixMilli()+ms, 10), Headers: amqp.Table{"x-delay": ms}})
		if err != nil {
			return nil, err
		}
	}
	if published := time.Since(begin); published > firstDueAfter {
		return nil, fmt.Errorf("publishing took %v, longer than the delay of the first message", published)
	}
	late := make([]float64, 0, n)
	for len(late) < n {
		select {
		case d, ok := <-all:
			at, err := strconv.ParseInt(string(d.Body), 10, 64)
			if err != nil || !ok {
				return nil, fmt.Errorf("%d of %d delayed messages have arrived: %w", len(late), n, err)
			}
			late = append(late, float64(time.Now().UnixMilli()-at))
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
	rss, err := b.rss(ctx, r)
	slices.Sort(late)
	return []metric{{"early", millis, max(-late[0], 0)}, {"late p50", millis, late[n/2]},
		{"late p99", millis, late[n*99/100]}, {"late at most", millis, late[n-1]}, {"RSS", megabytes, rss}}, err
}

func delayedTopology(ch *amqp.Channel) (<-chan amqp.Delivery, error) {
	err := ch.ExchangeDeclare("later", "x-delayed-message", true, false, false, false, amqp.Table{"x-delayed-type": "fanout"})
	if err != nil {
		return nil, err
	}
	if _, err := ch.QueueDeclare("due", true, false, false, false, nil); err != nil {
		return nil, err
	}
	if err := ch.QueueBind("due", "", "later", false, nil); err != nil {
		return nil, err
	}
	return ch.Consume("due", "", true, false, false, false, nil)
}

// awaitMessages waits until a queue has at least n messages, and returns the count.
func awaitMessages(ctx context.Context, ch *amqp.Channel, name string, n int) (int, error) {
	for {
		q, err := ch.QueueDeclarePassive(name, true, false, false, false, nil)
		if err != nil || q.Messages >= n {
			return q.Messages, err
		}
		select {
		case <-ctx.Done():
			return 0, ctx.Err()
		case <-time.After(10 * time.Millisecond):
		}
	}
}
