package migration

import (
	"errors"
	"sync"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testkit/client"
)

// The workload has four kinds of messages. Orders and jobs go to work queues with competing
// consumers, events go to every subscriber, and requests get a reply.
const (
	orders        = "orders"               // a classic queue behind a topic exchange
	jobs          = "jobs"                 // a quorum queue
	events        = "events"               // a fanout exchange
	requests      = "rpc"                  // the RPC request queue, which the page's commands skip
	burstSize     = 20                     // messages that a publisher sends before it waits for the confirms
	burstInterval = 100 * time.Millisecond // leaves CPU time for the page's commands
)

var kinds = []string{orders, jobs, events, requests} // read-only

// traffic is the set of all clients. Its methods move them between brokers, one client at a time.
type traffic struct {
	t           *testing.T
	tracker     *tracker
	publishers  []*worker
	consumers   []*worker
	subscribers map[string][]*worker // by broker URL; both brokers may have subscribers
}

// startTraffic declares the topology on the broker at url and starts the clients there.
func startTraffic(t *testing.T, url string) *traffic {
	t.Helper()
	c := client.Open(t, url)
	c.Declare(orders, true, nil)
	c.Declare(jobs, true, amqp.Table{"x-queue-type": "quorum"})
	c.Declare(requests, true, nil)
	if err := errors.Join(c.ExchangeDeclare("shop", "topic", true, false, false, false, nil),
		c.QueueBind(orders, "order.#", "shop", false, nil),
		c.ExchangeDeclare(events, "fanout", true, false, false, false, nil)); err != nil {
		t.Fatal(err)
	}
	c.Close()
	tr := &traffic{t: t, tracker: newTracker(t), subscribers: map[string][]*worker{}}
	tr.consumers = []*worker{tr.consume(url, orders), tr.consume(url, orders), tr.consume(url, jobs),
		tr.consume(url, jobs)}
	tr.subscribe(url)
	tr.publishers = []*worker{tr.publish(url, orders, "shop", "order.new"), tr.publish(url, jobs, "", jobs),
		tr.publish(url, events, events, ""), tr.rpcClient(url)}
	return tr
}

func (tr *traffic) moveConsumers(url string)  { tr.move(tr.consumers, url) }
func (tr *traffic) movePublishers(url string) { tr.move(tr.publishers, url) }

func (tr *traffic) move(workers []*worker, url string) {
	for n, w := range workers {
		w.stop()
		workers[n] = w.restartAt(url)
	}
}

// subscribe starts an event subscriber and an RPC server on the broker at url.
func (tr *traffic) subscribe(url string) {
	tr.subscribers[url] = []*worker{tr.consume(url, events), tr.rpcServer(url)}
}

// unsubscribe waits until all events sent so far have been received, and then stops the clients
// that subscribe started.
func (tr *traffic) unsubscribe(url string) {
	tr.t.Helper()
	sent, _, _ := tr.tracker.count(events)
	tr.tracker.await(events, sent)
	for _, w := range tr.subscribers[url] {
		w.stop()
	}
}

// awaitProgress blocks until, for each kind, more messages have been received than had been sent
// before the call.
func (tr *traffic) awaitProgress() {
	tr.t.Helper()
	for _, kind := range kinds {
		sent, _, _ := tr.tracker.count(kind)
		tr.tracker.await(kind, sent+1)
	}
}

// finish stops the publishers, waits until every message has been received, stops the consumers and
// checks for duplicates.
func (tr *traffic) finish() {
	tr.t.Helper()
	for _, w := range tr.publishers {
		w.stop()
	}
	for _, kind := range kinds {
		sent, _, _ := tr.tracker.count(kind)
		tr.tracker.await(kind, sent)
		tr.t.Logf("%s: %d", kind, sent)
	}
	for _, w := range tr.consumers {
		w.stop()
	}
	if duplicates := tr.tracker.duplicates(); len(duplicates) > 0 {
		tr.t.Errorf("%d messages were received more than once: %q", len(duplicates), duplicates[:min(len(duplicates), 20)])
	}
}

// worker is a client with its own connection.
type worker struct {
	stop      func()                   // finishes the work in progress and disconnects
	restartAt func(url string) *worker // starts an equivalent worker on another broker
}

