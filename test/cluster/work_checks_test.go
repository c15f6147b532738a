package cluster

import (
	"fmt"
	"sync"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
)

// The headers that the tests of scheduled delivery and groups use.
const (
	dueHeader = "due" // milliseconds since 1970
	keyHeader = "key"
)

// lateness returns how long after its due time a message was received. It is negative if the message was early.
func lateness(d *amqp.Delivery, received time.Time) time.Duration {
	due, _ := d.Headers[dueHeader].(int64)
	return received.Sub(time.UnixMilli(due))
}

// rateMeter checks that no interval of length t has more than allowance + t·perSecond deliveries.
type rateMeter struct {
	perSecond float64
	// allowance is the queue's burst, plus the deliveries that may have waited on their way to the consumers.
	allowance float64

	mu    sync.Mutex // guards the following
	last  time.Time
	level float64 // the most by which an interval that ends at last exceeds the rate
	peak  float64
}

// add records a delivery, and returns an error if it exceeds the bound.
func (m *rateMeter) add() error {
	m.mu.Lock()
	defer m.mu.Unlock()
	now := time.Now()
	m.level = max(m.level-now.Sub(m.last).Seconds()*m.perSecond, 0) + 1
	m.last, m.peak = now, max(m.peak, m.level)
	if excess := m.level; excess > m.allowance {
		m.level = 0
		return fmt.Errorf("an interval that ends at %s has %.0f deliveries more than %.0f per second; the bound is %.0f",
			now.Format(timeFormat), excess, m.perSecond, m.allowance)
	}
	return nil
}

// keyOrder checks the deliveries of a replicated queue with ordered groups. The messages of a key must have been
// published on one channel, with ascending numbers.
type keyOrder struct {
	mu   sync.Mutex // guards keys
	keys map[string]*keyPosition
}

// keyPosition describes the newest message of a key that any consumer has received.
type keyPosition struct {
	number   int
	since    time.Time // when it was first received
	consumer time.Time // when its first consumer subscribed, which identifies that consumer
	acked    bool
}

// deliver records a delivery to the consumer that subscribed at the given time. Messages below excused may be lost
// or repeated.
//
// An older message may correctly follow a newer one on another consumer that subscribed before: that consumer's node
// may have been frozen or killed while the delivery was on its way.
func (o *keyOrder) deliver(key string, number int, subscribed time.Time, excused int) (err error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	p := o.keys[key]
	switch {
	case p == nil:
	case number == p.number:
		return nil
	case number < p.number:
		if number >= excused && (subscribed.After(p.since) || subscribed.Equal(p.consumer)) {
			return fmt.Errorf("key %s: message %d was delivered after message %d", key, number, p.number)
		}
		return nil
	case !p.acked && p.number >= excused:
		err = fmt.Errorf("key %s: message %d was delivered before message %d was acknowledged", key, number, p.number)
	}
	if o.keys == nil {
		o.keys = map[string]*keyPosition{}
	}
	o.keys[key] = &keyPosition{number: number, since: time.Now(), consumer: subscribed}
	return err
}

// ack must be called before a message is acknowledged.
func (o *keyOrder) ack(key string, number int) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if p := o.keys[key]; p != nil && p.number == number {
		p.acked = true
	}
}

// isOvertaken reports whether a later message of the key has been received.
func (o *keyOrder) isOvertaken(key string, number int) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	p := o.keys[key]
	return p != nil && p.number > number
}
