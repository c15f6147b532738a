package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
)

// topologyRows measure how long one client waits for a new queue, and for many queues.
func topologyRows() []row {
	return []row{
		{key: "short-lived", title: "declare and delete a durable queue, also with one message: 3 nodes, RabbitMQ on 1",
			defaultQueues: true, measureCluster: againstOneRabbit(shortLived),
			limits: []limit{{"empty " + millis, 2, rabbitName}}},
		{key: "wide-fanout", title: "three nodes: one publish to 1,000 and to 10,000 quorum queues, until the confirm",
			nodes: 3, leveretOnly: true, once: true, measureNodes: wideFanout,
			limits: []limit{{"large to small " + times, 12, itself}}},
	}
}

// shortLived measures default queues that stay empty, and those that pass one message.
func shortLived(ctx context.Context, r *runner, n cluster) ([]metric, error) {
	if _, err := n.queueLifetime(ctx, r, "warm-up", passOneMessage); err != nil {
		return nil, err
	}
	empty, err := n.queueLifetime(ctx, r, "empty", func(*amqp.Channel, string) error { return nil })
	if err != nil {
		return nil, err
	}
	used, err := n.queueLifetime(ctx, r, "one message", passOneMessage)
	return append(empty, used...), err
}

// queueLifetime returns the mean elapsed and CPU time to declare a queue, use it and delete it. The nodes take turns,
// because only one of them is the metadata leader. A median would hide an occasional wait for a timer.
func (n cluster) queueLifetime(
	ctx context.Context, r *runner, name string, use func(ch *amqp.Channel, queue string) error,
) ([]metric, error) {
	before, err := n.cpu()
	if err != nil {
		return nil, err
	}
	var elapsed time.Duration
	count := 0.0
	for _, b := range n {
		c, ch, err := b.channel()
		if err != nil {
			return nil, err
		}
		if err = ch.Confirm(false); err == nil {
			began := time.Now()
			err = pace(ctx, 0, r.duration/time.Duration(len(n)), func() error {
				count++
				queue := fmt.Sprint("short-lived-", count)
				if _, err := ch.QueueDeclare(queue, true, false, false, false, nil); err != nil {
					return err
				}
				if err := use(ch, queue); err != nil {
					return err
				}
				_, err := ch.QueueDelete(queue, false, false, false)
				return err
			})
			elapsed += time.Since(began)
		}
		if err = errors.Join(err, c.Close()); err != nil {
			return nil, err
		}
	}
	after, err := n.cpu()
	var cpu time.Duration
	for i := range n {
		cpu += after[i] - before[i]
	}
	return []metric{{name, millis, milliseconds(elapsed) / count}, {name, micros, 1e6 * cpu.Seconds() / count}}, err
}

func passOneMessage(ch *amqp.Channel, queue string) error {
	if err := publishAndConfirm(ch, "", queue); err != nil {
		return err
	}
	deliveries, err := ch.Consume(queue, queue, false, false, false, false, nil)
	if err != nil {
		return err
	}
	d, ok := <-deliveries
	if !ok {
		return errors.New("the consumer was cancelled")
	}
	return errors.Join(d.Ack(false), ch.Cancel(queue, false))
}

// publishAndConfirm publishes one persistent message on a channel in confirm mode.
func publishAndConfirm(ch *amqp.Channel, exchange, key string) error {
	confirm, err := ch.PublishWithDeferredConfirm(exchange, key, false, false,
		amqp.Publishing{DeliveryMode: amqp.Persistent, Body: make([]byte, 128)})
	if err == nil && !confirm.Wait() {
		err = errors.New("the publish was nacked")
	}
	return err
}

// wideFanout grows a fanout to two sizes, and measures the median of several publishes to a quiet cluster at each.
func wideFanout(ctx context.Context, r *runner, n cluster) ([]metric, error) {
	c, ch, err := n[0].channel()
	if err != nil {
		return nil, err
	}
	defer c.Close()
	if err := ch.Confirm(false); err != nil {
		return nil, err
	}
	var took []float64
	queues, cpu := 0, make([]time.Duration, len(n))
	for _, size := range []int{r.scaled(1000), r.scaled(10_000)} {
		for ; queues < size; queues++ {
			name := fmt.Sprint("wide-", queues)
			_, err := ch.QueueDeclare(name, true, false, false, true, amqp.Table{"x-queue-type": "quorum"})
			if err = errors.Join(err, ch.QueueBind(name, "", "amq.fanout", queues < size-1, nil)); err != nil {
				return nil, err
			}
		}
		samples := make([]float64, 8)
		for i := range samples {
			if _, err := n.cpuUntilQuiet(ctx, cpu); err != nil {
				return nil, err
			}
			began := time.Now()
			if err := publishAndConfirm(ch, "amq.fanout", ""); err != nil {
				return nil, err
			}
			samples[i] = milliseconds(time.Since(began))
		}
		took = append(took, median(samples[1:])) // the first waits for elections
	}
	return []metric{{"small", millis, took[0]}, {"large", millis, took[1]},
		{"large to small", times, took[1] / took[0]}}, nil
}
