package main

import (
	"context"
	"errors"
	"fmt"
	"time"
)

// amqp10Rows compare AMQP 1.0 with RabbitMQ's, and with AMQP 0-9-1 on the same broker.
func amqp10Rows() []row {
	limits := []limit{{micros, 0.1, rabbitName}, {"CPU to AMQP 0-9-1 " + times, 2, itself}}
	persistent := []string{"--persistent", "--confirm", "1000", "--qos", "1000"}
	return []row{
		{key: "amqp10-transient", title: "AMQP 1.0, transient, settled, 1p 1c", limits: limits,
			measure: amqp10Flow(amqp10Load{}, "--auto-ack")},
		{key: "amqp10-persistent", title: "AMQP 1.0, durable, unsettled, accept each, 1p 1c", limits: limits,
			measure: amqp10Flow(amqp10Load{durable: true}, persistent...)},
		{key: "amqp10-properties", title: "same, with a message-id and two application properties", limits: limits[:1],
			measure: amqp10Flow(amqp10Load{durable: true, properties: true})},
		{key: "amqp10-idle", title: "1,000 idle AMQP 1.0 connections with a session", fresh: true, leveretOnly: true,
			measure: idleAMQP10Connections},
	}
}

// amqp10Flow measures one publisher and one consumer of a classic queue. If there are flags for the load generator, it
// also measures that load over AMQP 0-9-1.
func amqp10Flow(load amqp10Load, flags ...string) measureFunc {
	return func(ctx context.Context, r *runner, b *broker) (fs []metric, err error) {
		c, ch, err := b.channel()
		if err != nil {
			return nil, err
		}
		defer c.Close()
		if _, err := ch.QueueDeclare(amqp10Queue, true, false, false, false, nil); err != nil {
			return nil, err
		}
		count := r.scaled(b.pickCount(200_000, 3_000_000))
		if err := load.run(ctx, b, max(count/5, 1)); err != nil { // warms up
			return nil, err
		}
		load := load
		load.watch = newStopwatch(count)
		fs, err = cluster{b}.timed("", count, 0, func() error { return load.run(ctx, b, count) })
		if err != nil {
			return nil, err
		}
		fs = append(fs, load.watch.metrics()...)
		if _, err := ch.QueueDelete(amqp10Queue, false, false, false); err != nil || flags == nil {
			return fs, err
		}
		other, err := flow(flags...)(ctx, r, b)
		if err != nil {
			return nil, err
		}
		// A run that is too short for the kernel's CPU ticks must not divide by zero.
		return append(fs, metric{"CPU to AMQP 0-9-1", times, fs[1].value / max(other[1].value, 0.001)}), nil
	}
}

const amqp10Queue = "bench-amqp10"

func idleAMQP10Connections(ctx context.Context, r *runner, b *broker) ([]metric, error) {
	n := r.scaled(1000)
	before, err := b.procValue("status", "RssAnon:")
	for i := 0; i < n && err == nil; i++ {
		var c *amqp10Conn
		if c, err = dialAMQP10(ctx, b); err == nil {
			defer c.Close()
		}
	}
	if err := errors.Join(err, sleep(ctx, 3*time.Second)); err != nil {
		return nil, fmt.Errorf("open idle connections: %w", err)
	}
	after, err := b.procValue("status", "RssAnon:")
	return []metric{{"each", kilobytes, (after - before) * 1.024 / float64(n)}}, err
}
