package main

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leveretmq/leveret/internal/testkit/streamtest"
)

// A trial is the state of a dimension's steps at one size. The first node hosts or leads the queues, and a failover
// kills it. The clients use the second node, and disconnect when ctx ends.
type trial struct {
	ctx   context.Context
	nodes cluster
	size  int

	conn       *amqp.Connection
	channels   []*amqp.Channel // one for each worker, with confirms
	web        http.Client
	consumers  []*amqp.Channel // the channel of each consumer
	deliveries chan error      // the result of each consumer's ack
	mqtt       []*rawConn
	streams    []*streamtest.Conn
	kafka      *kgo.Client
}

func newTrial(ctx context.Context, n cluster, size int) (t *trial, err error) {
	t = &trial{ctx: ctx, nodes: n, size: size, web: http.Client{Transport: &http.Transport{
		MaxIdleConnsPerHost: growthWorkers}}}
	context.AfterFunc(ctx, t.web.CloseIdleConnections)
	t.conn, t.channels, err = t.dial(n[1])
	return t, err
}

func (t *trial) dial(b *broker) (c *amqp.Connection, channels []*amqp.Channel, err error) {
	if c, err = amqp.Dial(b.uri()); err != nil {
		return nil, nil, err
	}
	context.AfterFunc(t.ctx, func() { _ = c.CloseDeadline(time.Now()) })
	channels = make([]*amqp.Channel, growthWorkers)
	return c, channels, inParallel(growthWorkers, func(i int) (err error) {
		if channels[i], err = c.Channel(); err != nil {
			return err
		}
		return channels[i].Confirm(false)
	})
}

// inParallel calls f for 0 to count-1. Worker i%growthWorkers makes call i.
func inParallel(count int, f func(i int) error) error {
	errs := make([]error, growthWorkers)
	var all sync.WaitGroup
	for w := range errs {
		all.Go(func() {
			for i := w; i < count && errs[w] == nil; i += growthWorkers {
				errs[w] = f(i)
			}
		})
	}
	all.Wait()
	return cmp.Or(errs...)
}

// An action is the work of a step, or a part of it.
type action = func(*trial) error

func objectName(i int) string { return "o" + strconv.Itoa(i) }

// forEachObject calls f with the name of each object.
func forEachObject(f func(ch *amqp.Channel, name string) error) action {
	return func(t *trial) error {
		return inParallel(t.size, func(i int) error { return f(t.channels[i%growthWorkers], objectName(i)) })
	}
}

func inOrder(actions ...action) action {
	return func(t *trial) (err error) {
		for i := 0; i < len(actions) && err == nil; i++ {
			err = actions[i](t)
		}
		return err
	}
}

func fiveTimes(a action) action { return inOrder(a, a, a, a, a) }

// withOneObject runs an action only for the object o0.
func withOneObject(a action) action {
	return func(t *trial) error {
		one := *t
		one.size = 1
		return a(&one)
	}
}

func killFirstNode(t *trial) error { return t.nodes[0].signal(syscall.SIGKILL) }

func (t *trial) request(method, path, body string) ([]byte, error) {
	url := "http://" + address(t.nodes[1].http) + "/api/" + path
	r, err := http.NewRequestWithContext(t.ctx, method, url, strings.NewReader(body))
	if err != nil {
		return nil, err
	}
	r.SetBasicAuth("guest", "guest")
	r.Header.Set("Content-Type", "application/json")
	response, err := t.web.Do(r)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	reply, err := io.ReadAll(response.Body)
	if response.StatusCode >= http.StatusMultipleChoices {
		err = fmt.Errorf("%s %s: %s: %s", method, path, response.Status, reply)
	}
	return reply, err
}

// requestEach sends an HTTP request for each object, whose name replaces NAME.
func requestEach(method, path, body string) action {
	return func(t *trial) error {
		return forEachObject(func(_ *amqp.Channel, name string) error {
			_, err := t.request(method, strings.ReplaceAll(path, "NAME", name), strings.ReplaceAll(body, "NAME", name))
			return err
		})(t)
	}
}

func listing(paths ...string) growthStep {
	var all []action
	for _, path := range paths {
		all = append(all, withOneObject(requestEach("GET", path, "")))
	}
	return growthStep{"list", inOrder(append(all, all...)...)}
}

// awaitListed waits until a list has text perObject times for each object. It polls ever less often, because the
// polls of a longer wait would otherwise be a quadratic cost themselves.
func awaitListed(path, text string, perObject int) action {
	return func(t *trial) error {
		for pause := 300 * time.Millisecond; ; pause += pause / 2 {
			if err := sleep(t.ctx, pause); err != nil {
				return fmt.Errorf("wait for %s in %s: %w", text, path, err)
			}
			list, err := t.request("GET", path, "")
			if err != nil || bytes.Count(list, []byte(text)) == perObject*t.size {
				return err
			}
		}
	}
}

// declareQueues declares a queue for each object on the first node.
func declareQueues(args amqp.Table) action {
	return func(t *trial) error {
		c, channels, err := t.dial(t.nodes[0])
		if err != nil {
			return err
		}
		return errors.Join(inParallel(t.size, func(i int) error {
			_, err := channels[i%growthWorkers].QueueDeclare(objectName(i), true, false, false, false, args)
			return err
		}), c.Close())
	}
}

// publishConfirmed publishes a message until it is confirmed. The key is also its header k.
func publishConfirmed(ch *amqp.Channel, exchange, key string) error {
	for {
		confirm, err := ch.PublishWithDeferredConfirm(exchange, key, false, false,
			amqp.Publishing{DeliveryMode: amqp.Persistent, Headers: amqp.Table{"k": key}, Body: []byte("body")})
		if err != nil || confirm.Wait() {
			return err
		}
	}
}

func publishOne(exchange, key string) action {
	return func(t *trial) error { return publishConfirmed(t.channels[0], exchange, key) }
}

// startConsumers starts a consumer for each object, on the named queue or else on the object's own.
func startConsumers(queue string, perChannel int, args amqp.Table) action {
	return func(t *trial) (err error) {
		t.deliveries = make(chan error, t.size)
		var ch *amqp.Channel
		for i := range t.size {
			if i%perChannel == 0 {
				if ch, err = t.conn.Channel(); err == nil {
					err = ch.Qos(100, 0, false)
				}
				if err != nil {
					return err
				}
			}
			in, err := ch.Consume(cmp.Or(queue, objectName(i)), objectName(i), false, false, false, false, args)
			if err != nil {
				return err
			}
			t.consumers = append(t.consumers, ch)
			go t.acknowledge(in) // ends with the connection
		}
		return nil
	}
}

func (t *trial) acknowledge(in <-chan amqp.Delivery) {
	for d := range in {
		select {
		case t.deliveries <- d.Ack(false):
		case <-t.ctx.Done():
		}
	}
}

// awaitDeliveries waits for as many deliveries as there are objects.
func awaitDeliveries(t *trial) (err error) {
	for i := 0; i < t.size && err == nil; i++ {
		select {
		case err = <-t.deliveries:
		case <-t.ctx.Done():
			err = fmt.Errorf("received %d of %d messages: %w", i, t.size, t.ctx.Err())
		}
	}
	return err
}

func cancelConsumers(t *trial) (err error) {
	for i := 0; i < t.size && err == nil; i++ {
		err = t.consumers[i].Cancel(objectName(i), false)
	}
	return err
}
