package cluster

import (
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
)

// load is one replicated queue, with a publisher and two consumers that connect again, to any node. It knows the history of
// each message, and what must not be in one:
//
//   - what was confirmed comes;
//   - only the first delivery has no mark;
//   - nobody gets a message that another one holds, or has acknowledged. The ack counts when a later method on its channel was
//     answered: so only one consumer ever gets that far;
//   - what a channel has published comes in its order.
type load struct {
	t                    testing.TB
	queue                string
	urls                 []string
	began                time.Time
	stop                 atomic.Bool
	drained              atomic.Bool // tells the consumers to stop
	publisher, consumers sync.WaitGroup

	mu       sync.Mutex // guards the following
	messages []message  // by number
	channels int        // that have published
	twice    []hold     // of messages that two consumers have settled
	fresh    chan struct{}
}

// message is what has happened to one.
type message struct {
	confirmed, came, unmarked bool
	settled                   hold
}

// hold is the time in which a consumer had a message, up to the answer behind its ack, since the load began.
type hold struct {
	number   int32
	from, to int32 // ms
}

func newLoad(t testing.TB, queue string, urls []string) *load {
	t.Helper()
	l := &load{t: t, queue: queue, urls: urls, began: time.Now(), fresh: make(chan struct{})}
	declared := false
	eventually(t, "the queue is declared", func() bool {
		l.connected(func(ch *amqp.Channel) {
			_, err := ch.QueueDeclare(queue, true, false, false, false, amqp.Table{"x-queue-type": "quorum", "x-delivery-limit": -1})
			declared = err == nil
		})
		return declared
	})
	t.Cleanup(func() { l.stop.Store(true); l.drained.Store(true) })
	l.publisher.Go(func() {
		for !l.stop.Load() {
			l.connected(l.publish)
		}
	})
	for range 2 {
		l.consumers.Go(func() {
			for !l.drained.Load() {
				l.connected(l.consume)
			}
		})
	}
	return l
}

func (l *load) now() int32 { return int32(time.Since(l.began).Milliseconds()) }

// connected calls f with a channel of any node that answers.
func (l *load) connected(f func(ch *amqp.Channel)) {
	c, err := amqp.DialConfig(l.urls[rand.IntN(len(l.urls))], amqp.Config{Heartbeat: 5 * time.Second, Dial: amqp.DefaultDial(2 * time.Second)})
	if err != nil {
		time.Sleep(50 * time.Millisecond)
		return
	}
	defer func() { _ = c.CloseDeadline(time.Now().Add(100 * time.Millisecond)) }() // a frozen node says no goodbye
	ch, err := c.Channel()
	if err == nil {
		f(ch)
	}
}

// publish publishes numbers until there is an error.
func (l *load) publish(ch *amqp.Channel) {
	if ch.Confirm(false) != nil {
		return
	}
	l.mu.Lock()
	l.channels++
	channel := l.channels
	l.mu.Unlock()
	var numbers []int // by delivery tag
	confirms, answered := ch.NotifyPublish(make(chan amqp.Confirmation, window)), 0
	for {
		for len(numbers)-answered >= window || l.stop.Load() || len(confirms) > 0 {
			if len(numbers) == answered {
				return
			}
			select {
			case c, open := <-confirms:
				if !open {
					return
				}
				answered++
				l.answer(numbers[c.DeliveryTag-1], c.Ack)
			case <-time.After(3 * time.Second): // the node may be cut off from the others: another one may do better
				return
			}
		}
		l.mu.Lock()
		number := len(l.messages)
		l.messages = append(l.messages, message{})
		l.mu.Unlock()
		numbers = append(numbers, number)
		body := fmt.Appendf(nil, "%d %d", channel, number)
		if ch.Publish("", l.queue, false, false, amqp.Publishing{DeliveryMode: amqp.Persistent, Body: body}) != nil {
			return
		}
	}
}