// run calls work in a goroutine. Stopping the worker calls halt, which must make work return.
func (tr *traffic) run(c *client.Channel, restartAt func(string) *worker, halt, work func() error) *worker {
	var running sync.WaitGroup
	running.Go(func() {
		if err := work(); err != nil {
			tr.t.Error(err)
		}
	})
	stop := sync.OnceFunc(func() {
		err := halt()
		running.Wait()
		if err := errors.Join(err, c.Connection.Close()); err != nil {
			tr.t.Errorf("stop a client: %v", err)
		}
	})
	tr.t.Cleanup(stop) // in case a step fails
	return &worker{stop: stop, restartAt: restartAt}
}

// repeat calls do every burstInterval until the worker is stopped.
func (tr *traffic) repeat(c *client.Channel, restartAt func(string) *worker, do func() error) *worker {
	stop := make(chan struct{})
	return tr.run(c, restartAt, func() error { close(stop); return nil }, func() error {
		ticks := time.NewTicker(burstInterval)
		defer ticks.Stop()
		for {
			select {
			case <-stop:
				return nil
			case <-ticks.C:
				if err := do(); err != nil {
					return err
				}
			}
		}
	})
}

// publish sends bursts of messages, and waits for the confirms of each burst before the next.
func (tr *traffic) publish(url, kind, exchange, key string) *worker {
	tr.t.Helper()
	restartAt := func(url string) *worker { return tr.publish(url, kind, exchange, key) }
	c := client.Open(tr.t, url)
	returned := c.NotifyReturn(make(chan amqp.Return, burstSize))
	if err := c.Confirm(false); err != nil {
		tr.t.Fatal(err)
	}
	return tr.repeat(c, restartAt, func() error {
		var confirms []*amqp.DeferredConfirmation
		for range burstSize {
			m := amqp.Publishing{DeliveryMode: amqp.Persistent, UserId: "guest", Body: []byte(tr.tracker.next(kind))}
			confirm, err := c.PublishWithDeferredConfirm(exchange, key, true, false, m)
			if err != nil {
				return err
			}
			confirms = append(confirms, confirm)
		}
		for _, confirm := range confirms {
			if !confirm.Wait() {
				return errors.New("a message was nacked")
			}
		}
		if len(returned) > 0 {
			return errors.New("a message was returned: " + string((<-returned).Body))
		}
		return nil
	})
}

// rpcClient sends requests, and waits for each reply before it sends the next request.
func (tr *traffic) rpcClient(url string) *worker {
	tr.t.Helper()
	const replyTo = "amq.rabbitmq.reply-to"
	c := client.Open(tr.t, url)
	replies := c.Deliveries(replyTo, true)
	return tr.repeat(c, tr.rpcClient, func() error {
		request := amqp.Publishing{ReplyTo: replyTo, Body: []byte(tr.tracker.next(requests))}
		if err := c.PublishWithContext(tr.t.Context(), "", requests, true, false, request); err != nil {
			return err
		}
		reply, ok := <-replies
		if !ok {
			return errors.New("a request got no reply")
		}
		tr.tracker.recordReceived(requests, string(reply.Body))
		return nil
	})
}

// consume consumes messages of a kind. For events it declares a temporary queue.
func (tr *traffic) consume(url, kind string) *worker {
	tr.t.Helper()
	c := client.Open(tr.t, url)
	queue := kind
	if kind == events {
		queue = c.Temporary(events, "")
	}
	restartAt := func(url string) *worker { return tr.consume(url, kind) }
	return tr.serve(c, queue, restartAt, func(d amqp.Delivery) error {
		tr.tracker.recordReceived(kind, string(d.Body))
		return nil
	})
}

// rpcServer echoes each request to its reply-to address.
func (tr *traffic) rpcServer(url string) *worker {
	tr.t.Helper()
	c := client.Open(tr.t, url)
	return tr.serve(c, requests, tr.rpcServer, func(d amqp.Delivery) error {
		return c.PublishWithContext(tr.t.Context(), "", d.ReplyTo, false, false, amqp.Publishing{Body: d.Body})
	})
}

// serve calls do for each delivery and then acknowledges it. When the worker is stopped, it still
// processes the deliveries that are in flight.
func (tr *traffic) serve(c *client.Channel, queue string, restartAt func(string) *worker,
	do func(amqp.Delivery) error) *worker {
	tr.t.Helper()
	c.Prefetch(burstSize)
	const tag = "worker"
	deliveries := c.Subscribe(queue, tag, false, nil)
	return tr.run(c, restartAt, func() error { return c.Cancel(tag, false) }, func() error {
		for d := range deliveries {
			if err := errors.Join(do(d), d.Ack(false)); err != nil {
				return err
			}
		}
		return nil
	})
}
