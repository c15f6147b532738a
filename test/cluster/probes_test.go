package cluster

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testkit/client"
)

// A probe is a workload whose queues exist for one step only. It starts before the fault, and publishes until
// running ends. Its connections last until ctx ends. The caller invokes check after the cluster has recovered.
type probe func(ctx, running context.Context, f *faultRun) (check func() error)

// probeInterval is the time between two messages of a probe.
const probeInterval = 200 * time.Millisecond

// confirmChannel opens a channel in confirm mode on a new connection, which lasts until ctx ends.
func confirmChannel(ctx context.Context, url string) (*amqp.Channel, error) {
	c, err := dialNode(ctx, url)
	if err != nil {
		return nil, err
	}
	ch, err := c.Channel()
	if err != nil {
		return nil, err
	}
	return ch, ch.Confirm(false)
}

// publishNumber publishes a number through the default exchange and reports whether it was confirmed.
func publishNumber(ch *amqp.Channel, key string, number int) bool {
	c, err := ch.PublishWithDeferredConfirm("", key, false, false, amqp.Publishing{
		DeliveryMode: amqp.Persistent, Body: []byte(strconv.Itoa(number)),
	})
	return err == nil && c.Wait()
}

// absentNumbers reads a queue until it has seen all wanted numbers or the queue is empty. It
// returns the numbers that it did not see.
func absentNumbers(ch *amqp.Channel, queue string, wanted []int) ([]int, error) {
	wanted = slices.Clone(wanted)
	for len(wanted) > 0 {
		d, ok, err := ch.Get(queue, false)
		if err != nil || !ok {
			return wanted, err
		}
		wanted = slices.DeleteFunc(wanted, func(n int) bool { return strconv.Itoa(n) == string(d.Body) })
	}
	return nil, nil
}

// twoNodes returns the indexes of two different nodes.
func (f *faultRun) twoNodes() (a, b int) {
	order := f.random.Perm(len(f.urls))
	return order[0], order[1]
}

// probeExclusive publishes to an exclusive queue from another node. If the queue still exists for its owner after
// the step, it must hold every confirmed message.
func probeExclusive(ctx, running context.Context, f *faultRun) func() error {
	a, b := f.twoNodes()
	queue := fmt.Sprint("exclusive.", f.steps)
	owner, out := f.channel(ctx, a), f.channel(ctx, b)
	if _, err := owner.QueueDeclare(queue, false, false, true, false, nil); err != nil {
		f.t.Fatalf("declare %s on n%d: %v", queue, a, err)
	}
	f.awaitQueue(queue, b)
	var confirmed []int
	var publisher sync.WaitGroup
	publisher.Go(func() {
		for n := 0; pauseFor(running, probeInterval); n++ {
			if publishNumber(out, queue, n) {
				confirmed = append(confirmed, n)
			}
		}
	})
	return func() error {
		publisher.Wait()
		lost, err := absentNumbers(owner, queue, confirmed)
		if err != nil { // the owner was told that its queue or its connection no longer exists
			return nil
		}
		if f.probed["exclusive queues"] += len(confirmed); len(lost) > 0 {
			return fmt.Errorf("%s on n%d still exists, and lacks the messages %v that n%d confirmed", queue, a, lost, b)
		}
		return nil
	}
}

// probeReplies sends numbered direct replies from one node to a requester on another. Replies arrive in order and
// at most once. They may be dropped only if the step disconnects nodes, and must arrive again afterwards.
func probeReplies(ctx, running context.Context, f *faultRun) func() error {
	a, b := f.twoNodes()
	requester, responder := f.channel(ctx, a), f.channel(ctx, b)
	replies, address, err := f.exchangeRequest(requester, responder, a)
	if err != nil {
		f.t.Fatalf("request from n%d to n%d: %v", a, b, err)
	}
	sent := 0
	var publisher sync.WaitGroup
	publisher.Go(func() {
		for ; pauseFor(running, probeInterval); sent++ {
			publishNumber(responder, address, sent)
		}
	})
	return func() error {
		publisher.Wait()
		publishNumber(responder, address, sent) // marks the end: an earlier reply cannot arrive after this one
		for next := 0; next <= sent && !responder.IsClosed(); {
			select {
			case d, open := <-replies:
				if !open {
					return nil
				}
				n, _ := strconv.Atoi(string(d.Body)) // any other body reads as 0 and fails below
				if n < next || n > next && !f.disconnects {
					return fmt.Errorf("n%d received direct reply %q from n%d, want %d", a, d.Body, b, next)
				}
				next = n + 1
				f.probed["direct replies"]++
			case <-time.After(client.Timeout):
				return fmt.Errorf("direct replies from n%d to n%d did not resume after the cluster recovered", b, a)
			}
		}
		return nil
	}
}

