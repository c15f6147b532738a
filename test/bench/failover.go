package main

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"syscall"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
)

// failoverRows measure idle quorum queues that all have their leader on the first of three nodes, and
// how long they are unavailable after that node is killed.
func failoverRows() []row {
	one := oneQueueTimes{}
	const ratio = "to one queue " + times
	return []row{
		{key: "failover", title: "kill -9 the leader of an idle quorum queue, until a publish is confirmed",
			leveretOnly: true, measureCluster: one.measure},
		{key: "failover-1k", title: "same, 1,000 queues, until a publish to each is confirmed",
			leveretOnly: true, measureCluster: one.compare(idleFailover(1000)), limits: []limit{{ratio, 5, itself}}},
		{key: "idle-replicated", title: "same, 10,000 queues; before the kill, CPU, RSS and memory per queue",
			leveretOnly: true, measureCluster: one.compare(idleReplicated),
			limits: []limit{{ratio, 15, itself}}},
		{key: "failover-backlog", title: "same, one queue with 10 M messages; before the kill, RSS",
			leveretOnly: true, once: true, measureCluster: one.compare(backlogFailover),
			limits: []limit{{ratio, 3, itself}}},
	}
}

// oneQueueTimes holds each product's failover times for one empty queue, in milliseconds.
type oneQueueTimes map[*product][]float64

func (t oneQueueTimes) measure(ctx context.Context, r *runner, p *product) ([]metric, error) {
	fs, err := onCluster(3, withWeb, idleFailover(1))(ctx, r, p)
	if err == nil {
		t[p] = append(t[p], fs[0].value)
	}
	return fs, err
}

// compare wraps a measurement whose first metric is a failover time. It adds the ratio to the median
// time for one queue, which it measures once if the row "failover" has not run.
func (t oneQueueTimes) compare(measure nodesFunc) clusterFunc {
	return func(ctx context.Context, r *runner, p *product) ([]metric, error) {
		if t[p] == nil {
			if _, err := t.measure(ctx, r, p); err != nil {
				return nil, err
			}
		}
		fs, err := onCluster(3, withWeb, measure)(ctx, r, p)
		if err != nil {
			return nil, err
		}
		return slices.Insert(fs, 1, metric{"to one queue", times, fs[0].value / quantile(t[p], 0.5)}), nil
	}
}

func idleFailover(queues int) nodesFunc {
	return func(ctx context.Context, r *runner, n cluster) ([]metric, error) {
		if err := n.declareIdle(ctx, r, r.scaled(queues), quorumArgs); err != nil {
			return nil, err
		}
		return n.failover(ctx, r.scaled(queues))
	}
}

func idleReplicated(ctx context.Context, r *runner, n cluster) ([]metric, error) {
	queues := r.scaled(10_000)
	each, err := n.memoryPerQueue(ctx, r, queues, quorumArgs)
	if err != nil {
		return nil, err
	}
	cores, err := n.cores(ctx, 0, r.idle/2)
	if err != nil {
		return nil, err
	}
	rss, err := n.residentMemory()
	if err != nil {
		return nil, err
	}
	fs, err := n.failover(ctx, queues)
	return slices.Concat(fs, byRole(cores, 100, percent), rss, byRole(each, 1, kilobytes)), err
}

func backlogFailover(ctx context.Context, r *runner, n cluster) ([]metric, error) {
	if err := r.fillQuorumQueue(ctx, n[0], 10_000_000); err != nil {
		return nil, err
	}
	if err := n.settle(ctx, r, 1); err != nil {
		return nil, err
	}
	rss, err := n.residentMemory()
	if err != nil {
		return nil, err
	}
	fs, err := n.failover(ctx, 1)
	return append(fs, rss...), err
}

// byRole returns the value of the first node and the highest value of the others, multiplied by factor.
func byRole(each []float64, factor float64, unit string) []metric {
	return []metric{{"leader", unit, factor * each[0]}, {"follower", unit, factor * slices.Max(each[1:])}}
}

