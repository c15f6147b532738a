package main

import (
	"context"
	"errors"
	"strconv"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
)

// callRows measure a client that waits for each response. Leveret has three nodes, and RabbitMQ one.
func callRows() []row {
	return []row{
		{key: "get", title: "basic.get and ack from a default queue: 3 nodes, RabbitMQ on 1", defaultQueues: true,
			measureCluster: calls(getAndAck), limits: []limit{{"elapsed " + micros, 1, rabbitName}}},
		{key: "rpc", title: "request and reply with transient messages: 3 nodes, RabbitMQ on 1", defaultQueues: true,
			measureCluster: calls(requestAndReply), limits: []limit{{"elapsed " + micros, 0.5, rabbitName}}},
	}
}

// A callFunc prepares count calls to b, and returns the function that makes one. The queue bench-0 exists.
type callFunc func(ctx context.Context, r *runner, b *broker, ch *amqp.Channel, count int) (func() error, error)

// calls returns the mean time of a call to the queue's node and, in a cluster, to another node.
func calls(prepare callFunc) clusterFunc {
	measure := func(ctx context.Context, r *runner, n cluster, through *broker) (float64, error) {
		if err := r.declareQueues(ctx, n[0], 1, classicArgs); err != nil {
			return 0, err
		}
		c, ch, err := through.channel()
		if err != nil {
			return 0, err
		}
		defer c.Close()
		count := r.scaled(10_000)
		call, err := prepare(ctx, r, through, ch, count)
		began := time.Now()
		for i := 0; i < count && err == nil; i++ {
			err = call()
		}
		return float64(time.Since(began).Microseconds()) / float64(count), errors.Join(err, n[0].deleteQueues(1))
	}
	return againstOneRabbit(func(ctx context.Context, r *runner, n cluster) ([]metric, error) {
		local, err := measure(ctx, r, n, n[0])
		if err != nil || len(n) == 1 {
			return []metric{{"elapsed", micros, local}}, err
		}
		remote, err := measure(ctx, r, n, n[1])
		return []metric{{"elapsed", micros, local}, {"through another node", micros, remote}}, err
	})
}

// againstOneRabbit runs a measurement on three nodes of Leveret, or on one of RabbitMQ.
func againstOneRabbit(measure nodesFunc) clusterFunc {
	return func(ctx context.Context, r *runner, p *product) ([]metric, error) {
		if p.isLeveret() {
			return onCluster(3, amqpOnly, measure)(ctx, r, p)
		}
		return onCluster(0, amqpOnly, measure)(ctx, r, p)
	}
}

func getAndAck(ctx context.Context, r *runner, b *broker, ch *amqp.Channel, count int) (func() error, error) {
	_, err := r.generate(ctx, b, "--fill", "--passive", "--persistent", "--confirm", "1000",
		"--messages", strconv.Itoa(count))
	return func() error {
		d, ok, err := ch.Get("bench-0", false)
		if err != nil || !ok {
			return errors.Join(err, errors.New("basic.get has returned no message"))
		}
		return d.Ack(false)
	}, err
}

// requestAndReply starts a server that acknowledges each request, and replies to an exclusive queue.
func requestAndReply(ctx context.Context, _ *runner, b *broker, ch *amqp.Channel, _ int) (func() error, error) {
	c, server, err := b.channel()
	if err != nil {
		return nil, err
	}
	requests, err := server.Consume("bench-0", "", false, false, false, false, nil)
	go func() {
		defer c.Close()
		for d := range requests { // until the queue is deleted
			reply := amqp.Publishing{Body: d.Body}
			if server.Publish("", d.ReplyTo, false, false, reply) != nil || d.Ack(false) != nil {
				return
			}
		}
	}()
	q, declareErr := ch.QueueDeclare("", false, true, true, false, nil)
	replies, consumeErr := ch.Consume(q.Name, "", true, true, false, false, nil)
	request, timeout := amqp.Publishing{ReplyTo: q.Name, Body: make([]byte, 128)}, time.After(time.Minute)
	return func() error {
		if err := ch.Publish("", "bench-0", false, false, request); err != nil {
			return err
		}
		select {
		case _, ok := <-replies:
			if ok {
				return nil
			}
		case <-timeout:
		case <-ctx.Done():
		}
		return errors.New("a request has had no reply")
	}, errors.Join(err, declareErr, consumeErr)
}