// exchangeRequest sends one request, and returns the requester's replies and the address that the responder saw.
func (f *faultRun) exchangeRequest(requester, responder *amqp.Channel, from int) (<-chan amqp.Delivery, string, error) {
	const replyQueue = "amq.rabbitmq.reply-to"
	queue := fmt.Sprint("requests.", f.steps)
	if _, err := responder.QueueDeclare(queue, false, false, true, false, nil); err != nil {
		return nil, "", err
	}
	f.awaitQueue(queue, from)
	requests, err := responder.Consume(queue, "", true, false, false, false, nil)
	if err != nil {
		return nil, "", err
	}
	replies, err := requester.Consume(replyQueue, "", true, false, false, false, nil)
	if err == nil {
		err = requester.Publish("", queue, false, false, amqp.Publishing{ReplyTo: replyQueue})
	}
	if err != nil {
		return nil, "", err
	}
	return replies, client.Take(f.t, requests, 1)[0].ReplyTo, nil
}

// newQueue is a durable queue that was declared during a step.
type newQueue struct {
	name      string
	node      int // declared and published through this node
	began     time.Time
	confirmed []int
}

// probeNewQueues declares durable queues of all types during the step and publishes to each immediately, when the
// node that hosts the queue may not know it yet.
func probeNewQueues(ctx, running context.Context, f *faultRun) func() error {
	var queues []*newQueue
	var all sync.WaitGroup
	step, locator := f.steps, f.locator
	all.Go(func() {
		for i := 0; i < 8 && pauseFor(running, probeInterval+time.Duration(i)*probeInterval/4); i++ {
			kind := []string{"classic", "quorum", "classic", "mirrored"}[i%4]
			q := &newQueue{name: fmt.Sprintf("new%d.%s%d", step, kind, i), node: rand.IntN(len(f.urls)), began: time.Now()}
			arguments := amqp.Table{"x-queue-master-locator": locator}
			if kind == "quorum" {
				arguments = quorumArguments(3)
			}
			queues = append(queues, q)
			all.Go(func() { withChannel(ctx, f.urls[q.node], func(ch *amqp.Channel) { q.fill(ch, arguments) }) })
		}
	})
	return func() (err error) {
		all.Wait()
		for _, q := range queues {
			err = errors.Join(err, f.checkNewQueue(ctx, q))
		}
		return err
	}
}

func (q *newQueue) fill(ch *amqp.Channel, arguments amqp.Table) {
	if ch.Confirm(false) != nil {
		return
	}
	if _, err := ch.QueueDeclare(q.name, true, false, false, false, arguments); err != nil {
		return
	}
	for n := range 3 {
		if publishNumber(ch, q.name, n) {
			q.confirmed = append(q.confirmed, n)
		}
	}
}

// checkNewQueue reads the queue and deletes it.
func (f *faultRun) checkNewQueue(ctx context.Context, q *newQueue) (violation error) {
	_, gone := f.lossOf(q.name)
	if gone || f.restoredAll || len(q.confirmed) > 0 && f.restored != nil && f.isOnlyOn(f.restored, q.name) {
		q.confirmed = nil
	}
	f.await("queue "+q.name+" can be read and deleted", func() error {
		return f.use(ctx, q.node, func(ch *amqp.Channel) error {
			lost, err := absentNumbers(ch, q.name, q.confirmed)
			if err != nil {
				return err
			}
			if len(lost) > 0 {
				violation = fmt.Errorf("%s, declared through n%d at %s, is empty, and its confirmed messages %v are lost", q.name, q.node, q.began.Format(timeFormat), lost)
			}
			f.probed["new queues"] += len(q.confirmed)
			q.confirmed = nil
			_, err = ch.QueueDelete(q.name, false, false, false)
			return err
		})
	})
	return violation
}