func (n cluster) residentMemory() ([]metric, error) {
	kiB, err := n.procValues("status", "VmRSS:")
	if err != nil {
		return nil, err
	}
	return byRole(kiB, 1024/1e6, megabytes), nil
}

// declareIdle declares queues through the first node, and lets them settle.
func (n cluster) declareIdle(ctx context.Context, r *runner, queues int, queueArgs string) error {
	if err := r.declareQueues(ctx, n[0], queues, queueArgs); err != nil {
		return err
	}
	return n.settle(ctx, r, queues)
}

// settle waits until the first node leads all queues, and then leaves the cluster idle. It must wait
// because a declaration can return before the queue's first election has ended. The queries come first,
// because they may wake idle queues.
func (n cluster) settle(ctx context.Context, r *runner, queues int) error {
	for deadline := time.Now().Add(10 * time.Second); ; {
		led, err := n.ledByFirstNode(ctx)
		if err != nil {
			return err
		}
		if led == queues {
			return sleep(ctx, r.idle)
		}
		if time.Now().After(deadline) {
			return fmt.Errorf("%s leads only %d of %d queues", nodeName(0), led, queues)
		}
		if err := sleep(ctx, 200*time.Millisecond); err != nil {
			return err
		}
	}
}

func (n cluster) ledByFirstNode(ctx context.Context) (int, error) {
	body, _, err := n[0].get(ctx, n[0].http, "/api/queues?columns=leader")
	if err != nil {
		return 0, err
	}
	var list []struct{ Leader string }
	if err := json.Unmarshal(body, &list); err != nil {
		return 0, err
	}
	led := 0
	for _, q := range list {
		if q.Leader == nodeName(0) {
			led++
		}
	}
	return led, nil
}

const failoverTimeout = 2 * time.Minute

// failover kills the first node, and measures the time until a publish to each queue through the second
// node is confirmed. It publishes again after a nack.
func (n cluster) failover(ctx context.Context, queues int) ([]metric, error) {
	c, ch, err := n[1].channel()
	if err != nil {
		return nil, err
	}
	defer func() { _ = c.CloseDeadline(time.Now().Add(time.Second)) }() // the result is complete by then
	if err := ch.Confirm(false); err != nil {
		return nil, err
	}
	returned := ch.NotifyReturn(make(chan amqp.Return, queues))
	pending := make([]string, queues)
	for i := range pending {
		pending[i] = "bench-" + strconv.Itoa(i)
	}
	ctx, cancel := context.WithTimeout(ctx, failoverTimeout)
	defer cancel()
	began := time.Now()
	if err := n[0].signal(syscall.SIGKILL); err != nil {
		return nil, err
	}
	for len(pending) > 0 {
		if pending, err = publishToEach(ctx, ch, pending); err != nil {
			return nil, fmt.Errorf("publish after the kill: %w", err)
		}
		if len(returned) > 0 {
			return nil, fmt.Errorf("a publish to %s was returned as unroutable", (<-returned).RoutingKey)
		}
	}
	return []metric{{"failover", millis, milliseconds(time.Since(began))}}, nil
}

// publishToEach publishes a message to each queue, and returns the queues whose message was nacked.
func publishToEach(ctx context.Context, ch *amqp.Channel, queues []string) (nacked []string, err error) {
	m := amqp.Publishing{DeliveryMode: amqp.Persistent, Body: make([]byte, 128)}
	confirms := make([]*amqp.DeferredConfirmation, len(queues))
	for i, q := range queues {
		if confirms[i], err = ch.PublishWithDeferredConfirmWithContext(ctx, "", q, true, false, m); err != nil {
			return nil, err
		}
	}
	for i, confirm := range confirms {
		acked, err := confirm.WaitContext(ctx)
		if err != nil {
			return nil, err
		}
		if !acked {
			nacked = append(nacked, queues[i])
		}
	}
	return nacked, nil
}
