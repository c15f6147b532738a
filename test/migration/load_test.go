package migration

import (
	"encoding/binary"
	"errors"
	"flag"
	"fmt"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/test/harness"
)

var (
	queueCount   = flag.Int("queues", 12, "number of queues in TestMigrationUnderLoad")
	messageCount = flag.Int("messages", 12_000, "backlog on RabbitMQ in TestMigrationUnderLoad")
)

const (
	bodyBytes = 256
	loadBatch = 100 // messages that the publisher sends every burstInterval
)

// TestMigrationUnderLoad migrates a RabbitMQ 4 that has a backlog, a publisher and consumers. The command is
// interrupted and resumed. Every confirmed message must arrive exactly once.
func TestMigrationUnderLoad(t *testing.T) {
	if harness.External() {
		t.Skip("not run against an external broker: the test starts both brokers itself")
	}
	t.Parallel()
	rabbit, broker := startRabbit(t, true), harness.Start(t)
	m := migrator{t, rabbit, broker, 2*client.Timeout + time.Duration(*messageCount)*time.Millisecond}
	rabbitURL := "amqp://guest:guest@" + rabbit.Address + "?heartbeat=60" // RabbitMQ is slow while it delivers the backlog
	l := newLoad(t, rabbitURL)
	special := startSpecialQueues(t, rabbitURL)

	m.run("", "", 1, "leveret plugins enable rabbitmq_shovel")
	if out, err := harness.Command(t, "plugins", "--data-dir", broker.Dir(), "enable", "rabbitmq_shovel").CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	m.run("--dry-run", "", 0, "Would import", "skip: exclusive queue", "nothing was changed")
	if _, exists := client.Open(t, broker.URL()).Ready(l.queues[0]); exists {
		t.Fatal("the dry run has created a queue")
	}

	stopPublisher, stopConsumers := l.publishSteadily(rabbitURL), l.consume(rabbitURL, l.queues[:len(l.queues)/10+1])
	began := time.Now()
	m.run("", "Created", 130, "existing shovels keep running")
	out := m.run("--until caught-up", "", 0, "Resuming with", "/ active switch consumers", "/ sole switch consumers")
	t.Logf("caught up after %v\n%s", time.Since(began).Round(time.Second),
		strings.Join(regexp.MustCompile(`.* moved, .*`).FindAllString(out, -1), "\n"))
	m.run("--finish", "", 1, "no shovel was removed")

	stopConsumers()
	special.stopConsumers()
	stopConsumers = l.consume(broker.URL(), l.queues)
	stopPublisher()
	stopPublisher = l.publishSteadily(broker.URL())
	m.run("", "has not acknowledged 1 message", 130)
	special.holder.Close()
	m.run("--until caught-up --include held", "", 0, "/ held switch publishers 3")
	m.run("--finish --include .", "", 0, "The migration is finished", "client connection")
	stopPublisher()

	source := client.Open(t, rabbitURL)
	for _, q := range l.queues {
		if n, _ := source.Ready(q); n > 0 {
			t.Errorf("queue %s has %d messages left on RabbitMQ", q, n)
		}
	}
	l.awaitAll()
	stopConsumers()
	l.checkOnce(broker.URL())
	special.check(broker.URL())
}

// load publishes numbered messages. Message n belongs to queue n modulo the number of queues.
type load struct {
	t      *testing.T
	queues []string
	sent   atomic.Int64

	mu       sync.Mutex // guards the following fields
	received []uint8    // how often each message was received
	distinct int64
}

// newLoad declares the queues, of which every fourth is a quorum queue, and publishes the backlog.
func newLoad(t *testing.T, url string) *load {
	l, c := &load{t: t}, client.Open(t, url)
	for i := range *queueCount {
		l.queues = append(l.queues, fmt.Sprintf("load-%03d", i))
		c.Declare(l.queues[i], true, amqp.Table{"x-queue-type": []string{"quorum", "classic", "classic", "classic"}[i%4]})
	}
	err := c.Confirm(false)
	for left := *messageCount; left > 0 && err == nil; left -= 5000 {
		err = l.publish(c, min(left, 5000))
	}
	if err != nil {
		t.Fatal(err)
	}
	c.Close()
	return l
}

// publish sends n messages and waits for their confirms.
func (l *load) publish(c *client.Channel, n int) error {
	var confirms []*amqp.DeferredConfirmation
	for range n {
		id, body := l.sent.Add(1)-1, make([]byte, bodyBytes)
		binary.BigEndian.PutUint64(body, uint64(id))
		confirm, err := c.PublishWithDeferredConfirm("", l.queues[int(id)%len(l.queues)], false, false,
			amqp.Publishing{DeliveryMode: amqp.Persistent, Body: body})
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
	return nil
}

func (l *load) publishSteadily(url string) (stop func()) {
	c := client.Open(l.t, url)
	if err := c.Confirm(false); err != nil {
		l.t.Fatal(err)
	}
	return (&traffic{t: l.t}).repeat(c, nil, func() error { return l.publish(c, loadBatch) }).stop
}

// consume starts one consumer for each queue.
func (l *load) consume(url string, queues []string) (stop func()) {
	var workers []*worker
	for _, q := range queues {
		workers = append(workers, (&traffic{t: l.t}).serve(client.Open(l.t, url), q, nil, func(d amqp.Delivery) error {
			id := int(binary.BigEndian.Uint64(d.Body))
			if want := l.queues[id%len(l.queues)]; q != want {
				return fmt.Errorf("message %d is in queue %s, want %s", id, q, want)
			}
			l.mu.Lock()
			defer l.mu.Unlock()
			l.received = append(l.received, make([]uint8, max(id+1-len(l.received), 0))...)
			if l.received[id]++; l.received[id] == 1 {
				l.distinct++
			}
			return nil
		}))
	}
	return func() {
		for _, w := range workers {
			w.stop()
		}
	}
}

// awaitAll waits until all messages were received, or none has been for client.Timeout.
func (l *load) awaitAll() {
	for last, since := int64(-1), time.Now(); last < l.sent.Load(); time.Sleep(50 * time.Millisecond) {
		l.mu.Lock()
		now := l.distinct
		l.mu.Unlock()
		if now != last {
			last, since = now, time.Now()
		} else if time.Since(since) > client.Timeout {
			l.t.Fatalf("%d of %d messages are lost", l.sent.Load()-now, l.sent.Load())
		}
	}
}

// checkOnce checks that no message was received twice, or waits to be. The consumers must have stopped.
func (l *load) checkOnce(url string) {
	duplicates, c := 0, client.Open(l.t, url)
	for _, n := range l.received {
		duplicates += int(n) - 1
	}
	for _, q := range l.queues {
		n, _ := c.Ready(q)
		duplicates += n
	}
	l.t.Logf("%d queues, %d messages sent, %d received, %d duplicates", len(l.queues), l.sent.Load(), l.distinct, duplicates)
	if duplicates > 0 {
		l.t.Errorf("%d messages were duplicated", duplicates)
	}
}