func (l *load) answer(number int, confirmed bool) {
	if !confirmed {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.messages[number].confirmed = true
	close(l.fresh)
	l.fresh = make(chan struct{})
}

// consume takes messages until there is an error, or the queue is drained.
func (l *load) consume(ch *amqp.Channel) {
	if ch.Qos(window, 0, false) != nil {
		return
	}
	deliveries, err := ch.Consume(l.queue, "", false, false, false, false, nil)
	if err != nil {
		return
	}
	var acked []hold
	proved := time.Now()
	last := map[int]int{} // the last number by the channel that has published
	for {
		select {
		case d, open := <-deliveries:
			if !open {
				return
			}
			h := l.take(&d, last)
			if rand.IntN(100) == 0 {
				_ = d.Nack(false, true)
			} else if d.Ack(false) == nil { // after an error it comes again
				acked = append(acked, h)
			}
		case <-time.After(200 * time.Millisecond):
			if l.drained.Load() && len(acked) == 0 {
				return
			}
		}
		if len(acked) >= 5*window || time.Since(proved) > time.Second && len(acked) > 0 {
			proved = time.Now()
			if _, err := ch.QueueDeclarePassive(l.queue, true, false, false, false, nil); err != nil {
				return
			}
			l.settled(acked)
			acked = acked[:0]
		}
	}
}

// take notes a delivery.
func (l *load) take(d *amqp.Delivery, last map[int]int) hold {
	var channel, number int
	if _, err := fmt.Sscan(string(d.Body), &channel, &number); err != nil {
		l.t.Errorf("%s: %q comes, which nobody has published", l.queue, d.Body)
		return hold{}
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	m := &l.messages[number]
	m.came = true
	if !d.Redelivered {
		if m.unmarked {
			l.t.Errorf("%s: message %d comes again, and is not marked", l.queue, number)
		}
		if m.unmarked = true; number < last[channel] {
			l.t.Errorf("%s: message %d comes behind %d of the same channel", l.queue, number, last[channel])
		}
		last[channel] = number
	}
	return hold{number: int32(number), from: l.now()}
}

// settled notes acks behind which a method was answered.
func (l *load) settled(acked []hold) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, h := range acked {
		h.to = l.now()
		if m := &l.messages[h.number]; m.settled.to == 0 {
			m.settled = h
		} else {
			l.twice = append(l.twice, m.settled, h)
		}
	}
}

// goesOn waits for the next confirm.
func (l *load) goesOn() {
	l.t.Helper()
	l.mu.Lock()
	fresh := l.fresh
	l.mu.Unlock()
	select {
	case <-fresh:
	case <-time.After(time.Minute):
		l.t.Fatalf("%s takes no messages any more", l.queue)
	}
}

// end waits until one of the management APIs reports that the queue is empty, when stop is set, and returns how many messages were confirmed. excused says whether
// there was a cut during a hold that was so long that the message was given to others.
func (l *load) end(apis []string, excused func(from, to time.Time) bool) (confirmed int) {
	l.t.Helper()
	l.publisher.Wait()
	err := awaitEmpty(l.queue, apis...)
	l.drained.Store(true)
	l.consumers.Wait()
	lost := 0
	for _, m := range l.messages {
		if m.confirmed {
			confirmed++
		}
		if m.confirmed && !m.came {
			lost++
		}
	}
	if err != nil {
		l.t.Error(err)
	} else if lost > 0 {
		l.t.Errorf("%s: %d messages were confirmed and are lost", l.queue, lost)
	}
	at := func(ms int32) time.Time { return l.began.Add(time.Duration(ms) * time.Millisecond) }
	for i := 0; i < len(l.twice); i += 2 {
		if a, b := l.twice[i], l.twice[i+1]; !excused(at(a.from), at(a.to)) && !excused(at(b.from), at(b.to)) {
			l.t.Errorf("%s: message %d was acknowledged by one consumer from %v to %v, and by another one from %v to %v", l.queue, a.number,
				at(a.from).Format(clock), at(a.to).Format(clock), at(b.from).Format(clock), at(b.to).Format(clock))
		}
	}
	return confirmed
}

const clock = "15:04:05.000"
