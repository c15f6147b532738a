package cluster

import (
	"fmt"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/testkit/client"
)

// traffic is a classic queue under load. One client publishes numbers through one node, another
// client consumes them through a second node, and the queue may be on a third. The clients run
// until finish is called.
type traffic struct {
	t     *testing.T
	queue string
	home  *node

	stop      atomic.Bool   // tells the publisher to stop
	drained   chan struct{} // closed to stop the consumer
	publisher sync.WaitGroup
	consumer  sync.WaitGroup

	mu        sync.Mutex // guards the following
	sent      int
	confirmed map[int]bool
	got       []receipt
	cancelled int
}

// receipt records one delivery.
type receipt struct {
	number      int
	redelivered bool
}

// window is the maximum number of unconfirmed publishes, and the prefetch limit of consumers.
const window = 100

func newTraffic(t *testing.T, queue string, home, from, to *node) *traffic {
	t.Helper()
	r := &traffic{t: t, queue: queue, home: home, drained: make(chan struct{}), confirmed: map[int]bool{}}
	home.open().Declare(queue, true, nil)
	out, in := from.open(), to.open()
	if err := out.Confirm(false); err != nil {
		t.Fatal(err)
	}
	in.Prefetch(window)
	r.publisher.Go(func() { r.publish(out) })
	r.consumer.Go(func() { r.consume(in) })
	return r
}

func (r *traffic) publish(ch *client.Channel) {
	type pendingConfirm struct {
		number int
		*amqp.DeferredConfirmation
	}
	waiting := make(chan pendingConfirm, window)
	var confirms sync.WaitGroup
	confirms.Go(func() {
		for p := range waiting {
			if p.Wait() {
				r.mu.Lock()
				r.confirmed[p.number] = true
				r.mu.Unlock()
			}
		}
	})
	for n := 1; !r.stop.Load(); n++ {
		c, err := ch.PublishWithDeferredConfirm("", r.queue, false, false, amqp.Publishing{
			DeliveryMode: amqp.Persistent, Body: []byte(strconv.Itoa(n)),
		})
		if err != nil {
			r.t.Error("publish:", err)
			break
		}
		r.mu.Lock()
		r.sent = n
		r.mu.Unlock()
		waiting <- pendingConfirm{n, c}
		time.Sleep(testkit.Size[time.Duration](1, 5, 10) * time.Millisecond)
	}
	close(waiting)
	confirms.Wait()
}

// consume consumes until the queue is drained. If the broker cancels the consumer, it subscribes
// again.
func (r *traffic) consume(ch *client.Channel) {
	for {
		work, err := ch.Connection.Channel()
		if err != nil {
			r.t.Error("open a channel:", err)
			return
		}
		if err := work.Qos(window, 0, false); err != nil {
			r.t.Error(err)
			return
		}
		deliveries, err := work.Consume(r.queue, "", false, false, false, false, nil)
		if client.ReplyCode(err) == amqp.NotFound { // the queue's node is down
			select {
			case <-r.drained:
				return
			case <-time.After(100 * time.Millisecond):
				continue
			}
		}
		if err != nil {
			r.t.Error("consume:", err)
			return
		}
		if r.ackDeliveries(deliveries) {
			return
		}
		r.mu.Lock()
		r.cancelled++
		r.mu.Unlock()
		_ = work.Close() // requeues the channel's unacknowledged messages
	}
}

// ackDeliveries records and acknowledges deliveries. It returns true when the queue is drained, and
// false when the consumer was cancelled.
func (r *traffic) ackDeliveries(deliveries <-chan amqp.Delivery) (done bool) {
	for {
		select {
		case d, open := <-deliveries:
			if !open {
				return false
			}
			n, err := strconv.Atoi(string(d.Body))
			if err != nil {
				r.t.Error(err)
			}
			r.mu.Lock()
			r.got = append(r.got, receipt{n, d.Redelivered})
			r.mu.Unlock()
			if err := d.Ack(false); err != nil {
				r.t.Error("ack:", err)
			}
		case <-r.drained:
			return true
		}
	}
}

// awaitProgress waits until more than a window of new messages has been confirmed and delivered.
func (r *traffic) awaitProgress() {
	r.t.Helper()
	progress := func() (confirmed, got int) {
		r.mu.Lock()
		defer r.mu.Unlock()
		return len(r.confirmed), len(r.got)
	}
	c, g := progress()
	eventually(r.t, r.queue+" confirms and delivers messages", func() bool {
		confirmed, got := progress()
		return confirmed > c+window && got > g+window
	})
}

// finish stops the publisher, waits until the queue reports that it is empty, and checks for losses
// and unflagged duplicates. The consumer records each message before it acknowledges it, so a
// confirmed message without a record is then lost, and not merely late.
func (r *traffic) finish() {
	r.t.Helper()
	r.stop.Store(true)
	r.publisher.Wait()
	err := awaitEmpty(r.queue, r.home.API())
	close(r.drained)
	r.consumer.Wait()
	if err != nil {
		r.t.Error(err)
		return
	}
	seen := map[int]bool{}
	for _, g := range r.got {
		if seen[g.number] && !g.redelivered {
			r.t.Errorf("%s: message %d was delivered again without the redelivered flag", r.queue, g.number)
		}
		seen[g.number] = true
	}
	for n := range r.confirmed {
		if !seen[n] {
			r.t.Errorf("%s: message %d was confirmed, and is lost", r.queue, n)
		}
	}
	if len(r.confirmed) == 0 {
		r.t.Errorf("%s: nothing was confirmed", r.queue)
	}
	r.t.Logf("%s: %d sent, %d confirmed, %d delivered, %d consumer cancellations",
		r.queue, r.sent, len(r.confirmed), len(r.got), r.cancelled)
}

// awaitEmpty polls the management APIs in turn until one reports that the queue is empty. It fails
// when the queue has not become shorter for a minute. The queue is then stuck, which does not prove
// that a message is lost.
func awaitEmpty(queue string, apis ...string) error {
	minimum, progress := -1, time.Now()
	for i := 0; ; i++ {
		count, err := client.Backlog(apis[i%len(apis)], queue)
		switch {
		case err == nil && count == 0:
			return nil
		case err == nil && (minimum < 0 || count < minimum):
			minimum, progress = count, time.Now()
		case time.Since(progress) < client.Timeout:
		case err != nil:
			return fmt.Errorf("queue %q is unavailable: %w", queue, err)
		default:
			return fmt.Errorf("queue %q is stuck: it holds %d messages and does not deliver them", queue, count)
		}
		time.Sleep(100 * time.Millisecond)
	}
}

// checkExactlyOnce requires that every message was confirmed and delivered once, in order, and that
// the consumer was never cancelled.
func (r *traffic) checkExactlyOnce() {
	r.t.Helper()
	if len(r.confirmed) != r.sent || len(r.got) != r.sent || r.cancelled > 0 {
		r.t.Errorf("%s: %d sent, %d confirmed, %d delivered, %d consumer cancellations",
			r.queue, r.sent, len(r.confirmed), len(r.got), r.cancelled)
	}
	for i, g := range r.got {
		if g.number != i+1 || g.redelivered {
			r.t.Fatalf("%s: message %d arrived at position %d, redelivered %v", r.queue, g.number, i+1, g.redelivered)
		}
	}
}
